"""Groups of all kinds: how far each is behind, where it reads on, its rebalances, and its deletion."""

from __future__ import annotations

import asyncio
import shlex
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final
from urllib.parse import quote

from msgspec.structs import asdict

from sprawl.admin.operations.configs import describe_settings
from sprawl.admin.operations.errors import ClusterRefusedError
from sprawl.admin.operations.groups.group_lags import GroupLagSummary, Read
from sprawl.admin.operations.groups.groups import (
    DEAD,
    EMPTY,
    SHARE,
    GroupProgress,
    delete_groups,
    describe_group,
    group_progress,
    list_share_groups,
    membership,
    refuse_if_busy,
)
from sprawl.admin.operations.groups.pausing import (
    LIVE_EFFECT,
    LIVE_SECONDS,
    GroupControl,
    HttpPauseOrders,
    must_stand_still,
)
from sprawl.admin.operations.groups.seeking import Aim, seek_to, targets
from sprawl.admin.session import Session
from sprawl.admin.times import (
    MINUTES,
    age_text,
    change,
    counts_text,
    lasted,
    local,
    stood_still,
    summary,
    typed_seconds,
)
from sprawl.admin.tui.listing import Row, Tone, header, text_of
from sprawl.admin.tui.view import Change, ClusterAccess, Note, OneRowView, Plan, Plot, Turn, View, ViewContent
from sprawl.admin.tui.views.letters import LettersView
from sprawl.admin.tui.views.listed import ListedView
from sprawl.admin.tui.views.messages import MessagesView, place_of
from sprawl.base.config.share_groups import DEAD_LETTER_QUEUE
from sprawl.base.contract.cures import Cure, CureKind, CureOptions, CurePlan
from sprawl.base.contract.deliveries import DeliveryCount, PartitionDeliveries
from sprawl.base.contract.diagnosis import Level, some_names
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.groups import LagRow, PlannedOffset, Rebalance, RebalanceOutcome
from sprawl.base.contract.pauses import PauseOptions
from sprawl.base.contract.verdicts import GroupMemberChange, MemberChangeKind, Verdict

_VERDICTS_SHOWN: Final = 2
_ORDER_SECONDS: Final = 2.0
"""Wait for the first verdicts. Otherwise the cursor would follow its row, away from the worst group."""
_TYPE: Final = 6
"""Place of a group's type in its row."""
_LEVEL_TONES: Final = {Level.WARNING: Tone.BAD, Level.UNKNOWN: Tone.WARNING, Level.ADVICE: Tone.WARNING}
_DEPARTURES: Final = {
    MemberChangeKind.LEFT: "closed cleanly",
    MemberChangeKind.TIMED_OUT: "stopped sending heartbeats",
    MemberChangeKind.STOPPED_POLLING: "stopped polling",
}
_CURE_KEYS: Final[Mapping[str, tuple[str, str]]] = {
    CureKind.KEEP: ("K", "keep unread"),
    CureKind.RESUME: ("U", "resume at oldest"),
    CureKind.REWIND: ("W", "read skipped"),
    CureKind.REJOIN: ("J", "rejoin member"),
}


class GroupsView(View):
    name = "groups"
    command = "group list"
    every = 5.0
    columns = header(
        "NAME", "VERDICT", "MEMBERS>", "LAG>", "TOPICS", "(STATE)", "(TYPE)", "(COORDINATOR>)", "(PARTITIONS>)"
    )

    async def look(self, access: ClusterAccess) -> ViewContent:
        """Lists the worst group first, and groups without a verdict last."""
        survey, session = access.survey, access.session
        lags, groups, verdicts = await asyncio.gather(
            access.group_lags(), survey.groups.get(session), survey.verdicts.get(session, _ORDER_SECONDS)
        )
        reads = {group.name: group for group in groups}
        gravest: dict[str, Verdict] = {}
        for verdict in sorted(verdicts, key=lambda verdict: verdict.gravity):
            gravest.setdefault(verdict.group, verdict)
        places = {name: place for place, name in enumerate(gravest)}
        lags.sort(key=lambda lag: places.get(lag.name, len(places)))
        return ViewContent(
            tuple(_group_row(lag, reads[lag.name], gravest.get(lag.name)) for lag in lags if lag.name in reads)
        )

    def open(self, row: Row) -> View:
        return GroupOffsetsView(row.key, share=row.cells[_TYPE] == SHARE)

    def changes(self) -> Sequence[Change]:
        return (
            Change("S", "seek", _seek, QUESTION),
            *_pause_changes(lambda row: row.key),
            Change("X", "delete", _delete),
        )


def _group_row(lag: GroupLagSummary, read: Read, verdict: Verdict | None) -> Row:
    tone = Tone.FAINT if lag.state in (EMPTY, DEAD) else Tone.PLAIN
    kind = None if verdict is None else str(verdict.kind)
    topics = some_names(sorted(read.topics), 2) or None
    cells = lag.name, kind, read.members, lag.lag, topics, lag.state, lag.type, str(lag.coordinator), lag.partitions
    return Row(lag.name, cells, tone if verdict is None else _LEVEL_TONES.get(verdict.level, tone))


class ShareGroupsView(ListedView):
    """Share groups alone. By Kafka's protocol (KIP-932)."""

    name = "share groups"
    command = "share list"
    empty = "there are no share groups"
    columns = header("NAME", "STATE", "COORDINATOR")

    async def cells(self, session: Session) -> Iterable[Sequence[object]]:
        return [(group.name, group.state, group.coordinator) for group in await list_share_groups(session)]

    def open(self, row: Row) -> View:
        return GroupOffsetsView(str(row.cells[0]), share=True)


class UnreadMessagesView(MessagesView):
    """Keeps the cursor on the next record of a group."""

    follows = False


class GroupOffsetsView(View):
    """One group of any kind by partition: lag, members, and deliveries of a share group."""

    name = "group"
    empty = "it has read nothing yet"
    columns = header(
        "TOPIC",
        "#>",
        "OFFSET>",
        "END>",
        "LAG>",
        "SECONDS>",
        "(COMMITTED)",
        "(DELIVERIES)",
        "(OLDEST LOCK)",
        "CONSUMER",
    )

    def __init__(self, group: str, *, share: bool | None = None) -> None:
        """`share`: its members share partitions. None: the cluster is asked."""
        self._group = group
        self._path = f"/v1/groups/{quote(group, safe='')}"
        self._share = share
        self._letters = ""
        """The topic that its dead letters go to."""
        self._cures: list[Cure] = []
        self._has_members = False
        self.title = group
        self.command = f"{_noun(share)} describe {shlex.quote(group)}"

    async def look(self, access: ClusterAccess) -> ViewContent:
        progress = await group_progress(access.session, self._group, share=bool(self._share), judged=True)
        self._share = progress.group.type == SHARE
        self.command = f"{_noun(self._share)} describe {shlex.quote(self._group)}"
        (lags, problem), deliveries, more = await asyncio.gather(
            self._lags(access, progress.coordinator),
            self._deliveries(access),
            self._shared_notes(access) if self._share else self._rebalances(access),
        )
        verdicts = sorted(progress.verdicts, key=lambda verdict: verdict.gravity)
        self._cures = [cure for verdict in verdicts for cure in verdict.cures]
        self._has_members = any(verdict.members for verdict in verdicts)
        measured = {f"{row.topic}-{row.partition}": row for row in lags}
        delivered = {f"{row.topic}-{row.partition}": row for row in deliveries}
        unknown = f"; not in seconds: {problem}" if problem else ""
        known = [row.lag_seconds for row in lags if row.lag_seconds is not None]
        records = sum(position.lag or 0 for position in progress.positions.values())
        silent = sum(position.lag is None for position in progress.positions.values())
        missing = f", without {silent} partitions that did not answer" if silent else ""
        lag = f"{records:,} records{missing}" + (f", {lasted(max(known) * 1000)}" if known else unknown)
        notes = [
            Note(
                "state",
                f"{progress.group.state}, {len(progress.group.members)} members, coordinator {progress.coordinator}",
            ),
            Note("lag", lag),
            *_verdict_notes(verdicts),
            *([_delivery_note(list(delivered.values()))] if delivered else []),
        ]
        return ViewContent(tuple(_rows(progress, measured, delivered, access.session.now_ms())), (*notes, *more))

    async def _lags(self, access: ClusterAccess, coordinator: int) -> tuple[list[LagRow], str]:
        """Returns the lags that Sprawl's HTTP API tells, or the reason why it does not."""
        try:
            return await access.get(f"{self._path}/lag", answer=list[LagRow], broker=coordinator), ""
        except ClusterRefusedError as problem:
            return [], str(problem)

    async def _deliveries(self, access: ClusterAccess) -> list[PartitionDeliveries]:
        """Returns the deliveries of a share group. Without Sprawl's HTTP API, the lag shows why there are none."""
        try:
            return await access.get(f"{self._path}/deliveries", answer=list[PartitionDeliveries]) if self._share else []
        except ClusterRefusedError:
            return []

    async def _rebalances(self, access: ClusterAccess) -> tuple[Note, ...]:
        """Returns no notes if the cluster has no history. The lag shows the reason then."""
        try:
            rebalances = await rebalances_of(access, self._group)
        except ClusterRefusedError:
            return ()
        under_way = bool(rebalances) and rebalances[-1].outcome is RebalanceOutcome.UNDER_WAY
        told = summary(rebalances, access.session.now_ms())
        return (Note("rebalances", told, Tone.BAD if under_way else Tone.PLAIN),)

    async def _shared_notes(self, access: ClusterAccess) -> tuple[Note, ...]:
        self._letters = await _letters_of(access.session, self._group)
        return (Note("dead letters", self._letters or f"are not kept: {DEAD_LETTER_QUEUE} is not set for this group"),)

    def open(self, row: Row) -> View:
        """Shows the records from the next unread one on. Those at the committed offset may be deleted."""
        topic, partition, offset, end, lag = row.cells[:5]
        if not self._share and isinstance(end, int) and isinstance(lag, int):
            offset = end - lag
        return UnreadMessagesView(
            str(topic), int(str(partition)), place_of("earliest" if offset is None else str(offset))
        )

    def turns(self) -> Sequence[Turn]:
        if self._share:
            return (Turn("l", "dead letters", lambda row, _: self._dead()),)
        return (Turn("t", "rebalances", lambda row, _: RebalancesView(self._group)),)

    def _dead(self) -> View:
        if not self._letters:
            raise ValueError(f"{DEAD_LETTER_QUEUE} is not set for this group")
        return LettersView(self._letters)

    def changes(self) -> Sequence[Change]:
        return (
            *(
                Change(key, label, partial(self._cure, cures), anywhere=True)
                for kind, (key, label) in _CURE_KEYS.items()
                if (cures := [cure for cure in self._cures if cure.kind == kind])
            ),
            Change("S", "seek all", self._seek_all, QUESTION),
            Change("O", "seek this partition", self._seek_one, QUESTION, lambda row: str(row.cells[2])),
            *_pause_changes(lambda _: self._group),
        )

    async def _cure(self, cures: Sequence[Cure], access: ClusterAccess, row: Row, _: str) -> Plan:
        """Plans the cure for the selected topic, or else for the gravest. Raises `ValueError` at an obstacle."""
        cure = next((cure for cure in cures if row.cells[:1] == (cure.topic,)), cures[0])
        path = f"{self._path}/cures"
        live = cure.moves_offsets and self._has_members
        options = CureOptions(**asdict(cure), live=live)
        plan = await access.post(path, with_fields(options, plan=True), answer=CurePlan)
        if plan.obstacle:
            raise ValueError(plan.obstacle)
        moves = [
            f"{part.topic}-{part.partition}: {text_of(part.committed)} -> {text_of(part.target)}"
            for part in plan.partitions[:_SHOWN]
            if part.target != part.committed
        ]
        return Plan(
            f"Cure group {self._group}?",
            [plan.action, *plan.effects, *moves],
            f"{cure.command(self._group).removeprefix('sprawl-admin ')}{' --live' * live} --yes",
            lambda access: access.post(path, options, answer=CurePlan, timeout=LIVE_SECONDS),
            "done: the column OFFSET shows whether the group moves" if plan.partitions else f"done: {plan.action}",
        )

    async def _seek_all(self, access: ClusterAccess, row: Row, answer: str) -> Plan:
        return await seek_plan(access, self._group, answer, share=bool(self._share))

    async def _seek_one(self, access: ClusterAccess, row: Row, answer: str) -> Plan:
        only = f"{row.cells[0]}:{row.cells[1]}"
        return await seek_plan(access, self._group, answer, share=bool(self._share), only=only)


def _departure_note(change: GroupMemberChange) -> Note:
    member = f"{change.client}@{change.host} " if change.client else ""
    return Note("last member", f"{member}{_DEPARTURES.get(change.kind, 'was found missing')} at {local(change.at)}")


def _verdict_notes(gravest: Sequence[Verdict]) -> Iterator[Note]:
    """Shows only the first verdicts, because the partitions need the room."""
    if gravest and gravest[0].last_departure and not gravest[0].members:
        yield _departure_note(gravest[0].last_departure)
    for verdict in gravest[:_VERDICTS_SHOWN]:
        yield Note(verdict.kind, verdict.cause, _LEVEL_TONES.get(verdict.level, Tone.PLAIN))
        if step := verdict.step_with_command:
            yield Note("next", step)
    if len(gravest) > _VERDICTS_SHOWN:
        yield Note("verdicts", f"{len(gravest) - _VERDICTS_SHOWN} more, none of them graver")


def _noun(share: bool | None) -> str:
    """Returns the first word of a group's commands."""
    return "share" if share else "group"


def _rows(
    progress: GroupProgress, measured: Mapping[str, LagRow], delivered: Mapping[str, PartitionDeliveries], now_ms: int
) -> Iterator[Row]:
    """Returns a row for each partition. `measured` and `delivered` are by the row's key, and may lack any."""
    readers: defaultdict[tuple[str, int], list[str]] = defaultdict(list)
    for member in progress.group.members:
        for topic, indexes in member.assigned.items():
            for index in indexes:
                readers[topic, index].append(f"{member.client}@{member.host.lstrip('/')}")
    for (topic, index), position in progress.positions.items():
        key = f"{topic}-{index}"
        counts, lock = None, None
        if key in delivered:
            counts = counts_text(delivered[key].deliveries) or None
            lock = age_text(delivered[key].oldest_lock_seconds)
        seconds, commit = None, None
        if lag := measured.get(key):
            seconds = lag.lag_seconds
            commit = None if lag.committed_at is None else f"{lasted(max(now_ms - lag.committed_at, 0))} ago"
        offsets = (position.offset, position.end, position.lag)
        yield Row(key, (topic, str(index), *offsets, seconds, commit, counts, lock, _readers(readers[topic, index])))


def _delivery_note(delivered: Sequence[PartitionDeliveries]) -> Note:
    """Sums up the deliveries of all partitions."""
    records: Counter[int] = Counter()
    for row in delivered:
        for delivery in row.deliveries:
            records[delivery.count] += delivery.records
    counts = counts_text([DeliveryCount(count, records[count]) for count in sorted(records)])
    locks = [row.oldest_lock_seconds for row in delivered if row.oldest_lock_seconds is not None]
    locked = sum(row.locked for row in delivered)
    oldest = f", the oldest for {age_text(max(locks))}" if locks else ""
    return Note("deliveries", f"{locked:,} records are with members{oldest}; unfinished: {counts or 'none'}")


def _readers(names: Sequence[str]) -> str | None:
    return f"{len(names)} members" if len(names) > 1 else next(iter(names), None)


async def _letters_of(session: Session, group: str) -> str:
    """Returns the group's topic of dead letters; empty if it has none, or if the broker lacks the setting."""
    try:
        settings = await describe_settings(session, "group", group, everything=False)
    except ClusterRefusedError:
        return ""
    return next((setting.value or "" for setting in settings if setting.name == DEAD_LETTER_QUEUE), "")


REBALANCES: Final = "/v1/groups/{group}/rebalances"
_TONES: Final = {"done": Tone.PLAIN, "interrupted": Tone.WARNING, "under way": Tone.BAD}


class RebalancesView(View):
    """The last rebalances of a group: time, reason, pause, and members that joined or left. Sprawl only."""

    name = "rebalances"
    follows = True
    empty = "no rebalance since its coordinator started"
    columns = header("#>", "BEGAN", "TOOK>", "OUTCOME", "MEMBERS>", "JOINED, LEFT", "(REASON)")

    def __init__(self, group: str) -> None:
        self._group = group
        self.title = f"rebalances of {group}"
        self.command = f"group rebalances {shlex.quote(group)}"

    async def look(self, access: ClusterAccess) -> ViewContent:
        found = await rebalances_of(access, self._group)
        still = stood_still(found, access.session.now_ms())
        title = f"time in rebalances in the last {MINUTES} minutes: {lasted(sum(still))}"
        return ViewContent(tuple(map(_row, found)), plot=Plot(title, tuple(still)))

    def open(self, row: Row) -> View:
        return OneRowView(f"rebalance {row.key}", self.columns, row, self.command)


async def rebalances_of(access: ClusterAccess, group: str) -> list[Rebalance]:
    return await access.get(REBALANCES.format(group=quote(group, safe="")), answer=list[Rebalance])


def _row(rebalance: Rebalance) -> Row:
    took = None if rebalance.took_ms is None else lasted(rebalance.took_ms)
    known = (str(rebalance.generation), local(rebalance.began_ms), took, rebalance.outcome, rebalance.members)
    return Row(
        str(rebalance.generation), (*known, change(rebalance), rebalance.reason or "-"), _TONES[rebalance.outcome]
    )


async def _seek(access: ClusterAccess, row: Row, answer: str) -> Plan:
    return await seek_plan(access, row.key, answer, share=row.cells[_TYPE] == SHARE)


QUESTION: Final = "New position: earliest, latest, an offset, +N or -N records from here, or 2026-01-31T12:00:00"
_SHOWN: Final = 200
"""Lines of a plan."""
_NAMED: Final = 5
"""Topics that a plan names."""


async def seek_plan(access: ClusterAccess, group: str, answer: str, *, share: bool, only: str | None = None) -> Plan:
    """The dry run: where each partition would be read on. Raises `ValueError`, `ClusterRefusedError`."""
    place = place_of(answer)
    live = not (await membership(access.session, group, await access.session.coordinator(group))).nobody

    async def move(access: ClusterAccess, aim: Aim, *, execute: bool) -> list[PlannedOffset]:
        work = partial(seek_to, access.session, group, [] if only is None else [only], aim, share=share)
        return await GroupControl.over_http(access.session, group).move(work, execute=execute, live=live)

    aim = Aim(place.timestamp, place.offset, place.by)
    rows = await move(access, aim, execute=False)
    lines = [
        f"{row.id}: {text_of(row.present)} -> {text_of(row.target)}, lag {text_of(row.lag)}" for row in rows[:_SHOWN]
    ]
    if len(rows) > _SHOWN:
        lines.append(f"and {len(rows) - _SHOWN} more")
    some = "" if only is None else f" --topic {only}"
    if live:
        lines.append(LIVE_EFFECT)
        some += " --live"
    return Plan(
        f"Change the offsets of group {group}?",
        lines,
        f"{_noun(share)} seek {shlex.quote(group)} {place.option}{some} --yes",
        lambda access: move(access, aim if live else Aim(each=targets(rows)), execute=True),
        f"group {group} has new offsets",
    )


def _pause_changes(group_of: Callable[[Row], str]) -> Sequence[Change]:
    async def pause(access: ClusterAccess, row: Row, answer: str) -> Plan:
        group = group_of(row)
        length, _, reason = answer.strip().partition(" ")
        options = PauseOptions(typed_seconds(length), reason.strip())
        status = await GroupControl.over_http(access.session, group).pause(PauseOptions(plan=True))

        async def carry_out(access: ClusterAccess) -> None:
            must_stand_still(await GroupControl.over_http(access.session, group).pause(options), "paused in part")

        words = ["group", "pause", group, "--for", length, *(["--reason", options.reason] if options.reason else [])]
        lines = [f"members that commit, and give up their partitions: {status.members}"]
        return Plan(f"Pause group {group}?", lines, shlex.join(words), carry_out, f"group {group} is paused")

    async def resume(access: ClusterAccess, row: Row, _: str) -> Plan:
        group = group_of(row)
        status = await HttpPauseOrders(access.session, group).status()
        if status.pause is None:
            raise ValueError(f"group {group} is not paused")
        return Plan(
            f"Resume group {group}?",
            [str(status.pause)],
            shlex.join(["group", "resume", group]),
            lambda access: GroupControl.over_http(access.session, group).resume(),
            f"group {group} resumes",
        )

    question = "Pause for how long, and why? Such as: 30m the database is down"
    return Change("P", "pause", pause, question), Change("R", "resume", resume)


async def _delete(access: ClusterAccess, row: Row, _: str) -> Plan:
    """Raises `ClusterRefusedError` if the group has members."""
    group, share = row.key, row.cells[_TYPE] == SHARE
    await refuse_if_busy(access.session, group)
    partitions = (await describe_group(access.session, group)).partitions
    topics = sorted({partition.topic for partition in partitions})
    more = f" and {len(topics) - _NAMED} more" if len(topics) > _NAMED else ""
    return Plan(
        f"Delete group {group}?",
        [
            f"Its offsets in {', '.join(topics[:_NAMED])}{more} are deleted: {len(partitions)} partitions."
            if topics
            else "It has read nothing."
        ],
        f"{_noun(share)} delete {shlex.quote(group)} --yes",
        lambda access: delete_groups(access.session, [group]),
        f"deleted {group}",
    )
