"""A log in memory that can fail or stall, a runtime, and a clock that skips idle time, for tests of coordinators."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import wraps
from typing import Any, cast
from uuid import UUID

from sprawl.base.runtime import Runtime
from sprawl.base.runtime.clock import Clock
from sprawl.broker.groups.coordinator.coordinator import GroupCoordinator
from sprawl.broker.groups.coordinator.coordinator_shard import Committer, GroupCoordinatorShard, OffsetTransaction
from sprawl.broker.groups.coordinator.share_shell import ShareCoordinators
from sprawl.broker.groups.offsets import UNKNOWN_TOPIC_ID, CommittedOffset, TopicNamePartition
from sprawl.broker.groups.requests import JoinRequest, JoinResult, LeavingMember, Strategy, SyncRequest, SyncResult
from sprawl.broker.groups.service import expiry_of_offsets
from sprawl.broker.groups.settings import GroupSettings
from sprawl.broker.internal_topics.keyed_log import KeyedRecord, KeyValue, TransactionalProducer, TransactionEnd
from sprawl.broker.partitions.transaction_verification import TransactionSupport
from sprawl.broker.partitions.waiting import Commit
from sprawl.broker.share.partition_state import PartitionState
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.transaction_markers import TransactionMarker
from tests import unguarded
from tests.broker.groups.script import subscription
from tests.broker.groups.settings import AT_ONCE, DEFAULTS

EPOCH = 7
GROUP = "g"


class SkippingLoop(asyncio.SelectorEventLoop):
    """Virtual time: when nothing is ready, it is the time of the next timer."""

    def __init__(self) -> None:
        super().__init__()
        self._now = 0.0

    def time(self) -> float:
        return self._now

    def _run_once(self) -> None:
        if not self._ready:  # type: ignore[attr-defined]
            timers = (each.when() for each in self._scheduled if not each.cancelled())  # type: ignore[attr-defined]
            self._now = max(self._now, min(timers, default=self._now))
        super()._run_once()  # type: ignore[misc]


def on_virtual_time(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    @wraps(test)
    def run(*args: Any, **kwargs: Any) -> None:  # not a coroutine: it brings its own loop
        with asyncio.Runner(loop_factory=SkippingLoop) as runner:
            runner.run(test(*args, **kwargs))

    return run


class FakeClock(Clock):
    def wall_ms(self) -> int:
        return 1_700_000_000_000 + int(self.monotonic() * 1000)

    def monotonic(self) -> float:
        return asyncio.get_running_loop().time()


class FakeRuntime:
    def __init__(self) -> None:
        self.clock = FakeClock()
        self._tokens = 0
        self.threads = 0
        """Pieces of work that were given to threads."""

    def token_bytes(self, size: int) -> bytes:
        self._tokens += 1
        return self._tokens.to_bytes(size, "big")

    async def in_thread[T](self, work: Callable[[], T]) -> T:
        self.threads += 1
        await asyncio.sleep(0)
        return work()


class FakeLog:
    """Partitions of records with offsets. A second coordinator can start from the same log."""

    def __init__(self) -> None:
        self.partitions: dict[int, list[tuple[int, bytes, bytes | None]]] = {}
        self.ends: dict[int, int] = {}
        self.epoch = EPOCH
        self.refuses: list[ApiError] = []
        """Each refuses one append."""
        self.refuses_to_read: list[ApiError] = []
        self.gate: asyncio.Event | None = None
        """If set to an event, appends and reads return only after that event."""
        self.transactional: dict[tuple[int, int], tuple[TransactionalProducer, TransactionMarker | None]] = {}
        """The records of transactions and their markers, by partition and offset."""
        self.refuses_transactions: ApiError | None = None
        self.appends: list[int] = []
        """The number of records in each append."""
        self.load_offsets: dict[int, list[int]] = {}
        """The load offset of each complete snapshot, by partition."""
        self._appending: set[asyncio.Task[None]] = set()

    def proof(self, partition: int) -> None:
        """Never refuses, because this leader is never in doubt."""

    def put(
        self,
        partition: int,
        records: Sequence[KeyValue],
        expected_epoch: int,
        producer: TransactionalProducer | None = None,
        *,
        write: bool = False,
        load_offset: int | None = None,
    ) -> Commit:
        return self._begin(partition, records, expected_epoch, producer, None, load_offset)

    def put_marker(self, partition: int, end: TransactionEnd, expected_epoch: int) -> Commit:
        marker = TransactionMarker(end.commit, end.coordinator_epoch)
        return self._begin(partition, [(b"marker", None)], expected_epoch, end.producer, marker)

    def _begin(
        self,
        partition: int,
        records: Sequence[KeyValue],
        expected_epoch: int,
        producer: TransactionalProducer | None,
        marker: TransactionMarker | None,
        load_offset: int | None = None,
    ) -> Commit:
        if expected_epoch != self.epoch:
            raise ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"epoch {self.epoch}, not {expected_epoch}")
        commit = Commit(-1)

        async def finish() -> None:
            await self._through_the_gate()
            if self.refuses:
                commit.settle(self.refuses.pop(0))
                return
            self.appends.append(len(records))
            held = self.partitions.setdefault(partition, [])
            for key, value in records:
                offset = self.end_offset(partition)
                held.append((offset, key, value))
                if producer is not None:
                    self.transactional[(partition, offset)] = producer, marker
                self.ends[partition] = offset + 1
            if load_offset is not None:
                self.load_offsets.setdefault(partition, []).append(load_offset)
            commit.settle(None)

        appending = asyncio.create_task(finish())
        self._appending.add(appending)
        appending.add_done_callback(self._appending.discard)
        return commit

    async def verify(
        self, partition: int, transactional_id: str, producer: TransactionalProducer, support: TransactionSupport
    ) -> None:
        await asyncio.sleep(0)
        if self.refuses_transactions is not None:
            raise self.refuses_transactions

    async def until_committed(self, partition: int) -> None:
        if self._appending:
            await asyncio.wait(self._appending)

    async def load(self, partition: int) -> AsyncIterator[KeyedRecord]:
        await self._through_the_gate()
        if self.refuses_to_read:
            raise self.refuses_to_read.pop(0)
        for offset, key, value in self.replayed(partition):
            yield KeyedRecord(key, value, *self.transactional.get((partition, offset), (None, None)))

    def replayed(self, partition: int = 0) -> list[tuple[int, bytes, bytes | None]]:
        """Returns the records from the load offset on."""
        start = self.load_offsets.get(partition, [0])[-1]
        return [record for record in self.partitions.get(partition, ()) if record[0] >= start]

    def replace_with(self, snapshot: Iterable[Sequence[KeyValue]]) -> None:
        """Leaves only the snapshot in partition 0, as the log cleaner does."""
        records = [record for chunk in snapshot for record in chunk]
        self.partitions[0] = [(offset, *record) for offset, record in enumerate(records, self.end_offset(0))]
        self.ends[0] += len(records)

    def stable_offset(self, partition: int) -> int:
        began: dict[int, int] = {}
        for offset, _, _ in self.partitions.get(partition, ()):
            producer, marker = self.transactional.get((partition, offset), (None, None))
            if marker is not None and producer is not None:
                began.pop(producer.producer_id, None)
            elif producer is not None:
                began.setdefault(producer.producer_id, offset)
        return min(began.values(), default=self.end_offset(partition))

    def end_offset(self, partition: int) -> int:
        return self.ends.get(partition, 0)

    async def _through_the_gate(self) -> None:
        if self.gate is not None:
            await self.gate.wait()
        await asyncio.sleep(0)


class FakeShareStates:
    """Share coordinators that can refuse."""

    def __init__(self) -> None:
        self.offsets: dict[tuple[UUID, int], int] = {}
        self.epoch = 0
        self.refusal: ApiError | None = None

    async def initialize(
        self, group_id: str, state_epoch: int, start_offsets: Mapping[tuple[UUID, int], int]
    ) -> dict[tuple[UUID, int], ApiError | None]:
        await asyncio.sleep(0)
        self.epoch = state_epoch
        if self.refusal is None:
            self.offsets.update(start_offsets)
        return dict.fromkeys(start_offsets, self.refusal)

    async def delete(
        self, group_id: str, partitions: Iterable[tuple[UUID, int]]
    ) -> dict[tuple[UUID, int], ApiError | None]:
        await asyncio.sleep(0)
        asked = list(partitions)
        for each in asked if self.refusal is None else ():
            self.offsets.pop(each, None)
        return dict.fromkeys(asked, self.refusal)

    async def summaries(self, group_id, partitions):
        await asyncio.sleep(0)
        states = {partition: PartitionState(self.epoch, offset) for partition, offset in self.offsets.items()}
        return {partition: self.refusal or states.get(partition, PartitionState(0, -1)) for partition in partitions}


QUICK = replace(DEFAULTS, limits=AT_ONCE, topic=replace(DEFAULTS.topic, partitions=1))


class Coordinating:
    """A coordinator of one partition over a log, and clients' requests in one line each."""

    def __init__(
        self, log: FakeLog | None = None, settings: GroupSettings = QUICK, states: ShareCoordinators | None = None
    ) -> None:
        """`states` replaces the fake share coordinators."""
        self.log = log or FakeLog()
        self.runtime = FakeRuntime()
        self.image = MetadataImage("cluster")
        self.share_states = FakeShareStates()
        self.led = unguarded.led_partitions(
            settings.topic,
            self.log,
            lambda writer: GroupCoordinatorShard(
                cast(Runtime, self.runtime), settings, writer, lambda: self.image, states or self.share_states
            ),
            lambda: 1,
            [expiry_of_offsets(settings)],
        )
        self.coordinator = GroupCoordinator(self.led, settings)

    async def __aenter__(self) -> Coordinating:
        self.led.start()
        self.led.lead(0, self.log.epoch)
        await settle()
        assert self.led.all_led()[0].shard is not None or self.log.gate is not None
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.led.stop()

    async def join(self, member_id: str = "", *, group_id: str = GROUP, **fields: Any) -> JoinResult:
        topics = fields.pop("topics", ["t"])
        request = JoinRequest(
            member_id=member_id,
            instance_id=fields.pop("instance", None),
            client_id="client",
            client_host="/127.0.0.1",
            session_timeout_ms=fields.pop("session_timeout_ms", 10_000),
            rebalance_timeout_ms=60_000,
            protocol_type=fields.pop("protocol_type", "consumer"),
            strategies=(Strategy("range", fields.pop("metadata", subscription(topics))),),
            fresh_id="client",
            requires_known_member_id=False,
            **fields,
        )
        return await self.coordinator.join(group_id, request)

    async def sync(self, joined: JoinResult, assignments: dict[str, bytes] | None = None) -> SyncResult:
        given = tuple((assignments or {}).items())
        request = SyncRequest(joined.member_id, None, joined.generation, None, None, given)
        return await self.coordinator.sync(GROUP, request)

    async def stable(self, **fields: Any) -> JoinResult:
        """One member with an assignment."""
        joined = await self.join(**fields)
        synced = await self.sync(joined, {joined.member_id: b"mine"})
        assert synced.error is ErrorCode.NONE, synced
        return joined

    async def leave(self, joined: JoinResult) -> ErrorCode:
        answer = await self.coordinator.leave(GROUP, (LeavingMember(joined.member_id),))
        return answer.error

    async def commit(
        self,
        offset: int,
        by: JoinResult | None = None,
        *,
        topic: str = "t",
        partition: int = 0,
        group_id: str = GROUP,
        topic_id: UUID = UNKNOWN_TOPIC_ID,
    ) -> None:
        committer = Committer() if by is None else Committer(by.member_id, None, by.generation)
        committed = CommittedOffset(offset, -1, "", self.runtime.clock.wall_ms(), topic_id=topic_id)
        at = TopicNamePartition(topic, partition)
        await self.coordinator.commit(group_id, committer, {at: committed}, ErrorCode.ILLEGAL_GENERATION)

    async def delete(self, group_id: str = GROUP) -> ApiError | None:
        """Returns the refusal, or None if the group is deleted."""
        return (await self.coordinator.delete_groups([group_id])).get(group_id)

    async def commit_in_transaction(
        self,
        offset: int,
        by: JoinResult | None = None,
        *,
        producer_id: int = 1,
        topic: str = "t",
        partition: int = 0,
        group_id: str = GROUP,
        topic_id: UUID = UNKNOWN_TOPIC_ID,
    ) -> None:
        committer = Committer() if by is None else Committer(by.member_id, None, by.generation)
        committed = CommittedOffset(offset, -1, "", self.runtime.clock.wall_ms(), topic_id=topic_id)
        transaction = OffsetTransaction(
            "id", TransactionalProducer(producer_id, 0), TransactionSupport.VERIFIED_ABORTABLE
        )
        offsets = {TopicNamePartition(topic, partition): committed}
        await self.coordinator.commit_in_transaction(
            group_id, committer, offsets, transaction, ErrorCode.ILLEGAL_GENERATION
        )

    async def end_transaction(self, producer_id: int = 1, *, commit: bool = True) -> None:
        end = TransactionEnd(TransactionalProducer(producer_id, 0), coordinator_epoch=0, commit=commit)
        await self.coordinator.end_transaction(0, end).wait()

    async def committed(self, *, topic: str = "t", partition: int = 0, group_id: str = GROUP) -> int | None:
        offsets = await self.coordinator.offsets(group_id, stable=True)
        found = offsets.get(topic, partition)
        return None if found is None else found.offset


async def settle() -> None:
    """Let everything that is ready run."""
    for _ in range(20):
        await asyncio.sleep(0)
