"""Rebuilds a cluster from its bucket for `sprawl-admin cluster restore`.

The plan tells, to the offset, which records would be there and which would be missing. Carried out, it fills a data
directory that becomes the first node of the new cluster. The bucket passes to the new cluster in the last step but
one. Before that step the bucket shows no change; after it only local files are renamed.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Final

from crc32c import crc32c

from sprawl.config.identity import LOCK_FILE, STATE_FILE
from sprawl.contract.fields import with_fields
from sprawl.contract.restore import DrawnBack, RestoredPartitionRow, RestoredStateRow, RestoreReport, SplitTransactions
from sprawl.groups.offsets import CommittedOffset
from sprawl.groups.records import GroupRecord, OffsetRecord, decode, encode
from sprawl.groups.requests import StoredGroup
from sprawl.metadata import records as metadata_records
from sprawl.metadata.cluster_state import CLUSTER_STATE, AfterRestore, StateItem, above_lost_schemas
from sprawl.metadata.features import INITIAL
from sprawl.metadata.image import TopicIdPartition
from sprawl.objects.errors import Corrupt, NotFound
from sprawl.objects.store import ObjectStore
from sprawl.operations.errors import CONFLICT, NOT_FOUND, UNHEALTHY, ClusterRefusedError
from sprawl.registry.state import RegistryState
from sprawl.registry.stored_records import parse_stored, read_batch
from sprawl.runtime import Runtime
from sprawl.storage.directories import partition_directories
from sprawl.tiers.backup import ClusterBody, FutureBackup, GroupsBody
from sprawl.tiers.backup_reading import Backup, read_backup
from sprawl.tiers.manifest import BadSegment, Manifest
from sprawl.tiers.restorable import read_restorable
from sprawl.tiers.restore import Damage, RestoredPartition, RestorePlan, leave_out
from sprawl.tiers.restore_adoption import adopt, marker_etag
from sprawl.tiers.restore_directory import Restored, build_directory, restored_settings
from sprawl.tiers.segments import MANIFEST, object_name
from sprawl.tiers.verify_bucket import list_segments
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.identifiers import new_uuid, text_of
from sprawl_protocol.records import headers

_DRAFT: Final = "restoring"
_HARMLESS: Final = ("lost+found", LOCK_FILE, _DRAFT)


@dataclass(frozen=True, slots=True)
class RestoreRequest:
    data_dir: str
    node_id: int
    others: tuple[int, ...]
    """Nodes that will join it, and are to have replicas."""
    cluster_id: str
    """Id of the cluster that made the backup; empty: the cluster that owns the bucket."""
    accept_loss: bool
    execute: bool


async def restore(store: ObjectStore, runtime: Runtime, request: RestoreRequest) -> RestoreReport:
    """Plans the restore, and may carry it out. Raises `ClusterRefusedError`, `BadBackup`, `StoreError`, `OSError`."""
    _refuse_if_used(runtime, request.data_dir)
    try:
        etag = await marker_etag(store)
    except NotFound:
        raise ClusterRefusedError(f"{store.url} is no cluster's place. Check bucket and prefix", NOT_FOUND) from None
    backup = _with_unused_schema_ids(await read_backup(store, request.cluster_id))
    metadata = _metadata_of(backup.cluster)
    there = await read_restorable(store, backup, await list_segments(store))
    plan = there.plan
    now_ms = runtime.clock.wall_ms()
    producers, damages = await _producers(store, plan)
    damages = plan.damages + damages
    lost = [*there.unreadable.values(), *(damage.what for damage in damages)]
    lost += [f"{gap.name}, offsets {gap.loss}" for gap in there.gaps]
    lost += [f"all of topic {name}, which was created after the backup was written" for name in there.new_topics]
    if lost and not request.accept_loss:
        raise _damaged(lost)
    plan = leave_out(plan, damages)
    ends = {
        (restored.topic.name, partition.index): partition.end
        for restored in plan.topics
        for partition in restored.partitions
    }
    groups = restore_groups(backup.groups, ends, now_ms)
    report = _summary(plan, groups, lost, 1 + len(request.others))
    report.setting_notes = restored_settings(plan).report
    report.grown_topics = list(there.grown_topics)
    report.state = [_state_row(item, plan) for item in CLUSTER_STATE if _had(item, backup.cluster)]
    if request.execute:
        cluster_id = text_of(new_uuid(runtime.token_bytes))
        draft = f"{request.data_dir}/{_DRAFT}"
        if runtime.files.exists(draft):
            runtime.files.remove_tree(draft)
        restored = Restored(cluster_id, request.node_id, request.others, producers, groups.records, metadata)
        before = os.umask(0o077)  # there will be a secret in it
        try:
            await build_directory(runtime, draft, plan, restored)
        finally:
            os.umask(before)
        await adopt(store, plan, cluster_id, request.node_id, groups.records, etag=etag, now_ms=now_ms)
        _move_up(runtime, draft, request.data_dir)
        report.new_cluster_id = cluster_id
    return report


def _with_unused_schema_ids(backup: Backup) -> Backup:
    """Raises the floor of schema ids, because records may name schemas that are newer than the backup."""
    state, batches = RegistryState(), backup.schemas or b""
    for position, header in headers(batches):
        for record in () if header.is_control else read_batch(batches, position):
            with suppress(ValueError, KeyError, TypeError, AttributeError, RecursionError):  # no registry wrote it
                state.apply(bytes(record.key or b""), parse_stored(bytes(record.value or b"null")))
    floor = above_lost_schemas(max([backup.cluster.schema_id_floor, *state.max_ids.values()]))
    return replace(backup, cluster=replace(backup.cluster, schema_id_floor=floor))


def _metadata_of(cluster: ClusterBody) -> list[metadata_records.MetadataRecord]:
    """Returns feature levels, users, ACLs and quotas. Raises `FutureBackup`."""
    if cluster.records is None:
        return [metadata_records.FeatureLevelRecord(name=name, feature_level=level) for name, level in INITIAL.items()]
    try:
        return list(map(metadata_records.decode, cluster.records))
    except metadata_records.UnreadableRecordError as problem:
        raise FutureBackup(f"the backup has unknown metadata: {problem}. Restore with a newer version") from problem


def _damaged(what: Sequence[str]) -> ClusterRefusedError:
    shown = "; ".join(what[:10]) + (f"; and {len(what) - 10} more" if len(what) > 10 else "")
    return ClusterRefusedError(
        f"records are missing in the bucket: {shown}. Bring its objects back from a copy of the bucket, or "
        "continue without these records: --accept-loss",
        UNHEALTHY,
    )


def _refuse_if_used(runtime: Runtime, directory: str) -> None:
    if not runtime.files.exists(directory):
        return
    there = [name for name in runtime.files.list(directory) if name not in _HARMLESS]
    if not there:
        return
    topics = sorted({partition.topic for partition in partition_directories(runtime.files, directory)})
    what = (
        f"a node with the topics {', '.join(topics[:10])}" if topics else "a node" if STATE_FILE in there else there[0]
    )
    raise ClusterRefusedError(
        f"{directory} is not empty: it has {what}. Use another directory, or empty this one",
        CONFLICT,
    )


async def _producers(store: ObjectStore, plan: RestorePlan) -> tuple[dict[TopicIdPartition, bytes], list[Damage]]:
    """Producer states at the end of each log, from the last manifests; and manifests that are damaged."""
    producers: dict[TopicIdPartition, bytes] = {}
    damages: list[Damage] = []
    for topic in plan.topics:
        for partition in topic.partitions:
            if not partition.segments or partition.damages:
                continue
            last, key = partition.segments[-1], (topic.topic.id, partition.index)
            name = object_name(*key, last.segment) + MANIFEST
            try:
                raw = await store.get(name)
                if crc32c(raw) != last.segment.manifest_crc32c:
                    raise BadSegment("wrong checksum")
                manifest = Manifest.parse(raw)
            except (BadSegment, Corrupt) as problem:
                damages.append(Damage(key, last.segment.id, f"{name} is damaged: {problem}"))
                continue
            if last.end_offset == last.segment.end_offset and manifest.producers is not None:
                producers[key] = manifest.producers
    return producers, damages


def _move_up(runtime: Runtime, draft: str, directory: str) -> None:
    """Moves the files into place, the identity last. Without it the directory belongs to no node."""
    names = sorted(runtime.files.list(draft), key=lambda name: name.startswith(STATE_FILE))
    for name in names:
        runtime.files.rename(f"{draft}/{name}", f"{directory}/{name}")
    runtime.files.sync_dir(directory)
    runtime.files.remove_tree(draft)


# -- what is shown ---------------------------------------------------------------------------------------------


def _summary(plan: RestorePlan, groups: RestoredGroups, damages: list[str], nodes: int) -> RestoreReport:
    backup = plan.backup
    partitions = [(restored.topic, partition) for restored in plan.topics for partition in restored.partitions]
    times = [backup.extents_ms.get((topic.id, partition.index)) for topic, partition in partitions]
    complete_until = _time_text(None if (complete := backup.completeness) is None else complete.until_ms)
    return RestoreReport(
        cluster_id=backup.cluster_id,
        new_cluster_id=None,
        backup_written=_time_text(backup.time_ms),
        known_until=_time_text(min((time_ms for time_ms in times if time_ms is not None), default=None)),
        complete_until=complete_until,
        split_transactions=_split_transactions(complete_until),
        topics_without_backup=backup.left_out,
        topics=len(plan.topics),
        groups=len(groups.groups),
        unreadable_group_records=groups.unreadable,
        commits_drawn_back=groups.drawn_back,
        damages=damages,
        partitions=[
            _row(topic.name, min(topic.replicas, nodes), topic.replicas, partition, time_ms)
            for (topic, partition), time_ms in zip(partitions, times, strict=True)
        ],
    )


def _split_transactions(complete_until: str | None) -> SplitTransactions:
    """Warns that the uploads of partitions end at different times, also in the middle of a transaction."""
    when = f"after {complete_until}" if complete_until else "at any time (the backup does not tell a limit)"
    return SplitTransactions(
        after=complete_until,
        message=f"a transaction that was committed {when} may be restored in one partition and missing in another. "
        "So may an earlier one that wrote to a topic without a backup, or to offsets listed as missing",
        advice="before consumers start, compare the topics and group offsets that your transactions write together, "
        "and produce the missing records again",
    )


def _had(item: StateItem, cluster: ClusterBody) -> bool:
    """Returns False if the backup shows that the cluster had nothing of this item."""
    if item.topic:
        return any(topic.name == item.topic for topic in cluster.topics)
    return cluster.lost_names.get(item.key) != ()


def _state_row(item: StateItem, plan: RestorePlan) -> RestoredStateRow:
    cluster = plan.backup.cluster
    is_too_old = item.verbatim and cluster.records is None
    lacks_records = any(topic.partitions[0].losses for topic in plan.topics if topic.topic.name == item.topic)
    outcome = AfterRestore.LOST if is_too_old or lacks_records else item.after_restore
    return RestoredStateRow(
        item=item.key,
        holds=item.holds,
        after_restore=outcome.value,
        names=list(cluster.lost_names[item.key]) if item.key in cluster.lost_names else None,
        advice=item.advice if outcome is AfterRestore.LOST else "",
    )


def _time_text(time_ms: int | None) -> str | None:
    return None if time_ms is None else datetime.fromtimestamp(time_ms // 1000, UTC).isoformat()


def _row(
    topic: str, replicas: int, replicas_before: int, partition: RestoredPartition, time_ms: int | None
) -> RestoredPartitionRow:
    return RestoredPartitionRow(
        id=f"{topic}-{partition.index}",
        topic=topic,
        partition=partition.index,
        start=partition.start,
        last_offset=partition.end - 1 if partition.end > partition.start else None,
        next_offset=partition.end,
        segments=len(partition.segments),
        bytes=sum(backed.segment.size for backed in partition.segments),
        replicas=replicas,
        replicas_before=replicas_before,
        missing=[str(loss) for loss in partition.losses],
        known_until=_time_text(time_ms),
    )


@dataclass(frozen=True, slots=True)
class RestoredGroups:
    records: Mapping[int, list[tuple[bytes, bytes]]]
    """Records by partition of the topic."""
    groups: tuple[str, ...]
    drawn_back: tuple[DrawnBack, ...]
    unreadable: int
    """Records of unknown kinds, or damaged."""


def restore_groups(
    sections: Mapping[int, GroupsBody], ends: Mapping[tuple[str, int], int], now_ms: int
) -> RestoredGroups:
    """Restores committed offsets of groups from backed-up records of `__consumer_offsets`.

    No group has members afterwards. Offsets expire as if they had been committed now. `ends`: of each restored
    partition, by topic and number.
    """
    records: dict[int, list[tuple[bytes, bytes]]] = {}
    groups: set[str] = set()
    drawn: list[DrawnBack] = []
    unreadable = 0
    for index, body in sorted(sections.items()):
        kept = records[index] = []
        for key, value in body.records:
            try:
                decoded = decode(key, value)
            except ProtocolError:
                decoded = None
            if decoded is None:
                unreadable += 1
                continue
            if isinstance(decoded, OffsetRecord):
                end = ends.get((decoded.topic, decoded.partition))
                if end is None or decoded.committed is None:
                    continue  # of a topic that is gone
                if decoded.committed.offset > end:
                    drawn.append(
                        DrawnBack(decoded.group_id, decoded.topic, decoded.partition, decoded.committed.offset, end)
                    )
                record = with_fields(decoded, committed=_now(decoded.committed, end, now_ms))
                packed, encoded = encode(record)
            elif not isinstance(decoded, GroupRecord):
                continue  # members of the consumer protocol join again, and only offsets outlive them
            else:
                stored = None if decoded.stored is None else _empty(decoded.stored, now_ms)
                packed, encoded = encode(GroupRecord(decoded.group_id, stored))
            if encoded is not None:
                groups.add(decoded.group_id)
                kept.append((packed, encoded))
    return RestoredGroups(records, tuple(sorted(groups)), tuple(drawn), unreadable)


def _now(committed: CommittedOffset, end: int, now_ms: int) -> CommittedOffset:
    kept = replace(committed, committed_ms=now_ms, expires_ms=None)
    # The leader epoch of lost records is not known.
    return kept if committed.offset <= end else replace(kept, offset=end, leader_epoch=-1)


def _empty(stored: StoredGroup, now_ms: int) -> StoredGroup:
    return replace(stored, protocol_name=None, leader=None, since_ms=now_ms, members=())
