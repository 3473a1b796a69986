"""Applies the changes of a source table that affect many rows: truncate events, and changes of the key's fields.

Upsert tables and `latest()` both scan their rows with it, so that they delete and report the same rows.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Set
from dataclasses import replace
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray
from pyarrow import compute

from sprawl.features.tables.conversion import KeyChange, SourceChanges, TruncateEvent
from sprawl.features.tables.converter.arrays import RowMask, as_mask
from sprawl.features.tables.converter.key_columns import ColumnIdentities, is_incomplete
from sprawl.features.tables.table_columns import CAPTURED, SOURCE

_NEVER: Final = np.iinfo(np.int64).max


def source_tables(kafka: pa.StructArray) -> set[str]:
    return set(_sources(kafka).drop_null().unique().to_pylist())


class SourceChangeScan:
    """Finds truncated rows and key changes in an upsert table.

    Call `add_truncations` with all new rows, then `scan` with all rows, and then `result`.
    """

    def __init__(self, stored: SourceChanges, keys: ColumnIdentities, sources: Set[str]) -> None:
        """Starts a scan. By the first call of `scan`, `sources` must name the source tables of all rows."""
        self._stored = stored
        self._keys = keys
        self._sources = sources
        self._truncations = {event.source: event for event in stored.truncations}
        self._has_scanned = False
        self._untruncated: list[NDArray[np.int64]] = []
        """The rows that a truncate event may have deleted in the source."""
        self.incomplete = np.zeros(0, np.int64)
        """The rows that have Debezium's placeholder instead of a value."""
        self._shapes: list[tuple[int, NDArray[np.int16]]] = []
        """The first row of each batch, and its rows' indexes into `ColumnIdentities.shapes`."""
        self._first_times: dict[int, int] = {}
        self._first_offsets = defaultdict[int, dict[int, int]](dict)
        """By shape and partition."""

    def add_truncations(self, kafka: pa.StructArray) -> None:
        """Collects the latest truncate event of each source table. They are tombstones without a key."""
        events = kafka.filter(kafka.field("key").is_null())
        columns = (_capture_times(events), events.field("partition"), events.field("offset"))
        sources = _sources(events).fill_null("")
        for event in map(TruncateEvent, *(column.to_pylist() for column in (*columns, sources)), strict=False):
            self._truncations[event.source] = max(event, self._truncations.get(event.source, event))

    def scan(self, first_row: int, kafka: pa.StructArray, keys: pa.Array, headers: pa.Array) -> RowMask:
        """Returns the rows that are truncated."""
        self._has_scanned = True
        self.incomplete = np.append(self.incomplete, first_row + np.flatnonzero(is_incomplete(kafka)))
        if self._keys.conflicts or self._stored.key_changes:
            self._record_shapes(first_row, kafka, self._keys.shape_indexes(keys, headers))
        truncated = np.zeros(len(kafka), np.bool_)
        if not self._truncations:
            return truncated

        doubtful = truncated.copy()
        sources = _sources(kafka).fill_null("")
        for source in sources.unique().to_pylist():
            rows = as_mask(compute.equal(sources, source))
            for event in self._truncations.values():
                if self._applies(event, source):
                    truncated |= rows & _precedes(kafka, event)
                    doubtful |= rows & _is_concurrent(kafka, event)
                elif not source or event.source.startswith(f"{source}_"):  # it may be the parent of a partition
                    doubtful |= rows & _precedes(kafka, event)
        self._untruncated.append(first_row + np.flatnonzero(doubtful))
        return truncated

    def mark_complete(self, rows: NDArray[np.int64]) -> None:
        self.incomplete = np.setdiff1d(self.incomplete, rows)

    def _applies(self, event: TruncateEvent, source: str) -> bool:
        if event.source in (source, ""):
            return True
        return not source and {*self._sources, *self._truncations} <= {event.source, ""}

    def _record_shapes(self, first_row: int, kafka: pa.StructArray, indexes: NDArray[np.int16]) -> None:
        self._shapes.append((first_row, indexes))
        times = kafka.field("timestamp").cast(pa.int64()).fill_null(-1).to_numpy()
        partitions, offsets = (kafka.field(name).to_numpy() for name in ("partition", "offset"))
        for index in np.unique(indexes[indexes >= 0]).tolist():
            rows = np.flatnonzero(indexes == index)
            self._first_times[index] = min(int(times[rows].min()), self._first_times.get(index, _NEVER))
            rows = rows[np.argsort(offsets[rows])]
            numbers, firsts = np.unique(partitions[rows], return_index=True)
            known = self._first_offsets[index]
            for partition, offset in zip(numbers.tolist(), offsets[rows[firsts]].tolist(), strict=True):
                known[partition] = min(offset, known.get(partition, _NEVER))

    def result(self, is_current: RowMask) -> SourceChanges:
        truncations = sorted(self._truncations.values())
        if not self._has_scanned:
            return replace(self._stored, truncations=truncations)
        untruncated = sum(int(np.count_nonzero(is_current[rows])) for rows in self._untruncated)
        incomplete = int(np.count_nonzero(is_current[self.incomplete]))
        return SourceChanges(truncations, list(self._key_changes(is_current)), untruncated, incomplete)

    def _key_changes(self, is_current: RowMask) -> Iterator[KeyChange]:
        """Yields the shapes that a later one has replaced, for as long as any file has them."""
        labels = [shape.label for shape in self._keys.shapes]
        rows = np.zeros(len(labels), np.int64)
        for first, indexes in self._shapes:
            current = indexes[is_current[first : first + len(indexes)] & (indexes >= 0)]
            rows += np.bincount(current, minlength=len(labels))

        times = self._first_times
        replaced = {change.old: change for change in self._stored.key_changes if self._keys.reports_changes}
        for pair in self._keys.conflicts:
            if times.keys() >= set(pair):
                ranks = {
                    index: (times[index], bool(rows[index]), self._follows(index, other))
                    for index, other in (pair, pair[::-1])
                }
                old, new = sorted(pair, key=lambda index: (ranks[index], labels[index]))
                if labels[new] not in replaced:
                    replaced.setdefault(labels[old], KeyChange(labels[old], labels[new], 0, ranks[old] != ranks[new]))
        for label in sorted(replaced.keys() & {labels[index] for index in times}):
            yield replaced[label]._replace(rows=sum(int(rows[index]) for index in times if labels[index] == label))

    def _follows(self, shape: int, other: int) -> bool:
        """Returns True if a shape first appears after the other one in some partition that has both."""
        theirs = self._first_offsets[other]
        return any(offset > theirs.get(partition, _NEVER) for partition, offset in self._first_offsets[shape].items())


def _precedes(kafka: pa.StructArray, truncation: TruncateEvent) -> RowMask:
    """Marks the rows that precede a truncate event, which is written to only one partition."""
    return as_mask(
        compute.if_else(
            compute.equal(kafka.field("partition"), truncation.partition),
            compute.less(kafka.field("offset"), truncation.offset),
            compute.less(_capture_times(kafka), truncation.captured_us),
        )
    )


def _is_concurrent(kafka: pa.StructArray, truncation: TruncateEvent) -> RowMask:
    """Marks the rows of other partitions with the event's time, which is likely if events have only `ts_ms`."""
    is_elsewhere = as_mask(compute.not_equal(kafka.field("partition"), truncation.partition))
    return is_elsewhere & as_mask(compute.equal(_capture_times(kafka), truncation.captured_us))


def _capture_times(kafka: pa.StructArray) -> pa.Array:
    return compute.coalesce(kafka.field(CAPTURED), kafka.field("timestamp")).cast(pa.int64()).fill_null(-1)


def _sources(kafka: pa.StructArray) -> pa.Array:
    """Returns each row's source table.

    The column is missing in files of release 0.9.0, and in files in which no event names its table.
    """
    return kafka.field(SOURCE) if SOURCE in kafka.type.names else pa.nulls(len(kafka), pa.string())
