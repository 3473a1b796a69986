"""Moves a group past records that its consumers cannot process, and copies those records to a dead-letter topic.

The copies are written first, so a failure in between loses nothing. The move is a seek, which `undo_seek` reverts.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from sprawl.base.contract.groups import SkippedRecord
from sprawl.cluster.metadata.own_settings import TAKES_DEAD_LETTERS
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.configs import alter_settings, topic_settings
from sprawl.operations.errors import CONFLICT, NOT_FOUND, PARTIAL, USAGE, ClusterRefusedError
from sprawl.operations.groups.groups import SHARE, committed, existing_group
from sprawl.operations.groups.pausing import LiveMove
from sprawl.operations.groups.seeking import named_partitions, seek
from sprawl.operations.offsets import EARLIEST, Partition, leaders_of, offsets_at
from sprawl.operations.records.record_lines import RecordLine
from sprawl.operations.records.record_reading import Reader
from sprawl.operations.records.record_writing import Writer
from sprawl_protocol.compression import Codec
from sprawl_protocol.records import Record

MAX_SKIPPED: Final = 1000
STOP_FIRST: Final = "stop its consumers first, or add --live, because a running consumer keeps its position in memory"
_HEADER: Final = "__dlq.errors."
"""Prefix of the headers of KIP-1191, which `topic redrive` reads."""


async def skip_records(
    cluster: ClusterQueries,
    group: str,
    place: str,
    count: int,
    letters: str | None,
    *,
    execute: bool,
    offset: int | None = None,
    live: LiveMove | None = None,
) -> list[SkippedRecord]:
    """Returns a row for each of the next `count` records of a group in a partition such as `orders:0`.

    With an `offset`, the rows end with that record. `letters` is the topic for the copies.
    Raises `ClusterRefusedError`.
    """
    members = await existing_group(cluster, group)
    if members.type == SHARE:
        raise ClusterRefusedError(f"{group} is a share group, which archives failing records automatically", USAGE)
    parts = await named_partitions(cluster, [place])
    if len(parts) != 1:
        raise ClusterRefusedError(f"{place} has several partitions: specify one, such as {parts[0][0]}:0", USAGE)
    (part,) = parts
    if letters == part[0]:
        raise ClusterRefusedError(
            f"{group} would consume the skipped records again if they were copied to {letters}: choose another topic",
            USAGE,
        )
    if letters is not None:
        await leaders_of(cluster, [letters])  # rejects a topic that does not exist
    records = await _next_records(cluster, group, part, count if offset is None else MAX_SKIPPED)
    if offset is not None:
        records = _up_to(offset, records, is_copied=letters is not None)
    if execute:
        if live is None and not members.nobody:
            raise ClusterRefusedError(f"group {group} has members: {STOP_FIRST}", CONFLICT)
        if letters is not None:
            await _mark_as_dead_letter_topic(cluster, letters)
            await Writer(cluster, letters, Codec.NONE).write([_letter(group, part, record) for record in records])
        try:
            await seek(cluster, group, {part: records[-1].offset + 1}, live=live)
        except ClusterRefusedError as problem:
            if letters is None:
                raise
            message = f"the records were copied to {letters}, but the offsets of {group} were not changed: {problem}"
            raise ClusterRefusedError(message, PARTIAL) from None
    return [
        SkippedRecord(
            id=f"{part[0]}-{part[1]}@{record.offset}",
            topic=part[0],
            partition=part[1],
            offset=record.offset,
            bytes=len(record.key or b"") + len(record.value or b""),
            copy=letters,
        )
        for record in records
    ]


async def _mark_as_dead_letter_topic(cluster: ClusterQueries, topic: str) -> None:
    """Lets erasures find the dead letters, if the cluster has the setting. Raises `ClusterRefusedError`."""
    settings = await topic_settings(cluster, [topic], [TAKES_DEAD_LETTERS])
    if settings.get(topic, {TAKES_DEAD_LETTERS: "false"}).get(TAKES_DEAD_LETTERS) != "false":
        return
    try:
        await alter_settings(cluster, "topic", topic, {TAKES_DEAD_LETTERS: "true"}, only_check=False)
    except ClusterRefusedError as problem:
        reason = f"{topic} needs {TAKES_DEAD_LETTERS}=true, so that erasures find the copies, but setting it failed"
        raise ClusterRefusedError(f"{reason}: {problem}", problem.exit_code) from None


def _up_to(offset: int, records: list[Record], *, is_copied: bool) -> list[Record]:
    """Returns the records up to an offset.

    A commit also skips the earlier ones, which may be unprocessed, and so need copies too.
    """
    passed = [record for record in records if record.offset <= offset]
    if not passed or passed[-1].offset != offset:
        message = f"offset {offset} is not among the group's next records, {records[0].offset} to {records[-1].offset}"
        raise ClusterRefusedError(message, CONFLICT)
    if len(passed) > 1 and not is_copied:
        message = f"the group would also skip {len(passed) - 1} uncommitted records before offset {offset}: "
        raise ClusterRefusedError(message + "keep copies with --dead-letter-topic", CONFLICT)
    return passed


async def _next_records(cluster: ClusterQueries, group: str, part: Partition, count: int) -> list[Record]:
    """Reads a group's next records, skipping markers and aborted ones. Without an offset, it starts at the oldest."""
    commit = (await committed(cluster, await cluster.coordinator(group), [group])).get(group, {}).get(part)
    offset = max((await offsets_at(cluster, [part], EARLIEST))[part], 0 if commit is None else commit.committed_offset)
    records = [record for _, record in await Reader(cluster, {part: offset}, committed=True).take(count)]
    if not records:
        raise ClusterRefusedError(f"{group} has no committed record to read in {part[0]}-{part[1]}", NOT_FOUND)
    return records


def _letter(group: str, part: Partition, record: Record) -> RecordLine:
    """Builds a dead letter with the current time, because retention would delete an old timestamp early."""
    origin = {
        "topic": part[0],
        "partition": str(part[1]),
        "offset": str(record.offset),
        "group": group,
        "message": "skipped by an operator",
    }
    line = RecordLine.of(record)
    own = (header for header in line.headers if not header[0].startswith(_HEADER))
    added = ((_HEADER + name, value.encode()) for name, value in origin.items())
    return replace(line, headers=(*own, *added), partition=None, timestamp=None)
