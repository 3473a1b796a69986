"""Partitions, their replicas with the DHT's ranking, and their segments."""

from __future__ import annotations

import asyncio
from collections.abc import Container, Sequence
from typing import Final, NamedTuple, Self
from urllib.parse import quote

from sprawl.admin.times import local
from sprawl.admin.tui.cells import Styled, Tone, marked, size_cell, text_of
from sprawl.admin.tui.health import partition_state
from sprawl.admin.tui.listing import Row, header
from sprawl.admin.tui.view import Change, ClusterAccess, Jump, Note, Plan, View, ViewContent, selected
from sprawl.admin.tui.views.messages import MessagesView
from sprawl.admin.tui.views.traffic import rate_plots, topic_traffic, traffic_plots, traffic_summary
from sprawl.base.contract.diagnosis import Level, counted
from sprawl.base.contract.gossip import PartitionRanking
from sprawl.base.contract.partitions import StoredReplica
from sprawl.base.contract.topics import LocatedSegment, Tier
from sprawl.base.contract.units import size_text
from sprawl.base.runtime.durations import duration_text
from sprawl.operations.errors import NOT_FOUND, ClusterRefusedError
from sprawl.operations.layout import Placed
from sprawl.operations.plans.cluster import (
    election_plan,
)
from sprawl.operations.plans.topics import (
    reassignment_plan,
)
from sprawl.operations.topics.partitions import describe_partition, elect, move, plan_move

STATES: Final = {
    "offline": marked(Level.CRITICAL, "offline"),
    "unavailable": marked(Level.CRITICAL, "unavailable"),
    "under-replicated": marked(Level.WARNING, "under-replicated"),
    "ok": marked(Level.OK, "ok"),
}
"""The worst state comes first."""


class PartitionsView(View):
    name = "partitions"
    has_detail = True
    empty = "No partitions yet."
    columns = header("TOPIC", "#>", "LEADER>", "REPLICAS", "ISR", "(START>)", "END>", "RECORDS/S>", "STATE")

    def __init__(self, topic: str | None = None, broker: int | None = None) -> None:
        self._topic = topic
        self._broker = broker
        self.title = topic or ("" if broker is None else f"Partitions on broker {broker}")
        some = f" {topic}" if topic else ""
        self.command = "partition list" + (some if broker is None else f" --broker {broker}")

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        placed, begins, ends, silent = await asyncio.gather(
            access.layout(), access.begins(), access.ends(), access.silent()
        )
        if self._topic is not None:
            placed = [place for place in placed if place.topic == self._topic]
            if not placed:
                raise ClusterRefusedError(f"Topic {self._topic} does not exist.", NOT_FOUND)
        if self._broker is not None:
            placed = [place for place in placed if self._broker in place.replicas]
        rates = access.survey.rates
        known: dict[tuple[object, ...], _Placement] = {}
        """Cached by placement, because many partitions share one."""
        rows = []
        for place in placed:
            part = topic, partition = place.topic, place.partition
            key = place.leader, place.replicas, place.in_sync
            if key not in known:
                known[key] = _Placement.of(place, silent)
            placement = known[key]
            cells = (
                topic,
                str(partition),
                placement.leader,
                placement.replicas,
                placement.in_sync,
                begins.get(part),
                ends.get(part),
                rates.latest(part),
                placement.state,
            )
            rows.append(
                Row(f"{topic}-{partition}", cells, Tone.FAINT if place.internal else Tone.PLAIN, place.internal)
            )
        if self._topic is None:
            return ViewContent(tuple(rows))
        traffic = await topic_traffic(access, self._topic)
        if traffic is not None and (plots := traffic_plots(traffic)):
            return ViewContent(tuple(rows), plots=plots, summary=traffic_summary(traffic))
        if any((place.topic, place.partition) not in ends for place in placed):
            return ViewContent(tuple(rows), summary=marked(Level.UNKNOWN, "rate unknown"))
        return ViewContent(tuple(rows), plots=rate_plots(rates.of_topic(self._topic), rates.step))

    def open(self, row: Row) -> View:
        return ReplicasView(*_part(row))

    def jumps(self) -> Sequence[Jump]:
        return (
            Jump("m", "messages", lambda row, _: MessagesView(*_part(row))),
            Jump("s", "segments", lambda row, _: SegmentsView(*_part(row))),
        )

    def changes(self) -> Sequence[Change]:
        brokers = "New replicas of {name}, with the preferred leader first, such as 3,4"
        return (
            Change("E", "elect", _elect),
            Change("M", "move", _move, brokers, lambda row: str(row.cells[3])),
        )


class _Placement(NamedTuple):
    """Cells that partitions on the same brokers have in common."""

    leader: str
    replicas: str
    in_sync: str
    state: Styled

    @classmethod
    def of(cls, place: Placed, silent: Container[int]) -> _Placement:
        replicas, in_sync = (",".join(map(str, brokers)) for brokers in (place.replicas, place.in_sync))
        leader = "none" if place.leader < 0 else str(place.leader)
        return cls(leader, replicas, in_sync, STATES[partition_state(place, silent)])


class ReplicasView(View):
    """Lists the replicas of one partition, and the DHT's ranking of brokers for it."""

    name = "replicas"
    interval = 5.0
    columns = header("BROKER>", "ROLE", "IN SYNC", "(DHT RANK>)", "SIZE>", "LAG>", "(DIRECTORY)")

    def __init__(self, topic: str, partition: int) -> None:
        self._topic = topic
        self._partition = partition
        self.title = f"{topic}-{partition}"
        self.command = f"partition describe {topic} {partition}"

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        partition, rankings, silent, _ = await asyncio.gather(
            describe_partition(access.session, self._topic, self._partition),
            access.get_optional(f"/v1/topics/{quote(self._topic)}/ranking", answer=list[PartitionRanking]),
            access.silent(),
            access.ends(),
        )
        ranking = next((row.brokers for row in rankings or () if row.partition == self._partition), [])
        notes = [
            Note("Offsets", f"{text_of(partition.start)} to {text_of(partition.end)}, leader epoch {partition.epoch}")
        ]
        if ranking:
            notes.append(Note("DHT ranking", " › ".join(f"broker {node_id}" for node_id in ranking)))
        rates = access.survey.rates
        plots = rate_plots(rates.of_partition((self._topic, self._partition)), rates.step)
        rows = tuple(_replica_row(replica, ranking, silent) for replica in partition.replicas)
        return ViewContent(rows, tuple(notes), plots)

    def open(self, row: Row) -> View:
        return SegmentsView(self._topic, self._partition)


def _replica_row(replica: StoredReplica, ranking: Sequence[int], silent: Container[int]) -> Row:
    broker, role = str(replica.broker), "leader" if replica.leader else "follower"
    in_sync = marked(Level.OK, "yes") if replica.in_sync else marked(Level.WARNING, "no")
    if replica.broker in silent:
        in_sync = marked(Level.CRITICAL, "not responding")
    rank = ranking.index(replica.broker) + 1 if replica.broker in ranking else None
    return Row(broker, (broker, role, in_sync, rank, size_cell(replica.bytes), replica.lag, replica.directory))


def _part(row: Row | None) -> tuple[str, int]:
    topic, partition, *_ = selected(row).cells
    return str(topic), int(str(partition))


async def _elect(access: ClusterAccess, row: Row, _: str) -> Plan:
    """Plans a preferred leader election. Raises `ClusterRefusedError` if there is nothing to elect."""
    topic, partition = _part(row)
    return Plan(
        f"Elect the preferred leader of {row.key}?",
        await election_plan(access.session, topic, partition),
        f"partition elect {topic} {partition}",
        lambda access: elect(access.session, topic, [partition], unclean=False),
        f"Requested the election of the preferred leader of {row.key}.",
    )


async def _move(access: ClusterAccess, row: Row, answer: str) -> Plan:
    """Plans a reassignment. Raises `ValueError` unless the answer is a list of distinct broker IDs."""
    topic, partition = _part(row)
    brokers = [int(part) for part in answer.split(",") if part.strip()]
    if len(set(brokers)) < len(brokers):
        raise ValueError(f"{answer} lists a broker twice. A broker can hold only one replica of a partition.")
    (plan,) = await plan_move(access.session, topic, partition, brokers)
    if plan.replicas == plan.target:
        raise ValueError(f"{row.key} already has these replicas.")
    return Plan(
        f"Move {row.key}?",
        reassignment_plan([plan]),
        f"partition move {topic} {partition} --to {','.join(map(str, brokers))} --yes",
        lambda access: move(access.session, topic, {partition: brokers}),
        f"Started the reassignment of {row.key}.",
    )


SEGMENTS: Final = "/v1/topics/{topic}/partitions/{partition}/segments"
_TIERS: Final = {Tier.DISK: "disk", Tier.CLOUD: "bucket", Tier.BOTH: "disk and bucket"}


class SegmentsView(View):
    """Lists the segments of a partition with their size, age and tier. Needs the HTTP API."""

    name = "segments"
    interval = 5.0
    follows = True
    columns = header("FROM>", "TO>", "SIZE>", "(NEWEST RECORD)", "AGE>", "TIER")

    def __init__(self, topic: str, partition: int) -> None:
        self._topic = topic
        self._partition = partition
        self.title = f"Segments of {topic}-{partition}"
        self.command = f"partition segments {topic} {partition}"

    @classmethod
    def of(cls, text: str) -> Self:
        """Parses `orders 3`, or `orders` for partition 0. Raises `ValueError`."""
        topic, _, partition = text.partition(" ")
        if partition.strip() and not partition.strip().isdecimal():
            raise ValueError(f"{partition} is not a partition number. Example: segments {topic} 0")
        return cls(topic, int(partition or 0))

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        path = SEGMENTS.format(topic=quote(self._topic, safe=""), partition=self._partition)
        segments = await access.get(path, answer=list[LocatedSegment])
        now = access.session.now_ms()
        notes = (Note("On disk", _total(segments, Tier.DISK)), Note("In the bucket", _total(segments, Tier.CLOUD)))
        return ViewContent(tuple(_row(segment, now) for segment in segments), notes)


def _total(segments: list[LocatedSegment], tier: Tier) -> str:
    sizes = [segment.bytes for segment in segments if segment.tier in (tier, Tier.BOTH)]
    return f"{counted(len(sizes), 'segment')}, {size_text(sum(sizes))}" if sizes else "none"


def _row(segment: LocatedSegment, now: int) -> Row:
    newest = segment.newest
    where = _TIERS[segment.tier] + (" (active)" if segment.active else "")
    age = (None, None) if newest is None else (local(newest), duration_text(max(0, now - newest) / 1000))
    tone = Tone.FAINT if segment.tier is Tier.CLOUD else Tone.PLAIN
    return Row(str(segment.id), (segment.id, segment.end_offset, size_cell(segment.bytes), *age, where), tone)
