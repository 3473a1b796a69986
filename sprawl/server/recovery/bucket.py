"""Reads the bucket for `recover-quorum`, because the cluster may have continued without the survivors.

The recovery uses any newer segments, journals and schemas of the topics in the survivors' metadata. It cannot use newer
metadata, which blocks the recovery unless the operator accepts it. The objects are then retained
(`tiers/bucket/former_objects.py`).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Final
from uuid import UUID

from sprawl.base.contract.buckets import Region
from sprawl.base.contract.diagnosis import some_names
from sprawl.base.runtime import Runtime
from sprawl.cluster.controller.topic_rules.gate import admit_restored
from sprawl.cluster.metadata.buckets import bucket_binding
from sprawl.cluster.metadata.cluster_state import STATE_TOPICS, AfterRestore
from sprawl.cluster.metadata.deleted_topics import find_kept
from sprawl.cluster.metadata.delta import apply
from sprawl.cluster.metadata.image import (
    INTERNAL_TOPICS,
    SCHEMAS_TOPIC,
    MetadataImage,
    PartitionImage,
    TopicIdPartition,
    TopicImage,
)
from sprawl.cluster.metadata.own_settings import topic_settings
from sprawl.cluster.metadata.records import MetadataRecord, TopicRecord
from sprawl.cluster.metadata.recoveries import LEADER_EPOCHS_SKIPPED, recoveries_of
from sprawl.cluster.metadata.snapshots import partition_record
from sprawl.tiers.backup.backup import (
    CLUSTER,
    NODE,
    TIER,
    BackedPartition,
    BackedSegment,
    ClusterBody,
    TierBody,
    section_key,
)
from sprawl.tiers.backup.backup_pages import compare_page, list_backed
from sprawl.tiers.backup.backup_reading import Backup, read_backup
from sprawl.tiers.bucket.former_objects import former_backup
from sprawl.tiers.catalog.catalog import Catalog, SegmentState
from sprawl.tiers.catalog.records import TierRecord
from sprawl.tiers.catalog.segments import LOG, MANIFEST, TierSegment, object_name, page_name
from sprawl.tiers.objects.errors import ForeignBucket, NotFound
from sprawl.tiers.objects.marker import Marker, read_marker, reject_other_cluster
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.restore.catalog_repair import better_chain, chain_of, chain_records, journal_records
from sprawl.tiers.restore.restorable import Restorable, read_restorable
from sprawl.tiers.restore.restore import OFFSETS_TOPIC
from sprawl.tiers.restore.restore_adoption import inherit, rewind_journal_starts
from sprawl.tiers.upload.backups import cluster_body

_NOT_IN_BUCKET: Final = {name for name, item in STATE_TOPICS.items() if item.after_restore is not AfterRestore.RESTORED}


@dataclass(frozen=True, slots=True)
class SurvivingBucket:
    store: ObjectStore
    marker: Marker
    contents: Restorable
    keys: set[str]
    """The listed objects of segments, and intact pages."""

    @classmethod
    async def read(cls, store: ObjectStore, image: MetadataImage) -> SurvivingBucket:
        """Verifies the bucket's identity, and reads its backup. Raises `StoreError`, `BadBackup`."""
        cluster_id, binding = image.cluster_id, bucket_binding(image, Region.FIRST)
        await reject_other_cluster(store, cluster_id)
        marker = await read_marker(store) or Marker(cluster_id, 0)
        if binding is not None and marker.bucket_id not in ("", binding.id):
            raise ForeignBucket(
                f"wrong bucket: {store.url} has bucket ID {marker.bucket_id}, but the surviving brokers expect "
                f"{binding.id}"
            )
        backup, listed = await list_backed(store, await read_backup(store, cluster_id))
        return cls(store, marker, await read_restorable(store, backup, listed, deep=False), set(listed))

    @property
    def backup(self) -> Backup:
        return self.contents.plan.backup

    @property
    def position(self) -> tuple[int, int]:
        """Returns epoch and offset that the metadata has at least reached. A broker's epoch is an offset."""
        sections = self.backup.sections
        offsets = (section.epoch for name, section in sections.items() if name.startswith(NODE))
        return sections[CLUSTER].epoch, max([self.backup.cluster.metadata_offset or 0, *offsets])

    def other_recovery(self, image: MetadataImage) -> str:
        """Returns the id of a recovery that has used the bucket, and that the image does not know; or an empty one.

        Its cluster may have written segments and journals, but no backup yet. So its counters may be unknown."""
        known = {id_ for recovery in recoveries_of(image) for id_ in (recovery.id, *recovery.replaced)}
        return "" if self.marker.recovery in known else self.marker.recovery

    def leader_epochs(self, image: MetadataImage) -> dict[TopicIdPartition, int]:
        backup = self.backup
        epochs = {
            (topic.id, index): epoch
            for topic in backup.cluster.topics
            for index, epoch in enumerate(topic.leader_epochs)
        }
        for traces in (backup.tier, backup.extents):
            epochs |= {key: max(trace.leader_epoch, epochs.get(key, 0)) for key, trace in traces.items()}
        skipped = LEADER_EPOCHS_SKIPPED if self.other_recovery(image) else 0
        return {key: epoch + skipped for key, epoch in epochs.items()}

    def is_newer_than(self, image: MetadataImage, caught_up_ms: int) -> bool:
        section, offset = self.backup.sections[CLUSTER], self.backup.cluster.metadata_offset
        return (
            section.time_ms > caught_up_ms if offset is None else (section.epoch, offset) > (image.epoch, image.offset)
        )

    def with_newer_state_topics(self, image: MetadataImage, caught_up_ms: int, node_id: int) -> MetadataImage:
        """Adds the topics of offsets and schemas, if the cluster created them after the survivors' metadata. The backup
        has all their records, so the recovery fills them like any partition without a surviving replica."""
        missing = {OFFSETS_TOPIC, SCHEMAS_TOPIC} - image.topics.keys()
        newer = [topic for topic in self.backup.cluster.topics if topic.name in missing and not topic.diskless]
        if not newer or not self.is_newer_than(image, caught_up_ms):
            return image
        records: list[MetadataRecord] = []
        for backed in newer:
            topic = TopicImage(backed.name, backed.id, (), backed.name in INTERNAL_TOPICS)
            records.append(TopicRecord(name=backed.name, topic_id=backed.id))
            partitions = (PartitionImage(index, -1, 0, 0, (node_id,), ()) for index in range(len(backed.leader_epochs)))
            records += [partition_record(topic, partition) for partition in partitions]
        image = apply(image, records, offset=image.offset, epoch=image.epoch)
        admission = admit_restored(image, {topic.name: topic.configs for topic in newer})
        return apply(image, admission.records, offset=image.offset, epoch=image.epoch)

    def obstacles(self, image: MetadataImage, caught_up_ms: int) -> Iterator[str]:
        contents = self.contents
        if self.other_recovery(image):
            yield (
                f"the cluster of another recovery ({self.marker.recovery}) has used the bucket. If that cluster "
                "still exists, join this host to it"
            )
        if self.is_newer_than(image, caught_up_ms):
            yield from _differences(self.backup.cluster, cluster_body(image))
        if unknown := sorted(set(contents.new_topics) - image.topics.keys()):
            yield f"the bucket has records of topics that are missing from this host's metadata: {some_names(unknown)}"
        damages = [*contents.unreadable.values(), *(damage.what for damage in contents.plan.damages)]
        damages += [f"{gap.name}, offsets {gap.loss}" for gap in contents.gaps if gap.diskless or gap.loss.is_hole]
        if damages:
            yield f"the bucket is damaged: {some_names(damages)}"

    async def repair(
        self, runtime: Runtime, image: MetadataImage, catalogs: dict[TopicIdPartition, Catalog], node_id: int
    ) -> list[TierRecord]:
        """Changes the catalogs, and returns the records that do the same. Raises `StoreError`."""
        backup, records = self.backup, list[TierRecord]()
        for key in sorted(key for key in {*catalogs, *backup.tier, *self.contents.left} if _knows(image, key)):
            catalog = catalogs.setdefault(key, Catalog())
            backed = backup.tier.get(key) or BackedPartition(key, -1, ())
            epoch = max(catalog.leader_epoch, backed.leader_epoch, 0)
            record = partial(TierRecord.now, runtime, node_id, key=key, leader_epoch=epoch)
            own = await self._compared(key, chain_of(catalog))
            existing = {segment for segment in (*own, *backed.segments) if await self._has(key, segment)}
            chain = better_chain(own, backed.segments, existing.__contains__)
            records += _applied(catalog, list(chain_records(catalog, chain, record)))
            topic = image.topics_by_id.get(key[0])
            if key in self.contents.left or (topic is not None and topic_settings(image, topic.name).is_diskless):
                sections = self.contents.left.get(key, ())
                records += _applied(catalog, list(journal_records(catalog, sections, self.log_start(key), record)))
        return records

    def log_start(self, key: TopicIdPartition) -> int:
        extent = self.backup.extents.get(key)
        return 0 if extent is None else extent.start

    async def _compared(self, key: TopicIdPartition, chain: list[BackedSegment]) -> list[BackedSegment]:
        """Expands the survivor's catalog pages from which a segment is now missing."""
        compared: list[BackedSegment] = []
        for backed in chain:
            if backed.segment.paged and page_name(*key, backed.segment) not in self.keys:
                segments, listed = await compare_page(self.store, key, backed.segment, must_open=False)
                self.keys.update(listed)
                compared += [BackedSegment(segment, segment.end_offset) for segment in segments]
            else:
                compared.append(backed)
        return compared

    async def _has(self, key: TopicIdPartition, backed: BackedSegment) -> bool:
        """Checks that objects exist. Unlisted ones are looked up, because a listing may be stale."""
        if backed.segment.paged:
            return page_name(*key, backed.segment) in self.keys
        name = object_name(*key, backed.segment)
        try:
            for unlisted in sorted({name + LOG, name + MANIFEST} - self.keys):
                await self.store.head(unlisted)
        except NotFound:
            return False
        return True

    async def hand_over(
        self, recovery_id: str, image: MetadataImage, catalogs: Mapping[TopicIdPartition, Catalog]
    ) -> None:
        """Prepares the bucket, which the first node claims at its start. Raises `StoreError`."""
        used: dict[TopicIdPartition, list[TierSegment]] = {}
        deleted, ends, tails = set[str](), dict[TopicIdPartition, int](), []
        changed = self._changed_topics(image)
        for key, catalog in catalogs.items():
            if _knows(image, key):
                named = [left for left in self.contents.left.get(key, ()) if left.section == catalog.tail.section]
                tails += named if catalog.tail.until >= 0 else []
                if key[0] not in changed:
                    used[key] = [entry.segment for entry in catalog.chain]
                    deleted |= {entry.segment.id for entry in catalog.in_state(SegmentState.DELETE_STARTED)}
                    ends[key] = max([catalog.tail.log_end, *(left.end_offset for left in named)])
        await inherit(self.store, recovery_id, self.contents, used, ends, deleted)
        await rewind_journal_starts(self.store, tails)
        await self._keep_backup(recovery_id)

    def _changed_topics(self, image: MetadataImage) -> set[UUID]:
        """Returns the changed topics, whose objects must survive an outdated retention, or a deletion that
        was undone."""
        own = {topic.id: dict(topic.configs) for topic in cluster_body(image).topics}
        return {topic.id for topic in self.backup.cluster.topics if own.get(topic.id) != dict(topic.configs)}

    async def _keep_backup(self, recovery_id: str) -> None:
        """Copies the backup for `cluster restore --cluster`, because the recovered cluster overwrites it."""
        backup = self.backup
        sections = [section for name, section in backup.sections.items() if not name.startswith(TIER)]
        tier = replace(backup.sections[CLUSTER], name=f"{TIER}0", body=TierBody(tuple(backup.tier.values())).to_json())
        cluster = replace(backup.sections[CLUSTER], body={**backup.sections[CLUSTER].body, **backup.cluster.to_json()})
        name = former_backup(recovery_id)
        for section in (*(section for section in sections if section.name != CLUSTER), tier, cluster):
            await self.store.put(section_key(name, section.name), replace(section, cluster_id=name).pack())


def _knows(image: MetadataImage, key: TopicIdPartition) -> bool:
    return image.partition(*key) is not None or find_kept(image, key[0]) is not None


def _applied(catalog: Catalog, records: list[TierRecord]) -> list[TierRecord]:
    for record in records:
        refusal = catalog.apply(record)
        assert refusal is None, f"the bucket has a chain that can be read: {refusal}"
    return records


def _differences(newer: ClusterBody, own: ClusterBody) -> Iterator[str]:
    """Lists metadata differences, because an outdated retention would delete records, and an outdated ACL
    admit a user."""

    def topics(cluster: ClusterBody) -> dict[str, object]:
        return {topic.name: (topic.id, len(topic.leader_epochs), dict(topic.configs)) for topic in cluster.topics}

    theirs, mine = topics(newer), topics(own)
    changed = sorted(name for name in {*theirs, *mine} - _NOT_IN_BUCKET if theirs.get(name) != mine.get(name))
    if names := [name for name in changed if name not in mine]:
        yield (
            "the recovery loses these topics with all their records, because they are newer than this host's "
            f"metadata: {some_names(names)}"
        )
    if names := [name for name in changed if name in mine]:
        yield f"the bucket shows that these topics were changed or deleted later: {some_names(names)}"
    if newer.configs != own.configs or (newer.records is not None and set(newer.records) != set(own.records or ())):
        yield "the bucket has newer settings, users, ACLs or quotas"
