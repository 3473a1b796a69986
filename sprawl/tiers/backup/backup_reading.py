"""Reads a cluster's whole backup from its bucket, without writing anything.

It returns a `Backup`, or raises an error that identifies the object and the next step.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from operator import attrgetter
from typing import Any, Final

from sprawl.cluster.metadata.cluster_state import STATE_TOPICS
from sprawl.cluster.metadata.image import SCHEMAS_TOPIC, TopicIdPartition
from sprawl.tiers.backup.backup import (
    BACKUP,
    BEFORE_RECOVERY,
    CLUSTER,
    GROUPS,
    NODE,
    SCHEMAS,
    SHARES,
    TIER,
    BackedPartition,
    BadBackup,
    ClusterBody,
    Completeness,
    GroupsBody,
    LogExtent,
    NoBackup,
    NoCluster,
    NodeBody,
    SchemasBody,
    Section,
    SharesBody,
    TierBody,
    damaged_body,
    section_key,
)
from sprawl.tiers.backup.backup_history import SectionHistory
from sprawl.tiers.objects.errors import MALFORMED_JSON, Corrupt, NotFound
from sprawl.tiers.objects.marker import read_marker
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.objects.streaming import list_all

_TOPICS_WITH_SECTIONS: Final = ("__consumer_offsets", "__share_group_state", SCHEMAS_TOPIC)
_UNTIL: Final = attrgetter("until_ms")


@dataclass(frozen=True)
class Backup:
    cluster_id: str
    time_ms: int
    """Time of the section that was written last."""
    cluster: ClusterBody
    tier: Mapping[TopicIdPartition, BackedPartition]
    extents: Mapping[TopicIdPartition, LogExtent]
    """Each log's offsets, as reported by its last leader."""
    groups: Mapping[int, GroupsBody]
    """By partition of `__consumer_offsets`."""
    topics_ms: int = 0
    """Modification time of the section with the topic list, by the store's clock."""
    extents_ms: Mapping[TopicIdPartition, int] = field(default_factory=dict)
    """When each extent was recorded. The log may have grown between then and `time_ms`."""
    schemas: bytes | None = None
    """The batches of the topic `_schemas` in `cluster`. None if the backup has no section for that topic."""
    complete: Mapping[TopicIdPartition, Completeness | None] = field(default_factory=dict)
    """For each log, the time up to which the bucket has its records, from the same section as its `extents` entry."""
    sections: Mapping[str, Section] = field(default_factory=dict)
    shares: Mapping[int, SharesBody] = field(default_factory=dict)
    """By partition of `__share_group_state`. Versions up to 0.10.0 write none."""

    @cached_property
    def histories(self) -> Mapping[str, SectionHistory]:
        """Returns the histories by section name. Raises `BadBackup`."""
        return {name: history_of(section) for name, section in self.sections.items()}

    @property
    def left_out(self) -> list[str]:
        """Returns the user topics that are not backed up, because their uploads are disabled or delayed."""
        return sorted(
            topic.name for topic in self.cluster.topics if topic.name not in STATE_TOPICS and not topic.is_backed_up
        )

    @property
    def completeness(self) -> Completeness | None:
        """Returns the oldest `Completeness` of the backed-up topics and offsets, or None if one is missing."""
        known = [statement for statement in self.complete.values() if statement is not None]
        statements = sorted(known, key=_UNTIL)[-1:]
        for topic in self.cluster.topics:
            has_records = topic.name not in STATE_TOPICS and topic.is_backed_up
            for index in range(len(topic.leader_epochs)) if has_records or topic.name in _TOPICS_WITH_SECTIONS else ():
                statement = self.complete.get((topic.id, index))
                if statement is None or (has_records and topic.id not in statement.topics):
                    return None
                statements.append(statement)
        return min(statements, key=_UNTIL, default=None)

    def may_lack_topic_of(self, stored_ms: int) -> bool:
        """Returns True if an object's topic may be too new for the backup's topic list, instead of deleted.

        `stored_ms` is the object's modification time. Equal times count, because S3 has a resolution of one second.
        """
        return stored_ms >= self.topics_ms


async def owner_of(store: ObjectStore) -> str:
    """Returns the ID of the cluster that uses the bucket now. Raises `NoCluster`, `StoreError`."""
    marker = await read_marker(store)
    cluster_id = await newest_backup_owner(store) if marker is None else marker.cluster_id
    if not cluster_id:
        raise NoCluster(
            f"{store.url} has no cluster.json: it is not mounted, the location is wrong, or no cluster uses it"
        )
    return cluster_id


async def read_backup(store: ObjectStore, cluster_id: str = "") -> Backup:
    """Reads the backup of `cluster_id`, or of the cluster that uses the bucket now.

    Raises `BadBackup`, `NoBackup` among them; `StoreError`."""
    cluster_id = cluster_id or await owner_of(store)
    modified_ms = await _list_sections(store, cluster_id)
    if CLUSTER not in modified_ms:
        raise NoBackup(
            f"{store.url} has no backup of cluster {cluster_id}: {section_key(cluster_id, CLUSTER)} does not exist. A "
            "cluster with a tier writes this object every sprawl.tier.backup.interval.ms, but older versions of "
            "Sprawl did not"
        )
    sections = {name: await _read_section(store, cluster_id, name) for name in modified_ms}
    return await store.in_thread(partial(_merge_sections, cluster_id, sections, modified_ms))


def _merge_sections(cluster_id: str, sections: Mapping[str, Section], modified_ms: Mapping[str, int]) -> Backup:
    cluster = body_of(sections[CLUSTER], ClusterBody.from_json)
    tier: dict[TopicIdPartition, BackedPartition] = {}
    extents: dict[TopicIdPartition, LogExtent] = {}
    extents_ms: dict[TopicIdPartition, int] = {}
    groups: dict[int, GroupsBody] = {}
    shares: dict[int, SharesBody] = {}
    complete: dict[TopicIdPartition, Completeness | None] = {}
    for name, section in sections.items():
        if name.startswith(TIER):
            tier |= {backed.key: backed for backed in body_of(section, TierBody.from_json).partitions}
        elif name.startswith(NODE):
            node = body_of(section, NodeBody.from_json)
            for extent in node.extents:
                known = extents.get(extent.key)
                if known is None or (extent.leader_epoch, extent.committed) > (known.leader_epoch, known.committed):
                    extents[extent.key], extents_ms[extent.key] = extent, section.time_ms
                    complete[extent.key] = node.complete
        elif name.startswith(GROUPS) and any(section.is_of(topic.id) for topic in cluster.topics):
            groups[int(name.removeprefix(GROUPS))] = body_of(section, GroupsBody.from_json)
        elif name.startswith(SHARES) and any(section.is_of(topic.id) for topic in cluster.topics):
            shares[int(name.removeprefix(SHARES))] = body_of(section, SharesBody.from_json)
    time_ms = max(section.time_ms for section in sections.values())
    backup = Backup(
        cluster_id,
        time_ms,
        cluster,
        tier,
        extents,
        groups,
        modified_ms[CLUSTER],
        extents_ms,
        complete=complete,
        sections=sections,
        shares=shares,
    )
    if SCHEMAS in sections:
        return _with_schemas(backup, body_of(sections[SCHEMAS], SchemasBody.from_json), modified_ms[SCHEMAS])
    return backup


async def backed_cluster(store: ObjectStore, cluster_id: str) -> ClusterBody | None:
    """Reads a backup's cluster section, or returns None if it is missing or unreadable. Raises `StoreError`."""
    try:
        return body_of(await _read_section(store, cluster_id, CLUSTER), ClusterBody.from_json)
    except BadBackup:
        return None


async def newest_backup_owner(store: ObjectStore) -> str:
    """Returns the ID of the cluster that owns a bucket without a marker; empty if the bucket has no backup.

    Producer IDs determine the order regardless of clocks, because each restore skips millions. Raises `StoreError`.
    """
    next_producer_ids: dict[str, int] = {}
    async for listed in list_all(store, BACKUP):
        cluster_id = listed.key.split("/")[1]
        if listed.key == section_key(cluster_id, CLUSTER) and not cluster_id.startswith(BEFORE_RECOVERY):
            cluster = await backed_cluster(store, cluster_id)
            next_producer_ids[cluster_id] = -1 if cluster is None else cluster.next_producer_id
    return max(next_producer_ids, key=next_producer_ids.__getitem__, default="")


def _with_schemas(backup: Backup, schemas: SchemasBody, stored_ms: int) -> Backup:
    """Adds the schemas section to the backup, unless its topic was deleted.

    If the topic is newer than the backup's topic list, it is added to that list.
    """
    topics = backup.cluster.topics
    if all(topic.id != schemas.topic.id for topic in topics):
        if not backup.may_lack_topic_of(stored_ms):
            return backup
        topics = (*(topic for topic in topics if topic.name != SCHEMAS_TOPIC), schemas.topic)
    return replace(backup, cluster=replace(backup.cluster, topics=topics), schemas=schemas.batches)


async def _list_sections(store: ObjectStore, cluster_id: str) -> dict[str, int]:
    """Returns each section's modification time, by section name."""
    prefix = f"{BACKUP}{cluster_id}/"
    return {
        listed.key.removeprefix(prefix).removesuffix(".json"): listed.modified_ms
        async for listed in list_all(store, prefix)
    }


async def _read_section(store: ObjectStore, cluster_id: str, name: str) -> Section:
    key = section_key(cluster_id, name)
    location = f"{key} in {store.url}"
    try:
        raw = await store.get(key)
    except NotFound:
        raise BadBackup(f"{location} was deleted while it was read. Stop the cluster that uses the bucket") from None
    except Corrupt as problem:
        raise damaged_body(location, problem) from problem
    section = await store.in_thread(partial(Section.parse, raw, location))
    if (section.name, section.cluster_id) != (name, cluster_id):
        raise damaged_body(
            location, ValueError(f"it contains the section {section.name} of cluster {section.cluster_id}")
        )
    return section


def body_of[B](section: Section, read: Callable[[Mapping[str, Any]], B]) -> B:
    """Parses a section's body with `read`. Raises `BadBackup`."""
    try:
        return read(section.body)
    except MALFORMED_JSON as error:
        raise damaged_body(section_key(section.cluster_id, section.name), error) from error


def history_of(section: Section) -> SectionHistory:
    """Parses a section's history. Raises `BadBackup`."""
    return body_of(section, lambda _: SectionHistory.stored_in(section))
