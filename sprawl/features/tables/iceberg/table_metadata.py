"""Builds the next version of a table's metadata. The latest version is the only source of truth.

Each snapshot records the topic offsets that the table covers. Rows and offsets therefore change atomically, and a
writer can check whether its rows have already been committed.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final, NamedTuple

from sprawl.base.config.tables import TableLayout
from sprawl.features.tables.conversion import SourceChanges, TruncateEvent
from sprawl.features.tables.table_columns import TableSchema

OFFSETS: Final = "sprawl.offsets"
INVALID: Final = "sprawl.invalid"
GAPS: Final = "sprawl.gaps"
REST_COUNTS: Final = "sprawl.rest"
"""Property with the number of values in the column `rest`, by field."""
KINDS: Final = "sprawl.kinds"
"""Property with the kinds of values that each field of JSON has had: see `converter/field_kinds.py`."""
FITTED: Final = "sprawl.fitted"
"""Property with the sequence number of the last snapshot. Versions that renewed no columns did not set it: if it is too
small, later files may have numbers in `rest`."""
SWEEPS: Final = "sprawl.sweeps"
"""Property that counts the sweeps, which also delete recent files. A writer commits no file that it stored before the
last one."""
LAYOUT: Final = "sprawl.layout"
"""Property with the `TableLayout`, which the first commit sets."""
EXPIRED: Final = "sprawl.expired"
"""Property with the offset after the last row that retention has removed, by partition."""
SOURCE_CHANGES: Final = "sprawl.source.changes"
"""Property with the `SourceChanges` of an upsert table."""
_TRUNCATION: Final = "sprawl.truncation"
"""Property with the latest truncate event that release 0.9.0 has applied, to all rows."""
MISSED: Final = "sprawl.missed"
"""Property with the total number of offsets in gaps, which outlives their snapshots."""
SKIPPED: Final = "sprawl.skipped"
"""Property with the total number of offsets that the log had lost when the table began to read it."""
_POSITION_DELETES: Final = "total-position-deletes"
_COUNTED_FIELDS: Final = 100
SNAPSHOT_AGE: Final = "history.expire.max-snapshot-age-ms"
"""Iceberg's property for the age at which snapshots expire."""
SNAPSHOT_AGE_MS: Final = 432_000_000
_MIN_SNAPSHOTS: Final = 100
_MAX_SNAPSHOTS: Final = 3000
"""Two days with a commit each minute. Each commit writes all of them, and each query reads them: 400 bytes each."""


class Position(NamedTuple):
    """The next record of a partition that the table lacks."""

    offset: int
    epoch: int
    """Leader epoch of the record before it; -1 if there is none."""


class Gap(NamedTuple):
    """Records that were deleted before they were in the table."""

    partition: int
    first: int
    last: int


Positions = Mapping[int, Position]
"""By partition."""


@dataclass(frozen=True, slots=True)
class TableSnapshot:
    """A change of the table's files."""

    id: int
    operation: str
    manifest_list: str
    positions: Positions
    added_files: int = 0
    added_rows: int = 0
    removed_files: int = 0
    removed_rows: int = 0
    invalid: Sequence[Mapping[str, Any]] = ()
    """Files for the table of invalid records, which must be added there before this table changes again."""
    gaps: Sequence[Gap] = ()
    rest: Mapping[str, int] = field(default_factory=dict)
    """Change of the number of values in `rest`, by field."""
    kinds: str = ""
    """The stored `FieldKinds` of all rows; empty if they stay."""
    erases: bool = False
    """All earlier snapshots expire."""
    properties: Mapping[str, str] = field(default_factory=dict)
    delete_files: Sequence[int] | None = None
    """Number of positions in each delete file of an upsert table."""


@dataclass(frozen=True, slots=True)
class TableVersion:
    number: int
    content: Mapping[str, Any]
    """The object `v<number>.metadata.json`."""

    @classmethod
    def first(
        cls, location: str, table_id: str, schema: TableSchema, properties: Mapping[str, str], now_ms: int
    ) -> TableVersion:
        return cls(
            1,
            {
                "format-version": 2,
                "table-uuid": table_id,
                "location": location,
                "last-sequence-number": 0,
                "last-updated-ms": now_ms,
                "last-column-id": schema.last_id,
                "current-schema-id": 0,
                "schemas": [_schema(0, schema.columns)],
                "default-spec-id": 0,
                "partition-specs": [{"spec-id": 0, "fields": []}],
                "last-partition-id": 999,
                "default-sort-order-id": 0,
                "sort-orders": [{"order-id": 0, "fields": []}],
                "properties": dict(properties),
                "current-snapshot-id": -1,
                "refs": {},
                "snapshots": [],
                "snapshot-log": [],
                "metadata-log": [],
            },
        )

    @property
    def sequence(self) -> int:
        return int(self.content["last-sequence-number"])

    @property
    def schema(self) -> Mapping[str, Any]:
        number = self.content["current-schema-id"]
        found: Mapping[str, Any] = next(each for each in self.content["schemas"] if each["schema-id"] == number)
        return found

    @property
    def table_schema(self) -> TableSchema:
        return TableSchema(tuple(self.schema["fields"]), self.content["last-column-id"])

    @property
    def snapshot(self) -> Mapping[str, Any] | None:
        """Returns the current snapshot in Iceberg's JSON form; None for a table without rows."""
        number = self.content["current-snapshot-id"]
        return next((each for each in self.content["snapshots"] if each["snapshot-id"] == number), None)

    @property
    def summary(self) -> Mapping[str, str]:
        return {} if self.snapshot is None else self.snapshot["summary"]

    @property
    def positions(self) -> Positions:
        return _positions(self.summary)

    @property
    def rows(self) -> int:
        return int(self.summary.get("total-records", 0))

    @property
    def live_rows(self) -> int:
        return self.rows - int(self.summary.get(_POSITION_DELETES, 0))

    @property
    def has_deleted_rows(self) -> bool:
        """Returns True if any snapshot has position deletes."""
        return any(int(snapshot["summary"].get(_POSITION_DELETES, 0)) for snapshot in self.content["snapshots"])

    @property
    def layout(self) -> TableLayout | None:
        """Returns the table's layout, or None before the first commit."""
        return None if self.snapshot is None else TableLayout(self.content["properties"].get(LAYOUT, "records"))

    @property
    def source_changes(self) -> SourceChanges:
        properties = self.content["properties"]
        stored = properties.get(SOURCE_CHANGES)
        changes = SourceChanges() if stored is None else SourceChanges.parse(json.loads(stored))
        if _TRUNCATION not in properties:
            return changes
        earlier = TruncateEvent(*json.loads(properties[_TRUNCATION]))
        if any(not event.source and event.captured_us >= earlier.captured_us for event in changes.truncations):
            return changes
        return replace(changes, truncations=[earlier, *(event for event in changes.truncations if event.source)])

    @property
    def expired(self) -> dict[int, int] | None:
        """Returns the offsets before which retention has removed rows. Releases before 0.9.0 did not record them."""
        stored = self.content["properties"].get(EXPIRED)
        return None if stored is None else {int(partition): end for partition, end in json.loads(stored).items()}

    @property
    def missed_offsets(self) -> int:
        return int(self.content["properties"].get(MISSED, 0))

    @property
    def skipped_offsets(self) -> int:
        return int(self.content["properties"].get(SKIPPED, 0))

    @property
    def rest(self) -> Mapping[str, int]:
        """Returns the number of values that were written into `rest`, by field."""
        found: Mapping[str, int] = json.loads(self.content["properties"].get(REST_COUNTS, "{}"))
        return found

    @property
    def kinds(self) -> str:
        return str(self.content["properties"].get(KINDS, ""))

    @property
    def fitted(self) -> int:
        """Returns the sequence number up to which all files have been migrated to the current columns."""
        return int(self.content["properties"].get(FITTED, 0))

    @property
    def sweeps(self) -> int:
        return int(self.content["properties"].get(SWEEPS, 0))

    def before_sweep(self) -> TableVersion:
        """Returns the version that announces a sweep, which has the same snapshots as this one."""
        properties = {**self.content["properties"], SWEEPS: str(self.sweeps + 1)}
        return TableVersion(self.number + 1, {**self.content, "properties": properties})

    def common_position(self, partition: int, epoch: int, end: int) -> Position | None:
        """Returns the last known position in a log whose records of the leader epoch `epoch` end at `end`.

        Older snapshots tell where older epochs were. Returns None if none does.
        """
        for each in reversed(self.content["snapshots"]):
            found = _positions(each["summary"]).get(partition)
            if found is not None and found.epoch <= epoch:
                return Position(min(found.offset, end), found.epoch)
        return None

    def with_schema(self, schema: TableSchema) -> TableVersion:
        """Returns the same table with another schema, for the snapshot that needs it."""
        if schema == self.table_schema:
            return self
        number = max(each["schema-id"] for each in self.content["schemas"]) + 1
        schemas = [*self.content["schemas"], _schema(number, schema.columns)]
        more = {"schemas": schemas, "current-schema-id": number, "last-column-id": schema.last_id}
        return TableVersion(self.number, {**self.content, **more})

    def then(self, snapshot: TableSnapshot, now_ms: int, snapshot_age_ms: int = SNAPSHOT_AGE_MS) -> TableVersion:
        """Returns the next version, with `snapshot` as the current one, and expires old snapshots.

        Readers reject timestamps that go backward, so snapshots from a clock that was ahead get the current time.
        """
        snapshots = [] if snapshot.erases else until(now_ms, self.content["snapshots"])
        added: dict[str, Any] = {
            "snapshot-id": snapshot.id,
            "sequence-number": self.sequence + 1,
            "timestamp-ms": now_ms,
            "manifest-list": snapshot.manifest_list,
            "schema-id": self.content["current-schema-id"],
            "summary": self._summary(snapshot),
        }
        if snapshots:
            added["parent-snapshot-id"] = snapshots[-1]["snapshot-id"]
            snapshots[-1] = _without_outdated_positions(snapshots[-1], snapshot.positions)
        snapshots.append(added)
        newest = len(snapshots) - _MIN_SNAPSHOTS
        kept = [
            each
            for at, each in enumerate(snapshots[-_MAX_SNAPSHOTS:], max(0, len(snapshots) - _MAX_SNAPSHOTS))
            if at >= newest or each["timestamp-ms"] > now_ms - snapshot_age_ms
        ]
        missed = self.missed_offsets + sum(gap.last + 1 - gap.first for gap in snapshot.gaps)
        used = {each["schema-id"] for each in kept}
        log = [{"snapshot-id": each["snapshot-id"], "timestamp-ms": each["timestamp-ms"]} for each in kept]
        return TableVersion(
            self.number + 1,
            {
                **self.content,
                "properties": {
                    **self.content["properties"],
                    **snapshot.properties,
                    **self._counts(snapshot.rest),
                    **({KINDS: snapshot.kinds} if snapshot.kinds else {}),
                    **({MISSED: str(missed)} if missed else {}),
                    SNAPSHOT_AGE: str(snapshot_age_ms),
                },
                "last-sequence-number": self.sequence + 1,
                "last-updated-ms": now_ms,
                "current-snapshot-id": snapshot.id,
                "refs": {"main": {"snapshot-id": snapshot.id, "type": "branch"}},
                "schemas": [each for each in self.content["schemas"] if each["schema-id"] in used],
                "snapshots": kept,
                "snapshot-log": log,
            },
        )

    def _counts(self, rest: Mapping[str, int]) -> dict[str, str]:
        """Returns the properties with the new counts, for the most common fields only, because names can be data."""
        found = {FITTED: str(self.sequence + 1)}
        if rest:
            counts = Counter(self.rest)
            counts.update(rest)
            found[REST_COUNTS] = json.dumps(
                {name: each for name, each in counts.most_common(_COUNTED_FIELDS) if each > 0}
            )
        return found

    def _summary(self, snapshot: TableSnapshot) -> dict[str, str]:
        files = int(self.summary.get("total-data-files", 0)) + snapshot.added_files - snapshot.removed_files
        rows = self.rows + snapshot.added_rows - snapshot.removed_rows
        found = {
            "operation": snapshot.operation,
            "added-data-files": str(snapshot.added_files),
            "added-records": str(snapshot.added_rows),
            "deleted-data-files": str(snapshot.removed_files),
            "deleted-records": str(snapshot.removed_rows),
            "total-data-files": str(files),
            "total-records": str(rows),
            OFFSETS: json.dumps(snapshot.positions),
        }
        if snapshot.delete_files is not None:
            found["total-delete-files"] = str(len(snapshot.delete_files))
            found[_POSITION_DELETES] = str(sum(snapshot.delete_files))
            found["total-equality-deletes"] = "0"
        if snapshot.invalid:
            found[INVALID] = json.dumps(snapshot.invalid)
        return {**found, GAPS: json.dumps(snapshot.gaps)} if snapshot.gaps else found


def until(latest_ms: int, snapshots: Iterable[Mapping[str, Any]]) -> list[Mapping[str, Any]]:
    """Returns snapshots, or snapshot log entries, with their timestamps capped at `latest_ms`."""
    return [
        snapshot if snapshot["timestamp-ms"] <= latest_ms else {**snapshot, "timestamp-ms": latest_ms}
        for snapshot in snapshots
    ]


def _positions(summary: Mapping[str, str]) -> dict[int, Position]:
    return {int(partition): Position(*each) for partition, each in json.loads(summary.get(OFFSETS, "{}")).items()}


def _without_outdated_positions(snapshot: Mapping[str, Any], newer: Positions) -> Mapping[str, Any]:
    """Returns a snapshot without the positions for which `common_position` has a newer one.

    Each commit writes all snapshots, and each query reads them. Those of 1,000 partitions have 20 KB.
    """
    summary = snapshot["summary"]
    kept = {at: each for at, each in _positions(summary).items() if at not in newer or newer[at].epoch != each.epoch}
    return {**snapshot, "summary": {**summary, OFFSETS: json.dumps(kept)}}


def _schema(number: int, columns: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    return {"type": "struct", "schema-id": number, "fields": list(columns)}
