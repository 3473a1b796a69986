"""The output of `cluster restore`. Times are in ISO 8601."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from sprawl.base.contract.fields import Omittable


class DrawnBack(Struct):
    """A committed offset, moved back so that the group skips no records."""

    group: str
    topic: str
    partition: int
    committed: int
    restored: int


class DoubtfulTransactions(Struct):
    """Transactions of one producer in one partition, whose records in other partitions may be lost."""

    producer_id: int
    topic: str
    partition: int
    count: int
    first_offset: int
    last_offset: int


class SplitTransactions(Struct):
    after: str | None
    message: str
    advice: str
    transactions: Sequence[DoubtfulTransactions] = ()
    aborted: bool = False
    """True if the restore aborts these transactions in all partitions."""


class RestoredStateRow(Struct):
    item: str
    holds: str
    after_restore: str
    names: list[str] | None
    advice: str


class RestoredPartitionRow(Struct):
    id: str
    topic: str
    partition: int
    start: int
    last_offset: int | None
    next_offset: int
    segments: int
    bytes: int
    replicas: int
    replicas_before: int
    missing: list[str]
    known_until: Omittable[str | None]


class RestoreReport(Struct):
    cluster_id: str
    new_cluster_id: str | None
    backup_written: str | None
    known_until: str | None
    complete_until: str | None
    split_transactions: SplitTransactions
    topics_without_backup: list[str]
    topics: int
    groups: int
    unreadable_group_records: int
    commits_drawn_back: Sequence[DrawnBack]
    damages: list[str]
    partitions: list[RestoredPartitionRow]
    setting_notes: Sequence[str] = ()
    """The defaults that the new cluster inherits, and the rules of topics that restored settings break."""
    grown_topics: Sequence[str] = ()
    diskless_topics: Sequence[str] = ()
    state: Sequence[RestoredStateRow] = ()
    moment: str | None = None
    """The last time at which all backed-up topics were complete. None if that is unknown, or no record is lost."""
    moment_set_by: str | None = None
    """The partition that became incomplete first, and so determines `moment`. None if no record is lost."""
    commits_rewound: Sequence[DrawnBack] = ()
    """Offsets that are rewound to `moment`. Their groups reprocess the records in between."""
    groups_that_may_skip: Sequence[str] = ()
    """Groups that keep a later offset, so that results of their work may be lost."""
