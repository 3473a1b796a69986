"""`kafka-consumer-groups`: --list, --describe (--offsets, --members, --state), --delete, --reset-offsets,
--delete-offsets.
"""

from __future__ import annotations

import argparse
import csv
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Final

import click

from sprawl.admin.errors import CommandExit, fail
from sprawl.admin.session import Session, run
from sprawl.admin.shims.flags import add_switches, columns, one_action, parser, target_of
from sprawl.base.config.groups import duration_ms
from sprawl.base.config.listeners import address
from sprawl.base.config.named_files import read_file
from sprawl.base.config.text_files import EncodingError, decode_text
from sprawl.base.contract.groups import ConsumedPartition, GroupDescription, GroupRow, PlannedOffset
from sprawl.operations.errors import CONFLICT, NOT_FOUND, USAGE, ClusterRefusedError
from sprawl.operations.groups.groups import (
    DEAD,
    GroupMembers,
    Partitions,
    delete_groups,
    describe_group,
    membership,
)
from sprawl.operations.groups.seeking import Aim, forget, named_partitions, plan_seek, seek, targets
from sprawl.operations.listings import list_groups
from sprawl.operations.offsets import EARLIEST, LATEST, Partition

_ACTIONS: Final = ("list", "describe", "delete", "reset-offsets", "delete-offsets")
_NAME: Final = 15
_ANY: Final = ""


def main(words: Sequence[str]) -> None:
    given = _flags().parse_args(words)
    action = one_action(given, *_ACTIONS)
    if action != "list" and not given.group and not given.all_groups:
        fail(f"--{action} needs --group or --all-groups", USAGE)
    if given.dry_run and given.execute:
        fail("one of --dry-run, --execute", USAGE)
    if sum((given.offsets, given.members, given.state is not None)) > 1 and action == "describe":
        fail("one of --offsets, --members, --state", USAGE)
    work = reset_offsets(given) if action == "reset-offsets" else None
    if action == "delete-offsets":
        work = delete_offsets(given)
    told = run(target_of(given), work or partial(_SIMPLE[action], given=given))
    for line in told.lines:
        click.echo(line, err=isinstance(line, Aside))
    if told.exit_code:
        raise CommandExit(told.exit_code)


def _flags() -> argparse.ArgumentParser:
    flags = parser("kafka-consumer-groups")
    add_switches(flags, *_ACTIONS, "all-groups", "all-topics", "offsets", "members", "verbose")
    add_switches(flags, "dry-run", "execute", "export")
    for name in ("group", "topic"):
        flags.add_argument(f"--{name}", action="append", default=[])
    for name in ("state", "type"):
        flags.add_argument(f"--{name}", nargs="?", const=_ANY)
    flags.add_argument("--timeout", type=int, default=30_000)
    for name, kind in AIMS.items():
        if kind is None:
            flags.add_argument(f"--{name}", action="store_true")
        else:
            flags.add_argument(f"--{name}", type=kind)
    return flags


async def _groups(session: Session, given: argparse.Namespace) -> list[str]:
    return [row.name for row in await _consumer_groups(session)] if given.all_groups else sorted(set(given.group))


async def _consumer_groups(session: Session) -> list[GroupRow]:
    """Lists groups, without share groups, streams groups, and groups of Connect's workers, as Kafka's command does."""
    return [
        row
        for row in await list_groups(session)
        if row.protocol in ("consumer", "") and row.type.lower() in ("classic", "consumer")
    ]


async def _list(session: Session, given: argparse.Namespace) -> ShimOutput:
    rows = [
        row
        for row in await _consumer_groups(session)
        if _among(row.state, given.state) and _among(row.type, given.type)
    ]
    shown = {"GROUP": max(_NAME, *(len(row.name) for row in rows), 0) + 10}
    if given.type is not None:
        shown["TYPE"] = 20
    if given.state is not None:
        shown["STATE"] = 20
    if len(shown) == 1:
        return ShimOutput([row.name for row in rows])
    cells = [{"GROUP": row.name, "TYPE": row.type.title(), "STATE": row.state} for row in rows]
    return ShimOutput(columns(shown, [[row[title] for title in shown] for row in cells]))


def _among(value: str, wanted: str | None) -> bool:
    """Returns True if a value is among the wanted ones, or if none are specified."""
    return not wanted or value.lower() in [each.strip().lower() for each in wanted.split(",")]


async def _describe(session: Session, given: argparse.Namespace) -> ShimOutput:
    lines: list[str] = []
    code = 0
    for group in await _groups(session, given):
        coordinator = await session.coordinator(group)
        found = await membership(session, group, coordinator)
        if found.state == DEAD:
            lines += ["", f"Error: Group {group} not found."]
            code = NOT_FOUND
            continue
        if not found.members:
            lines.append(Aside(f"\nConsumer group '{group}' has no active members."))
        if given.members:
            table = _members(group, found, verbose=given.verbose)
        elif given.state is not None:
            host, port = await session.address(coordinator)
            table = _state(group, found, f"{address(host, port)}  ({coordinator})")
        else:
            table = _offsets(await describe_group(session, group), verbose=given.verbose)
        lines += ["", *table]
    return ShimOutput(lines, code)


def _offsets(group: GroupDescription, *, verbose: bool) -> list[str]:
    """Lists the partitions with a commit or a member, as Kafka's tool does. Its lag may be below 0."""
    widths = {"GROUP": _NAME, "TOPIC": _NAME, "PARTITION": 10}
    if verbose:
        widths["LEADER-EPOCH"] = _NAME
    widths |= dict.fromkeys(("CURRENT-OFFSET", "LOG-END-OFFSET", "LAG", "CONSUMER-ID", "HOST"), _NAME)
    widths["CLIENT-ID"] = 0
    rows = []
    for part in group.partitions:
        if isinstance(part, ConsumedPartition) and (part.committed is not None or part.member is not None):
            lag = None if part.committed is None or part.end is None else part.end - part.committed
            place = [group.name, part.topic, part.partition, *([part.epoch] if verbose else [])]
            rows.append([*place, part.committed, part.end, lag, part.member, part.host, part.client])
    return columns(widths, rows)


def _members(group: str, found: GroupMembers, *, verbose: bool) -> list[str]:
    static = any(member.instance for member in found.members)
    widths = {"GROUP": _NAME, "CONSUMER-ID": _NAME}
    if static:
        widths["GROUP-INSTANCE-ID"] = 17
    widths |= {"HOST": _NAME, "CLIENT-ID": _NAME, "#PARTITIONS": _NAME}
    if verbose:
        widths |= {"CURRENT-EPOCH": _NAME, "CURRENT-ASSIGNMENT": 20, "TARGET-EPOCH": _NAME, "TARGET-ASSIGNMENT": 20}
    rows: list[list[object]] = []
    for member in sorted(found.members, key=lambda each: each.id):
        row: list[object] = [group, member.id, *([member.instance or ""] if static else [])]
        row += [member.host, member.client, sum(map(len, member.assigned.values()))]
        if verbose:
            row += [member.epoch, _spelled(member.assigned), member.epoch, _spelled(member.target)]
        rows.append(row)
    return columns(widths, rows)


def _state(group: str, found: GroupMembers, coordinator: str) -> list[str]:
    widths = {"GROUP": _NAME, "COORDINATOR (ID)": 25, "ASSIGNMENT-STRATEGY": 20, "STATE": 20, "#MEMBERS": 0}
    return columns(widths, [[group, coordinator, found.assignor or None, found.state, len(found.members)]])


def _spelled(partitions: Partitions | None) -> str | None:
    if not partitions:
        return None
    return ";".join(f"{topic}:{','.join(map(str, sorted(partitions[topic])))}" for topic in sorted(partitions))


async def _delete(session: Session, given: argparse.Namespace) -> ShimOutput:
    gone: list[str] = []
    refused: list[ClusterRefusedError] = []
    for group in await _groups(session, given):
        try:
            await delete_groups(session, [group])
            gone.append(group)
        except ClusterRefusedError as problem:
            refused.append(problem)
    names = ", ".join(f"'{group}'" for group in gone)
    if not refused:
        return ShimOutput([f"Deletion of requested consumer groups ({names}) was successful."])
    lines = ["", "Error: Deletion of some consumer groups failed:", *(f"* {problem}" for problem in refused)]
    if gone:
        lines += ["", f"These consumer groups were deleted successfully: {names}"]
    return ShimOutput(lines, ClusterRefusedError.of_several(refused, len(gone) + len(refused)).exit_code)


_SIMPLE: Final = {"list": _list, "describe": _describe, "delete": _delete}
AIMS: Final[Mapping[str, type | None]] = {
    "to-earliest": None,
    "to-latest": None,
    "to-current": None,
    "to-offset": int,
    "shift-by": int,
    "to-datetime": str,
    "by-duration": str,
    "from-file": Path,
}
"""Kafka's flags for the target of a reset, with their argument types."""


class Aside(str):
    """A line for standard error: scripts that read the rows do not see it."""

    __slots__ = ()


@dataclass(frozen=True, slots=True)
class ShimOutput:
    lines: list[str]
    exit_code: int = 0


ByGroup = Mapping[str | None, Mapping[Partition, int]]
"""A file's offsets by group, under None for lines without a group."""


def reset_offsets(given: argparse.Namespace) -> Callable[[Session], Awaitable[ShimOutput]]:
    """Implements `--reset-offsets`, and exits if the flags are invalid.

    Without `--execute`, the work changes nothing. `--export` prints the plan as the lines that `--from-file` reads.
    """
    chosen = [name for name in AIMS if getattr(given, name.replace("-", "_")) not in (None, False)]
    if len(chosen) != 1:
        fail(f"exactly one of {', '.join(f'--{name}' for name in AIMS)}", USAGE)
    if not given.from_file and bool(given.topic) == given.all_topics:
        fail("one of --all-topics, --topic", USAGE)
    if not given.execute and not given.dry_run:
        click.echo("nothing is changed without --execute", err=True)
    planned = read_plan(given.from_file) if given.from_file else {}

    async def work(session: Session) -> ShimOutput:
        rows: list[list[object]] = []
        errors: list[str] = []
        code = 0
        groups = await _groups(session, given)
        for group in groups:
            try:
                await _reject_if_active(session, group)
                aim = Aim(each=planned.get(group) or planned.get(None) or {}) if planned else _aim(given, session)
                plan = await plan_seek(session, group, given.topic, aim, only_committed=True)
                _reject_shift_from_nowhere(given, plan)
                if given.execute:
                    await seek(session, group, targets(plan))
            except ClusterRefusedError as problem:
                errors += ["", f"Error: {problem}"]
                code = problem.exit_code
                continue
            rows += [[group, row.topic, row.partition, row.target] for row in plan]
        if given.export:
            return ShimOutput(
                [*errors, *(",".join(map(str, row if len(groups) > 1 else row[1:])) for row in rows)], code
            )
        widths = {"GROUP": 15, "TOPIC": 15, "PARTITION": 10, "NEW-OFFSET": 0}
        return ShimOutput([*errors, "", *columns(widths, rows)], code)

    return work


def delete_offsets(given: argparse.Namespace) -> Callable[[Session], Awaitable[ShimOutput]]:
    """Implements `--delete-offsets`, and exits if the flags are invalid."""
    if len(given.group) != 1 or not given.topic:
        fail("--delete-offsets needs one --group, and --topic", USAGE)
    (group,) = given.group

    async def work(session: Session) -> ShimOutput:
        parts = await named_partitions(session, given.topic)
        done = await forget(session, group, parts)
        refused = {
            part: ClusterRefusedError.of("Error", one.error_code, None) for part, one in done.items() if one.error_code
        }
        rows = [[topic, index, refused.get((topic, index), "Successful")] for topic, index in sorted(done)]
        table = columns({"TOPIC": 15, "PARTITION": 10, "STATUS": 15}, rows)
        if not refused:
            return ShimOutput([f"Request succeeded for deleting offsets from group {group}.", "", *table])
        head = ["", "Error: Encountered some partition-level error, see the follow-up details.", ""]
        return ShimOutput([*head, *table], ClusterRefusedError.of_several(list(refused.values()), len(done)).exit_code)

    return work


def read_plan(path: Path) -> ByGroup:
    """Reads lines of `[group,]topic,partition,offset`. Exits on any other line."""
    found: dict[str | None, dict[Partition, int]] = {}
    try:
        for line in csv.reader(decode_text(read_file(str(path))).splitlines()):
            if not any(line):
                continue
            *group, topic, index, offset = line
            if len(group) > 1:
                raise ValueError
            found.setdefault(group[0] if group else None, {})[topic, int(index)] = int(offset)
    except OSError as problem:
        fail(f"{path}: {problem.strerror or problem}", USAGE)
    except EncodingError as problem:
        fail(f"{path}: {problem}", USAGE)
    except ValueError, csv.Error:
        fail(f"{path}: each line must be topic,partition,offset or group,topic,partition,offset", USAGE)
    if not found:
        fail(f"{path}: is empty", USAGE)
    return found


def _moment(text: str) -> int:
    """Parses a time. It is in UTC unless it names another zone, as in Kafka's tool."""
    try:
        found = datetime.fromisoformat(text)
    except ValueError:
        fail(f"--to-datetime {text}: expected YYYY-MM-DDThh:mm:ss.sss", USAGE)
    return max(0, round((found if found.tzinfo else found.replace(tzinfo=UTC)).timestamp() * 1000))


def _aim(given: argparse.Namespace, session: Session) -> Aim:
    if given.to_earliest or given.to_latest:
        return Aim(timestamp=EARLIEST if given.to_earliest else LATEST)
    if given.to_datetime is not None:
        return Aim(timestamp=_moment(given.to_datetime))
    if given.by_duration is not None:
        age_ms = duration_ms(given.by_duration)
        if age_ms is None:
            fail(f"--by-duration {given.by_duration}: expected PnDTnHnMnS, such as PT1H30M", USAGE)
        return Aim(timestamp=max(0, session.now_ms() - age_ms))
    return Aim(offset=given.to_offset, by=given.shift_by)


async def _reject_if_active(session: Session, group: str) -> None:
    there = await membership(session, group, await session.coordinator(group))
    if not there.nobody:
        raise ClusterRefusedError(
            f"Assignments can only be reset if the group '{group}' is inactive, "
            f"but the current state is {there.state}.",
            CONFLICT,
        )


def _reject_shift_from_nowhere(given: argparse.Namespace, rows: list[PlannedOffset]) -> None:
    nowhere = [row.id for row in rows if row.present is None]
    if given.shift_by is not None and nowhere:
        raise ClusterRefusedError(
            f"Cannot shift offset for partition {nowhere[0]} since there is no current committed offset", NOT_FOUND
        )
