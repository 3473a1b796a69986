"""The size and traffic of topics, and the clients that write to them."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Struct

from sprawl.base.contract.calls import NodeCall
from sprawl.base.contract.topics import OneTopic


class ActivityQuery(Struct):
    topics: list[str] | None = None
    """None: all topics."""


class TopicSums(Struct, array_like=True):
    name: str
    bytes: int = 0
    records: int = 0
    newest: int = -1
    """Time of the newest record, if there are records."""
    bytes_in: float = 0.0
    records_in: float = 0.0

    def add(self, other: TopicSums) -> None:
        self.bytes += other.bytes
        self.records += other.records
        self.newest = max(self.newest, other.newest)
        self.bytes_in += other.bytes_in
        self.records_in += other.records_in


class TierSums(Struct, array_like=True):
    memory: int = 0
    bucket: int = 0
    memory_records: int = 0
    disk_records: int = 0

    def add(self, other: TierSums) -> None:
        self.memory += other.memory
        self.bucket += other.bucket
        self.memory_records += other.memory_records
        self.disk_records += other.disk_records


class NodeActivity(Struct):
    topics: list[TopicSums]
    """Sums over the partitions that the node leads."""
    groups: dict[str, list[str]]
    """Topics of the groups that the node coordinates."""
    tiers: dict[str, TierSums]
    """Bytes of the same partitions, by topic."""
    partitions: dict[str, int]
    """The number of these partitions, by topic."""
    unknown_rates: tuple[str, ...] = ()
    """Topics whose rates are not measured yet. Their sums have 0."""


class RecentWriter(Struct):
    client_id: str
    principal: str
    host: str
    latest: Annotated[int, "Time of a recent record, in milliseconds since 1970."]


class TopicClients(Struct):
    groups: list[str]
    writers: list[RecentWriter]


class SchemaRefusal(Struct, frozen=True):
    client_id: str
    principal: str
    host: str
    subject: Annotated[str, "Subject that the topic expects."]
    reason: Annotated[
        str,
        "Why the batch's first invalid record was rejected. The field path is omitted if a field mask applies to the "
        "caller.",
    ]
    records: Annotated[int, "Total number of invalid records in the rejected batches that this entry covers."]
    latest: Annotated[int, "Milliseconds since 1970."]
    summary: Annotated[str | None, "`reason` without any content of the record."] = None


class NodeSchemaRefusal(SchemaRefusal, frozen=True, kw_only=True):
    node: Annotated[int, "Broker that has rejected the records."]


class TopicRefusals(Struct):
    validates: Annotated[bool, "True if the topic, or the target of this delay topic, validates schemas."]
    refusals: Annotated[
        list[NodeSchemaRefusal], "Rejections, newest first. Each broker keeps 20 per topic until it stops."
    ]


TOPIC_ACTIVITY: Final = NodeCall[ActivityQuery, NodeActivity]("topic-activity")
TOPIC_WRITERS: Final = NodeCall[OneTopic, list[RecentWriter]]("topic-writers")
SCHEMA_REFUSALS: Final = NodeCall[OneTopic, list[NodeSchemaRefusal]]("schema-refusals")
