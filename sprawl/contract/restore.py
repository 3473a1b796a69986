"""The output of `cluster restore`. Times are in ISO 8601."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from sprawl.contract.fields import Omittable


class DrawnBack(Struct):
    """A committed offset, moved back to the end of its restored log so that the group skips no new records."""

    group: str
    topic: str
    partition: int
    committed: int
    restored: int


class SplitTransactions(Struct):
    after: str | None
    message: str
    advice: str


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
    """The rules of topics that restored settings break, each with its adjustment."""
    grown_topics: Sequence[str] = ()
    state: Sequence[RestoredStateRow] = ()
