"""Partitions of a topic, of a broker, or all: replicas, leader, offsets, growth, segments, and the cloud tier."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final, NamedTuple, Self
from urllib.parse import quote

from sprawl.admin.operations.errors import CONFLICT, NOT_FOUND, ClusterRefusedError
from sprawl.admin.operations.layout import Placed
from sprawl.admin.operations.topics.partitions import describe_partition, elect, move, placed_at, plan_move, state_of
from sprawl.admin.operations.topics.tiered import ENABLED, list_tiered
from sprawl.admin.times import lasted, local
from sprawl.admin.tui.listing import Row, Tone, header, text_of
from sprawl.admin.tui.view import Change, ClusterAccess, Note, Plan, Turn, View, ViewContent, selected
from sprawl.admin.tui.views.messages import MessagesView
from sprawl.base.contract.partitions import StoredReplica
from sprawl.base.contract.topics import LocatedSegment, Tier

TONES = {"ok": Tone.PLAIN, "under-replicated": Tone.WARNING, "offline": Tone.BAD}


class PartitionsView(View):
    name = "partitions"
    columns = header("TOPIC", "#>", "LEADER>", "REPLICAS", "IN SYNC", "(START>)", "END>", "IN/S>", "STATE")

    def __init__(self, topic: str | None = None, broker: int | None = None) -> None:
        self._topic = topic
        self._broker = broker
        self.title = topic or ("partitions" if broker is None else f"broker {broker}")
        some = f" {topic}" if topic else ""
        self.command = "partition list" + (some if broker is None else f" --broker {broker}")

    async def look(self, access: ClusterAccess) -> ViewContent:
        placed, begins, ends = await asyncio.gather(access.layout(), access.begins(), access.ends())
        if self._topic is not None:
            placed = [each for each in placed if each.topic == self._topic]
            if not placed:
                raise ClusterRefusedError(f"there is no topic {self._topic}", NOT_FOUND)
        if self._broker is not None:
            placed = [each for each in placed if self._broker in each.replicas]
        growing = access.survey.rates.latest()
        known: dict[tuple[object, ...], _Placement] = {}
        """Few placements, many partitions."""
        rows = []
        for each in placed:
            part = topic, partition = each.topic, each.partition
            key = each.leader, each.replicas, each.in_sync
            if key not in known:
                known[key] = _Placement.of(each)
            placement = known[key]
            cells = (
                topic,
                str(partition),
                placement.leader,
                placement.replicas,
                placement.in_sync,
                begins.get(part),
                ends.get(part),
                growing.get(part, 0.0),
                placement.state,
            )
            rows.append(Row(f"{topic}-{partition}", cells, placement.tone, each.internal))
        return ViewContent(tuple(rows))

    def open(self, row: Row) -> View:
        return ReplicasView(*_part(row))

    def turns(self) -> Sequence[Turn]:
        return (
            Turn("m", "messages", lambda row, _: MessagesView(*_part(row))),
            Turn("s", "segments", lambda row, _: SegmentsView(*_part(row))),
        )

    def changes(self) -> Sequence[Change]:
        brokers = "To which brokers, the preferred leader first: 3,4"
        return (
            Change("E", "elect", _elect),
            Change("M", "move", _move, brokers, lambda row: str(row.cells[3])),
        )


class _Placement(NamedTuple):
    """Cells that partitions on the same brokers have in common."""

    leader: str
    replicas: str
    in_sync: str
    state: str
    tone: Tone

    @classmethod
    def of(cls, each: Placed) -> _Placement:
        replicas, in_sync = (",".join(map(str, brokers)) for brokers in (each.replicas, each.in_sync))
        state = state_of(each)
        return cls("none" if each.leader < 0 else str(each.leader), replicas, in_sync, state, TONES[state])


class ReplicasView(View):
    """One partition: what each broker has of it."""

    name = "replicas"
    every = 5.0
    columns = header("BROKER>", "ROLE", "IN SYNC", "BYTES>", "LAG>", "DIRECTORY")

    def __init__(self, topic: str, partition: int) -> None:
        self._topic = topic
        self._partition = partition
        self.title = f"{topic}-{partition}"
        self.command = f"partition describe {topic} {partition}"

    async def look(self, access: ClusterAccess) -> ViewContent:
        partition = await describe_partition(access.session, self._topic, self._partition)
        reach = f"{text_of(partition.start)} to {text_of(partition.end)}, leader epoch {partition.epoch}"
        return ViewContent(tuple(map(_replica_row, partition.replicas)), (Note("offsets", reach),))

    def open(self, row: Row) -> View:
        return SegmentsView(self._topic, self._partition)


def _replica_row(replica: StoredReplica) -> Row:
    broker, role = str(replica.broker), "leader" if replica.leader else "follower"
    in_sync, tone = ("yes", Tone.PLAIN) if replica.in_sync else ("no", Tone.WARNING)
    return Row(broker, (broker, role, in_sync, replica.bytes, replica.lag, replica.directory), tone)


def _part(row: Row | None) -> tuple[str, int]:
    topic, partition, *_ = selected(row).cells
    return str(topic), int(str(partition))


async def _elect(access: ClusterAccess, row: Row, _: str) -> Plan:
    """Raises `ClusterRefusedError` if there is nothing to elect."""
    topic, partition = _part(row)
    placed = await placed_at(access.session, topic, partition)
    preferred = placed.replicas[0]
    if placed.leader == preferred:
        raise ClusterRefusedError(f"{row.key}: its preferred leader, broker {preferred}, leads already", CONFLICT)
    if preferred not in placed.in_sync:
        raise ClusterRefusedError(f"{row.key}: its preferred leader, broker {preferred}, is not in sync yet", CONFLICT)
    return Plan(
        f"Elect the preferred leader of {row.key}?",
        [f"Leader now: {placed.leader}. Preferred, and in sync: {preferred}."],
        f"partition elect {topic} {partition}",
        lambda access: elect(access.session, topic, partition, unclean=False),
        f"{row.key}: broker {preferred} was asked to lead",
    )


async def _move(access: ClusterAccess, row: Row, answer: str) -> Plan:
    """Raises `ValueError` for what is no list of brokers."""
    topic, partition = _part(row)
    brokers = [int(part) for part in answer.split(",") if part.strip()]
    if len(set(brokers)) < len(brokers):
        raise ValueError(f"{answer}: each broker keeps one replica of a partition")
    (plan,) = await plan_move(access.session, topic, partition, brokers)
    if plan.replicas == plan.target:
        raise ValueError(f"{row.key} is there already")
    return Plan(
        f"Move {row.key}?",
        [
            f"from {plan.replicas} to {plan.target}",
            f"copied to {plan.adding or 'nobody'}, then dropped by {plan.removing or 'nobody'}",
        ],
        f"partition move {topic} {partition} --to {','.join(map(str, brokers))} --yes",
        lambda access: move(access.session, topic, {partition: brokers}),
        f"{row.key} is on its way",
    )


SEGMENTS: Final = "/v1/topics/{topic}/partitions/{partition}/segments"


class SegmentsView(View):
    """The segments of a partition: how large and how old, on disk, in the cloud or both. Sprawl only."""

    name = "segments"
    every = 5.0
    follows = True
    columns = header("FROM>", "TO>", "BYTES>", "(NEWEST RECORD)", "AGE>", "WHERE")

    def __init__(self, topic: str, partition: int) -> None:
        self._topic = topic
        self._partition = partition
        self.title = f"segments of {topic}-{partition}"
        self.command = f"partition segments {topic} {partition}"

    @classmethod
    def of(cls, text: str) -> Self:
        """`orders 3`, or `orders` for its first partition. Raises `ValueError`."""
        topic, _, partition = text.partition(" ")
        if partition.strip() and not partition.strip().isdecimal():
            raise ValueError(f"{partition} is no partition: say {topic} 0")
        return cls(topic, int(partition or 0))

    async def look(self, access: ClusterAccess) -> ViewContent:
        path = SEGMENTS.format(topic=quote(self._topic, safe=""), partition=self._partition)
        segments = await access.get(path, answer=list[LocatedSegment])
        now = access.session.now_ms()
        notes = (Note("on disk", _whole(segments, Tier.DISK)), Note("in the cloud", _whole(segments, Tier.CLOUD)))
        return ViewContent(tuple(_row(segment, now) for segment in segments), notes)


def _whole(segments: list[LocatedSegment], tier: Tier) -> str:
    sizes = [segment.bytes for segment in segments if segment.tier in (tier, Tier.BOTH)]
    return f"{len(sizes):,} segments, {sum(sizes):,} bytes" if sizes else "nothing"


def _row(segment: LocatedSegment, now: int) -> Row:
    newest = segment.newest
    where = ("disk and cloud" if segment.tier is Tier.BOTH else segment.tier) + (
        ", written to" if segment.active else ""
    )
    age = (None, None) if newest is None else (local(newest), lasted(max(0, now - newest)))
    tone = Tone.FAINT if segment.tier is Tier.CLOUD else Tone.PLAIN
    return Row(str(segment.id), (segment.id, segment.end_offset, segment.bytes, *age, where), tone)


class TiersView(View):
    """The cloud tier by partition: from where records are on the brokers' disks, up to where in the cloud."""

    name = "tiers"
    command = "tier list"
    every = 5.0
    empty = f"no topic has {ENABLED}=true"
    columns = header("TOPIC", "#>", "START>", "IN CLOUD UP TO>", "ON DISK FROM>", "END>", "ONLY IN CLOUD>")

    async def look(self, access: ClusterAccess) -> ViewContent:
        rows = []
        for row in await list_tiered(access.session, await access.layout()):
            offsets = row.start, row.in_cloud_to, row.on_disk_from, row.end, row.only_in_cloud
            tone = Tone.FAINT if row.in_cloud_to is None else Tone.PLAIN
            rows.append(Row(row.id, (row.topic, str(row.partition), *offsets), tone))
        return ViewContent(tuple(rows))

    def open(self, row: Row) -> View:
        return SegmentsView(*_part(row))
