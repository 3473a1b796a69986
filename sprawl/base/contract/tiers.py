"""The cloud tier, as `sprawl-admin tier` lists and verifies it."""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum
from typing import Final
from uuid import UUID

from msgspec import Struct, field

from sprawl.base.contract.calls import CONTROLLER, NodeCall, NoQuery
from sprawl.base.contract.diagnosis import Diagnosis, Level
from sprawl.base.contract.stores import StoreDescription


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


DIVERGENCE_STEP: Final = (
    "start a replica that has these records. To discard them instead, run `sprawl-admin topic accept-loss` for the "
    "partition's topic"
)
GAP_STEP: Final = (
    "start the partition's offline replicas, so that its leader can upload the records. To accept the loss instead, "
    "move the partition off lost brokers, and run `sprawl-admin topic accept-loss` for its topic"
)


class Trouble(StrEnum):
    MISSING = "missing"
    SIZE = "wrong size"
    CHECKSUM = "wrong checksum"
    HOLE = "hole"
    """Offsets between two segments that neither has."""
    ORPHANED = "orphaned"
    TOO_OLD = "too old"
    ARCHIVED = "archived"
    """The object is in a storage class that cannot be read, such as Glacier."""
    EXPIRES = "expires"
    """A lifecycle rule will delete the object."""
    NO_BACKUP = "no backup"
    """The bucket has neither records of a tiered partition nor a report from its leader."""

    def next_step(self, store: StoreDescription) -> str:
        match self:
            case Trouble.ARCHIVED:
                return "move the objects back to a readable storage class, and remove the lifecycle rule's transition"
            case Trouble.EXPIRES:
                return "remove the lifecycle rule that expires current objects under this prefix"
            case Trouble.ORPHANED:
                return "check the brokers' logs for failed deletions, because a running cluster removes orphans itself"
            case Trouble.TOO_OLD:
                return "if the cluster is running, find the cause with `sprawl-admin cluster doctor`"
            case Trouble.NO_BACKUP:
                return "check that these partitions have leaders, and that all brokers pass `sprawl-admin tier status`"
        source = "the bucket's old versions" if store.retains_deleted else "a second region or a copy of the bucket"
        if self in (Trouble.SIZE, Trouble.CHECKSUM):
            return f"replace the objects from {source}"
        return f"restore the objects from {source}, and stop the lifecycle rule or program that deleted them"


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
    FORMER = "former cluster"
    """The segment is from before a restore or a recovery, and has no expiry until `tier release`."""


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
    store_settings: str = ""
    """`StoreDescription.summary`."""


class SuspectSegments(Struct):
    segments: list[tuple[UUID, int, int, str]]
    """Topic ID, partition, base offset and segment ID."""


AUDIT_SEGMENTS: Final = NodeCall[SuspectSegments, None]("audit-segments")
"""Asks a broker to read these segments in full if it leads their partitions, and to repair the damaged ones."""


class CompactedQuery(Struct):
    partitions: list[tuple[UUID, int, int]]
    """Topic id, partition and leader epoch."""


COMPACTED_UNTIL: Final = NodeCall[CompactedQuery, list[int]]("compacted-until")
"""Returns, for each partition, the offset below which the broker's disk has no superseded record."""


class LocalRangesQuery(Struct):
    partitions: list[tuple[UUID, int]]


class LocalRange(Struct, frozen=True):
    """The part of a log that is on one replica's disk."""

    log_start: int
    start: int
    committed: int
    """The replica's high watermark, below which it serves records."""
    end: int
    size: int
    is_leader: bool
    is_tiered: bool
    uploads: bool
    """True if the topic's settings let its leader upload new records."""


LOCAL_RANGES: Final = NodeCall[LocalRangesQuery, list[LocalRange | None]]("local-ranges")
"""Returns one entry for each partition, which is null if the broker has no intact replica."""
ENABLE_GAP_REPAIR: Final = NodeCall[NoQuery, None]("enable-gap-repair", answered_by=CONTROLLER)
"""Finalizes the feature `sprawl.tier.gaps`. Only 0.10.0 sends it."""
