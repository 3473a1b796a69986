"""Reassigns replicas and moves leaders during a long operation, which must still do what its plan says.

`stories/links.py` does the same for link promotions.
"""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Collection, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final
from unittest.mock import patch

from sprawl.admin import topic_import
from sprawl.admin.kafka_logs import KafkaPartition
from sprawl.admin.session import Session
from sprawl.admin.target import Target
from sprawl.admin.tier_undelete import download, offsets_in
from sprawl.base.config.topics import ACCEPTED_LOSS, accepted_loss_text
from sprawl.base.contract.tiers import GAP_STEP, Trouble
from sprawl.base.runtime import Runtime
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.metadata.image import TIER_TOPIC, TopicIdPartition
from sprawl.cluster.metadata.replica_holds import held_partitions
from sprawl.storage.files.segment import file_name
from sprawl.tiers.audit.audit import AuditDepth, BucketAudit
from sprawl.tiers.backup.backup_pages import list_backed
from sprawl.tiers.backup.backup_reading import read_backup
from sprawl.tiers.bucket.trash import TrashMarker
from sprawl.tiers.catalog.catalog import Catalog
from sprawl.tiers.catalog.pages import CatalogReader
from sprawl.tiers.catalog.records import RecordKind
from sprawl.tiers.catalog.segments import LOG, object_name
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.restore.restorable import read_restorable
from sprawl.tiers.restore.trash_reading import read_trash
from sprawl_protocol.batches import stamp
from sprawl_protocol.records import Record, build_batch
from tools.history.ledger import HistoryError
from tools.simulate.cluster import PORT
from tools.simulate.link_incidents import eventually
from tools.simulate.links import log_bounds
from tools.simulate.objects import Bucket, InMemory
from tools.simulate.operators.applications import ORDERS
from tools.simulate.operators.buckets import MountedBuckets, order, tier_of
from tools.simulate.operators.mistakes import ARCHIVE, fill_archive, set_on_archive, until_backed_up, until_in_sync
from tools.simulate.operators.world import OperatorBuckets, OperatorStory, OperatorWorld
from tools.simulate.reading import read_log, write_one
from tools.simulate.replica_churn import ReplicaChurn
from tools.simulate.tier import SETTINGS, TOPIC_SETTINGS
from tools.simulate.workloads import compacted, erasures

_HOUR_MS: Final = 3_600_000
_ALL_ON_DISK: Final = TOPIC_SETTINGS | {"local.retention.bytes": "-1"}
_ARCHIVE_SETTINGS: Final = _ALL_ON_DISK | {"internal.segment.bytes": "300", "local.retention.ms": str(_HOUR_MS)}
_IMPORTED: Final = "imported"
_CHURN_SECONDS: Final = 25.0
_WORKLOAD_OF: Final = {"undelete_topic": "undeleted", "erase_keys": "erasure", "compact_tier": "compacted"}


class SlowBuckets(MountedBuckets):
    """Delays the uploads of one topic, so that its leader moves in the middle of them."""

    slow_topic = ""

    async def request(self, runtime: Runtime, method: str, *arguments: object) -> object:
        if method == "put" and self.slow_topic and self.slow_topic in str(arguments[0]):
            await asyncio.sleep(runtime.rng.uniform(0, 0.8))
        return await super().request(runtime, method, *arguments)


class ChurnStory(OperatorWorld):
    name = "churn"
    turns = 3
    tier: SlowBuckets

    def draw(self, rng: random.Random) -> OperatorStory:
        self.operation = self.choices.option("operation", rng.choice([*OPERATIONS, "reset_tier", "reset_tier"]))
        if self.operation == "reset_tier":  # only its own topic may lose records
            self.topic_settings = _ALL_ON_DISK

        settings = {"log.retention.check.interval.ms": "2000"}
        if self.operation == "repair_segments":
            settings |= {"sprawl.tier.verify.interval.ms": "20000", "sprawl.tier.cache.bytes": "0"}
        return OperatorStory(
            (OPERATIONS[self.operation],),
            nodes=rng.choice([3, 3, 4]),
            tiered=True,
            tables=(ORDERS,) * (self.operation == "commit_table"),
            fault_pause=rng.choice([8.0, 60.0]),
            settings=settings,
        )

    def workloads(self, drawn: Collection[str]) -> Collection[str]:
        return [*drawn, _WORKLOAD_OF[self.operation]] if self.operation in _WORKLOAD_OF else drawn

    def new_buckets(self) -> OperatorBuckets:
        return SlowBuckets(lambda: self.simulation.now, is_directory=True)

    async def begin(self) -> None:
        await super().begin()
        self.churn = ReplicaChurn(self.cluster, self.choices.rng("churn"), self.done)

    async def finish(self) -> None:
        def is_settled() -> bool:
            moving = (state.removing_replicas for topic in self.image.topics.values() for state in topic.partitions)
            return not held_partitions(self.image) and not any(moving)

        await self.until("all holds and reassignments have ended", lambda: self.image and is_settled())
        self.done[self.operation] += 1

    @property
    def store(self) -> ObjectStore:
        return ObjectStore(InMemory(self.tier.bucket, self.stage.runtime), self.stage.runtime)

    def archive_replicas(self) -> list[Partition]:
        ready = (member.node.services for member in self.members if member.ready)
        return list(filter(None, (services.records.partitions.find(ARCHIVE, 0) for services in ready)))

    async def prepare_archive(self) -> dict[int, bytes]:
        """Fills a topic whose oldest records are only in the bucket. The others are also on one broker, the
        `holder`.
        """
        await until_in_sync(self)
        await fill_archive(self, _ARCHIVE_SETTINGS, age_ms=2 * _HOUR_MS)
        self.archive_key: TopicIdPartition = (self.image.topics[ARCHIVE].id, 0)
        self.holder = self.rng.choice(self.image.topics[ARCHIVE].partitions[0].replicas)
        await self.churn.place(ARCHIVE, [self.holder])
        for number in range(40):
            await write_one(
                self.stage, ARCHIVE, 0, Record(0, self.stage.runtime.clock.wall_ms(), None, b"n%d" % number)
            )
        values = await read_log(self.stage.links(), ARCHIVE)
        await until_backed_up(self)

        self.latecomer = self.rng.choice([member.node_id for member in self.members if member.node_id != self.holder])
        await self.churn.place(ARCHIVE, self.rng.sample([self.holder, self.latecomer], 2))
        self.tier.slow_topic = str(self.archive_key[0])
        return values

    def archive_catalog(self) -> Catalog:
        return tier_of(self.cluster.members[self.holder]).catalogs[self.archive_key]

    async def alter_archive(self, name: str, value: str) -> None:
        await eventually(f"that {ARCHIVE} gets {name}", partial(set_on_archive, self, name, value))

    async def check_archive(self, promised: Mapping[int, bytes]) -> None:
        if skipped := promised.items() - (await read_log(self.stage.links(), ARCHIVE)).items():
            raise HistoryError(f"a consumer has skipped {len(skipped)} promised records, first {min(skipped)}")

    async def check_bucket_has(self, promised: Mapping[int, bytes]) -> None:
        """Waits until the records have left all disks, and reads them again."""
        await self.alter_archive("local.retention.ms", "1")
        await self.until(
            "local retention has caught up",
            lambda: all(replica.log.local_start_offset > max(promised) for replica in self.archive_replicas()),
        )
        await self.check_archive(promised)


def _is_archive(topic: str) -> bool:
    return topic == ARCHIVE


async def reset_tier(world: ChurnStory) -> None:
    """Checks that a reset's plan keeps every record that a replica has, and that the cluster follows the plan."""
    async with world.calm:
        values = await world.prepare_archive()
        world.tier.bucket = Bucket("new")
        world.judge.replace_bucket(world.tier.bucket)
        await world.until(
            "all brokers report that they have no backup",
            lambda: all((tier := tier_of(member)) and tier.backup.no_bucket for member in world.members),
        )
        await world.alter_archive("local.retention.ms", "1")
        await write_one(world.stage, ARCHIVE)

        on_disks = min(replica.log.local_start_offset for replica in world.archive_replicas())
        (row,) = (row for row in (await order(world, "reset_bucket")).partitions if row.topic == ARCHIVE)
        if row.upload_from != on_disks:
            raise HistoryError(f"a replica has the records from offset {on_disks}, but the plan is {row}")
        if world.happens("holder_crashes", 0.3):
            await _crash_holder(world)
        elif world.happens("holder_is_removed", 0.4):
            await world.churn.place(ARCHIVE, [world.latecomer])

    promised = {offset: value for offset, value in values.items() if offset >= row.upload_from}
    await _read_during_churn(world, promised)
    await world.check_bucket_has(promised)


async def _crash_holder(world: ChurnStory) -> None:
    holder = world.cluster.members[world.holder]
    holder.held = True
    holder.crash()
    await asyncio.sleep(15)
    holder.held = False
    holder.restart()


async def _read_during_churn(world: ChurnStory, promised: Mapping[int, bytes], keep: Collection[int] = ()) -> None:
    """Checks that a consumer skips no record while replicas move, although it may have to wait."""
    async with asyncio.TaskGroup() as tasks, world.churn.running(_is_archive, keep=keep):
        tasks.create_task(world.check_archive(promised))
        for _ in range(8):
            await write_one(world.stage, ARCHIVE)
            await asyncio.sleep(2)


async def _make_gap(world: ChurnStory) -> range:
    """Creates a gap in the catalog, as version 0.7.0 could, at offsets that the holder has on disk."""
    await asyncio.sleep(3)  # for the leader's claim
    catalog = world.archive_catalog()
    entries = [entry for entry in catalog.chain[:-1] if entry.segment.base_offset >= 16]
    if not entries:
        raise HistoryError(f"the tier has too few segments for a gap: {catalog.chain}")

    member = world.cluster.members[world.holder]
    bucket = tier_of(member).buckets[SETTINGS["sprawl.tier.url"]]
    delete = partial(bucket.write, RecordKind.DELETE_STARTED, world.archive_key, catalog.leader_epoch)
    for entry in entries:
        await member.machine.run(delete(segment_id=entry.segment.id))
    return range(entries[0].segment.base_offset, entries[-1].end_offset)


async def repair_gap(world: ChurnStory) -> None:
    """Checks that neither local retention nor a reassignment deletes a replica's records of a gap in the tier."""
    async with world.calm:
        values = await world.prepare_archive()
        await _make_gap(world)
        await world.alter_archive("local.retention.ms", "1")
        await world.until(
            "the controller has detected the gap",
            lambda: held_partitions(world.image) or len(world.archive_catalog().runs) == 1,
        )
    await _read_during_churn(world, values)
    await world.check_bucket_has(values)


async def report_gap(world: ChurnStory) -> None:
    """Checks that a gap whose records no replica has is reported everywhere, until the operator accepts the loss."""
    async with world.calm:
        values = await world.prepare_archive()
        await world.check_bucket_has(values)
        gap = await _make_gap(world)

    async with world.churn.running(_is_archive):
        with suppress(TimeoutError):
            async with asyncio.timeout(10):
                await read_log(world.stage.links(), ARCHIVE)
            raise HistoryError(f"a consumer has skipped the offsets {gap} without an error")

    async with world.calm:
        await world.until("a broker reports the gap", lambda: _reports_gap(world))
        await asyncio.sleep(20)  # a crash can undo a replica's last deletions, and the repair then shortens the gap
        gap = range(gap.start, min(gap.stop, world.archive_catalog().runs[-1].start))
        await _expect_gaps(world, [gap])
        archive = world.image.topics[ARCHIVE]
        await world.alter_archive(ACCEPTED_LOSS, accepted_loss_text(archive.id, [archive.partitions[0].leader_epoch]))
        await world.check_archive({offset: value for offset, value in values.items() if offset not in gap})
        await world.until("no broker reports the gap", lambda: not _reports_gap(world))
        await _expect_gaps(world, [])


def _reports_gap(world: ChurnStory) -> bool:
    tiers = filter(None, map(tier_of, world.members))
    return any(risk.step == GAP_STEP for tier in tiers for risk in tier.report.risks)


async def _expect_gaps(world: ChurnStory, gaps: list[range]) -> None:
    store = world.store

    async def reported() -> tuple[list[range], list[range]]:
        audit = await BucketAudit(store, world.stage.runtime, AuditDepth.LISTING).run()
        holes = [finding for finding in audit.findings if finding.kind is Trouble.HOLE]
        restorable = await read_restorable(store, *await list_backed(store, await read_backup(store)))
        return (
            [range(hole.first_offset, hole.last_offset + 1) for hole in holes],
            [range(gap.loss.start, gap.loss.end) for gap in restorable.gaps],
        )

    await eventually(f"{gaps} in `tier verify` and the restore plan", reported, lambda both: both == (gaps, gaps))


async def repair_segments(world: ChurnStory) -> None:
    """Deletes objects, and checks that any leader uploads them again as long as the holder is a replica."""
    async with world.calm:
        values = await world.prepare_archive()
        chain = world.archive_catalog().chain
        segments = [entry.segment async for entry in CatalogReader(world.store).walk(world.archive_key, chain)]
        damaged = world.rng.sample([segment for segment in segments if segment.base_offset >= 16], 3)
        for segment in damaged:
            del world.tier.bucket.objects[object_name(*world.archive_key, segment) + LOG]

    await _read_during_churn(world, values, keep=[world.holder])
    async with world.calm:
        audit = BucketAudit(world.store, world.stage.runtime, AuditDepth.LISTING)
        await eventually("an intact bucket", audit.run, lambda report: not report.findings)
    await world.check_bucket_has(values)


async def import_log(world: ChurnStory) -> None:
    values = {offset: b"i%d" % offset for offset in range(200)}
    content = bytearray()
    for offset, value in values.items():
        batch = build_batch([Record(0, world.stage.runtime.clock.wall_ms(), None, value)])
        stamp(batch, 0, offset, 0)
        content += batch

    start = world.rng.choice([0, 7])
    with TemporaryDirectory() as directory:
        path = Path(directory, file_name(0))
        path.write_bytes(content)
        log = KafkaPartition(_IMPORTED, 0, path.parent, (path,), start, high_watermark=None, clean=True)
        await _import(world, (log,), {offset: value for offset, value in values.items() if offset >= start})


async def undelete_records(world: ChurnStory) -> None:
    """Retention deletes all records by mistake, and `tier undelete` brings them back from the trash."""
    async with world.calm:
        await until_in_sync(world)
        values = await fill_archive(world, _ARCHIVE_SETTINGS, age_ms=2 * _HOUR_MS)
        await until_backed_up(world)

    async def trashed() -> list[TrashMarker]:
        return [marker for marker in await read_trash(world.store) if marker.topic == ARCHIVE]

    async with world.churn.running(_is_archive):
        await world.alter_archive("retention.ms", str(_HOUR_MS))
        await asyncio.sleep(10)
    whole = {0: [range(max(values) + 1)]}
    markers = await eventually("all records in the trash", trashed, lambda markers: offsets_in(markers) == whole)
    with TemporaryDirectory() as directory:
        await _import(world, await download(world.store, markers, Path(directory), _ignore), values)


async def _import(world: ChurnStory, logs: tuple[KafkaPartition, ...], values: Mapping[int, bytes]) -> None:
    """Checks that one run of the import writes exactly the records of its plan, because no broker fails."""
    request = topic_import.ImportRequest(_IMPORTED, 1, 3, TOPIC_SETTINGS, accept_loss=False)
    sources = topic_import.examined(logs, request, _ignore)
    target = Target(tuple(f"{name}:{PORT}" for name in world.names), 30.0)
    async with world.calm:
        await until_in_sync(world)
        session = _DistantSession(await world.stage.links().any(), target, world.stage.runtime)
        (plan,) = await topic_import.imported(session, sources, request, _ignore, execute=False)
        async with world.churn.running(lambda topic: topic == _IMPORTED):
            with patch.object(topic_import, "_REQUEST_BATCHES", max(len(values) // 40, 1)):
                await topic_import.imported(session, sources, request, _ignore, execute=True)
        await session.close()

    bounds = await eventually("the imported offsets", partial(log_bounds, world.stage.links(), _IMPORTED, 0))
    stored = await read_log(world.stage.links(), _IMPORTED)
    if bounds != (plan.first, plan.end) or stored != values:
        raise HistoryError(f"the import has written {len(stored)} records at {bounds}, but its plan was {plan}")


class _DistantSession(Session):
    """Delays each request, so that the leader can move between any two."""

    async def ask(self, *arguments: Any, **options: Any) -> Any:
        await asyncio.sleep(self._runtime.rng.uniform(0, 0.4))
        return await super().ask(*arguments, **options)


def _ignore(size: int) -> None:
    """Discards a progress report."""


async def commit_table(world: ChurnStory) -> None:
    """Checks that the table gets each committed record of its topic exactly once."""
    async with world.churn.running(lambda topic: topic == ORDERS):
        await asyncio.sleep(_CHURN_SECONDS)

    async with world.calm:
        values = Counter((await read_log(world.stage.links(), ORDERS)).values())

        async def differing() -> list[bytes]:
            rows = Counter(value for _, value in await world.tables.rows())
            return [value for value, count in values.items() if rows[value] != count]

        await eventually("one row for each record", differing, lambda wrong: not wrong)


async def _move_workload(prefix: str, world: ChurnStory) -> None:
    """Moves a workload's topics and the tier's catalog. The workload runs the operation, and checks its contract."""
    catalog_churn = ReplicaChurn(world.cluster, world.choices.rng("catalog churn"), world.done)
    async with (
        world.churn.running(lambda topic: topic.startswith(prefix)),
        catalog_churn.running(lambda topic: topic == TIER_TOPIC),
    ):
        await asyncio.sleep(_CHURN_SECONDS)


_STEPS: Final = (reset_tier, repair_gap, report_gap, repair_segments, import_log, undelete_records, commit_table)
OPERATIONS: Final = {step.__name__: step for step in _STEPS} | {
    "undelete_topic": partial(_move_workload, "undone"),
    "erase_keys": partial(_move_workload, erasures.TOPIC),
    "compact_tier": partial(_move_workload, compacted.TOPIC),
}
