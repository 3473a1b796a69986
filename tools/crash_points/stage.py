"""The storage of one process, with a model beside each log. Every step changes both.

Two logs share the write-ahead log. Operations act on `orders`. `payments` gets records all the while, and must never
suffer from them.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, replace
from functools import partial
from random import Random
from typing import Final
from uuid import UUID

from sprawl.base.config.topics import Durability, TopicConfig
from sprawl.base.contract.replica_copies import CopyListing
from sprawl.base.runtime import Runtime
from sprawl.storage.cleanup.log_retention import RetentionLimits
from sprawl.storage.files.disk_work import DiskWork
from sprawl.storage.files.epochs import LeaderEpochs
from sprawl.storage.files.log_copies import CopySources
from sprawl.storage.log.log import Log, LogCallbacks
from sprawl.storage.lost_markers import MarkerPlan
from sprawl.storage.manager import LogManager, StorageSettings
from sprawl.storage.rebuilder import LogRebuilder
from sprawl.storage.survey import LogSurveyor
from sprawl_protocol.errors import ApiError
from sprawl_protocol.records import Record, build_batch, headers
from sprawl_protocol.transaction_markers import TransactionMarker, build_marker
from tools.crash_points.model import LogModel, ModelBatch, read_all

ROOT: Final = "/data"
WAL_SEGMENT_BYTES: Final = 6_000
ORDERS: Final = UUID(int=1)
PAYMENTS: Final = UUID(int=2)
_IDEMPOTENT_PRODUCER: Final = 7
_TRANSACTIONAL_PRODUCER: Final = 8
_NEWEST_EPOCH: Final = 1_000
_NEVER_MS: Final = 1 << 50
_SETTINGS: Final = StorageSettings(
    memory_bytes=4_000,
    disk_reserve_bytes=0,
    retention_check_ms=_NEVER_MS,
    producer_expiration_ms=_NEVER_MS,
    wal_segment_bytes=WAL_SEGMENT_BYTES,
)
DURABILITIES: Final = (Durability.FSYNC, Durability.DISK, Durability.MEMORY)


@dataclass(frozen=True, slots=True)
class StorageVariant:
    """The settings and the past of the logs on which an operation is tried."""

    seed: int
    durability: Durability
    segment_bytes: int
    repeated_keys: float
    """Share of the records that have the key of an earlier one."""
    checkpoints: frozenset[int]
    """Numbers of the earlier batches behind which a checkpoint is stored."""

    @classmethod
    def draw(cls, seed: int) -> StorageVariant:
        """Three seeds in a row have the three durabilities."""
        rng = Random(f"variant {seed}")
        return cls(
            seed,
            DURABILITIES[seed % len(DURABILITIES)],
            segment_bytes=rng.choice((700, 1_500, 2_500)),
            repeated_keys=rng.choice((0.15, 0.15, 0.8)),
            checkpoints=frozenset(rng.sample(range(2, EARLIER_BATCHES), rng.choice((0, 1, 1, 2)))),
        )

    def models(self, settings: dict[str, str]) -> dict[UUID, LogModel]:
        """`settings` are those of `orders`."""
        config = TopicConfig.of({"retention.ms": "-1", "min.cleanable.dirty.ratio": "0", **settings})
        config = replace(
            config, internal_segment_bytes=self.segment_bytes, index_interval_bytes=300, file_delete_delay_ms=0
        )
        plain = replace(TopicConfig.of({"retention.ms": "-1"}), internal_segment_bytes=self.segment_bytes)
        return {
            ORDERS: LogModel(ORDERS, "orders", replace(config, sprawl_durability=self.durability)),
            PAYMENTS: LogModel(PAYMENTS, "payments", plain),
        }


EARLIER_BATCHES: Final = 24
"""Batches that `orders` has before an operation."""


class StorageStage:
    def __init__(
        self, runtime: Runtime, variant: StorageVariant, models: dict[UUID, LogModel], *, power_failed: bool
    ) -> None:
        self.runtime = runtime
        self.variant = variant
        self.models = models
        self.logs: dict[UUID, Log] = {}
        self.manager = self._new_manager(power_failed=power_failed)
        self.rng = Random(f"records {variant.seed} {models[ORDERS].end}")

    def _new_manager(self, *, power_failed: bool) -> LogManager:
        manager = LogManager(self.runtime, ROOT, _SETTINGS, power_failed=power_failed)
        manager.retention.limit(
            RetentionLimits(
                producer_expiration_ms=lambda: _SETTINGS.producer_expiration_ms,
                high_watermark_of=lambda log: log.durable_offset,
                tiered_until=lambda log: 0,
                unwritten=lambda log: None,
            )
        )
        return manager

    @property
    def log(self) -> Log:
        return self.logs[ORDERS]

    @property
    def model(self) -> LogModel:
        return self.models[ORDERS]

    async def start(self) -> None:
        """Opens all logs but those of deleted topics."""
        await self.manager.start()
        for model in self.models.values():
            if not model.is_kept:
                await self.open(model)

    async def open(self, model: LogModel) -> None:
        self._adopt(await self.manager.open(model.topic_id, model.topic, 0, model.config), model)

    def _adopt(self, log: Log, model: LogModel) -> None:
        self.logs[model.topic_id] = log
        log.owner = LogCallbacks(advanced=partial(_acknowledge, log, model), rejected=lambda at, _: model.cut(at))

    async def stop(self) -> None:
        await self.manager.close()
        self._note_synced()

    async def start_again(self) -> None:
        """Starts after `stop`."""
        self.manager = self._new_manager(power_failed=False)
        await self.start()

    async def checkpoint(self) -> None:
        await self.manager.checkpoint()
        self._note_synced()

    def _note_synced(self) -> None:
        for model in self.models.values():
            model.promise(model.end, is_synced=True)

    # -- records --------------------------------------------------------------------------------------------

    async def fill(self) -> None:
        """Gives the logs their past. The newest batches have not reached their segments yet."""
        for number in range(EARLIER_BATCHES):
            await self.write(1)
            if number in self.variant.checkpoints:
                await self.checkpoint()

    async def write(self, count: int, *, value_bytes: int = 40, everywhere: bool = False) -> None:
        """Appends batches to the open logs, and waits after each until it is acknowledged or refused.

        `payments` gets half as many, unless `everywhere`."""
        for _ in range(count):
            logs = [log for log in self.logs.values() if not log.closed and not log.full]
            for log in logs:
                if log.topic_id != PAYMENTS or everywhere or self.rng.random() < 0.5:
                    self._append(log, value_bytes)
            await self._until_settled(logs)

    async def _until_settled(self, logs: list[Log]) -> None:
        async with asyncio.timeout(5):
            await asyncio.sleep(0.002)
            while any(log.durable_offset < log.log_end_offset for log in logs):
                await asyncio.sleep(0.002)

    def _append(self, log: Log, value_bytes: int) -> None:
        model = self.models[log.topic_id]
        data = memoryview(self._next_batch(model, value_bytes))
        epoch = max(log.epochs.latest, 0) + (self.rng.random() < 0.1)
        log.append(data, headers(data), epoch, self.runtime.clock.wall_ms())
        model.batches += (ModelBatch.of(bytes(data)),)

    def _next_batch(self, model: LogModel, value_bytes: int) -> bytearray:
        rng, end = self.rng, model.end
        kind = rng.choices(("idempotent", "transactional", "marker"), (6, 2, 2))[0]
        if kind == "marker":
            return build_marker(TransactionMarker(rng.random() < 0.5, 0), _TRANSACTIONAL_PRODUCER, 0, 1 + end)
        records = []
        for offset in range(end, end + rng.randint(1, 3)):
            key = rng.randint(max(offset - 8, 0), offset) if rng.random() < self.variant.repeated_keys else offset
            records.append(Record(0, 1 + offset, b"%d" % key, rng.randbytes(rng.randint(1, value_bytes))))
        producer_id = _TRANSACTIONAL_PRODUCER if kind == "transactional" else _IDEMPOTENT_PRODUCER
        return build_batch(
            records,
            producer_id=producer_id,
            producer_epoch=0,
            base_sequence=model.next_sequence(producer_id),
            transactional=kind == "transactional",
        )

    # -- judging --------------------------------------------------------------------------------------------

    async def compare(self, *, power_failed: bool) -> None:
        """Brings deleted topics back, repairs expected damage, and compares each log with its model."""
        for model in self.models.values():
            if model.is_kept:
                assert self.manager.kept(model.topic_id), f"the deleted topic {model.topic} is not kept"
                await self.undelete(model)
            if model.has_copies and self.log.damaged is not None:
                await self.rebuild()
            log = self.logs[model.topic_id]
            if model.may_be_damaged:
                await self.fetch_anew(log, model)
            assert log.damaged is None, f"{log} is damaged: {log.damaged}"
            await model.compare(log, power_failed=power_failed)
            _acknowledge(log, model)

    async def undelete(self, model: LogModel) -> None:
        """Opens a kept log, under another name if a new topic has taken its own."""
        if any(other.topic == model.topic for other in self.models.values() if other is not model):
            model.topic += "-old"
        model.is_kept = False
        await self.open(model)

    async def rebuild(self) -> None:
        """Rebuilds `orders` from its copies, as the last in-sync replica does."""
        log = self.log
        model = self.model
        epochs = LeaderEpochs(
            (batch.header.partition_leader_epoch, batch.header.base_offset) for batch in model.batches
        )
        sources = CopySources(own=CopyListing(epochs=epochs.entries, end=model.end, is_end_known=True))
        survey = await LogSurveyor(self.runtime, log.directory).survey(log.bounds.current, sources, _NEWEST_EPOCH)
        assert survey.is_complete, f"no copy of {log} has the offsets {survey.missing}"
        rebuilder = LogRebuilder(self.runtime.files, DiskWork(self.runtime), survey, MarkerPlan())
        self._adopt(await self.manager.rebuild(log, await rebuilder.write(), rebuilder.bounds), model)
        model.has_copies = False

    async def fetch_anew(self, log: Log, model: LogModel) -> None:
        """Truncates a log at its damage, if it has any, and appends the later batches again, as a follower does."""
        try:
            await read_all(log)
        except ApiError:
            assert log.damaged is not None, f"a read of {log} fails, but the log is not marked as damaged"
        if log.damaged is None:
            return
        model.may_end_at(max(batch.header.base_offset for batch in model.batches if _starts_by(batch, log)))
        await log.damage.copies.keep_from(log.damaged_from)
        await log.truncation.truncate_to(log.damaged_from)
        model.may_be_cut_at = None
        for batch in model.batches:
            if batch.header.base_offset >= log.log_end_offset:
                data = memoryview(bytearray(batch.data))
                log.append_replicated(data, headers(data))
        await self._until_settled([log])


def _starts_by(batch: ModelBatch, log: Log) -> bool:
    return batch.header.base_offset <= log.damaged_from


def _acknowledge(log: Log, model: LogModel) -> None:
    if log.config.durability is not Durability.MEMORY:
        model.promise(log.durable_offset, is_synced=log.config.durability is Durability.FSYNC)
