"""The format of the backup that a cluster keeps in its bucket, so that it can be restored from the bucket alone.

The backup consists of sections, each of which is one object with one writer:

    backup/<cluster id>/cluster.json     the active controller: topics, settings, users, ACLs, quotas, the next IDs
    backup/<cluster id>/tier-<n>.json    the leader of `__sprawl_tier`-n: the segments in that partition's catalogs
    backup/<cluster id>/node-<id>.json   each broker: the start offsets and high watermarks of the logs that it leads
    backup/<cluster id>/groups-<n>.json  the leader of `__consumer_offsets`-n: its groups' records, unchanged
    backup/<cluster id>/shares-<n>.json  the leader of `__share_group_state`-n: the start offsets of share partitions
    backup/<cluster id>/schemas.json     the leader of `_schemas`: its committed batches

`cluster/metadata/cluster_state.py` lists the state that these sections must cover.

A section is two lines of JSON: a header with the format, the cluster and a checksum of the whole section, and the body.
This module does no I/O.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final, Self
from uuid import UUID

from crc32c import crc32c

from sprawl.broker.share.partition_state import SharePartitionKey
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.cluster.metadata.own_settings import OwnTopicSettings
from sprawl.tiers.catalog.segments import TierSegment
from sprawl.tiers.objects.contract import Content
from sprawl.tiers.objects.errors import MALFORMED_JSON

BACKUP: Final = "backup/"
BEFORE_RECOVERY: Final = "before-"
"""Prefix of the cluster ID under which a recovery keeps the former backup."""
FORMAT: Final = 2
HAS_PAGES: Final = "has_pages"
CLUSTER: Final = "cluster"
TIER: Final = "tier-"
NODE: Final = "node-"
GROUPS: Final = "groups-"
SHARES: Final = "shares-"
SCHEMAS: Final = "schemas"
TOPIC_ID: Final = "topic_id"
"""Identifies the topic that a section copies, because leader epochs restart if that topic is recreated."""
_CLUSTER_ID: Final = "cluster_id"


class BadBackup(Exception):
    """A section is damaged or unreadable. The text has the reason and the next step."""


class NoBackup(BadBackup):
    """The bucket belongs to a new cluster, which has not written its first backup yet."""


class NoCluster(BadBackup):
    """No cluster uses the bucket."""


class FutureBackup(BadBackup):
    """A newer version of Sprawl wrote the section."""


def section_key(cluster_id: str, name: str) -> str:
    return f"{BACKUP}{cluster_id}/{name}.json"


@dataclass(frozen=True, slots=True)
class Section:
    """One object of the backup."""

    name: str
    cluster_id: str
    epoch: int
    """The epoch of the broker that wrote the section. A broker never replaces a section that has a later epoch."""
    time_ms: int
    body: Mapping[str, Any]

    @property
    def is_from_restore(self) -> bool:
        """Returns True if a restore wrote the section, and no broker has replaced it. For `CLUSTER` and `NODE` only."""
        return self.epoch == 0

    def is_of(self, topic_id: UUID) -> bool:
        """Returns True if the section backs up the topic with this ID, or has no topic ID, as in older versions."""
        return not isinstance(self.body, Mapping) or self.body.get(TOPIC_ID) in (None, str(topic_id))

    def pack(self) -> bytes:
        body = json.dumps(self.body, separators=(",", ":")).encode()
        header = {
            "format": FORMAT,
            "name": self.name,
            _CLUSTER_ID: self.cluster_id,
            "epoch": self.epoch,
            "time": self.time_ms,
            "size": len(body),
        }
        header["crc32c"] = _checksum(header, body)
        return json.dumps(header).encode() + b"\n" + body + b"\n"

    @classmethod
    def parse(cls, raw: Content, location: str) -> Self:
        """Parses a section and verifies its checksum. Raises `BadBackup`."""
        try:
            header_line, _, rest = raw.partition(b"\n")
            header = json.loads(header_line)
            if header["format"] > FORMAT:
                raise FutureBackup(
                    f"{location} is of format {header['format']}, but this version of Sprawl supports only formats "
                    f"up to {FORMAT}. Restore with a newer version"
                )
            body = rest.removesuffix(b"\n")
            stored_checksum = header.pop("crc32c")
            if len(body) != header["size"] or stored_checksum != _checksum(header, body):
                raise _damaged(location, "wrong checksum")
            return cls(
                str(header["name"]),
                str(header[_CLUSTER_ID]),
                int(header["epoch"]),
                int(header["time"]),
                json.loads(body),
            )
        except MALFORMED_JSON as error:
            raise _damaged(location, repr(error)) from error


def damaged_body(location: str, error: Exception) -> BadBackup:
    """Returns the error for a section whose checksum is right, but whose body lacks fields."""
    return _damaged(location, repr(error))


def _damaged(location: str, reason: str) -> BadBackup:
    return BadBackup(
        f"{location} is damaged ({reason}). If the cluster is still running, delete this object: the cluster writes a "
        "new one within sprawl.tier.backup.interval.ms. Otherwise restore an older version of the object, or a copy of "
        "the bucket"
    )


def _checksum(header: Mapping[str, Any], body: Content) -> int:
    return crc32c(body, crc32c(json.dumps(header, sort_keys=True).encode()))


# -- the bodies ------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class BackedTopic:
    name: str
    id: UUID
    leader_epochs: tuple[int, ...]
    """The leader epoch of each partition."""
    replicas: int
    """The replication factor."""
    configs: Mapping[str, str]

    @property
    def diskless(self) -> bool:
        return OwnTopicSettings.parse(self.configs).is_diskless

    @property
    def is_mirror(self) -> bool:
        return OwnTopicSettings.parse(self.configs).linked.is_mirror

    @property
    def is_backed_up(self) -> bool:
        return bool(self.configs) and OwnTopicSettings.parse(self.configs).in_force(None).is_backed_up

    def to_json(self) -> dict[str, Any]:
        return {
            "name": self.name,
            "id": str(self.id),
            "leader_epochs": list(self.leader_epochs),
            "replicas": self.replicas,
            "configs": dict(self.configs),
        }

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Self:
        return cls(
            str(fields["name"]),
            UUID(fields["id"]),
            tuple(int(epoch) for epoch in fields["leader_epochs"]),
            int(fields["replicas"]),
            _string_map(fields["configs"]),
        )


@dataclass(frozen=True, slots=True)
class ClusterBody:
    topics: tuple[BackedTopic, ...]
    """All topics, including internal ones, because a restore needs their partition counts."""
    configs: Mapping[int, Mapping[str, Mapping[str, str]]]
    """Settings of brokers, groups and client metrics: by kind, by resource."""
    next_producer_id: int
    records: tuple[bytes, ...] | None = None
    """Encoded metadata records of the items that are copied verbatim. None: an older version wrote the section."""
    lost_names: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Names of the resources that a restore loses, by state item. A missing key means that they are unknown."""
    schema_id_floor: int = 0
    metadata_offset: int | None = None
    """The offset of the metadata image, or None if a version up to 0.4.0 wrote the section."""
    defaults: Mapping[str, str] | None = None
    """See `cluster_defaults`. None also if a version up to 0.5.0 wrote the section."""
    has_dated_markers: bool = False
    """True if all brokers give the markers of a transaction the time of its decision."""

    def to_json(self) -> dict[str, Any]:
        return {
            "topics": [topic.to_json() for topic in self.topics],
            "configs": {
                str(kind): {name: dict(settings) for name, settings in resources.items()}
                for kind, resources in self.configs.items()
            },
            "next_producer_id": self.next_producer_id,
            "records": None if self.records is None else list(map(_to_base64, self.records)),
            "lost_names": {key: list(names) for key, names in self.lost_names.items()},
            "schema_id_floor": self.schema_id_floor,
            "metadata_offset": self.metadata_offset,
            "defaults": None if self.defaults is None else dict(self.defaults),
            "has_dated_markers": self.has_dated_markers,
        }

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Self:
        """Parses the body. Like the other `from_json` methods, it raises the exceptions of `MALFORMED_JSON`."""
        return cls(
            tuple(BackedTopic.from_json(topic) for topic in fields["topics"]),
            {
                int(kind): {str(name): _string_map(settings) for name, settings in resources.items()}
                for kind, resources in fields["configs"].items()
            },
            int(fields["next_producer_id"]),
            None if fields.get("records") is None else tuple(map(_from_base64, fields["records"])),
            {str(key): tuple(map(str, names)) for key, names in fields.get("lost_names", {}).items()},
            int(fields.get("schema_id_floor", 0)),
            None if fields.get("metadata_offset") is None else int(fields["metadata_offset"]),
            None if fields.get("defaults") is None else _string_map(fields["defaults"]),
            bool(fields.get("has_dated_markers")),
        )


@dataclass(frozen=True, slots=True)
class BackedSegment:
    segment: TierSegment
    end_offset: int
    """The end offset (exclusive). It is below the segment's own end if the log was truncated within the segment."""

    def member(self, segment: TierSegment) -> BackedSegment:
        """Returns the backup entry for one of the segments that this page lists."""
        return BackedSegment(segment, segment.end_offset)

    @property
    def last_epoch(self) -> int:
        return max((epoch for epoch, start in self.segment.epochs if start < self.end_offset), default=-1)


@dataclass(frozen=True, slots=True)
class BackedPartition:
    """The readable segments and pages of a partition."""

    key: TopicIdPartition
    leader_epoch: int
    """The newest epoch whose leader has claimed the partition, or written a record."""
    segments: tuple[BackedSegment, ...]

    @property
    def pages(self) -> list[TierSegment]:
        return [backed.segment for backed in self.segments if backed.segment.paged]


@dataclass(frozen=True, slots=True)
class TierBody:
    partitions: tuple[BackedPartition, ...]

    def to_json(self) -> dict[str, Any]:
        page_flag = {HAS_PAGES: True} if any(partition.pages for partition in self.partitions) else {}
        return {
            **page_flag,
            "partitions": [
                {
                    "topic_id": str(partition.key[0]),
                    "partition": partition.key[1],
                    "leader_epoch": partition.leader_epoch,
                    "segments": [
                        {**backed.segment.to_json(), "counts_until": backed.end_offset} for backed in partition.segments
                    ],
                }
                for partition in self.partitions
            ],
        }

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Self:
        return cls(
            tuple(
                BackedPartition(
                    (UUID(partition["topic_id"]), int(partition["partition"])),
                    int(partition["leader_epoch"]),
                    tuple(
                        BackedSegment(TierSegment.from_json(backed), int(backed["counts_until"]))
                        for backed in partition["segments"]
                    ),
                )
                for partition in fields["partitions"]
            )
        )


@dataclass(frozen=True, slots=True)
class LogExtent:
    """A log's start offset and high watermark, as reported by its leader."""

    key: TopicIdPartition
    leader_epoch: int
    start: int
    committed: int
    """The high watermark."""


@dataclass(frozen=True, slots=True)
class Completeness:
    """A broker's guarantee that the bucket has every record of `topics` that it received before `until_ms`."""

    until_ms: int
    topics: frozenset[UUID]
    target_ms: int
    """`sprawl.tier.backup.age.ms`."""

    def to_json(self) -> dict[str, Any]:
        return {"until": self.until_ms, "topics": sorted(map(str, self.topics)), "target": self.target_ms}

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Self:
        return cls(int(fields["until"]), frozenset(map(UUID, fields["topics"])), int(fields["target"]))


@dataclass(frozen=True, slots=True)
class NodeBody:
    extents: tuple[LogExtent, ...]
    complete: Completeness | None = None
    """Covers the logs in `extents`. None if unknown, as in a second region and in backups up to version 0.3.0."""
    renewal_ms: int | None = None
    """Maximum time until the broker rewrites this section. It is 0 after a shutdown, and None up to version 0.6.0."""

    def to_json(self) -> dict[str, Any]:
        logs = [
            [str(extent.key[0]), extent.key[1], extent.leader_epoch, extent.start, extent.committed]
            for extent in self.extents
        ]
        renewal = {} if self.renewal_ms is None else {"renewal": self.renewal_ms}
        return {"logs": logs, **renewal} | ({} if self.complete is None else {"complete": self.complete.to_json()})

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Self:
        return cls(
            tuple(
                LogExtent((UUID(topic_id), int(partition)), int(epoch), int(start), int(committed))
                for topic_id, partition, epoch, start, committed in fields["logs"]
            ),
            Completeness.from_json(fields["complete"]) if "complete" in fields else None,
            int(fields["renewal"]) if "renewal" in fields else None,
        )


@dataclass(frozen=True, slots=True)
class GroupsBody:
    records: tuple[tuple[bytes, bytes], ...]
    """Keys and values, as in `__consumer_offsets`."""

    def to_json(self) -> dict[str, Any]:
        return {"records": [[_to_base64(key), _to_base64(value)] for key, value in self.records]}

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Self:
        return cls(tuple((_from_base64(key), _from_base64(value)) for key, value in fields["records"]))


@dataclass(frozen=True, slots=True)
class SharesBody:
    starts: Mapping[SharePartitionKey, int]
    """The start offset of each share partition, or -1 until its first fetch."""

    def to_json(self) -> dict[str, Any]:
        return {"starts": {share_key(key): offset for key, offset in self.starts.items()}}

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Self:
        starts = {}
        for key, offset in fields["starts"].items():
            topic_id, partition, group_id = key.split("/", 2)
            starts[SharePartitionKey(group_id, UUID(topic_id), int(partition))] = int(offset)
        return cls(starts)


def share_key(key: SharePartitionKey) -> str:
    return f"{key.topic_id}/{key.partition}/{key.group_id}"


@dataclass(frozen=True, slots=True)
class SchemasBody:
    topic: BackedTopic
    """The `_schemas` topic. It is stored here too, because this section may be newer than the backup's topic list."""
    batches: bytes
    """All committed batches, with their offsets."""

    def to_json(self) -> dict[str, Any]:
        return {"topic": self.topic.to_json(), "batches": _to_base64(self.batches)}

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Self:
        return cls(BackedTopic.from_json(fields["topic"]), _from_base64(fields["batches"]))


def _string_map(fields: Mapping[str, Any]) -> dict[str, str]:
    return {str(name): str(value) for name, value in fields.items()}


def _to_base64(raw: bytes) -> str:
    return base64.b64encode(raw).decode()


def _from_base64(text: str) -> bytes:
    return base64.b64decode(text, validate=True)
