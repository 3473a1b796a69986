"""The cloud tier, as `sprawl-admin tier` lists and verifies it."""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum
from typing import Final
from uuid import UUID

from msgspec import Struct, field

from sprawl.base.contract.calls import NodeCall
from sprawl.base.contract.diagnosis import Diagnosis, Level


class TieredOffsets(Struct, frozen=True):
    """The offsets of a partition in the tier and on the disk. None: unknown."""

    id: str
    topic: str
    partition: int
    start: int | None
    in_cloud_to: int | None
    on_disk_from: int | None
    end: int | None
    only_in_cloud: int | None


class Trouble(StrEnum):
    MISSING = "missing"
    SIZE = "wrong size"
    CHECKSUM = "wrong checksum"
    HOLE = "hole"
    """Offsets between two segments that neither has."""
    ORPHANED = "orphaned"
    TOO_OLD = "too old"


class TierFinding(Diagnosis, frozen=True, kw_only=True):
    kind: Trouble = field(name="trouble")
    level: Level = Level.CRITICAL
    cause: str = field(name="what")
    object: str
    partition: str | None = None
    first_offset: int | None = None
    last_offset: int | None = None


class KeptObjects(Struct, frozen=True):
    """Objects from before a recovery or a restore, which the cluster does not use."""

    prefix: str
    content: str
    objects: int
    bytes: int


class TrashReason(StrEnum):
    RETENTION = "retention"
    REPLACED = "replaced"
    """Compaction, a join, a repair or a second upload has put another segment in its place."""
    CUT = "cut"
    """The log has other records now, as after an unclean election."""
    DISABLED = "tier disabled"
    ORPHANED = "orphaned"


class TrashedRecords(Struct, frozen=True):
    """The segments of a partition that are in the trash for one reason. None: the manifests were missing."""

    topic: str | None
    topic_id: str
    partition: int
    reason: str
    first_offset: int
    last_offset: int | None
    segments: int
    bytes: int
    first_expiry: str
    last_expiry: str


class BucketSummary(Struct, frozen=True):
    url: str
    cluster_id: str
    backup_written: str
    age_seconds: int | None
    topics_without_backup: Sequence[str] | None
    segments: int
    objects: int
    bytes: int
    bytes_read: int
    unsettled: int
    records_in_journals: int
    lacks_journals: bool
    healthy: bool
    findings: Sequence[TierFinding]


class CompactedQuery(Struct):
    partitions: list[tuple[UUID, int, int]]
    """Topic id, partition and leader epoch."""


COMPACTED_UNTIL: Final = NodeCall[CompactedQuery, list[int]]("compacted-until")
"""Answers, for each partition, the offset before which the node's disk has no replaced record."""
