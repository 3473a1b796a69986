"""Consumer and share groups: lag, diagnoses and rebalances, and the actions that reset, pause and delete groups."""

from __future__ import annotations

import asyncio
import shlex
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final
from urllib.parse import quote

from msgspec.structs import asdict

from sprawl.admin.session import Session
from sprawl.admin.times import MINUTES, age_text, change, counts_text, local, stood_still, summary, typed_seconds
from sprawl.admin.tui.cells import (
    Cell,
    Styled,
    Tone,
    marked,
    seconds_cell,
)
from sprawl.admin.tui.listing import Row, header
from sprawl.admin.tui.view import Change, ClusterAccess, Jump, Note, Plan, Plot, TextView, View, ViewContent
from sprawl.admin.tui.views.alerts import diagnosis_notes
from sprawl.admin.tui.views.letters import LettersView
from sprawl.admin.tui.views.listed import ListedView
from sprawl.admin.tui.views.messages import MessagesView, place_of
from sprawl.base.config.share_groups import DEAD_LETTER_QUEUE
from sprawl.base.contract.cures import Cure, CureKind, CureOptions, CurePlan
from sprawl.base.contract.deliveries import DeliveryCount, PartitionDeliveries
from sprawl.base.contract.diagnosis import Level, counted, some_names
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.groups import LagPoint, LagRow, PlannedOffset, Rebalance, RebalanceOutcome
from sprawl.base.contract.pauses import PauseOptions
from sprawl.base.contract.verdicts import GroupMemberChange, MemberChangeKind, Verdict, VerdictKind
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.runtime.durations import duration_text
from sprawl.operations.configs import describe_settings
from sprawl.operations.errors import ClusterRefusedError
from sprawl.operations.groups.group_lags import GroupLagSummary, Read
from sprawl.operations.groups.groups import (
    DEAD,
    EMPTY,
    SHARE,
    GroupProgress,
    delete_groups,
    group_progress,
    list_share_groups,
    membership,
)
from sprawl.operations.groups.pausing import (
    LIVE_SECONDS,
    GroupControl,
    HttpPauseOrders,
    must_stand_still,
)
from sprawl.operations.groups.seeking import Aim, seek_to, targets
from sprawl.operations.plans.groups import fix_plan, group_deletion_plan, pause_plan, reset_plan, resume_plan

_VERDICTS_SHOWN: Final = 2
_VERDICT_LABELS: Final = {
    VerdictKind.WELL: "keeping up",
    VerdictKind.UNKNOWN: "cause unknown",
    VerdictKind.COMMITS_REFUSED: "commits rejected",
}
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
    interval = 5.0
    has_detail = True
    empty = "No consumer groups yet."
    columns = header(
        "NAME", "(DIAGNOSIS)", "MEMBERS>", "LAG>", "TOPICS", "(STATE)", "(TYPE)", "(COORDINATOR>)", "(PARTITIONS>)"
    )

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        """Lists the worst group first, and groups without a diagnosis last."""
        survey, session = access.survey, access.session
        lags, groups, verdicts = await asyncio.gather(
            access.group_lags(), survey.groups.get(session), survey.verdicts.peek(session)
        )
        reads, worst = {group.name: group for group in groups}, worst_verdicts(verdicts or ())
        ranks = {name: rank for rank, name in enumerate(worst)}
        lags.sort(key=lambda lag: (ranks.get(lag.name, len(ranks)), lag.is_omitted))
        rows = [
            _group_row(lag, reads[lag.name], worst.get(lag.name))
            async for lag in cooperatively(lags)
            if lag.name in reads
        ]
        if omitted := sum(lag.is_omitted for lag in lags):
            note = f"The lag of {counted(omitted, 'empty group')} is not shown. Open a group to measure its lag."
            return ViewContent(tuple(rows), (Note("omitted", note),))
        return ViewContent(tuple(rows))

    def open(self, row: Row) -> View:
        return GroupOffsetsView(row.key, share=row.source.type == SHARE)

    def changes(self) -> Sequence[Change]:
        return (
            Change("S", "seek", _seek, QUESTION),
            *_pause_changes(lambda row: row.key),
            Change("X", "delete", _delete),
        )


def worst_verdicts(verdicts: Iterable[Verdict]) -> dict[str, Verdict]:
    """Returns the worst diagnosis of each group, starting with the worst group."""
    worst: dict[str, Verdict] = {}
    for verdict in sorted(verdicts, key=lambda verdict: verdict.gravity):
        worst.setdefault(verdict.group, verdict)
    return worst


def verdict_cell(verdict: Verdict | None) -> Cell:
    if verdict is None:
        return None
    return marked(_shown_level(verdict), _VERDICT_LABELS.get(verdict.kind, verdict.kind.replace("-", " ")))


def _shown_level(verdict: Verdict) -> Level:
    """A group that is idle, or lags within its limit, raises no alert, but is not shown in green either."""
    return Level.ADVICE if verdict.level is Level.OK and verdict.kind is not VerdictKind.WELL else verdict.level


async def lag_plots(access: ClusterAccess, group: str) -> tuple[Plot, ...]:
    points = await access.get_optional(f"/v1/groups/{quote(group, safe='')}/lag/history", answer=list[LagPoint])
    if not points or len(points) < 2:
        return ()
    step = (points[-1].time - points[0].time) / 1000 / (len(points) - 1)
    return (Plot(f"lag of {group} in records", [point.records for point in points], step, tone=Tone.ACCENT),)


def _group_row(lag: GroupLagSummary, read: Read, verdict: Verdict | None) -> Row:
    topics = some_names(sorted(read.topics), 2) or None
    details = lag.state, lag.type, str(lag.coordinator), lag.partitions
    cells = lag.name, verdict_cell(verdict), read.members, lag.lag, topics, *details
    return Row(lag.name, cells, Tone.FAINT if lag.state in (EMPTY, DEAD) else Tone.PLAIN, source=lag)


class ShareGroupsView(ListedView):
    """Lists share groups (KIP-932)."""

    name = "shares"
    title = "Share groups"
    has_detail = True
    command = "share list"
    empty = "No share groups yet."
    columns = header("NAME", "STATE", "COORDINATOR")

    async def cells(self, session: Session) -> Iterable[Sequence[object]]:
        return [(group.name, group.state, group.coordinator) for group in await list_share_groups(session)]

    def open(self, row: Row) -> View:
        return GroupOffsetsView(str(row.cells[0]), share=True)


class GroupOffsetsView(View):
    """Shows one group of any type by partition: lag, members, and the deliveries of a share group."""

    name = "group"
    empty = "The group has no offsets or assignments."
    columns = header(
        "TOPIC",
        "#>",
        "OFFSET>",
        "END>",
        "LAG>",
        "(DELAY>)",
        "(COMMITTED)",
        "(DELIVERIES)",
        "(OLDEST LOCK)",
        "CONSUMER",
    )

    def __init__(self, group: str, *, share: bool | None = None) -> None:
        """Creates a group's view. `share` is True for a share group, and None if the type is not known yet."""
        self._group = group
        self._path = f"/v1/groups/{quote(group, safe='')}"
        self._share = share
        self._letters = ""
        """The group's dead letter topic."""
        self._cures: list[Cure] = []
        self._has_members = False
        self.title = group
        self.command = f"{_noun(share)} describe {shlex.quote(group)}"

    @property
    def identity(self) -> str:
        return f"group {self._group}"

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        progress = await group_progress(access.session, self._group, share=bool(self._share), judged=True)
        self._share = progress.group.type == SHARE
        self.command = f"{_noun(self._share)} describe {shlex.quote(self._group)}"
        lags, deliveries, more, plots = await asyncio.gather(
            self._lags(access, progress.coordinator),
            self._deliveries(access),
            self._shared_notes(access) if self._share else self._rebalances(access),
            lag_plots(access, self._group),
        )
        verdicts = sorted(progress.verdicts, key=lambda verdict: verdict.gravity)
        self._cures = [cure for verdict in verdicts for cure in verdict.cures]
        self._has_members = any(verdict.members for verdict in verdicts)
        measured = {f"{row.topic}-{row.partition}": row for row in lags}
        delivered = {f"{row.topic}-{row.partition}": row for row in deliveries}
        known = [row.lag_seconds for row in lags if row.lag_seconds is not None]
        records = sum(position.lag or 0 for position in progress.positions.values())
        silent = sum(position.lag is None for position in progress.positions.values())
        missing = f", not counting {counted(silent, 'unavailable partition')}" if silent else ""
        lag = f"{counted(records, 'record')}{missing}" + (
            f", {duration_text(max(known))}" if known else ", delay unknown" * bool(records)
        )
        members = counted(len(progress.group.members), "member")
        notes = [
            Note(
                "State",
                f"{progress.group.state}, {members}, coordinator {progress.coordinator}",
            ),
            Note("Lag", lag),
            *([_delivery_note(list(delivered.values()))] if delivered else []),
        ]
        has_fix = bool(verdicts and (verdicts[0].step or verdicts[0].command))  # a small pane must show it
        notes = [*_verdict_notes(verdicts), *notes] if has_fix else [*notes, *_verdict_notes(verdicts)]
        return ViewContent(tuple(_rows(progress, measured, delivered, access.session.now_ms())), (*notes, *more), plots)

    async def _lags(self, access: ClusterAccess, coordinator: int) -> list[LagRow]:
        """Returns the delay of each partition, or nothing without the HTTP API."""
        try:
            return await access.get(f"{self._path}/lag", answer=list[LagRow], broker=coordinator)
        except ClusterRefusedError:
            return []

    async def _deliveries(self, access: ClusterAccess) -> list[PartitionDeliveries]:
        """Returns the deliveries of a share group. Returns nothing without the HTTP API."""
        try:
            return await access.get(f"{self._path}/deliveries", answer=list[PartitionDeliveries]) if self._share else []
        except ClusterRefusedError:
            return []

    async def _rebalances(self, access: ClusterAccess) -> tuple[Note, ...]:
        """Returns notes on recent rebalances, or none without the HTTP API."""
        try:
            rebalances = await rebalances_of(access, self._group)
        except ClusterRefusedError:
            return ()
        under_way = bool(rebalances) and rebalances[-1].outcome is RebalanceOutcome.UNDER_WAY
        text = summary(rebalances, access.session.now_ms())
        return (Note("Rebalances", text, Tone.BAD if under_way else Tone.PLAIN),)

    async def _shared_notes(self, access: ClusterAccess) -> tuple[Note, ...]:
        self._letters = await _letters_of(access.session, self._group)
        return (Note("Dead letters", self._letters or f"Discarded, because {DEAD_LETTER_QUEUE} is not set"),)

    def open(self, row: Row) -> View:
        """Shows the records from the next unread one on. Those at the committed offset may be deleted."""
        topic, partition, offset, end, lag = row.cells[:5]
        if not self._share and isinstance(end, int) and isinstance(lag, int):
            offset = end - lag
        return MessagesView(str(topic), int(str(partition)), place_of("earliest" if offset is None else str(offset)))

    def jumps(self) -> Sequence[Jump]:
        if self._share:
            return (Jump("l", "dead letters", lambda row, _: self._dead()),)
        return (Jump("t", "rebalances", lambda row, _: RebalancesView(self._group)),)

    def _dead(self) -> View:
        if not self._letters:
            raise ValueError(f"{DEAD_LETTER_QUEUE} is not set for this group.")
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
        """Plans the fix for the selected topic, or else for the worst one. Raises `ValueError` if it is blocked."""
        cure = next((cure for cure in cures if row.cells[:1] == (cure.topic,)), cures[0])
        path = f"{self._path}/cures"
        live = cure.moves_offsets and self._has_members
        options = CureOptions(**asdict(cure), live=live)
        plan = await access.post(path, with_fields(options, plan=True), answer=CurePlan)
        if plan.obstacle:
            raise ValueError(plan.obstacle)
        return Plan(
            f"Apply the fix to group {self._group}?",
            fix_plan(plan),
            f"{cure.command(self._group).removeprefix('sprawl-admin ')}{' --live' * live} --yes",
            lambda access: access.post(path, options, answer=CurePlan, timeout=LIVE_SECONDS),
            "Applied. The OFFSET column shows the group's progress." if plan.partitions else f"Applied: {plan.action}",
        )

    async def _seek_all(self, access: ClusterAccess, row: Row, answer: str) -> Plan:
        return await seek_plan(access, self._group, answer, share=bool(self._share))

    async def _seek_one(self, access: ClusterAccess, row: Row, answer: str) -> Plan:
        only = f"{row.cells[0]}:{row.cells[1]}"
        return await seek_plan(access, self._group, answer, share=bool(self._share), only=only)


def _departure_note(change: GroupMemberChange) -> Note:
    member = f"{change.client}@{change.host} " if change.client else ""
    return Note("Last member", f"{member}{_DEPARTURES.get(change.kind, 'disappeared')} at {local(change.at)}")


def _verdict_notes(verdicts: Sequence[Verdict]) -> Iterator[Note]:
    """Shows only the worst diagnoses, so that the partitions keep their room."""
    for verdict in verdicts[:_VERDICTS_SHOWN]:
        yield from diagnosis_notes(with_fields(verdict, level=_shown_level(verdict)))
    if verdicts and verdicts[0].last_departure and not verdicts[0].members:
        yield _departure_note(verdicts[0].last_departure)
    if len(verdicts) > _VERDICTS_SHOWN:
        yield Note(
            "More",
            f"Diagnoses for {counted(len(verdicts) - _VERDICTS_SHOWN, 'other topic')}, none more severe than "
            "those above",
        )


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
            seconds = seconds_cell(lag.lag_seconds)
            commit = (
                None if lag.committed_at is None else f"{duration_text(max(now_ms - lag.committed_at, 0) / 1000)} ago"
            )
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
    return Note("Deliveries", f"{locked:,} records are acquired{oldest}; unacknowledged: {counts or 'none'}")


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
    """Lists recent rebalances with their reason, duration and member changes. Needs the HTTP API."""

    name = "rebalances"
    follows = True
    empty = "No rebalances since the coordinator started."
    columns = header("#>", "STARTED", "DURATION>", "OUTCOME", "MEMBERS>", "JOINED, LEFT", "(REASON)")

    def __init__(self, group: str) -> None:
        self._group = group
        self.title = f"Rebalances of {group}"
        self.command = f"group rebalances {shlex.quote(group)}"

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        rebalances = await rebalances_of(access, self._group)
        pauses = stood_still(rebalances, access.session.now_ms())
        plot = Plot("time spent rebalancing", pauses, MINUTES * 60 / len(pauses), lambda ms: duration_text(ms / 1000))
        total = Styled(f"{duration_text(sum(pauses) / 1000)} in the last {MINUTES} min")
        return ViewContent(tuple(map(_row, rebalances)), plots=(plot,), summary=total)

    def open(self, row: Row) -> View:
        return TextView.of_row(f"rebalance {row.key}", self.columns, row, self.command)


async def rebalances_of(access: ClusterAccess, group: str) -> list[Rebalance]:
    return await access.get(REBALANCES.format(group=quote(group, safe="")), answer=list[Rebalance])


def _row(rebalance: Rebalance) -> Row:
    took = None if rebalance.took_ms is None else duration_text(rebalance.took_ms / 1000)
    known = (str(rebalance.generation), local(rebalance.began_ms), took, rebalance.outcome, rebalance.members)
    return Row(
        str(rebalance.generation), (*known, change(rebalance), rebalance.reason or None), _TONES[rebalance.outcome]
    )


async def _seek(access: ClusterAccess, row: Row, answer: str) -> Plan:
    return await seek_plan(access, row.key, answer, share=row.source.type == SHARE)


QUESTION: Final = "New position: earliest, latest, an offset, +N or -N records, or a time such as 2026-01-31T12:00:00"


async def seek_plan(access: ClusterAccess, group: str, answer: str, *, share: bool, only: str | None = None) -> Plan:
    """Computes the new offsets in a dry run. Raises `ValueError`, `ClusterRefusedError`."""
    place = place_of(answer)
    live = not (await membership(access.session, group, await access.session.coordinator(group))).nobody

    async def move(access: ClusterAccess, aim: Aim, *, execute: bool) -> list[PlannedOffset]:
        work = partial(seek_to, access.session, group, [] if only is None else [only], aim, share=share)
        return await GroupControl.over_http(access.session, group).move(work, execute=execute, live=live)

    aim = Aim(place.timestamp, place.offset, place.by)
    rows = await move(access, aim, execute=False)
    some = "" if only is None else f" --topic {only}"
    if live:
        some += " --live"
    return Plan(
        f"Reset the offsets of group {group}?",
        reset_plan(rows, live=live),
        f"{_noun(share)} seek {shlex.quote(group)} {place.option}{some} --yes",
        lambda access: move(access, aim if live else Aim(each=targets(rows)), execute=True),
        f"Reset the offsets of group {group}.",
    )


def _pause_changes(group_of: Callable[[Row], str]) -> Sequence[Change]:
    async def pause(access: ClusterAccess, row: Row, answer: str) -> Plan:
        group = group_of(row)
        length, _, reason = answer.strip().partition(" ")
        options = PauseOptions(typed_seconds(length), reason.strip())
        plan = await pause_plan(HttpPauseOrders(access.session, group))

        async def carry_out(access: ClusterAccess) -> None:
            must_stand_still(await GroupControl.over_http(access.session, group).pause(options), "paused in part")

        words = ["group", "pause", group, "--for", length, *(["--reason", options.reason] if options.reason else [])]
        return Plan(f"Pause group {group}?", plan, shlex.join(words), carry_out, f"Paused group {group}.")

    async def resume(access: ClusterAccess, row: Row, _: str) -> Plan:
        group = group_of(row)
        return Plan(
            f"Resume group {group}?",
            await resume_plan(HttpPauseOrders(access.session, group)),
            shlex.join(["group", "resume", group]),
            lambda access: GroupControl.over_http(access.session, group).resume(),
            f"Resumed group {group}.",
        )

    question = "Duration and reason of the pause, such as: 30m database maintenance"
    return Change("P", "pause", pause, question), Change("R", "resume", resume)


async def _delete(access: ClusterAccess, row: Row, _: str) -> Plan:
    """Plans to delete a group. Raises `ClusterRefusedError` if the group has members."""
    group, share = row.key, row.source.type == SHARE
    return Plan(
        f"Delete group {group}?",
        await group_deletion_plan(access.session, group),
        f"{_noun(share)} delete {shlex.quote(group)} --yes",
        lambda access: delete_groups(access.session, [group]),
        f"Deleted group {group}.",
    )
