"""Reports which of a topic's records a result covers, and counts everything that was skipped or changed."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from sprawl.base.config.tables import SNAPSHOT_ADVICE
from sprawl.base.contract.diagnosis import counted
from sprawl.base.contract.units import moment
from sprawl.features.sql.messages import RowFacts

_NAMED_FIELDS: Final = 5
_CONNECT_ADVICE: Final = (
    "The values have Kafka Connect's format: to read their decimals, dates and times, set "
    "sprawl.table.connect.types=true on the topic."
)


@dataclass(slots=True)
class QueriedTopic:
    name: str
    table_rows: int | None = None
    """Number of rows in the files of its table; None for a topic that was read without a table."""
    records: int = 0
    """Number of records that were read directly."""
    is_by_key: bool = False
    """Only the records with the keys of the query were read."""
    has_key_schema: bool = False
    """The query compares keys with text, although a schema encodes the topic's keys."""
    left_out: int = 0
    """Number of older records that were not read. Offsets without a record count, too."""
    limit: str = ""
    """The limit that `left_out` records exceed."""
    allows_sample: bool = False
    """The user has requested only the newest records."""
    stopped_at_limit: bool = False
    """Older records were not needed, because the newest ones have filled the query's LIMIT."""
    since_ms: int | None = None
    """Time since which all records were read; None if there are no older ones, or if it is not known."""
    missing_partitions: Sequence[int] = ()
    held_back: int = 0
    """Number of offsets past the last stable offset."""
    unread_table: str = ""
    """Reason why the topic's table was not read, which may have rows that the topic has lost."""
    has_deleted_records: bool = False
    """Retention or compaction may have deleted records that the query needs from the log."""
    missed_changes: int = 0
    """Number of offsets that were deleted from the log before they reached the table. Only for `latest()`."""
    skipped_records: int = 0
    """Number of offsets that were deleted from the log before the topic got its table. Only for `latest()`."""
    is_upsert: bool = False
    """The table is meant to have every row of its source, however old."""
    drops_invalid: bool = False
    """Its table keeps no trace of records that cannot be read."""
    registry_problem: str = ""
    """Reason why the newest versions of the schemas are not known."""
    has_old_versions: bool = False
    """A join reads a compacted topic with all versions of its keys."""
    is_latest: bool = False
    """The query asks for the newest record of each key."""
    rows: RowFacts = field(default_factory=RowFacts)

    @property
    def is_empty(self) -> bool:
        return not self.records and not self.table_rows

    @property
    def may_be_outdated(self) -> bool:
        return self.is_latest and self.rows.invalid > 0

    @property
    def is_sample(self) -> bool:
        return self.allows_sample and self.left_out > 0

    @property
    def is_partial(self) -> bool:
        """Returns True if the result may lack records or values, apart from the older ones that a sample omits."""
        return any(self._omissions())

    @property
    def is_retriable(self) -> bool:
        return bool(self.missing_partitions or self.registry_problem)

    def failure(self) -> str:
        """Explains a partial result."""
        return f"{self.name}: {'; '.join(self._omissions())}."

    def summary(self) -> str:
        advice = f" {_CONNECT_ADVICE}" if self.rows.has_connect_types else ""
        return f"{self.name}: {'; '.join([self._describe_coverage(), *self.warnings()])}.{advice}"

    def warnings(self) -> list[str]:
        """Returns the reasons why the result may not cover all records."""
        return [*self._omissions(), *self._unread_records(), *self._changed_values()]

    def _describe_coverage(self) -> str:
        if self.table_rows is not None:
            extent = f"{counted(self.table_rows, 'row')} of its table and {counted(self.records, 'newer record')}"
        elif self.left_out or self.stopped_at_limit:
            extent = f"the newest {counted(self.records, 'record')}"
        elif self.missing_partitions or (self.unread_table and self.has_deleted_records) or self.held_back:
            extent = f"only {counted(self.records, 'record')}"
        else:
            extent = f"all {counted(self.records, 'record')}"
        if self.is_sample:
            extent = f"a sample of {extent}"
        if self.is_by_key:
            extent += " with the key"
        if self.since_ms is not None:
            extent += f" since {moment(self.since_ms):%Y-%m-%d %H:%M:%S} UTC"
        return f"{extent}, which fill the LIMIT" if self.stopped_at_limit else extent

    def _omissions(self) -> Iterator[str]:
        """Yields the reasons why the query fails, unless the user accepts a partial result."""
        rows = self.rows
        if self.missing_partitions:
            partitions = ", ".join(map(str, self.missing_partitions))
            yield f"partitions {partitions} are missing, because their leaders do not respond"
        if self.left_out and not self.is_sample:
            yield (
                f"up to {counted(self.left_out, 'older record')} cannot be read, because {self.limit}: add a "
                "condition on kafka.timestamp, or request a sample with --records (`records` over HTTP)"
            )
        if self.missed_changes:
            yield (
                f"up to {counted(self.missed_changes, 'change')} left the topic before reaching its table: "
                f"{SNAPSHOT_ADVICE}"
            )
        if self.skipped_records and self.is_upsert:
            yield f"{self._describe_skipped_records()}: {SNAPSHOT_ADVICE}"
        if self.unread_table and self.has_deleted_records:
            yield f"rows that exist only in its table are omitted, because {self.unread_table}"
        if rows.invalid:
            yield f"skipped as unreadable: {counted(rows.invalid, 'record')}"
        if self.may_be_outdated:
            yield (
                "latest() shows an older value for a key whose newest record is unreadable: `topic get` finds the "
                "newest record"
            )
        if rows.key_problem:
            yield f"latest() may count one key as several: {rows.key_problem}"
        for problem in rows.source_problems:
            yield f"{problem}: {SNAPSHOT_ADVICE}"
        if self.registry_problem:
            yield f"records are not decoded with the latest version of their schema: {self.registry_problem}"
        if rows.incomplete_columns:
            yield (
                f"some values of {', '.join(rows.incomplete_columns[:_NAMED_FIELDS])} are in "
                f"{' or '.join(self._other_columns())}, which the query does not use"
            )

    def _other_columns(self) -> Iterator[str]:
        if self.rows.rest:
            yield "`rest`"
        if self.rows.without_fields:
            yield "`kafka.value`"
        yield from (f"`{other}`" for name, other in self.rows.split if name in self.rows.incomplete_columns)

    def _describe_skipped_records(self) -> str:
        return (
            f"up to {counted(self.skipped_records, 'record')} left the topic before it got its table, so keys "
            "without a later change are missing"
        )

    def _unread_records(self) -> Iterator[str]:
        if self.is_sample:
            yield f"{counted(self.left_out, 'older one')} {'was' if self.left_out == 1 else 'were'} left out"
        if self.skipped_records and not self.is_upsert:
            yield self._describe_skipped_records()
        if self.held_back:
            yield f"up to {counted(self.held_back, 'newer record')} after an open transaction cannot be read yet"
        if self.has_key_schema:
            yield (
                "keys with a schema are stored as encoded bytes, which never equal a string: use `topic get` to find "
                "them"
            )
        if self.unread_table and not self.has_deleted_records:
            yield f"its table was not read, because {self.unread_table}"
        if self.drops_invalid:
            yield "its table drops unreadable records without counting them"
        if self.has_old_versions:
            yield f"the join includes old versions of each key: use latest({self.name}) for only the newest"

    def _changed_values(self) -> Iterator[str]:
        rows = self.rows
        if rows.without_fields:
            yield (
                f"all columns are NULL for {counted(rows.without_fields, 'record')} with neither a JSON object nor a "
                "known schema (see kafka.value)"
            )
        if rows.without_key:
            yield f"latest() keeps all {counted(rows.without_key, 'record')} without a key"
        if rows.has_hidden_fields:
            yield "masked fields are hidden"
        if rows.has_unresolved_versions:
            yield "records with masked fields are decoded with their writer's schema version, not with the latest one"
        if rows.rest:
            yield f"values that fit no column are in `rest`: {_by_field(rows.rest)}"
        if rows.numbers_as_text:
            fields = _by_field(rows.numbers_as_text)
            yield f"numbers in columns of mixed types are strings, and sort as strings without TRY_CAST: {fields}"
        if rows.other_units:
            yield (
                "some timestamps seem to use a different unit than the rest of their column: "
                f"{_by_field(rows.other_units)}"
            )
        if rows.split:
            pairs = ", ".join(f"{name} and {other}" for name, other in rows.split[:_NAMED_FIELDS])
            yield f"fields whose type has changed are split across two columns: {pairs}"


def _by_field(counts: Mapping[str, int]) -> str:
    names = sorted(counts, key=counts.__getitem__, reverse=True)
    named = ", ".join(f"{name} ({counts[name]:,})" for name in names[:_NAMED_FIELDS])
    return named if len(names) <= _NAMED_FIELDS else f"{named} and {counted(len(names) - _NAMED_FIELDS, 'more field')}"
