"""Carries out `tier reset` and `tier reclaim` on a broker, which has both the store and the cluster's metadata.

A reset writes a new ID to the store, and then replaces the cluster's binding. Each leader then drops the segments of
the abandoned bucket from its catalog, and uploads the log again from the disks of all replicas (`upload/archiver.py`).
The plan is stored with the binding, as holds (`hold_keeper.py`), so that it survives elections and reassignments.
Nothing is written to the abandoned bucket.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from sprawl.base.contract.buckets import (
    BUCKET_STATUS,
    BindBucket,
    BucketChange,
    BucketOrder,
    BucketStatus,
    BucketStatusQuery,
    Region,
    ReplicaHold,
    ResetPartition,
)
from sprawl.base.contract.diagnosis import counted, some_names
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.cluster.metadata.deleted_topics import find_kept
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.cluster.metadata.kept_settings import tiered_topics
from sprawl.cluster.metadata.own_settings import topic_settings
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl.tiers.backup.backup_reading import newest_backup_owner
from sprawl.tiers.bucket.fence import BucketFence
from sprawl.tiers.catalog.catalogs import Catalogs
from sprawl.tiers.objects.errors import ForeignBucket, StoreError, StoreUnavailable
from sprawl.tiers.objects.marker import marker_etag, read_marker, reject_other_cluster, write_marker
from sprawl.tiers.objects.probe import probe
from sprawl.tiers.restore.restore_adoption import reclaim_bucket
from sprawl.tiers.upload.replica_ranges import PartitionCopies, ReplicaRanges
from sprawl_protocol.errors import ApiError, ErrorCode

log = logging.getLogger(__name__)

_PROBE_SECONDS: Final = 3.0


class BucketAdmin:
    def __init__(
        self,
        fences: Iterable[BucketFence],
        quorum: MetadataQuorum,
        calls: NodeCalls,
        runtime: Runtime,
        catalogs: Catalogs,
        ranges: ReplicaRanges,
    ) -> None:
        self._fences = {fence.region: fence for fence in fences}
        self._quorum = quorum
        self._calls = calls
        self._runtime = runtime
        self._catalogs = catalogs
        self._ranges = ranges

    async def status(self, query: BucketStatusQuery) -> list[BucketStatus]:
        return await asyncio.gather(*(self._status_of(fence, query) for fence in self._fences.values()))

    async def reset(self, order: BucketOrder) -> BucketChange:
        """Makes the broker's store the cluster's new bucket. Raises `ApiError`, `StoreError`."""
        fence = self._fence(order.region)
        store, replaced = fence.store, fence.binding
        await self._check_bucket_is_lost(fence)
        await reject_other_cluster(store, self._quorum.image.cluster_id)
        if owner := await newest_backup_owner(store):
            raise _rejected(f"{store.url} has a backup of cluster {owner}. Start over with an empty bucket or prefix")

        plan = BucketChange(store.url, done=False)
        holds: list[ReplicaHold] = []
        if order.region is Region.FIRST:
            plan, holds = await self._plan(store.url)
        if not order.execute:
            return plan

        await probe(store, self._runtime.token_bytes(8).hex())
        etag, marker = await marker_etag(store), await read_marker(store)
        replaces = "" if replaced is None else replaced.id
        is_repeated = marker is not None and marker.bucket_id not in ("", replaces)
        bucket_id = marker.bucket_id if marker and is_repeated else self._runtime.token_bytes(16).hex()
        await write_marker(store, replace(fence.expected().own, bucket_id=bucket_id), etag)
        await fence.bind(BindBucket(order.region, bucket_id, replaces, is_reset=True, holds=tuple(holds)))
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

    async def _status_of(self, fence: BucketFence, query: BucketStatusQuery) -> BucketStatus:
        problem = await _probe(fence) if query.probe and fence.usable else fence.problem
        binding = fence.binding
        cause = "the store has not been checked yet" if problem is None else problem.what
        is_unchecked = not fence.usable and (problem is None or isinstance(problem, StoreUnavailable))
        return BucketStatus(
            self._quorum.node_id,
            fence.region,
            None if is_unchecked else fence.usable and problem is None,
            fence.store.url,
            bucket_id=None if binding is None else binding.id,
            problem=None if fence.usable and problem is None else cause,
            step=None if problem is None else problem.do or None,
        )

    async def _check_bucket_is_lost(self, fence: BucketFence) -> None:
        responses = await self._calls.ask(BUCKET_STATUS, BucketStatusQuery())
        if any(row.region is fence.region and row.usable for row in responses.rows()):
            # The probe makes brokers detect a recently lost bucket. Its result is unused, because outages also fail it.
            await self._calls.ask(BUCKET_STATUS, BucketStatusQuery(probe=True))
            responses = await self._calls.ask(BUCKET_STATUS, BucketStatusQuery())

        if responses.silent:
            raise ApiError(ErrorCode.REQUEST_TIMED_OUT, f"broker {responses.silent[0]} does not respond: retry")
        rows = [row for row in responses.rows() if row.region is fence.region]
        if intact := [row for row in rows if row.usable]:
            raise _rejected(
                f"broker {intact[0].broker} still has the cluster's bucket at {intact[0].url}. Give all brokers "
                "access to that bucket. To abandon it anyway, stop all brokers and start them with a new "
                f"{fence.region.setting}"
            )
        if not isinstance(fence.problem, ForeignBucket):
            raise fence.problem or StoreUnavailable(f"{fence.store.url} has not been checked yet", "Retry")
        if unchecked := [row for row in rows if row.usable is None]:
            row = unchecked[0]
            raise StoreUnavailable(
                f"broker {row.broker} may still have the cluster's bucket at {row.url}: {row.problem}",
                "Give all brokers access to the same store, and retry",
            )

    async def _affected_partitions(self) -> list[TopicIdPartition]:
        image = self._quorum.image
        tiered = set(tiered_topics(image))
        partitions = ((topic, state) for _, topic in sorted(image.topics.items()) for state in topic.partitions)
        return [
            (topic.id, state.index)
            async for topic, state in cooperatively(partitions)
            if topic.name in tiered or self._catalogs[topic.id, state.index].length
        ]

    async def _plan_partitions(self, keys: list[TopicIdPartition]) -> tuple[list[ResetPartition], list[ReplicaHold]]:
        rows = []
        holds = []
        async for key, copies in cooperatively((await self._ranges.collect(keys)).items()):
            if (topic := self._quorum.image.topics_by_id.get(key[0])) is not None:
                row, hold = plan_partition(topic.name, key, copies, self._catalogs[key].end_offset)
                rows.append(row)
                if hold is not None:
                    holds.append(hold)
        return rows, holds

    async def _plan(self, url: str) -> tuple[BucketChange, list[ReplicaHold]]:
        image = self._quorum.image
        if diskless := sorted(name for name in image.topics if topic_settings(image, name).is_diskless):
            raise _rejected(
                f"these diskless topics had records only in the lost bucket: {some_names(diskless)}. Delete them "
                "first, and create them again after the reset"
            )

        rows, holds = await self._plan_partitions(await self._affected_partitions())
        if Region.SECOND in self._fences and any(row.lost_offsets != 0 for row in rows):
            raise _rejected(
                "the second region may still have the lost records, and a reset would delete them there. Restore the "
                f"cluster from that region, or restart the brokers without {Region.SECOND.setting}"
            )
        warnings = []
        if unknown := sum(row.lost_offsets is None for row in rows):
            warnings.append(
                f"the number of lost records is unknown for {counted(unknown, 'partition')}, "
                "because no replica has responded"
            )
        if offline := sorted({broker for row in rows for broker in row.offline_replicas or ()}):
            warnings.append(
                f"offline or lagging replicas on these brokers may have more records: {', '.join(map(str, offline))}. "
                "Start them before the reset, which also deletes their copies of the lost offsets"
            )
        kept = (find_kept(image, topic_id) for topic_id, _ in self._catalogs.keys())  # noqa: SIM118 - not a mapping
        if deleted := sorted({topic.name for topic in kept if topic is not None}):
            warnings.append(
                f"these deleted topics, which could still be undeleted, also lose records: {some_names(deleted)}"
            )
        if tables := sorted(name for name in image.topics if topic_settings(image, name).has_table):
            warnings.append(f"tables in the lost bucket are rebuilt from the remaining records: {some_names(tables)}")
        return BucketChange(url, False, rows, warnings), holds


def plan_partition(
    topic: str, key: TopicIdPartition, copies: PartitionCopies, tier_end: int
) -> tuple[ResetPartition, ReplicaHold | None]:
    """Returns the effect of a reset on a partition, and a hold if only some replicas have the surviving records."""
    logs = list(copies.by_broker.values())
    if not logs:
        row = ResetPartition(topic, key[1], offline_replicas=copies.unknown)
        return row, ReplicaHold(key, copies.replicas, end_offset=tier_end)

    newest = max(logs, key=lambda local: (local.is_leader, local.end))
    start = newest.log_start
    keep_from = max(start, copies.contiguous_start(newest.start)) if newest.is_tiered else newest.start
    lost = range(start, keep_from)

    highest_start = max(tier_end if copies.unknown else 0, *(local.start for local in logs))
    hold = None
    if newest.is_tiered and highest_start > start:
        end_offset = max(tier_end, highest_start) if newest.uploads else highest_start
        hold = ReplicaHold(key, tuple(sorted(copies.by_broker)), keep_from=keep_from, end_offset=end_offset)

    uploaded = range(keep_from, newest.end if newest.uploads else 0 if hold is None else hold.end_offset)
    row = ResetPartition(
        topic,
        key[1],
        lost_offsets=len(lost),
        lost_from=lost[0] if lost else None,
        lost_to=lost[-1] if lost else None,
        upload_from=uploaded[0] if uploaded else None,
        upload_to=uploaded[-1] if uploaded else None,
        upload_bytes=max(local.size for local in logs) if uploaded else 0,
        offline_replicas=sorted(copies.unknown + copies.holders(lost)) if lost else [],
    )
    return row, hold


async def _probe(fence: BucketFence) -> StoreError | None:
    """Reads the bucket's marker, and returns the error if that fails."""
    try:
        async with asyncio.timeout(_PROBE_SECONDS):
            await fence.verify()
    except StoreError as problem:
        return problem
    except TimeoutError:
        return StoreUnavailable(
            f"no request to {fence.store.url} has succeeded within {_PROBE_SECONDS:.0f} s",
            "Check the object store, and the broker's network path to it",
        )
    return None


def _rejected(reason: str) -> ApiError:
    return ApiError(ErrorCode.INVALID_REQUEST, reason)
