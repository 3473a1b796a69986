"""Decides which files of an upsert table to rewrite, and which tombstones a rewrite may drop."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from sprawl.features.tables.iceberg.manifests import ManifestEntry
from sprawl.features.tables.iceberg.table_metadata import Positions
from sprawl.features.tables.writer.commit_schedule import Ends, has_reached

_FILE_BYTES: Final = 32 * 1024 * 1024
_DUE_SHARE: Final = 0.25
"""Share of deleted rows from which a file is rewritten. Random updates bring all files there at the same time, so each
commit rewrites only the worst."""
_MAX_SHARE: Final = 0.5
"""Share of deleted rows from which a file cannot wait for a later commit."""
_SMALL_FILES: Final = 8
"""Number of small files of a similar size that are merged."""


class SettledTombstones:
    """Tracks which tombstones can be dropped, because no other partition can still deliver an older row.

    A committed tombstone is settled once the table has reached the log ends that were observed after its commit.
    """

    def __init__(self) -> None:
        self.offsets: Ends = {}
        """The tombstones before these offsets are settled."""
        self._pending: tuple[Ends, Ends] | None = None

    def record_commit(self, positions: Positions, log_ends: Ends) -> None:
        committed = {partition: position.offset for partition, position in positions.items()}
        if has_reached(positions, log_ends):
            self.offsets = committed
            self._pending = None
        elif self._pending is None:
            self._pending = committed, log_ends
        elif has_reached(positions, self._pending[1]):
            self.offsets = self._pending[0]
            self._pending = committed, log_ends


def files_to_compact(files: Sequence[ManifestEntry], deleted: Mapping[str, int]) -> list[list[ManifestEntry]]:
    """Returns groups of files that become one file each. `deleted` has the number of removable rows, by path."""

    def share(entry: ManifestEntry) -> float:
        return deleted.get(entry.file.path, 0) / entry.file.rows

    due = sorted((entry for entry in files if share(entry) >= _DUE_SHARE), key=share, reverse=True)
    groups = [group for index, group in enumerate(in_groups(due)) if not index or share(group[0]) >= _MAX_SHARE]

    by_magnitude: defaultdict[int, list[ManifestEntry]] = defaultdict(list)
    for entry in files:
        if share(entry) < _DUE_SHARE and entry.file.size < _FILE_BYTES // 4:
            by_magnitude[entry.file.rows.bit_length() // 3].append(entry)
    return groups + [in_groups(small)[0] for small in by_magnitude.values() if len(small) >= _SMALL_FILES]


def in_groups(files: Iterable[ManifestEntry]) -> list[list[ManifestEntry]]:
    """Splits files into runs that fit into one file."""
    groups: list[list[ManifestEntry]] = []
    room = 0
    for entry in files:
        if entry.file.size > room:
            groups.append([])
            room = _FILE_BYTES
        groups[-1].append(entry)
        room -= entry.file.size
    return groups
