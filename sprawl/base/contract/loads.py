"""The load, the traffic and the disk of each node, and the age of the backup."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Annotated, Final
from uuid import UUID

from msgspec import Struct, field

from sprawl.base.contract.calls import NodeCall, NoQuery
from sprawl.base.contract.stores import StoreDescription

OVERDUE_FACTOR: Final = 2
"""A backup is overdue at this multiple of `sprawl.tier.backup.age.ms`."""
WhyUnknown = Annotated[str | None, "Reason why the broker's figures are unavailable. Null if they are available."]


class ClientLoad(Struct, kw_only=True):
    client_id: Annotated[str | None, "The client ID; null for the aggregate of clients beyond the tracking limit."]
    principal: str
    host: Annotated[str, "Address of one of the client's connections."]
    cost: Annotated[float, "Estimated share of the broker's total produce load, from 0 to 1."]
    batches_per_second: float
    bytes_per_second: float
    batch_bytes: Annotated[float, "Mean size of a batch."]
    batch_records: Annotated[float, "Mean number of records in a batch."]


class ClientLoadRow(ClientLoad):
    node: int


class LoadLimit(StrEnum):
    CPU = "cpu"
    DISK = "disk"


class LoadCauseKind(StrEnum):
    DISK = "disk"
    CPU_LIMIT = "cpu-limit"
    NOT_COMPILED = "not-compiled"
    SMALL_BATCHES = "small-batches"
    HEAVY_PRODUCER = "heavy-producer"
    CATCH_UP_READER = "catch-up-reader"
    OVERSIZED_PARTITION = "oversized-partition"
    HOT_KEY = "hot-key"
    UNEVEN_PARTITIONER = "uneven-partitioner"
    CAPACITY = "capacity"
    OTHER = "other"

    @classmethod
    def _missing_(cls, value: object) -> LoadCauseKind:
        """Accepts the kinds of later releases."""
        return cls.OTHER


class LoadCause(Struct, kw_only=True):
    kind: LoadCauseKind
    share: Annotated[float | None, "Estimated fraction of the load. Causes may overlap. Null for `capacity`."] = None
    cause: Annotated[str, "The evidence."]
    step: Annotated[str, "The fix, without its command."]
    command: str | None = None
    value: Annotated[
        int | None,
        "The recommended value. Depending on `kind`, it is a quota in bytes/s, a `linger.ms` value, or a number of "
        "partitions.",
    ] = None
    client_ids: Annotated[tuple[str, ...], "Up to ten responsible clients."] = ()


class TopicShare(Struct):
    topic: str
    share: Annotated[
        float, "Fraction of the broker's load that this topic causes, including both leader and follower replicas."
    ]


class PartitionShare(Struct):
    topic: str
    partition: int
    share: Annotated[
        float,
        "Fraction of the broker's load that comes from serving this partition to producers, consumers and followers.",
    ]
    bytes_per_second: Annotated[float, "In and out."]
    batches_per_second: Annotated[float, "Produced batches plus consumer reads."]

    @property
    def name(self) -> str:
        return f"{self.topic}-{self.partition}"


class ClientShare(Struct):
    client_id: str
    principal: str
    host: Annotated[str, "Address of one of the client's connections."]
    writes: Annotated[
        bool,
        "True for a producer, and false for a consumer. Only consumers that read faster than producers write are "
        "listed.",
    ]
    share: Annotated[
        float,
        "The client's share of the broker's load. A producer's share includes the cost of serving its records to "
        "caught-up consumers.",
    ]
    bytes_per_second: float
    batches_per_second: Annotated[float, "0 for a consumer."] = 0.0
    catch_up_bytes_per_second: Annotated[
        float, "The rate by which a consumer's reads exceed the producers' writes."
    ] = 0.0


class LoadAttribution(Struct, kw_only=True):
    """The sources of a broker's load in the last ten seconds. Lists have the ten largest shares, in order."""

    limit: Annotated[LoadLimit, "The resource that limits the broker. All shares are fractions of this resource."]
    topics: list[TopicShare]
    partitions: list[PartitionShare]
    clients: list[ClientShare]
    replication: Annotated[float, "Fraction of the load that follower replicas cause."]
    unattributed: Annotated[float, "Fraction of the load that produce and fetch traffic cannot explain."]
    causes: Annotated[list[LoadCause], "Largest share first, and `capacity` last. Empty below 80% load."] = field(
        default_factory=list
    )


class WaitCause(StrEnum):
    PRODUCE_WINDOW = "produce-window"
    PRODUCE_TURN = "produce-turn"
    REQUEST_MEMORY = "request-memory"
    DISK = "disk"
    REPLICATION = "replication"
    REMOTE_STORE = "remote-store"
    LEADER = "leader"
    READ = "read"
    OTHER = "other"

    @classmethod
    def _missing_(cls, value: object) -> WaitCause:
        """Accepts the reasons of later releases."""
        return cls.OTHER


_WAIT_TEXTS: Final = {
    WaitCause.PRODUCE_WINDOW: "the produce window",
    WaitCause.PRODUCE_TURN: "its share of CPU time",
    WaitCause.REQUEST_MEMORY: "request memory",
    WaitCause.DISK: "the broker's disk or leader lease",
    WaitCause.REPLICATION: "all in-sync replicas to store its records",
    WaitCause.REMOTE_STORE: "the object store (or, for a mirror, its source cluster)",
    WaitCause.LEADER: "the partition leader",
    WaitCause.READ: "records from the disk, the cloud tier or the partition leader",
    WaitCause.OTHER: "the broker to complete it",
}


class WaitingRequest(Struct, kw_only=True):
    seconds: Annotated[float, "Time for which the request has waited, excluding the duration of a long poll."]
    waits_for: WaitCause
    api: Annotated[str | None, "The Kafka API, such as `Produce`. Null if the request has not been parsed yet."]
    client_id: Annotated[str, "Empty if the connection has not sent one yet."]
    host: Annotated[str, "Address of the client, or of the broker that forwarded the request."]

    def __str__(self) -> str:
        request = f"{self.api} request" if self.api else "request"
        client = f"{self.client_id!r} at {self.host}" if self.client_id else self.host
        return f"{request}, from {client}, has waited {self.seconds:,.0f} s for {_WAIT_TEXTS[self.waits_for]}"


class ForwardedClient(Struct, kw_only=True):
    client_id: str
    host: str
    batches_per_second: float


class ForwardedTraffic(Struct, kw_only=True):
    """The producers that have sent to a former leader in the last ten seconds."""

    batches_per_second: Annotated[float, "Sum of the producers' mean rates since their forwarding began."]
    clients: Annotated[list[ForwardedClient], "The ten busiest producers, in order."]

    @property
    def client_names(self) -> str:
        names = sorted(f"{client.client_id!r} at {client.host}" for client in self.clients[:3])
        return ", ".join(names) + (" and others" if len(self.clients) > len(names) else "")

    def __str__(self) -> str:
        return f"forwards {self.batches_per_second:,.1f} batches/s to new leaders for {self.client_names}"


FORWARDING_FIX: Final = "wait until these producers refresh their metadata (usually within 5 min), or restart them"


class NodeLoad(Struct, kw_only=True):
    """A broker's load. None means unknown or, for a latency, that there was no such request."""

    busy: Annotated[float | None, "Fraction of time in which the event loop was busy, from 0 to 1."] = None
    cores: Annotated[float | None, "Fraction of a CPU core that the event loop has used."] = None
    batches_per_second: Annotated[float | None, "Produce traffic only, as for records and bytes."] = None
    records_per_second: float | None = None
    bytes_per_second: float | None = None
    produce_p50_ms: Annotated[
        float | None,
        (
            "Median time from reading a Produce request to responding, excluding the time that the request was "
            "queued before being read."
        ),
    ] = None
    produce_p99_ms: Annotated[
        float | None, "p99 of the Produce latency. Each latency field is null if there were no requests of its type."
    ] = None
    commit_p99_ms: Annotated[float | None, "p99 of the OffsetCommit latency."] = None
    loop_lag_ms: Annotated[float | None, "Longest event loop delay, which also delays the reading of requests."] = None
    clients: Annotated[list[ClientLoad], "The ten most expensive producers, in order."] = field(default_factory=list)
    compiled: Annotated[bool | None, "False if the data path runs as plain Python, which takes more CPU time."] = False
    wait_ms: Annotated[
        float | None,
        "Mean queue time of Produce requests, including an estimate for full socket buffers. Null without requests.",
    ] = None
    full: Annotated[
        float | None,
        (
            "The broker's load: its traffic as a fraction of the highest throughput that meets the latency target "
            "`within_ms`. 1 or more means overloaded, and the maximum is 2."
        ),
    ] = None
    highest_records_per_second: Annotated[
        float | None,
        (
            "Estimated produce rate at which the broker reaches its capacity. Null if there is too little traffic "
            "for an estimate, or if replication causes most of the load."
        ),
    ] = None
    within_ms: Annotated[int | None, "The setting `sprawl.capacity.latency.ms`."] = None
    paced_producers: Annotated[int | None, "Connections that the broker paces, so that they send larger batches."] = (
        None
    )
    pause_ms: Annotated[float | None, "Mean throttle time per Produce response due to pacing."] = None
    disk_pressure: Annotated[
        float | None, "Fraction of the time in which acknowledgments waited for a saturated disk."
    ] = None
    attribution: Annotated[
        LoadAttribution | None,
        "Breakdown of the load by cause. Null if `full` is null.",
    ] = None
    oldest_request: Annotated[
        WaitingRequest | None,
        "The Kafka request that has waited longest. Null if none is waiting.",
    ] = None
    forwarded: Annotated[
        ForwardedTraffic | None,
        "Produce traffic that the broker forwards after leader moves.",
    ] = None


class LoadRow(NodeLoad):
    node: int
    unknown: WhyUnknown = None


class TrafficQuery(Struct):
    topic: str | None
    times: list[int]


class TrafficPoint(Struct):
    time: Annotated[int, "End of the step, in milliseconds since 1970."]
    bytes_in: Annotated[float | None, "Bytes from producers per second. Null if unknown."] = None
    bytes_out: Annotated[float | None, "Bytes to consumers per second. Null if unknown."] = None
    records_in: Annotated[float | None, "Records from producers per second. Null if unknown."] = None


class ClusterTraffic(Struct):
    points: list[TrafficPoint]
    missing: Annotated[list[int], "Brokers that are down or did not respond: their traffic may be missing."]


class DiskFigures(Struct, kw_only=True):
    unknown: WhyUnknown = None
    path: Annotated[str | None, "The data directory."] = None
    used_bytes: Annotated[int | None, "Size of the whole disk, which other brokers and programs may share."] = None
    log_bytes: Annotated[int | None, "The part of `used_bytes` that this broker's partitions take."] = None
    free_bytes: int | None = None
    fills: Annotated[bool | None, "True if the disk is expected to get full. Null in the first ten minutes."] = None
    days_until_full: Annotated[
        float | None,
        "Predicted time until the disk is full, based on recent growth and retention; null unless `fills` is true.",
    ] = None
    sync_ms: Annotated[float | None, "Mean latency of recent fsyncs, or the age of an fsync that is stuck."] = None


class DiskRow(DiskFigures):
    node: int
    stepped_aside: Annotated[bool, "True while the broker has handed over its partitions because its disk is slow."]


class MissingBucket(Struct, frozen=True):
    """A broker's store is not the cluster's bucket, so the broker has no backup."""

    broker: int
    cause: str
    step: str
    taken_by_restore: bool = False


@dataclass(frozen=True, slots=True)
class BackupRisk:
    """A problem of the bucket that could make a restore fail."""

    cause: str
    step: Annotated[str, "The next step for this cause."]

    def __str__(self) -> str:
        return f"{self.cause}. {self.step[:1].upper()}{self.step[1:]}"


@dataclass(frozen=True, slots=True)
class BucketUsage:
    """The controller's latest reading of the bucket's settings and old versions."""

    store: StoreDescription
    old_version_bytes: Mapping[UUID, int] | None
    """Of segments, by topic; None if unknown."""
    total_old_version_bytes: int | None


@dataclass(frozen=True, slots=True)
class NodeBackup:
    age_seconds: float
    """The highest known age of anything that the bucket lacks. The true age may be higher if `unknown` is set."""
    oldest: str
    """The partition that has this age, or the cluster's own state."""
    unknown: str
    """The reason why an age is unknown; empty if all are known."""
    target_seconds: float | None
    """None if the age has no limit."""
    left_out: tuple[str, ...]
    """Topics of users whose uploads are off or delayed. The age does not cover them."""
    rehearsed_seconds: float | None = None
    """Time since this node last read the bucket as a restore would, without a problem. None: it never has."""
    problems: tuple[str, ...] = ()
    """The `risks` as text."""
    trash_bytes: Mapping[UUID, int] | None = None
    """By topic; None if unknown."""
    cache_bytes: Mapping[UUID, int] | None = None
    no_bucket: MissingBucket | None = None
    risks: tuple[BackupRisk, ...] = ()
    usage: BucketUsage | None = None

    @property
    def is_overdue(self) -> bool:
        return self.target_seconds is not None and self.age_seconds > OVERDUE_FACTOR * self.target_seconds


class ClusterBackup(Struct):
    enabled: Annotated[bool, "False if the cluster has no cloud tier, and so no backup."]
    age_seconds: Annotated[float | None, "Age of the oldest record that the bucket lacks. Null if unknown."] = None
    unknown: Annotated[str | None, "Reason why the age is null."] = None
    oldest: Annotated[
        str | None, "The partition with the oldest record that is not backed up, or `metadata and offsets`."
    ] = None
    target_seconds: Annotated[float | None, "`sprawl.tier.backup.age.ms`. Null if there is no limit."] = None
    overdue: Annotated[bool, "True if the backup lags by more than twice its target."] = False
    topics_without_backup: Annotated[
        tuple[str, ...],
        "Topics that are not backed up, because they have no cloud tier, or uploads are off or delayed.",
    ] = ()
    rehearsed_seconds: Annotated[
        float | None, "Time since the last successful audit. Null if no audit has passed yet."
    ] = None
    problems: Annotated[tuple[str, ...], "Objects that are missing, damaged or about to expire."] = ()
    trash_bytes: Annotated[
        Mapping[str, int] | None, "Deleted segments that are still in the trash, by topic. Null if unknown."
    ] = None
    cache_bytes: Annotated[
        Mapping[str, int] | None, "Bytes from the bucket that are cached on the brokers' disks. Null if unknown."
    ] = None
    without_bucket: Annotated[
        tuple[MissingBucket, ...], "Brokers that cannot use the cluster's bucket, and therefore write no backup."
    ] = ()
    risks: Annotated[tuple[BackupRisk, ...], "The `problems`, split into cause and next step."] = ()
    store: Annotated[StoreDescription | None, "The bucket's properties. Null if not yet known."] = None
    old_version_bytes: Annotated[Mapping[str, int] | None, "Old versions of segments, by topic. Null if unknown."] = (
        None
    )
    total_old_version_bytes: Annotated[int | None, "Includes journals, backups and deleted topics."] = None


def rehearsal_text(seconds: float | None) -> str:
    if seconds is None:
        return "No audit of the backup has passed since the brokers started"
    return f"The last successful audit of the backup was {max(seconds / 60, 1):.0f} min ago"


LOAD: Final = NodeCall[NoQuery, NodeLoad | None]("load")
"""Returns None if the broker's load is not monitored."""
TRAFFIC: Final = NodeCall[TrafficQuery, list[tuple[float, float, float] | None]]("traffic")
KEPT_TRAFFIC: Final = NodeCall[TrafficQuery, list[tuple[float, float, float] | None]]("kept-traffic")
"""Returns bytes in, bytes out and records in per millisecond for each interval; None before the first sample."""
DISK: Final = NodeCall[NoQuery, DiskFigures]("disk")
BACKUP: Final = NodeCall[NoQuery, NodeBackup | None]("backup")
"""Returns None without a cloud tier."""
