"""Rebuilds a cluster from its bucket, for `sprawl-admin cluster restore`.

The plan lists the exact offsets that would be restored and those that would be missing. Executing it fills a data
directory for the first broker of the new cluster. The bucket's ownership is transferred in the second to last step:
until then no existing object changes, and afterwards only local files are renamed.
"""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from sprawl.base.config.identity import LOCK_FILE, STATE_FILE
from sprawl.base.contract.restore import (
    DoubtfulTransactions,
    RestoredPartitionRow,
    RestoredStateRow,
    RestoreReport,
    SplitTransactions,
)
from sprawl.base.contract.stores import StoreDescription
from sprawl.base.contract.tiers import Trouble
from sprawl.base.contract.units import timestamp_text
from sprawl.base.runtime import Runtime
from sprawl.cluster.metadata import records as metadata_records
from sprawl.cluster.metadata.cluster_state import CLUSTER_STATE, AfterRestore, StateItem
from sprawl.cluster.metadata.features import INITIAL
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.cluster.metadata.recoveries import (
    ClusterRecovery,
    new_recovery_id,
    producer_id_after_recovery,
    schema_id_after_recovery,
)
from sprawl.operations.errors import CONFLICT, UNHEALTHY, ClusterRefusedError
from sprawl.operations.groups.restored_groups import RestoredGroups, restore_groups, restore_share_starts
from sprawl.registry.state import highest_schema_id
from sprawl.storage.files.directories import partition_directories
from sprawl.tiers.backup.backup import BackedTopic, ClusterBody, FutureBackup
from sprawl.tiers.backup.backup_pages import Progress, list_backed
from sprawl.tiers.backup.backup_reading import Backup, owner_of, read_backup
from sprawl.tiers.catalog.manifest import BadSegment
from sprawl.tiers.catalog.segments import MANIFEST, object_name
from sprawl.tiers.objects.errors import Corrupt
from sprawl.tiers.objects.marker import marker_etag
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.restore.aborting import TransactionAborter
from sprawl.tiers.restore.bucket_writers import find_writer
from sprawl.tiers.restore.late_transactions import TransactionPart, find_late_transactions
from sprawl.tiers.restore.restorable import open_damaged_pages, read_manifest, read_restorable
from sprawl.tiers.restore.restore import (
    SHARES_TOPIC,
    Damage,
    RestoredPartition,
    RestorePlan,
    without_damaged_segments,
)
from sprawl.tiers.restore.restore_adoption import adopt, inherit
from sprawl.tiers.restore.restore_directory import RestoredState, build_directory, restored_settings
from sprawl.tiers.restore.restore_moment import (
    RestoreMoment,
    topics_without_backup,
)
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.identifiers import new_uuid, text_of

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
    newest_offsets: bool = False
    force: bool = False
    """Takes the bucket even if its cluster is still writing to it."""


async def restore(
    store: ObjectStore, runtime: Runtime, request: RestoreRequest, progress: Progress | None = None
) -> RestoreReport:
    """Plans the restore, and optionally executes it.

    Raises `ClusterRefusedError`, `BadBackup`, `StoreError`, `OSError`.
    """
    _reject_if_used(runtime, request.data_dir)
    etag = await marker_etag(store)
    owner = await owner_of(store)
    if request.execute and not request.force and (broker := await find_writer(store, runtime, owner)):
        raise ClusterRefusedError(
            f"the cluster {owner} is still running: broker {broker} has just written to {store.url}. Stop that "
            "cluster first. To rehearse a restore, use a copy of the bucket. To take over the bucket anyway, add "
            "--force",
            CONFLICT,
        )
    recovery_id, now_ms = new_recovery_id(runtime.token_bytes), runtime.clock.wall_ms()
    backup = _with_unused_ids(await read_backup(store, request.cluster_id), recovery_id)
    metadata = _metadata_of(backup.cluster) + ClusterRecovery(
        recovery_id, now_ms, backup.cluster.next_producer_id
    ).records(0)
    there = await read_restorable(store, *await list_backed(store, backup, progress=progress))
    plan = there.plan
    producers, damages = await _producers(store, plan)
    damages = plan.damages + damages
    plan = without_damaged_segments(plan, damages)
    while (late := await find_late_transactions(store, plan, has_journals=there.has_journals)).damages:
        damages += late.damages
        plan = without_damaged_segments(await open_damaged_pages(store, plan, late.damages), late.damages)
    moment = late.moment
    lost = [*there.unreadable.values(), *(damage.what for damage in damages)]
    lost += [f"{gap.name}, offsets {gap.loss}" for gap in there.gaps]
    lost += [f"all of topic {name}, which was created after the backup was written" for name in there.new_topics]
    if lost and not request.accept_loss:
        troubles = {damage.trouble for damage in damages} or {Trouble.MISSING}
        raise _damaged(lost, sorted(troubles), await store.describe())
    aborts = backup.cluster.has_dated_markers and not request.newest_offsets
    doubtful = _doubtful_transactions(plan, late.parts)
    if not aborts and late.parts:
        _require_accepted_splits(request, doubtful)
    logs = {(topic.name, part.index): range(part.start, part.end) for topic, part in _partitions(plan)}
    moment_ms = None if moment is None else moment.time_ms
    groups = restore_groups(plan.backup, logs, moment_ms, now_ms, newest=request.newest_offsets)
    restore_share_starts(groups, plan.backup, logs, moment_ms, newest=request.newest_offsets)
    split = _split_transactions(moment, doubtful, are_aborted=aborts)
    report = _summary(plan, groups, moment, lost, 1 + len(request.others), split)
    report.setting_notes = restored_settings(plan).report
    report.grown_topics = list(there.grown_topics)
    report.state = [_state_row(item, plan) for item in CLUSTER_STATE if _had(item, backup.cluster)]
    if request.execute:
        cluster_id = text_of(new_uuid(runtime.token_bytes))
        if aborts and late.parts:
            aborter = TransactionAborter(
                store, cluster_id, request.node_id, now_ms, lambda: recovery_id + runtime.token_bytes(16).hex()
            )
            try:
                plan = await aborter.abort(plan, late.parts)
            except (BadSegment, ProtocolError) as problem:
                reason = f"a segment with a transaction that must be aborted is damaged: {problem}. Run `tier verify`"
                raise ClusterRefusedError(reason, UNHEALTHY) from problem
            producers, _ = await _producers(store, plan)
        parts = _partitions(plan)
        draft = f"{request.data_dir}/{_DRAFT}"
        if runtime.files.exists(draft):
            runtime.files.remove_tree(draft)
        restored = RestoredState(
            cluster_id, request.node_id, request.others, producers, groups.records, groups.shares, metadata
        )
        before = os.umask(0o077)  # there will be a secret in it
        try:
            await build_directory(runtime, draft, plan, restored)
        finally:
            os.umask(before)
        used = {(topic.id, part.index): [backed.segment for backed in part.segments] for topic, part in parts}
        ends = {(topic.id, partition.index): partition.end for topic, partition in parts}
        is_whole = not lost and not request.cluster_id  # or else a journal may have other records below these ends
        await inherit(store, recovery_id, there, used, ends if is_whole else {})
        await adopt(
            store,
            plan,
            cluster_id,
            request.node_id,
            groups.records,
            groups.shares,
            etag=etag,
            recovery_id=recovery_id,
            now_ms=now_ms,
        )
        _move_up(runtime, draft, request.data_dir)
        report.new_cluster_id = cluster_id
    return report


def _partitions(plan: RestorePlan) -> list[tuple[BackedTopic, RestoredPartition]]:
    return [(restored.topic, partition) for restored in plan.topics for partition in restored.partitions]


def _require_accepted_splits(request: RestoreRequest, doubtful: Sequence[DoubtfulTransactions]) -> None:
    if not request.accept_loss and not request.newest_offsets:
        topics = ", ".join(sorted({transactions.topic for transactions in doubtful}))
        raise ClusterRefusedError(
            f"transactions in {topics} may be restored only in part. They cannot be aborted, because brokers before "
            "0.11.0 did not record which markers belong together. To list and keep them, add --accept-loss",
            UNHEALTHY,
        )


def _with_unused_ids(backup: Backup, recovery_id: str) -> Backup:
    cluster = backup.cluster
    floor = schema_id_after_recovery(
        max(cluster.schema_id_floor, highest_schema_id(backup.schemas or b"")), recovery_id
    )
    next_id = producer_id_after_recovery(cluster.next_producer_id, recovery_id)
    return replace(backup, cluster=replace(cluster, schema_id_floor=floor, next_producer_id=next_id))


def _metadata_of(cluster: ClusterBody) -> list[metadata_records.MetadataRecord]:
    """Returns feature levels, users, ACLs and quotas. Raises `FutureBackup`."""
    if cluster.records is None:
        return [metadata_records.FeatureLevelRecord(name=name, feature_level=level) for name, level in INITIAL.items()]
    try:
        return list(map(metadata_records.decode, cluster.records))
    except metadata_records.UnreadableRecordError as problem:
        raise FutureBackup(
            f"the backup contains metadata that this version cannot read: {problem}. Restore with a newer version"
        ) from problem


def _damaged(what: Sequence[str], troubles: Sequence[Trouble], store: StoreDescription) -> ClusterRefusedError:
    shown = "; ".join(what[:10]) + (f"; and {len(what) - 10} more" if len(what) > 10 else "")
    steps = "; ".join(dict.fromkeys(trouble.next_step(store) for trouble in troubles))
    return ClusterRefusedError(
        f"records are missing in the bucket: {shown}. Either {steps}, or continue without these records: --accept-loss",
        UNHEALTHY,
    )


def _reject_if_used(runtime: Runtime, directory: str) -> None:
    if not runtime.files.exists(directory):
        return
    there = [name for name in runtime.files.list(directory) if name not in _HARMLESS]
    if not there:
        return
    topics = sorted({partition.topic for partition in partition_directories(runtime.files, directory)})
    what = (
        f"the data of a broker with the topics {', '.join(topics[:10])}"
        if topics
        else "the data of a broker"
        if STATE_FILE in there
        else there[0]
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
                manifest = await read_manifest(store, key, last.segment)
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


def _summary(
    plan: RestorePlan,
    groups: RestoredGroups,
    moment: RestoreMoment | None,
    damages: list[str],
    nodes: int,
    split: SplitTransactions,
) -> RestoreReport:
    backup = plan.backup
    partitions = _partitions(plan)
    times = [backup.extents_ms.get((topic.id, partition.index)) for topic, partition in partitions]
    complete_until = _time_text(None if (complete := backup.completeness) is None else complete.until_ms)
    return RestoreReport(
        cluster_id=backup.cluster_id,
        new_cluster_id=None,
        backup_written=_time_text(backup.time_ms),
        known_until=_time_text(min((time_ms for time_ms in times if time_ms is not None), default=None)),
        complete_until=complete_until,
        split_transactions=split,
        topics_without_backup=topics_without_backup(plan),
        topics=len(plan.topics),
        diskless_topics=sorted({topic.name for topic, _ in partitions if topic.diskless}),
        groups=len(groups.groups),
        unreadable_group_records=groups.unreadable,
        commits_drawn_back=groups.drawn_back,
        moment=_time_text(moment.time_ms) if moment is not None and moment.time_ms else None,
        moment_set_by=None if moment is None else moment.partition,
        commits_rewound=groups.rewound,
        groups_that_may_skip=sorted(groups.may_skip),
        damages=damages,
        partitions=[
            _row(topic.name, min(topic.replicas, nodes), topic.replicas, partition, time_ms)
            for (topic, partition), time_ms in zip(partitions, times, strict=True)
        ],
    )


def _doubtful_transactions(plan: RestorePlan, parts: Sequence[TransactionPart]) -> list[DoubtfulTransactions]:
    names = {restored.topic.id: restored.topic.name for restored in plan.topics}
    grouped = defaultdict[tuple[str, int, int], list[TransactionPart]](list)
    for part in sorted(parts, key=lambda part: part.first_offset):
        topic_id, index = part.key
        grouped[names[topic_id], index, part.producer_id].append(part)
    return [
        DoubtfulTransactions(producer_id, topic, index, len(own), own[0].first_offset, own[-1].last_offset)
        for (topic, index, producer_id), own in sorted(grouped.items())
    ]


def _split_transactions(
    moment: RestoreMoment | None, doubtful: Sequence[DoubtfulTransactions], *, are_aborted: bool
) -> SplitTransactions:
    after = _time_text(moment.time_ms) if moment is not None and moment.time_ms else None
    message = f"transactions that were committed {f'after {after}' if after else 'at any time'} may have lost a part"
    if are_aborted:
        message += ", so they are aborted in all partitions"
        advice = "repeat those that no rewound group repeats. Consumers with read_uncommitted still get their records"
    else:
        advice = "before consumers start, compare the topics that they wrote to, and produce the missing records again"
    return SplitTransactions(after, message, advice, doubtful, are_aborted)


def _had(item: StateItem, cluster: ClusterBody) -> bool:
    """Returns False if the backup shows that the cluster had nothing of this item."""
    if item.topic:
        return any(topic.name == item.topic for topic in cluster.topics)
    return cluster.lost_names.get(item.key) != ()


def _state_row(item: StateItem, plan: RestorePlan) -> RestoredStateRow:
    cluster = plan.backup.cluster
    is_too_old = (item.verbatim and cluster.records is None) or (item.topic == SHARES_TOPIC and not plan.backup.shares)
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
    return None if time_ms is None else timestamp_text(time_ms)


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
        segments=sum(backed.segment.count for backed in partition.segments),
        bytes=sum(backed.segment.size for backed in partition.segments),
        replicas=replicas,
        replicas_before=replicas_before,
        missing=[str(loss) for loss in partition.losses],
        known_until=_time_text(time_ms),
    )
