"""Encodes and decodes snapshots of `__sprawl_tier`, which hold the catalogs up to an offset in a few records.

A broker that has read the topic from the beginning skips them, and one that starts after the deleted prefix
(`SnapshotLoader`) loads its catalogs from them. The topic cannot be compacted by key, because a segment's last record
may be void, which only the earlier records reveal.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from dataclasses import asdict, dataclass, replace
from typing import Any, Final, Self
from uuid import UUID

from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.tiers.catalog.catalog import NO_JOURNAL, Catalog, Entry, JournalTail, SegmentState
from sprawl.tiers.catalog.segments import TierSegment
from sprawl.tiers.objects.errors import MALFORMED_JSON

KEY: Final = b"snapshot"
_FORMAT: Final = 1
_MAX_PART_ENTRIES: Final = 400
"""Maximum entries per part, which amounts to a few hundred kilobytes."""


@dataclass(frozen=True, slots=True)
class CatalogPart:
    """Entries of one partition's catalog."""

    key: TopicIdPartition
    leader_epoch: int
    compacted_until: int
    dated_until: int
    entries: tuple[Entry, ...]
    tail: JournalTail = NO_JOURNAL

    def to_json(self) -> dict[str, Any]:
        return {
            "topic_id": str(self.key[0]),
            "partition": self.key[1],
            "leader_epoch": self.leader_epoch,
            "compacted_until": self.compacted_until,
            "dated_until": self.dated_until,
            "entries": [
                [entry.segment.to_json(), entry.state.value, entry.leader_epoch, entry.since_ms, entry.end_offset]
                for entry in self.entries
            ],
            "tail": asdict(self.tail),
        }

    @classmethod
    def from_json(cls, fields: dict[str, Any]) -> Self:
        return cls(
            (UUID(fields["topic_id"]), int(fields["partition"])),
            int(fields["leader_epoch"]),
            int(fields.get("compacted_until", 0)),
            int(fields.get("dated_until", 0)),
            tuple(
                Entry(TierSegment.from_json(segment), SegmentState(state), int(epoch), int(since_ms), int(end))
                for segment, state, epoch, since_ms, end in fields["entries"]
            ),
            _parse_tail(fields.get("tail", {})),
        )


@dataclass(frozen=True, slots=True)
class SnapshotPart:
    token: str
    """ID of the snapshot."""
    as_of: int
    """The snapshot covers exactly the records below this offset."""
    number: int
    count: int
    catalogs: tuple[CatalogPart, ...]

    def pack(self) -> bytes:
        fields = {
            "version": _FORMAT,
            "kind": KEY.decode(),
            "token": self.token,
            "as_of": self.as_of,
            "number": self.number,
            "count": self.count,
            "catalogs": [catalog.to_json() for catalog in self.catalogs],
        }
        return json.dumps(fields, separators=(",", ":")).encode()

    @classmethod
    def parse(cls, raw: bytes) -> Self:
        """Parses one part of a snapshot. Raises `ValueError`."""
        try:
            fields = json.loads(raw)
            if fields["version"] != _FORMAT:
                raise ValueError(f"a snapshot of version {fields['version']}, which requires a newer Sprawl")
            return cls(
                str(fields["token"]),
                int(fields["as_of"]),
                int(fields["number"]),
                int(fields["count"]),
                tuple(map(CatalogPart.from_json, fields["catalogs"])),
            )
        except MALFORMED_JSON as error:
            raise ValueError(f"not a snapshot of the tier: {error!r}") from error


def entries_in(raw: bytes) -> int:
    """Counts the entries of a packed part without parsing it."""
    return raw.count(b'"base_offset"')


def split(token: str, as_of: int, catalogs: Iterable[CatalogPart]) -> list[SnapshotPart]:
    """Splits a snapshot into parts. There is at least one, even without catalogs."""
    parts: list[tuple[CatalogPart, ...]] = [()]
    size = 0
    for piece in _pieces(catalogs):
        if size + len(piece.entries) + 1 > _MAX_PART_ENTRIES and size:
            parts.append(())
            size = 0
        parts[-1] += (piece,)
        size += len(piece.entries) + 1
    return [SnapshotPart(token, as_of, number, len(parts), part) for number, part in enumerate(parts)]


def join(parts: Iterable[SnapshotPart]) -> dict[TopicIdPartition, Catalog]:
    """Builds the catalogs from all parts of one snapshot, which must be in order."""
    entries: dict[TopicIdPartition, list[Entry]] = {}
    states: dict[TopicIdPartition, CatalogPart] = {}
    for part in parts:
        for catalog in part.catalogs:
            states[catalog.key] = catalog
            entries.setdefault(catalog.key, []).extend(catalog.entries)
    return {
        key: Catalog.of(state.leader_epoch, entries[key], state.compacted_until, state.dated_until, state.tail)
        for key, state in states.items()
    }


def _parse_tail(fields: dict[str, Any]) -> JournalTail:
    return JournalTail(
        str(fields.get("section", "")),
        int(fields.get("until", -1)),
        int(fields.get("log_start", 0)),
        int(fields.get("tiered", 0)),
        bool(fields.get("restored", False)),
    )


def _pieces(catalogs: Iterable[CatalogPart]) -> Iterator[CatalogPart]:
    for catalog in catalogs:
        for first in range(0, max(len(catalog.entries), 1), _MAX_PART_ENTRIES):
            yield replace(catalog, entries=catalog.entries[first : first + _MAX_PART_ENTRIES])
