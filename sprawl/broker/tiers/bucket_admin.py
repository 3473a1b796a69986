"""Carries out `tier reset` and `tier reclaim` on a broker, which has both the store and the cluster's metadata.

A reset writes a new ID to the store, and then replaces the cluster's binding. Each leader then drops the segments of
the abandoned bucket from its catalog, and uploads its log again (`upload/archiver.py`). Nothing is written to the
abandoned bucket.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from dataclasses import replace

from sprawl.base.contract.buckets import (
    BUCKET_STATUS,
    RESET_EFFECTS,
    BindBucket,
    BucketChange,
    BucketOrder,
    BucketStatus,
    Region,
    ResetPartition,
)
from sprawl.base.contract.calls import NoQuery
from sprawl.base.contract.diagnosis import some_names
from sprawl.base.objects.errors import ForeignBucket, StoreUnavailable
from sprawl.base.objects.marker import marker_etag, read_marker, reject_other_cluster, write_marker
from sprawl.base.objects.probe import probe
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.tiers.backup.backup_reading import newest_backed_cluster
from sprawl.broker.tiers.bucket.fence import BucketFence
from sprawl.broker.tiers.catalog.catalogs import Catalogs
from sprawl.broker.tiers.restore.restore_adoption import reclaim_bucket
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.cluster.metadata.capabilities import Capability, require
from sprawl.cluster.metadata.deleted_topics import find_kept
from sprawl.cluster.metadata.kept_settings import tiered_topics
from sprawl.cluster.metadata.own_settings import topic_settings
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl_protocol.errors import ApiError, ErrorCode

log = logging.getLogger("sprawl.tiers.bucket_admin")


class BucketAdmin:
    def __init__(
        self,
        fences: Iterable[BucketFence],
        quorum: MetadataQuorum,
        calls: NodeCalls,
        runtime: Runtime,
        catalogs: Catalogs,
        partitions: Callable[[], Iterable[Partition]],
    ) -> None:
        self._fences = {fence.region: fence for fence in fences}
        self._quorum = quorum
        self._calls = calls
        self._runtime = runtime
        self._catalogs = catalogs
        self._partitions = partitions

    def status(self) -> list[BucketStatus]:
        return [self._status_of(fence) for fence in self._fences.values()]

    async def reset_effects(self) -> list[ResetPartition]:
        return [
            _effect_on(partition)
            async for partition in cooperatively(list(self._partitions()))
            if partition.leading
            and (partition.config.remote_storage_enable or self._catalogs[partition.topic_id, partition.index].length)
        ]

    async def reset(self, order: BucketOrder) -> BucketChange:
        """Makes the broker's store the cluster's new bucket. Raises `ApiError`, `StoreError`."""
        fence = self._fence(order.region)
        store, replaced = fence.store, fence.binding
        require(self._quorum.image, Capability.BUCKET_IDS)
        await self._check_bucket_is_lost(fence)
        await reject_other_cluster(store, self._quorum.image.cluster_id)
        if owner := await newest_backed_cluster(store):
            raise _rejected(f"{store.url} has a backup of cluster {owner}. Start over with an empty bucket or prefix")
        plan = await self._plan(store.url) if order.region is Region.FIRST else BucketChange(store.url, done=False)
        if not order.execute:
            return plan
        await probe(store, self._runtime.token_bytes(8).hex())
        etag, marker = await marker_etag(store), await read_marker(store)
        replaces = "" if replaced is None else replaced.id
        is_repeated = marker is not None and marker.bucket_id not in ("", replaces)
        bucket_id = marker.bucket_id if marker and is_repeated else self._runtime.token_bytes(16).hex()
        await write_marker(store, replace(fence.expected().own, bucket_id=bucket_id), etag)
        await fence.bind(BindBucket(order.region, bucket_id, replaces, is_reset=True))
        if (binding := fence.binding) is None or binding.id != bucket_id:
            raise _rejected("another reset completed first. Check the result with `sprawl-admin tier status`")
        log.warning("the %s region was reset to %s, with bucket ID %s", order.region, store.url, bucket_id)
        return BucketChange(store.url, True, plan.partitions, plan.warnings)

    async def reclaim(self, order: BucketOrder) -> BucketChange:
        """Takes the bucket back from a restored cluster that was never started. Raises `ApiError`, `StoreError`."""
        fence = self._fence(order.region)
        expected = fence.expected()
        own = replace(expected.own, bucket_id="" if expected.binding is None else expected.binding.id)
        restored = await reclaim_bucket(fence.store, own, execute=order.execute)
        fence.retry_now()
        warning = f"the restored cluster {restored} loses access to the bucket: delete its data directory"
        return BucketChange(fence.store.url, order.execute, warnings=[warning])

    def _fence(self, region: Region) -> BucketFence:
        if region not in self._fences:
            raise _rejected(f"broker {self._quorum.node_id} has no {region.setting}")
        return self._fences[region]

    def _status_of(self, fence: BucketFence) -> BucketStatus:
        binding, problem = fence.binding, fence.problem
        cause = "the store has not been checked yet" if problem is None else problem.what
        return BucketStatus(
            self._quorum.node_id,
            fence.region,
            fence.usable and problem is None,
            fence.store.url,
            bucket_id=None if binding is None else binding.id,
            problem=None if fence.usable and problem is None else cause,
            step=None if problem is None else problem.do or None,
        )

    async def _check_bucket_is_lost(self, fence: BucketFence) -> None:
        answers = await self._calls.ask(BUCKET_STATUS, NoQuery())
        if answers.silent:
            raise ApiError(ErrorCode.REQUEST_TIMED_OUT, f"broker {answers.silent[0]} does not respond: retry")
        if intact := [row for row in answers.rows() if row.region is fence.region and row.usable]:
            raise _rejected(
                f"broker {intact[0].broker} still has the cluster's bucket at {intact[0].url}. Give all brokers "
                "access to that bucket. To abandon it anyway, stop all brokers and start them with a new "
                f"{fence.region.setting}"
            )
        if not isinstance(fence.problem, ForeignBucket):
            raise fence.problem or StoreUnavailable(f"{fence.store.url} has not been checked yet", "Retry")

    async def _plan(self, url: str) -> BucketChange:
        image = self._quorum.image
        if diskless := sorted(name for name in image.topics if topic_settings(image, name).is_diskless):
            raise _rejected(
                f"these diskless topics had records only in the lost bucket: {some_names(diskless)}. Delete them "
                "first, and create them again after the reset"
            )
        answers = await self._calls.ask(RESET_EFFECTS, NoQuery())
        rows = {(row.topic, row.partition): row for row in answers.rows()}
        for name in tiered_topics(image):
            for partition in image.topics[name].partitions:
                rows.setdefault((name, partition.index), ResetPartition(name, partition.index))
        if Region.SECOND in self._fences and any(row.lost_offsets != 0 for row in rows.values()):
            raise _rejected(
                "the second region may still have the lost records, and a reset would delete them there. Restore the "
                f"cluster from that region, or restart the brokers without {Region.SECOND.setting}"
            )
        warnings = []
        if unknown := sum(row.lost_offsets is None for row in rows.values()):
            warnings.append(
                f"the number of lost records is unknown for {unknown} partitions, because no leader has reported it"
            )
        kept = (find_kept(image, topic_id) for topic_id, _ in self._catalogs.keys())  # noqa: SIM118 - not a mapping
        if deleted := sorted({topic.name for topic in kept if topic is not None}):
            warnings.append(
                f"these deleted topics, which could still be undeleted, also lose records: {some_names(deleted)}"
            )
        if tables := sorted(name for name in image.topics if topic_settings(image, name).has_table):
            warnings.append(f"tables in the lost bucket are rebuilt from the remaining records: {some_names(tables)}")
        return BucketChange(url, False, [rows[place] for place in sorted(rows)], warnings)


def _effect_on(partition: Partition) -> ResetPartition:
    here = partition.log
    start, end = here.log_start_offset, here.log_end_offset
    on_disk = max(start, here.local_start_offset)
    config = partition.config
    uploads = on_disk < end and config.remote_storage_enable and not config.remote_log_copy_disable
    return ResetPartition(
        partition.topic,
        partition.index,
        lost_offsets=on_disk - start,
        lost_from=start if start < on_disk else None,
        lost_to=on_disk - 1 if start < on_disk else None,
        upload_from=on_disk if uploads else None,
        upload_to=end - 1 if uploads else None,
        upload_bytes=sum(segment.size for segment in here.segments.all) if uploads else 0,
    )


def _rejected(reason: str) -> ApiError:
    return ApiError(ErrorCode.INVALID_REQUEST, reason)
