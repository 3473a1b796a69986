"""Topics, their partitions and segments, and plans to delete their records."""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import Annotated, Final, Literal
from uuid import UUID

from msgspec import UNSET, Struct, field

from sprawl.base.contract.calls import CONTROLLER, NodeCall
from sprawl.base.contract.fields import INT16, INT32, Omittable, OnlyPlan, Spec
from sprawl.base.contract.formats import TopicFormats

TopicId = Annotated[UUID, "Topic ID, a UUID."]
TopicMark = Literal["compacted", "protected", "validated", "delayed", "diskless", "tiered", "table", "mirror"]
TopicSelection = Literal["all", "own", "unhealthy"]
_Internal = Annotated[bool, "True for internal topics, including `_schemas`."]
_Replicas = Annotated[int, "Number of replicas of the first partition."]
_Leaderless = Annotated[int, "Partitions without a leader."]
_UnderReplicated = Annotated[int, "Partitions with replicas out of sync."]
_Marks = Annotated[
    list[TopicMark],
    "Features of the topic, such as `compacted` or `tiered`. Omitted if the caller may not see its settings.",
]
_RetentionMs = Annotated[
    int, "Age at which records are deleted, or -1 for no limit. Omitted if the caller may not see the topic's settings."
]
_RetentionBytes = Annotated[
    int,
    (
        "Partition size at which records are deleted, or -1 for no limit. Omitted if the caller may not see the "
        "topic's settings."
    ),
]


class TopicFacts(Struct, kw_only=True):
    """The fields that `topic describe` and `GET /v1/topics/{topic}` share. `describe_topic` fills them."""

    name: str
    id: TopicId
    settings: Annotated[
        Omittable[dict[str, str | None]], "The topic's own settings. Omitted if the caller may not see them."
    ] = UNSET
    home: Annotated[Omittable[str], "For a linked topic, the primary cluster, which assigns its offsets."] = UNSET


class TopicDescription(TopicFacts, kw_only=True):
    """The output of `topic describe`."""

    formats: Omittable[TopicFormats] = UNSET
    table: Omittable[TableSummary] = UNSET
    store: Omittable[StoreUse] = UNSET
    partitions: list[DescribedPartition]


class TopicDetails(TopicFacts, kw_only=True):
    """The response of `GET /v1/topics/{topic}`."""

    internal: _Internal
    partitions: int
    replicas: _Replicas
    leaderless_partitions: _Leaderless
    under_replicated_partitions: _UnderReplicated
    marks: Omittable[_Marks] = UNSET
    retention_ms: Omittable[_RetentionMs] = UNSET
    retention_bytes: Omittable[_RetentionBytes] = UNSET
    delivers_to: Annotated[Omittable[str], "Target of a delay topic."] = UNSET


class DescribedPartition(Struct, kw_only=True):
    """A row of `topic describe`. Offsets are None if the leader does not respond."""

    id: int
    leader: int
    epoch: int
    replicas: tuple[int, ...]
    in_sync: tuple[int, ...]
    start: int | None
    in_segments_to: Omittable[int] = UNSET
    in_journal: Omittable[int | None] = UNSET
    end: int | None


class PartitionDetails(Struct):
    """A `DescribedPartition` by the names of the HTTP API."""

    id: Annotated[int, "Partition number."]
    leader: Annotated[int, "Node ID; -1: no leader."]
    leader_epoch: int
    replicas: tuple[int, ...]
    in_sync: tuple[int, ...]
    oldest_offset: Annotated[Omittable[int], "Log start offset; omitted if the leader does not respond."] = UNSET
    next_offset: Annotated[Omittable[int], "High watermark; omitted if the leader does not respond."] = UNSET
    in_segments_to: Annotated[Omittable[int], "For a diskless topic: the first offset that is in the journal."] = UNSET


class TopicOutline(Struct):
    name: str
    id: TopicId
    partitions: int
    replicas: _Replicas


class ListedTopic(TopicOutline):
    internal: _Internal


class TopicSummary(ListedTopic):
    leaderless_partitions: Omittable[_Leaderless] = UNSET
    under_replicated_partitions: Omittable[_UnderReplicated] = UNSET


class ActiveTopic(TopicSummary, kw_only=True):
    leaderless_partitions: _Leaderless
    under_replicated_partitions: _UnderReplicated
    marks: Omittable[_Marks] = UNSET
    retention_ms: Omittable[_RetentionMs] = UNSET
    retention_bytes: Omittable[_RetentionBytes] = UNSET
    bytes: Annotated[
        int | None,
        "Size on the leaders' disks. This field, `records`, `newest` and the rates are null unless all leaders "
        "respond.",
    ] = None
    records: Annotated[int | None, "Sum of the partitions' offset ranges, from log start to log end."] = None
    newest: Annotated[
        int | None, "Time of the newest record, in milliseconds since 1970. Null if there are no records."
    ] = None
    bytes_in: Annotated[
        float | None,
        "Bytes from producers per second, in the last minute. Null for some seconds after a leader change.",
    ] = None
    records_in: Annotated[float | None, "Records from producers per second, in the last minute."] = None
    memory_bytes: Annotated[int | None, "Newest records in the leaders' memory. Null if not reported."] = None
    bucket_bytes: Annotated[int | None, "Bytes in the object store. Null if a leader did not report its size."] = None
    memory_records: Annotated[int | None, "Number of `records` that are in memory. Null if unknown."] = None
    disk_records: Annotated[
        int | None, "Number of `records` that are on disk or in memory. Older ones are only in the object store."
    ] = None
    groups: Annotated[list[str], "Groups that have committed offsets of the topic."]


class TopicTiers(Struct):
    """A row of `tier usage`. A record may be in several tiers. None: a leader did not report the value."""

    name: str
    memory_bytes: int | None
    disk_bytes: int | None
    bucket_bytes: int | None
    trash_bytes: int | None = None
    cache_bytes: int | None = None
    """Bytes that reads have brought back from the bucket to the disks of all nodes."""
    old_version_bytes: int | None = None
    """Deleted segments that the store retains because of versioning or soft delete."""


class NewTopic(Struct):
    name: Annotated[str, Spec(1, 249)]
    partitions: Annotated[int, "Default: the cluster's setting.", Spec(1, INT32)] = -1
    replicas: Annotated[int, "Default: the cluster's setting.", Spec(1, INT16)] = -1
    settings: Annotated[Mapping[str, str | None], "Topic settings by Kafka's names."] = field(
        default={}, name="configs"
    )


class TopicCreation(NewTopic):
    validate_only: Annotated[bool, "Validate the request without creating the topic."] = False


class PartitionCount(Struct):
    count: Annotated[int, "New total number of partitions.", Spec(1, INT32)]


class NamedTopic(Struct):
    name: str


class PlannedDeletion(NamedTopic):
    partitions: int
    records: int
    without_leader: Omittable[int] = UNSET
    """Partitions whose records are not counted."""


class DeclaredChange(Struct):
    """A difference between a cluster and the files of `sprawl-admin apply`."""

    name: str
    kind: str
    action: Literal["create", "alter", "delete", "keep"]
    setting: str | None = None
    present: str | None = None
    wanted: str | None = None
    note: str | None = None


class PlannedPurge(NamedTopic):
    id: UUID | None
    partitions: int
    state: Literal["live", "deleted"]


class TrimmedPartition(Struct):
    """A partition without a leader has None, and keeps its records."""

    id: int
    begins_at: int | None = None
    deleted: int | None = None
    kept: int | None = None


class StoreUse(Struct):
    unstored_bytes: Annotated[int, "Records of diskless topics that are waiting for the object store."]
    waiting_ms: Annotated[
        int, "Time that the oldest diskless record has been waiting for the object store, in milliseconds."
    ]
    journal_objects: Annotated[int, "Diskless journal objects whose records are not in segments yet."]
    writes_per_month: Annotated[
        int, "PUT, COPY and LIST requests per 30 days, at the average rate since the broker started."
    ]
    reads_per_month: Annotated[int, "GET requests per 30 days, at the average rate since the broker started."]


class RestField(Struct):
    field: Annotated[str, "Path of the field."]
    values: int


class TableOfTopic(Struct):
    mode: Annotated[str, "`sprawl.table.mode` of the topic; `off`: it has no table."]
    location: Annotated[
        str | None, "Directory or bucket with the table; null until a broker has written the table."
    ] = None
    rows: int | None = None
    files: int | None = None
    query: Annotated[str | None, "DuckDB query for the newest rows."] = None
    rest: Annotated[
        list[RestField] | None,
        "The 100 fields that most often matched no column, so that their values were stored in `rest`.",
    ] = None
    problems: Annotated[Omittable[list[str]], "Reasons why rows may be outdated or missing, each with its remedy."] = (
        UNSET
    )
    formats: Omittable[TopicFormats] = UNSET


class TableSummary(Struct):
    location: str | None
    rows: int | None
    files: int | None
    rest: dict[str, int]
    problems: Omittable[list[str]] = UNSET


class Tier(StrEnum):
    DISK = "disk"
    CLOUD = "cloud"
    BOTH = "both"


class LocatedSegment(Struct):
    id: Annotated[int, "Base offset."]
    end_offset: Annotated[int, "Offset after the last record."]
    bytes: int
    newest: Annotated[
        int | None, "Time of the newest record, in milliseconds since 1970. Null if there are no records."
    ]
    tier: Annotated[Tier, "Location of the segment."]
    active: Annotated[bool, "True for the segment that receives new records."]


class OneTopic(Struct):
    topic: str


class SegmentsQuery(OneTopic):
    partition: int


SEGMENTS: Final = NodeCall[SegmentsQuery, list[LocatedSegment]]("segments")


WANTED_REPLICAS: Final = 3
"""The default replication factor, once the cluster has that many hosts."""


class GrowthOrder(Struct, omit_defaults=True):
    topics: Annotated[list[str], "Default: all but internal and diskless topics."] = field(default_factory=list)
    replicas: Annotated[int, "Target replication factor.", Spec(2, INT16)] = WANTED_REPLICAS
    plan: OnlyPlan = False


class GrowingTopic(Struct):
    name: str
    partitions: int
    replicas: Annotated[int, "Current replication factor."]
    wanted: Annotated[int, "Target replication factor, reached once there are enough hosts."]


GROW_TOPICS: Final = NodeCall[GrowthOrder, list[GrowingTopic]]("grow-topics", answered_by=CONTROLLER)
