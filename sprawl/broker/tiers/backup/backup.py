"""The format of the backup that a cluster keeps in its bucket, so that it can be restored from the bucket alone.

The backup consists of sections, each of which is one object with one writer:

    backup/<cluster id>/cluster.json     the active controller: topics, settings, users, ACLs, quotas, the next IDs
    backup/<cluster id>/tier-<n>.json    the leader of `__sprawl_tier`-n: the segments in that partition's catalogs
    backup/<cluster id>/node-<id>.json   each broker: the start offsets and high watermarks of the logs that it leads
    backup/<cluster id>/groups-<n>.json  the leader of `__consumer_offsets`-n: its groups' records, unchanged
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

from sprawl.base.objects.contract import Content
from sprawl.base.objects.errors import MALFORMED_JSON
from sprawl.broker.tiers.catalog.segments import TierSegment
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.cluster.metadata.own_settings import OwnTopicSettings

BACKUP: Final = "backup/"
BEFORE_RECOVERY: Final = "before-"
"""Prefix of the cluster ID under which a recovery keeps the former backup."""
FORMAT: Final = 2
"""Only sections that name pages have format 2, so that older versions read all others."""
HAS_PAGES: Final = "has_pages"
CLUSTER: Final = "cluster"
TIER: Final = "tier-"
NODE: Final = "node-"
GROUPS: Final = "groups-"
SCHEMAS: Final = "schemas"
TOPIC_ID: Final = "topic_id"
"""Field of the bodies that copy a topic. Leader epochs begin anew if the topic is deleted and created again."""
_CLUSTER_ID: Final = "cluster_id"


class BadBackup(Exception):
    """A section is damaged or unreadable. The text has the reason and the next step."""


class NoBackup(BadBackup):
    """The bucket is a cluster's, but has no backup: a new cluster has not written one yet."""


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
    """Epoch of its writer. A writer never replaces a section of a later epoch."""
    time_ms: int
    body: Mapping[str, Any]

    @property
    def is_from_restore(self) -> bool:
        """Returns True if a restore wrote the section, and no broker has replaced it. For `CLUSTER` and `NODE` only."""
        return self.epoch == 0

    def is_of(self, topic_id: UUID) -> bool:
        """Returns False if the section copies another topic. Older versions did not name the topic."""
        return not isinstance(self.body, Mapping) or self.body.get(TOPIC_ID) in (None, str(topic_id))

    def pack(self) -> bytes:
        body = json.dumps(self.body, separators=(",", ":")).encode()
        heading = {
            "format": FORMAT if HAS_PAGES in self.body else 1,
            "name": self.name,
            _CLUSTER_ID: self.cluster_id,
            "epoch": self.epoch,
            "time": self.time_ms,
            "size": len(body),
        }
        heading["crc32c"] = _checksum(heading, body)
        return json.dumps(heading).encode() + b"\n" + body + b"\n"

    @classmethod
    def parse(cls, raw: Content, where: str) -> Self:
        """Parses a section and verifies its checksum. Raises `BadBackup`."""
        try:
            first, _, rest = raw.partition(b"\n")
            heading = json.loads(first)
            if heading["format"] > FORMAT:
                raise FutureBackup(
                    f"{where} is of format {heading['format']}, but this version of Sprawl supports only formats "
                    f"up to {FORMAT}. Restore with a newer version"
                )
            body = rest.removesuffix(b"\n")
            fields = heading.pop("crc32c")
            if len(body) != heading["size"] or fields != _checksum(heading, body):
                raise _damaged(where, "wrong checksum")
            return cls(
                str(heading["name"]),
                str(heading[_CLUSTER_ID]),
                int(heading["epoch"]),
                int(heading["time"]),
                json.loads(body),
            )
        except MALFORMED_JSON as error:
            raise _damaged(where, repr(error)) from error


def damaged_body(where: str, error: Exception) -> BadBackup:
    """Returns the error for a section whose checksum is right, but whose body lacks fields."""
    return _damaged(where, repr(error))


def _damaged(where: str, why: str) -> BadBackup:
    return BadBackup(
        f"{where} is damaged ({why}). If the cluster is still running, delete this object: the cluster writes a new "
        "one within sprawl.tier.backup.interval.ms. Otherwise restore an older version of the object, or a copy of "
        "the bucket"
    )


def _checksum(heading: Mapping[str, Any], body: Content) -> int:
    return crc32c(body, crc32c(json.dumps(heading, sort_keys=True).encode()))


# -- the bodies ------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class BackedTopic:
    name: str
    id: UUID
    leader_epochs: tuple[int, ...]
    """One for each partition."""
    replicas: int
    """The replication factor."""
    configs: Mapping[str, str]

    @property
    def diskless(self) -> bool:
        return OwnTopicSettings.parse(self.configs).is_diskless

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
            tuple(int(each) for each in fields["leader_epochs"]),
            int(fields["replicas"]),
            _strings(fields["configs"]),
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
    """Things that a restore loses, by the key of their item. A missing key means that they are not known."""
    schema_id_floor: int = 0
    metadata_offset: int | None = None
    """None: a version up to 0.4.0 wrote the section."""
    defaults: Mapping[str, str] | None = None
    """See `cluster_defaults`. None also if a version up to 0.5.0 wrote the section."""

    def to_json(self) -> dict[str, Any]:
        return {
            "topics": [topic.to_json() for topic in self.topics],
            "configs": {str(kind): {name: dict(own) for name, own in of.items()} for kind, of in self.configs.items()},
            "next_producer_id": self.next_producer_id,
            "records": None if self.records is None else list(map(_text, self.records)),
            "lost_names": {key: list(names) for key, names in self.lost_names.items()},
            "schema_id_floor": self.schema_id_floor,
            "metadata_offset": self.metadata_offset,
            "defaults": None if self.defaults is None else dict(self.defaults),
        }

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Self:
        """Parses the body. Like the other `from_json` methods, it raises the exceptions of `MALFORMED_JSON`."""
        return cls(
            tuple(BackedTopic.from_json(each) for each in fields["topics"]),
            {
                int(kind): {str(name): _strings(own) for name, own in of.items()}
                for kind, of in fields["configs"].items()
            },
            int(fields["next_producer_id"]),
            None if fields.get("records") is None else tuple(map(_bytes, fields["records"])),
            {str(key): tuple(map(str, names)) for key, names in fields.get("lost_names", {}).items()},
            int(fields.get("schema_id_floor", 0)),
            None if fields.get("metadata_offset") is None else int(fields["metadata_offset"]),
            None if fields.get("defaults") is None else _strings(fields["defaults"]),
        )


@dataclass(frozen=True, slots=True)
class BackedSegment:
    segment: TierSegment
    end_offset: int
    """Exclusive; before the segment's own end if the log was truncated there."""

    def member(self, segment: TierSegment) -> BackedSegment:
        """Returns the entry of a segment in this page."""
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
        marks = {HAS_PAGES: True} if any(partition.pages for partition in self.partitions) else {}
        return {
            **marks,
            "partitions": [
                {
                    "topic_id": str(partition.key[0]),
                    "partition": partition.key[1],
                    "leader_epoch": partition.leader_epoch,
                    "segments": [
                        {**one.segment.to_json(), "counts_until": one.end_offset} for one in partition.segments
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
                    (UUID(each["topic_id"]), int(each["partition"])),
                    int(each["leader_epoch"]),
                    tuple(
                        BackedSegment(TierSegment.from_json(one), int(one["counts_until"])) for one in each["segments"]
                    ),
                )
                for each in fields["partitions"]
            )
        )


@dataclass(frozen=True, slots=True)
class LogExtent:
    """Start and committed end of a log, as its leader knew them."""

    key: TopicIdPartition
    leader_epoch: int
    start: int
    committed: int
    """The high watermark."""


@dataclass(frozen=True, slots=True)
class Completeness:
    """States that the bucket has all records of some topics that their leader received before a given time."""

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
    """For the logs in `extents`. None: unknown, as in a second region and in backups up to version 0.3.0."""
    renewal_ms: int | None = None
    """Time within which the broker writes the section again. 0: it has shut down. None up to version 0.6.0."""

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
        return {"records": [[_text(key), _text(value)] for key, value in self.records]}

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Self:
        return cls(tuple((_bytes(key), _bytes(value)) for key, value in fields["records"]))


@dataclass(frozen=True, slots=True)
class SchemasBody:
    topic: BackedTopic
    """The section may be newer than the list of topics."""
    batches: bytes
    """All committed batches, with their offsets."""

    def to_json(self) -> dict[str, Any]:
        return {"topic": self.topic.to_json(), "batches": _text(self.batches)}

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Self:
        return cls(BackedTopic.from_json(fields["topic"]), _bytes(fields["batches"]))


def _strings(fields: Mapping[str, Any]) -> dict[str, str]:
    return {str(name): str(value) for name, value in fields.items()}


def _text(raw: bytes) -> str:
    return base64.b64encode(raw).decode()


def _bytes(text: str) -> bytes:
    return base64.b64decode(text, validate=True)
