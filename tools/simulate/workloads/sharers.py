"""Runs the members of a share group, and checks their deliveries (`Deliveries`).

A record must not be delivered again once its acceptance or rejection is confirmed. Some members are slow, so that they
acknowledge after their lock has expired. `KeyJudge` also checks groups that are ordered by key.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Set
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final, NamedTuple
from uuid import UUID

from sprawl.base.wire.client import ClientError, ConnectionLostError
from sprawl.broker.share.partition_state import PartitionState
from sprawl.broker.share.record_states import AcknowledgeType
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponse,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsRequestAlterableConfig,
    IncrementalAlterConfigsRequestAlterConfigsResource,
    IncrementalAlterConfigsResponse,
    ShareAcknowledgeRequest,
    ShareAcknowledgeResponse,
    ShareFetchRequest,
    ShareFetchResponse,
    ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse,
)
from sprawl_protocol.messages.share_groups import (
    AcknowledgementBatch,
    AcknowledgePartition,
    AcknowledgeTopic,
    ShareFetchRequestFetchPartition,
    ShareFetchRequestFetchTopic,
)
from sprawl_protocol.records import headers, records_of
from tools.history.ledger import HistoryError
from tools.sharing.judge import Outcome, Place, ShareJudge
from tools.simulate.clients import TOPIC, ClientLinks
from tools.simulate.losses import NamedLosses
from tools.simulate.reading import read_log, write_one
from tools.simulate.transactions import TransactionError, ask_coordinator
from tools.simulate.workload import RECORDS, ClientStage, Workload
from tools.simulated_runtime import SimulatedRuntime

GROUP: Final = "sharers"
_MEMBERS: Final = 3
_FINISH_TIMEOUT_SECONDS: Final = 180.0
"""Virtual seconds within which a group must finish all records when there are no faults."""
_GROUP_KEY: Final = 0
_GROUP_RESOURCE: Final = 32
_DELIVERY_LIMIT: Final = 5
_PAUSE: Final = 0.1
_PROCESSING_TIME_WEIGHTS: Final = (16, 3, 1)
"""The weights of a member's processing times: 0 s, 0.5 s, and 20 s, after which its lock may have expired."""


PartitionKey = tuple[int, bytes]


@dataclass(eq=False, slots=True)
class KeyedDelivery:
    """The delivery of a keyed record to a member."""

    place: Place
    member: str
    fetch: KeySnapshot
    problem: str = ""
    """A violation. It counts only if the broker confirms an acknowledgment, because the lock may have expired."""


class KeySnapshot(NamedTuple):
    finished: Mapping[PartitionKey, int]
    out: Mapping[PartitionKey, tuple[KeyedDelivery, ...]]


class KeyJudge:
    """Checks the delivery order of keys, in `strict` mode or in `batch` mode, where a member may hold several records
    of a key.

    A response may arrive late, so a delivery is compared with the state at the start of its fetch.
    """

    def __init__(self, *, strict: bool) -> None:
        self._strict = strict
        self._finished: dict[PartitionKey, int] = {}
        """The highest offset of each key whose acceptance or rejection was confirmed."""
        self._in_flight: dict[PartitionKey, tuple[KeyedDelivery, ...]] = {}
        self._deliveries: dict[tuple[Place, str], tuple[PartitionKey, KeyedDelivery]] = {}

    def begin(self) -> KeySnapshot:
        """Returns a snapshot of the state, which the caller must take before each fetch."""
        return KeySnapshot(dict(self._finished), dict(self._in_flight))

    def delivered(self, place: Place, key: bytes | None, member: str, before: KeySnapshot) -> None:
        if key is None:
            return
        found, new = (place.partition, key), KeyedDelivery(place, member, before)
        if place.offset < before.finished.get(found, -1):
            new.problem = f"{place} of key {key!r} came after {before.finished[found]} was finished"
        out = self._in_flight.get(found, ())
        for other in (each for each in out if (each.place, each.member) != (place, member)):
            is_known = other.fetch is before or other in before.out.get(found, ())
            if is_known and (self._strict or other.member != member):
                other.problem = f"{other.place} and {place} of key {key!r} were with members at once"
        self._in_flight[found] = (*(each for each in out if (each.place, each.member) != (place, member)), new)
        self._deliveries[place, member] = found, new

    def acknowledging(self, place: Place, member: str) -> None:
        """Records that the member is about to acknowledge a record, after which others may get the key's next one."""
        key, delivery = self._deliveries.get((place, member), (None, None))
        if key is not None:
            self._in_flight[key] = tuple(each for each in self._in_flight[key] if each is not delivery)

    def confirmed(self, place: Place, member: str, kind: AcknowledgeType) -> None:
        """Checks an acknowledgement that the broker has confirmed. Raises `HistoryError`."""
        key, delivery = self._deliveries.get((place, member), (None, None))
        if key is None or delivery is None:
            return
        # With `batch`, the broker also confirms the release of a record that it has already revoked.
        proves_lock = self._strict or kind is not AcknowledgeType.RELEASE
        if delivery.problem and proves_lock:
            raise HistoryError(delivery.problem)
        if kind in (AcknowledgeType.ACCEPT, AcknowledgeType.REJECT):
            self._finished[key] = max(self._finished.get(key, -1), place.offset)


class Deliveries:
    """The deliveries and acknowledgments of all members of one share group."""

    def __init__(self, order: str | None = None) -> None:
        """`order` is the group's `share.key.order.mode`."""
        self.keys: Final = None if order is None else KeyJudge(strict=order == "strict")
        self.judge: Final = ShareJudge(_DELIVERY_LIMIT)
        self.finished: Final[set[Place]] = set()
        """Records whose acceptance or rejection was confirmed."""

    def delivered(self, place: Place, finished_before: Set[Place]) -> None:
        """Records a delivery, and checks that the record was not finished before the fetch began."""
        self.judge.delivered([place])
        if place in finished_before:
            raise HistoryError(f"record {place} was delivered again, although a member had finished it")

    def lost(self) -> list[Place]:
        """Returns the records that were skipped: never delivered, although an earlier and a later one were."""
        offsets: defaultdict[int, set[int]] = defaultdict(set)
        for partition, offset in self.judge.deliveries:
            offsets[partition].add(offset)
        return [
            Place(partition, offset)
            for partition, found in offsets.items()
            for offset in range(min(found), max(found))
            if offset not in found
        ]

    def acknowledged(self, places: Collection[Place], kind: AcknowledgeType, outcome: Outcome) -> None:
        """Records acknowledgments, and checks that no record is finished twice. Raises `HistoryError`."""
        if kind is AcknowledgeType.RENEW:
            return
        finishes = kind is not AcknowledgeType.RELEASE
        for place in places:
            self.judge.acknowledged(place, outcome, finishes=finishes)
        if finishes and outcome is Outcome.CONFIRMED:
            twice = self.finished.intersection(places)
            if twice:
                raise HistoryError(f"two members have finished {sorted(twice)}")
            self.finished.update(places)


class SimulatedShareGroup(Workload):
    """Runs the members of one share group while nodes fail."""

    name = "share-group"
    needs = ("records",)

    def __init__(self, stage: ClientStage) -> None:
        super().__init__(stage)
        settings = {}
        if stage.choices.chance("keyed", 0.5):
            settings["share.key.order.mode"] = stage.choices.rng("order of keys").choice(["strict", "batch"])
        if stage.choices.chance("backoff", 0.5):
            settings |= {"share.release.backoff.mode": "exponential", "share.release.backoff.ms": "500"}
        self._settings = stage.choices.option("queue", settings)
        self._group_survives = stage.choices.option("share_group_survives", False)
        """True if the world loses only the group's states, so that it must skip nothing with any reset policy."""
        self._begin_history()

    def _begin_history(self) -> None:
        stage = self._stage
        self._seen = Deliveries(self._settings.get("share.key.order.mode"))
        self._members = [
            Sharer(stage.runtime, stage.names, GROUP, number, self._seen, stage.pace.polls, RECORDS)
            for number in range(_MEMBERS)
        ]

    @property
    def acknowledged(self) -> int:
        return len(self._seen.finished)

    async def begin(self) -> None:
        await self._configure(self._settings)

    async def _configure(self, settings: Mapping[str, str]) -> None:
        configs = [
            IncrementalAlterConfigsRequestAlterableConfig(name=name, value=value, config_operation=0)
            for name, value in settings.items()
        ]
        resource = IncrementalAlterConfigsRequestAlterConfigsResource(
            resource_type=_GROUP_RESOURCE, resource_name=GROUP, configs=configs
        )
        request = IncrementalAlterConfigsRequest(resources=[resource])
        while configs:
            with suppress(ConnectionLostError):  # it may time out behind new topics, or predate a repair
                answer = await (await self._links.any()).request(request, expect=IncrementalAlterConfigsResponse)
                if not answer.responses[0].error_code:
                    break
            await asyncio.sleep(_PAUSE)

    async def run(self) -> None:
        """Runs all members until it is cancelled. Raises `HistoryError`."""
        async with asyncio.TaskGroup() as group:
            for member in self._members:
                group.create_task(member.run())

    async def check(self, losses: NamedLosses) -> None:
        await (self._check_repaired(losses) if losses else self._finish())

    async def _check_repaired(self, losses: NamedLosses) -> None:
        """Checks that the group skips no undelivered or new record after a repair, although it may have lost its
        progress.

        The exception is a plan that warns that new records get offsets which the group has already passed.
        """
        if not self._group_survives:
            await self._configure({**self._settings, "share.auto.offset.reset": "earliest"})
        earlier = set(self._seen.judge.deliveries)
        expected: set[Place] = set()
        for index in range(self._stage.partitions):
            new = await write_one(self._stage, RECORDS, index)
            passed = [place.offset for place in earlier if place.partition == index]
            if losses.may_skip(GROUP):
                position = max(passed) + 1 if passed else await self._stored_start(index)
                while new < position:
                    new = await write_one(self._stage, RECORDS, index)
            first = min(passed, default=new)
            stored = {Place(index, offset) for offset in await read_log(self._links, RECORDS, index) if offset >= first}
            expected |= (stored - earlier) | {Place(index, new)}
        self._begin_history()
        for member in self._members:
            member.hurries = True
        await self._run_until(f"{GROUP} gets {sorted(expected)}", lambda: expected <= self._seen.finished)

    async def _stored_start(self, index: int) -> int:
        """Returns the start offset, or -1. DescribeShareGroupOffsets omits it until a member has completed a record."""
        while True:
            for member in filter(lambda member: member.ready, self._stage.cluster.up):
                key = (member.node.image.topics[RECORDS].id, index)
                states = await member.machine.run(member.node.services.shares.states.summaries(GROUP, [key]))
                if isinstance(state := states[key], PartitionState):
                    return state.start_offset
            await asyncio.sleep(_PAUSE)

    async def _finish(self) -> None:
        """Finishes all records, while no others are written. Raises `HistoryError` if one is stuck."""
        for member in self._members:
            member.hurries = True
        reading = asyncio.create_task(self.run())
        lags: dict[int, int] = {}
        try:
            async with asyncio.timeout(_FINISH_TIMEOUT_SECONDS):
                while not reading.done():
                    lags = await self._lags()
                    if max(lags.values(), default=0) <= 0 and not self._seen.lost():  # an unknown lag is -1
                        break
                    await asyncio.sleep(0.5)
        except TimeoutError:
            raise HistoryError(f"{GROUP} cannot finish: lags {lags}, never got {self._seen.lost()[:5]}") from None
        finally:
            reading.cancel()
            outcome = (await asyncio.gather(reading, return_exceptions=True))[0]
        if isinstance(outcome, Exception):
            raise outcome
        if lost := self._seen.lost():
            raise HistoryError(f"{GROUP} never got records {lost[:5]}")

    async def _lags(self) -> dict[int, int]:
        """Returns the number of unfinished records by partition."""
        answer = await ask_coordinator(
            self._links,
            GROUP,
            DescribeShareGroupOffsetsRequest(
                groups=[DescribeShareGroupOffsetsRequestGroup(group_id=GROUP, topics=None)]
            ),
            DescribeShareGroupOffsetsResponse,
            1,
            lambda answer: answer.groups[0].error_code,
            key_type=_GROUP_KEY,
        )
        return {each.partition_index: each.lag for topic in answer.groups[0].topics for each in topic.partitions}


class Sharer:
    """A share consumer, which fetches and acknowledges records until it is cancelled."""

    def __init__(
        self,
        runtime: SimulatedRuntime,
        names: list[str],
        group: str,
        number: int,
        seen: Deliveries,
        pause: float = 0.0,
        topic: str = TOPIC,
    ) -> None:
        self._topic = topic
        self._runtime = runtime
        self._pause = max(pause, _PAUSE)
        self._links = ClientLinks(runtime, names)
        self._group = group
        self._id = f"member-{number}"
        self._seen = seen
        self.hurries = False
        """If True, the member accepts all records without delay."""
        self._epoch = 0
        self._assigned: dict[UUID, list[int]] = {}
        self._sessions: defaultdict[str, int] = defaultdict(int)
        """The next share session epoch for each node."""

    async def run(self) -> None:
        while True:
            try:
                await self._heartbeat()
                await self._read()
            except TransactionError:  # the coordinator has removed the member
                self._epoch = 0
            except ClientError, OSError:
                self._sessions.clear()
            await asyncio.sleep(_PAUSE if self.hurries else self._pause)

    async def _heartbeat(self) -> None:
        request = ShareGroupHeartbeatRequest(
            group_id=self._group,
            member_id=self._id,
            member_epoch=self._epoch,
            subscribed_topic_names=None if self._epoch else [self._topic],
        )
        error_of: Callable[[Any], int] = lambda answer: answer.error_code  # noqa: E731 - typed for `ask_coordinator`
        answer = await ask_coordinator(
            self._links, self._group, request, ShareGroupHeartbeatResponse, 1, error_of, key_type=_GROUP_KEY
        )
        self._epoch = answer.member_epoch
        if answer.assignment is not None:
            self._assigned = {each.topic_id: each.partitions for each in answer.assignment.topic_partitions}

    async def _read(self) -> None:
        """Fetches from the leaders of the assigned partitions. Raises `ClientError`."""
        led: defaultdict[str, list[int]] = defaultdict(list)
        for index, (name, _) in (await self._links.leadership(self._topic)).items():
            if any(index in indexes for indexes in self._assigned.values()):
                led[name].append(index)
        for name, indexes in led.items():
            await self._fetch(name, next(iter(self._assigned)), indexes)

    async def _fetch(self, name: str, topic_id: UUID, indexes: list[int]) -> None:
        """Sends one ShareFetch request, and acknowledges the acquired records. Raises `ClientError`."""
        random, before = self._runtime.rng, frozenset(self._seen.finished)
        judge = self._seen.keys
        keys_before = None if judge is None else judge.begin()
        partitions = [ShareFetchRequestFetchPartition(partition_index=index) for index in indexes]
        request = ShareFetchRequest(
            group_id=self._group,
            member_id=self._id,
            share_session_epoch=self._sessions[name],
            max_wait_ms=200,
            max_records=500 if self.hurries else random.randint(1, 9),
            batch_size=4,
            share_acquire_mode=random.randrange(2),
            topics=[ShareFetchRequestFetchTopic(topic_id=topic_id, partitions=partitions)],
        )
        answer = await (await self._links.to(name)).request(request, expect=ShareFetchResponse)
        if answer.error_code:
            self._sessions[name] = 0
            return
        self._sessions[name] += 1
        found = [
            (each.partition_index, one.first_offset, one.last_offset)
            for topic in answer.responses
            for each in topic.partitions
            for one in each.acquired_records
        ]
        for index, first, last in found:
            for offset in range(first, last + 1):
                self._seen.delivered(Place(index, offset), before)
        if judge is not None and keys_before is not None:
            for place, key in _keys_in(answer):
                judge.delivered(place, key, self._id, keys_before)
        for index, first, last in found:
            kind = AcknowledgeType.ACCEPT
            if not self.hurries:
                await asyncio.sleep(random.choices((0, 0.5, 20), _PROCESSING_TIME_WEIGHTS)[0])
                kind = random.choices((*AcknowledgeType,), (0, 7, 2, 1, 1))[0]
            await self._acknowledge(name, topic_id, index, range(first, last + 1), kind)
            if kind is AcknowledgeType.RENEW:
                await asyncio.sleep(random.choice((0, 15)))
                await self._acknowledge(name, topic_id, index, range(first, last + 1), AcknowledgeType.ACCEPT)

    async def _acknowledge(self, name: str, topic_id: UUID, index: int, offsets: range, kind: AcknowledgeType) -> None:
        """Sends a ShareAcknowledge request, and records its outcome. Raises `ClientError`."""
        places = [Place(index, offset) for offset in offsets]
        batch = AcknowledgementBatch(first_offset=offsets[0], last_offset=offsets[-1], acknowledge_types=[int(kind)])
        partition = AcknowledgePartition(partition_index=index, acknowledgement_batches=[batch])
        request = ShareAcknowledgeRequest(
            group_id=self._group,
            member_id=self._id,
            share_session_epoch=self._sessions[name],
            is_renew_ack=kind is AcknowledgeType.RENEW,
            topics=[AcknowledgeTopic(topic_id=topic_id, partitions=[partition])],
        )
        judge, outcome = self._seen.keys, Outcome.UNKNOWN
        if judge is not None and kind is not AcknowledgeType.RENEW:
            for place in places:
                judge.acknowledging(place, self._id)
        try:
            answer = await (await self._links.to(name)).request(request, expect=ShareAcknowledgeResponse)
            if answer.error_code:
                self._sessions[name], outcome = 0, Outcome.REFUSED
            else:
                self._sessions[name] += 1
                outcome = _outcome_of(ErrorCode(answer.responses[0].partitions[0].error_code))
        finally:
            self._seen.acknowledged(places, kind, outcome)
        if judge is not None and outcome is Outcome.CONFIRMED:
            for place in places:
                judge.confirmed(place, self._id, kind)


def _keys_in(answer: ShareFetchResponse) -> Iterator[tuple[Place, bytes | None]]:
    """Yields the acquired records and their keys. Raises `HistoryError` if the answer lacks one."""
    for each in (partition for topic in answer.responses for partition in topic.partitions):
        content = bytes(each.records or b"")
        keys = {record.offset: record.key for at, _ in headers(content) for record in records_of(content, at)}
        for one in each.acquired_records:
            for offset in range(one.first_offset, one.last_offset + 1):
                if offset not in keys:
                    raise HistoryError(f"record {offset} was acquired, but the answer lacks it")
                key = keys[offset]
                yield Place(each.partition_index, offset), None if key is None else bytes(key)


def _outcome_of(code: ErrorCode) -> Outcome:
    if code is ErrorCode.INVALID_RECORD_STATE:
        return Outcome.REFUSED
    return Outcome.UNKNOWN if code else Outcome.CONFIRMED
