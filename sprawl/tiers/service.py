"""Assembles and runs a broker's cloud tier.

It provides a partition's tiered records (`remote_log`), the offset up to which local segments may be deleted
(`tiered_until`), and the background work (`run`).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping, Set
from dataclasses import replace
from typing import Final
from uuid import UUID

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.identity import Identity
from sprawl.base.contract.diagnosis import some_names
from sprawl.base.contract.loads import BackupRisk, MissingBucket, NodeBackup
from sprawl.base.contract.tiers import Trouble
from sprawl.base.contract.topics import StoreUse
from sprawl.base.runtime import Runtime
from sprawl.base.wire.client import ClientError
from sprawl.broker.internal_topics.common_topic import TopicDependencies
from sprawl.broker.internal_topics.keyed_log import KeyedLog
from sprawl.broker.partitions.manager import PartitionManager
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.replica_reader import ReplicaReader
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.cluster.controller.lifecycle import BrokerLifecycle
from sprawl.cluster.metadata.image import ConfigKind, TopicIdPartition
from sprawl.cluster.metadata.recoveries import last_recovery_id
from sprawl.storage.cleanup.cleaner import CleanerSettings
from sprawl.storage.files.directory_stamps import DirectoryStamps
from sprawl.storage.files.volume import Volume
from sprawl.storage.log.log import Log
from sprawl.storage.manager import LogManager
from sprawl.tiers.audit.auditor import BucketAuditor, store_risk
from sprawl.tiers.backup.backup_age import BackupAges
from sprawl.tiers.bucket.bucket import TierBucket
from sprawl.tiers.bucket.fence import BucketFence
from sprawl.tiers.bucket.former_objects import FormerObjects
from sprawl.tiers.bucket_admin import BucketAdmin
from sprawl.tiers.catalog.catalog import Catalog, SegmentState
from sprawl.tiers.catalog.catalogs import Catalogs
from sprawl.tiers.catalog.condensing import CatalogSnapshotter
from sprawl.tiers.catalog.counters import TierCounters
from sprawl.tiers.catalog.divergence import uploaded_until
from sprawl.tiers.catalog.owned_partitions import OwnedPartitions
from sprawl.tiers.catalog.records import RecordKind, TierRecord
from sprawl.tiers.catalog.segments import LOG, SegmentName, TierSegment, object_name
from sprawl.tiers.catalog.topic import TierTopic
from sprawl.tiers.cleanup.deleted_topics import DeletedTopics
from sprawl.tiers.cleanup.trash_keeper import TrashKeeper
from sprawl.tiers.diskless.partitions import BrokerStanding, DisklessPartitions, JournalNames
from sprawl.tiers.diskless.writer import JOURNAL_POLICY, JournalLimits
from sprawl.tiers.journal_catalog import JournalCatalog
from sprawl.tiers.objects.directory import Directory
from sprawl.tiers.objects.errors import BucketTaken, ForeignBucket, NoSuchBucket, StoreError
from sprawl.tiers.objects.marker import MARKER
from sprawl.tiers.objects.opening import OpenStore, open_store
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.objects.urls import BadUrl
from sprawl.tiers.read.cache import ChunkCache
from sprawl.tiers.read.fetching import TierFetching
from sprawl.tiers.read.hot_segments import HotSegmentCache, HotSegments
from sprawl.tiers.read.reading import ReadTimeouts, SequentialReads, TieredRecords
from sprawl.tiers.region.second_region import SecondRegion
from sprawl.tiers.resumption import TierResumer
from sprawl.tiers.upload.archiver import ArchiverDependencies
from sprawl.tiers.upload.archivers import Archivers
from sprawl.tiers.upload.backups import Backups, BucketContents, FirstRegionContents, GroupRecords, ShareStarts
from sprawl.tiers.upload.compacted_replicas import CompactedReplicas
from sprawl.tiers.upload.compacting import TierCompaction
from sprawl.tiers.upload.gap_repair import GapRepair
from sprawl.tiers.upload.replica_ranges import ReplicaRanges
from sprawl.tiers.upload.segment_repair import DamagedSegments, TierSegmentRepair, WriteEvent
from sprawl.tiers.upload.uploads import Uploads
from sprawl_protocol.errors import ApiError, ErrorCode

log = logging.getLogger(__name__)

_LAST_BACKUP_SECONDS: Final = 2.0
_MIN_BACKUP_SECONDS: Final = 0.25
_LOST_MARKER_SECONDS: Final = 86_400.0
_MONTH_SECONDS: Final = 30 * 86_400
_HOT_SEGMENT_SHARE: Final = 0.5
"""Share of the cache for segments that are read often. The rest is for chunks that were read last."""


async def open_tier(config: BrokerConfig, runtime: Runtime, opener: OpenStore | None) -> ObjectStore:
    """Opens the first region's store, and sends no request. `opener` replaces `open_store`. Raises `ConfigError`."""
    if config.sprawl_tier_url:
        return await _open_store("sprawl.tier.url", config.sprawl_tier_url, runtime, opener)
    if config.seeds:
        raise ConfigError("sprawl.tier.url", "", "use a URL that all brokers of the cluster can reach.")
    return ObjectStore(Directory(f"{config.data_dir}/tier", runtime), runtime)


async def _open_store(setting: str, url: str, runtime: Runtime, opener: OpenStore | None) -> ObjectStore:
    try:
        return await (opener or open_store)(url, runtime)
    except (BadUrl, StoreError) as problem:
        raise ConfigError(setting, url, str(problem)) from problem


class TierService:
    def __init__(
        self,
        config: BrokerConfig,
        identity: Identity,
        runtime: Runtime,
        store: ObjectStore,
        stamps: DirectoryStamps,
        volume: Volume,
        dependencies: TopicDependencies,
        partitions: Callable[[], PartitionManager],
        current_config: Callable[[], BrokerConfig],
        records: Callable[[], KeyedLog],
        group_records: GroupRecords,
        share_starts: ShareStarts,
        record_event: WriteEvent,
        holds_lease: Callable[[], bool],
        unwritten: Callable[[Log], int | None],
        calls: NodeCalls,
    ) -> None:
        """Builds the cloud tier's components.

        `records` gives the leaders of the tier's topic access to it, once partitions are open.

        `group_records` and `share_starts` return the state of this broker's coordinators for the backup. `record_event`
        writes an event about a segment in the bucket. `holds_lease`: see `Replica`. `unwritten`: see
        `RetentionLimits`.
        """
        self._config = config
        self._identity = identity
        self._runtime = runtime
        self._volume = volume
        self._quorum = quorum = dependencies.quorum
        self._partitions = partitions
        self._current_config = current_config
        self.counters = TierCounters()
        self.catalogs = Catalogs()
        self._topic = TierTopic(dependencies, self.catalogs, holds_lease)
        self._owned_partitions = OwnedPartitions(quorum, self._topic, self.catalogs, runtime.clock)
        self._contents = FirstRegionContents(self.catalogs, lambda: self.fence.segment_tag)
        self._readers = SequentialReads()
        self._store = store
        self._stamps = stamps if config.sprawl_tier_url and not config.sprawl_diskless_node else None
        self.fence = BucketFence(store, quorum, calls, self._stamps, runtime)
        self._calls = calls
        self.auditor: BucketAuditor | None = None
        """None while the store is not usable."""
        self.buckets: dict[str, TierBucket] = {}
        """The buckets by configured URL. The first region's is added once its store has been usable."""
        self._trash_keeper: TrashKeeper | None = None
        self._cache: ChunkCache | None = None
        self._fetching: TierFetching | None = None
        self._hot_segment_cache: HotSegmentCache | None = None
        self.second_region: SecondRegion | None = None
        if config.sprawl_tier_replica_url:
            self.second_region = SecondRegion(config, runtime, self.catalogs, self._owned_partitions)
        self._records = records
        self._group_records = group_records
        self._share_starts = share_starts
        self.record_event = record_event
        self._holds_lease = holds_lease
        self._unwritten = unwritten
        self.compacted_replicas = CompactedReplicas(calls, lambda: quorum.image, partitions)
        self.replica_ranges = ReplicaRanges(calls, lambda: quorum.image, partitions)
        self.resumer = TierResumer(
            identity.node_id, runtime, partitions, self._topic, self.catalogs, self.fence, self.remote_log
        )
        self._gap_repair: GapRepair | None = None
        self.damages = DamagedSegments()
        self._replica_reader = ReplicaReader(identity.node_id, dependencies.peers, lambda: quorum.image)
        self.diskless: DisklessPartitions | None = None
        """Leads the diskless partitions of this broker; None if it leads none."""
        self._first_backups: Backups | None = None
        """Writes the backup in the first region; None while the store is not usable."""
        self._archivers: Archivers | None = None
        age_ms, poll_ms = config.sprawl_tier_backup_age_ms, config.remote_log_manager_task_interval_ms
        self._ages = BackupAges(
            partitions,
            self.catalogs,
            runtime.clock,
            poll_ms / 1000,
            None if age_ms < 0 else age_ms / 1000,
            lambda: self.fence.segment_tag,
        )
        self.former: dict[str, FormerObjects] = {}
        """The objects of a former cluster, by the URL of each region's store."""
        self.admin: BucketAdmin | None = None
        """None before `start`."""
        self._started = 0.0

    async def start(self, opener: OpenStore | None = None) -> None:
        """Starts the tier without contacting the store.

        Call it before partitions open. Raises `ConfigError`, `OSError`.

        `opener` replaces `open_store`.
        """
        config, runtime = self._config, self._runtime
        self._cache = ChunkCache(runtime, self._volume, f"{config.data_dir}/tier-cache", config.sprawl_tier_cache_bytes)
        await self._cache.start()
        self._fetching = TierFetching(self._store, self._cache, runtime, self.counters, self._on_damage)
        hot_segments = HotSegments(int(config.sprawl_tier_cache_bytes * _HOT_SEGMENT_SHARE))
        self._hot_segment_cache = HotSegmentCache(
            hot_segments, self._fetching, self._cache, runtime.clock.monotonic, self.counters
        )
        if self.second_region is not None:
            second = await _open_store("sprawl.tier.replica.url", config.sprawl_tier_replica_url, runtime, opener)
            fence = BucketFence(second, self._quorum, self._calls, self._stamps, runtime, self.fence)
            bucket = self._bucket(second, self.second_region.counters, fence, lambda: 0)  # no trash in this region
            self.buckets[config.sprawl_tier_replica_url] = bucket
            self.second_region.open(self._store, bucket, self._backups)
        fences = [self.fence] if self.second_region is None else [self.fence, self.second_region.fence]
        self.admin = BucketAdmin(fences, self._quorum, self._calls, runtime, self.catalogs, self.replica_ranges)
        self._quorum.subscribe(lambda before, after: self._topic.image_changed())
        self._started = runtime.clock.monotonic()

    @property
    def usable(self) -> bool:
        return self.fence.usable

    @property
    def is_loading(self) -> bool:
        return self._topic.is_loading

    def lead_diskless(
        self, lifecycle: BrokerLifecycle, logs: LogManager, partitions: PartitionManager, others: JournalNames | None
    ) -> None:
        """Starts leading diskless partitions.

        Call it after `start` and registration. For `others`, see `DisklessPartitions`.
        """
        config = self._config
        catalog = JournalCatalog(
            self._identity.node_id, self._topic, self.catalogs, self._runtime, self.remote_log, self.fence.opened
        )
        self.diskless = DisklessPartitions(
            BrokerStanding(
                self._identity.node_id,
                lambda: lifecycle.epoch,
                lambda: lifecycle.has_session_lease,
                lifecycle.until_session_lease,
            ),
            self._runtime,
            logs,
            partitions,
            self._store.channel(JOURNAL_POLICY),
            catalog,
            lambda: self._quorum.image,
            self.remote_log,
            JournalLimits.of(config),
            config.sprawl_tier_delete_grace_ms / 1000,
            config.sprawl_tier_orphan_grace_ms / 1000,
            self._former_in(self._store),
            self.fence,
            others,
        )

    def store_use(self) -> StoreUse:
        """Returns the diskless journal's backlog, and the monthly store requests at the current rate."""
        writer = None if self.diskless is None else self.diskless.writer
        scale_to_month = _MONTH_SECONDS / max(self._runtime.clock.monotonic() - self._started, 1.0)
        return StoreUse(
            unstored_bytes=0 if writer is None else writer.unstored_bytes,
            waiting_ms=0 if writer is None else round(writer.waiting_seconds * 1000),
            journal_objects=0 if writer is None else writer.kept,
            writes_per_month=round(self._store.requests.writes * scale_to_month),
            reads_per_month=round(self._store.requests.reads * scale_to_month),
        )

    def remote_log(self, topic_id: UUID, partition: int) -> TieredRecords:
        assert self._fetching is not None, "started"
        return TieredRecords(
            (topic_id, partition),
            self.catalogs,
            self._fetching,
            self._readers,
            self._timeouts,
            self._is_in_bucket,
            lambda: self._topic.has_loaded(topic_id, partition),
        )

    def _timeouts(self) -> ReadTimeouts:
        config = self._current_config()
        return ReadTimeouts(
            config.remote_fetch_max_wait_ms / 1000, config.remote_list_offsets_request_timeout_ms / 1000
        )

    @property
    def backup_age(self) -> float:
        """Seconds since this broker's sections of the backup were last up to date; -1 if there is no backup."""
        return self.counters.backup_age(self._runtime.clock.monotonic()) if self.usable else -1.0

    @property
    def backup(self) -> NodeBackup:
        backup, problem = self._ages.of_node(self.backup_age), self.fence.problem
        if isinstance(problem, ForeignBucket | NoSuchBucket):
            missing = MissingBucket(self._identity.node_id, problem.what, problem.do, isinstance(problem, BucketTaken))
            return replace(
                backup, unknown="it has no backup, because it cannot use the cluster's bucket", no_bucket=missing
            )
        return backup

    @property
    def report(self) -> NodeBackup:
        """Returns `backup` together with the risks and the usage that this broker has observed in the bucket."""
        now, auditor = self._runtime.clock.monotonic(), self.auditor
        problem = self.fence.problem
        risks = [store_risk(problem)] if problem else [] if auditor is None else [*auditor.risks]
        if self._gap_repair is not None:
            risks += self._gap_repair.risks
        if self._archivers is not None:
            risks += self._archivers.risks
        if unrepairable := self.damages.unrepairable():
            cause = f"the repair from replicas has failed: {some_names([damage.reason for damage in unrepairable])}"
            risks.append(BackupRisk(cause, Trouble.CHECKSUM.next_step(self._store.description)))
        if now - self.fence.marker_lost_at < _LOST_MARKER_SECONDS:
            cause = f"another program has deleted {MARKER}, and the cluster has written it again"
            risks.append(BackupRisk(cause, "stop the lifecycle rule or program that deletes objects under this prefix"))
        return replace(
            self.backup,
            rehearsed_seconds=None if auditor is None or auditor.passed_at is None else now - auditor.passed_at,
            problems=tuple(map(str, risks)),
            risks=tuple(risks),
            usage=None if auditor is None else auditor.usage,
            trash_bytes=None if self._trash_keeper is None else self._trash_keeper.bytes_by_topic,
            cache_bytes=None if self._cache is None else dict(self._cache.bytes_by_topic),
        )

    @property
    def cached_bytes(self) -> int:
        return 0 if self._cache is None else self._cache.disk_bytes

    async def record_trim(self, partition: Partition) -> None:
        """Durably records a trim, so that its records skip the trash under every later leader.

        Raises `ApiError`, `TimeoutError`.
        """
        if not self._topic.is_writable:  # nothing was uploaded
            return
        key, offset = (partition.topic_id, partition.index), partition.trimmed_until
        tail = self.catalogs[key].tail
        if offset <= tail.log_start or not (partition.config.remote_storage_enable or tail.log_start < tail.tiered):
            return
        partition.replica.reject_unless_leading()
        node_id, epoch = self._identity.node_id, partition.leader_epoch
        try:
            rejection = await self._topic.write(
                TierRecord.now(self._runtime, node_id, RecordKind.START, key, epoch, offset=offset)
            )
        except (ApiError, ClientError) as problem:
            raise ApiError(
                ErrorCode.REQUEST_TIMED_OUT, f"{partition}: cannot record the trim in the tier: {problem}"
            ) from None
        if rejection is not None:
            raise ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"{partition}: {rejection}")

    async def forget_cached(self, topic_id: UUID) -> None:
        if self._cache is not None:
            await self._cache.drop_topic(topic_id)

    async def erase_records(self, name: SegmentName, offsets: Set[int]) -> None:
        """Replaces a segment of a led partition with one that lacks these records. Raises `ApiError`."""
        archiver = None if self._archivers is None else self._archivers.of(name.key)
        if archiver is None:
            raise ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, "the partition has a new leader, or no usable bucket")
        await archiver.erase(name, offsets)

    def uploading(self, key: TopicIdPartition) -> set[str]:
        """Returns the object keys of a partition's uploads in progress."""
        started = (entry for entry in self.catalogs[key].unfinished if entry.state is SegmentState.COPY_STARTED)
        return {object_name(*key, entry.segment) + LOG for entry in started}

    def _led_partitions(self) -> list[TopicIdPartition]:
        return [(partition.topic_id, partition.index) for partition in self._partitions() if partition.leading]

    def _on_damage(self, key: TopicIdPartition, segment: TierSegment, reason: str) -> None:
        """Records damage if this broker leads the partition, because its leader repairs it."""
        if (
            self.usable
            and key in self._led_partitions()
            and self.damages.add(key, segment.id, segment.base_offset, reason)
        ):
            log.error("%s-%d, offsets %d to %d in the tier: %s", *key, segment.base_offset, segment.end_offset, reason)

    def tiered_until(self, log: Log) -> int:
        """Returns the offset up to which the bucket has the records of this log; -1 if it has none or is not usable."""
        catalog = self.catalogs[(log.topic_id, log.partition)]
        return uploaded_until(catalog, log) if self._is_in_bucket(catalog) else -1

    def _is_in_bucket(self, catalog: Catalog) -> bool:
        """Returns True if a replica may rely on the catalog's segments instead of its disk."""
        return self.usable and not catalog.is_abandoned(self.fence.segment_tag)

    async def run(self) -> None:
        """Runs the tier's background tasks, until the broker stops."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._topic.run())
            tasks.create_task(self._ages.run())
            tasks.create_task(self.compacted_replicas.run(lambda: self._current_config().log_cleaner_backoff_ms / 1000))
            tasks.create_task(self._snapshotter().run())
            if self.diskless is not None:
                tasks.create_task(self.diskless.run())
            await self.fence.run(self._work)

    async def _work(self) -> None:
        """Runs the tasks that need the store. The fence cancels them when the store becomes unusable."""
        config = self._config
        bucket = self._bucket(
            self._store, self.counters, self.fence, lambda: self._current_config().sprawl_tier_trash_ms
        )
        self._trash_keeper = TrashKeeper(
            bucket, lambda: self._quorum.image, self._partitions, config.sprawl_tier_orphan_grace_ms / 1000
        )
        deleted_topics = DeletedTopics(bucket, lambda: self._quorum.image, config.sprawl_tier_orphan_grace_ms)
        self.buckets[config.sprawl_tier_url] = bucket
        self.auditor = BucketAuditor(config, bucket, self._quorum, self._calls, self._led_partitions, self._on_damage)
        self._first_backups = self._backups(bucket, self._contents, self._ages)
        self._archivers = self._build_archivers(bucket)
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._archivers.run())
                tasks.create_task(deleted_topics.run())
                tasks.create_task(self._trash_keeper.run())
                tasks.create_task(self._first_backups.run())
                tasks.create_task(self.auditor.run())
                for former in self.former.values():
                    former.clear_cache()
                    tasks.create_task(former.watch(lambda: self._quorum.leading, self._topic_names, bucket.has))
                if self.diskless is not None:
                    tasks.create_task(self.diskless.sweep())
                if self._cache is not None:
                    tasks.create_task(self._cache.run())
                if self._hot_segment_cache is not None:
                    tasks.create_task(self._hot_segment_cache.run())
                if self.second_region is not None:
                    tasks.create_task(self.second_region.run())
        finally:
            self._first_backups = self._archivers = self._trash_keeper = self._gap_repair = self.auditor = None

    async def back_up_schemas(self) -> None:
        """Backs up new schemas immediately, so that they reach the bucket before diskless records that use them."""
        if self._first_backups is not None and self.diskless is not None:
            await self._first_backups.write_schemas_now()

    async def upload_before_stop(self) -> None:
        """Brings the bucket up to date while this broker still leads, for at most 8 seconds."""
        archivers, backups = self._archivers, self._first_backups
        if archivers is None or backups is None:
            return
        if self._ages.target_seconds is not None:
            await archivers.upload_before_stop()
        try:
            async with asyncio.timeout(_LAST_BACKUP_SECONDS):
                await self._ages.poll()
                self.fence.stamp_soon()
                await backups.last_round()
        except TimeoutError as problem:
            log.warning("stopping without a final backup of metadata and offsets: %r", problem)

    async def stop(self) -> None:
        if self._fetching is not None:
            await self._fetching.stop()
        if self.second_region is not None:
            await self.second_region.close()

    def _snapshotter(self) -> CatalogSnapshotter:
        interval = self._config.log_retention_check_interval_ms / 1000
        return CatalogSnapshotter(
            self._owned_partitions, self._topic, self.catalogs, self._records(), self._runtime, interval
        )

    def _bucket(
        self, store: ObjectStore, counters: TierCounters, fence: BucketFence, trash_ms: Callable[[], int]
    ) -> TierBucket:
        identity, grace_ms = self._identity, self._config.sprawl_tier_delete_grace_ms
        return TierBucket(
            identity.cluster_id,
            identity.node_id,
            store,
            self._topic,
            self.catalogs,
            self._runtime,
            counters,
            grace_ms,
            self._former_in(store),
            fence,
            trash_ms,
        )

    def _former_in(self, store: ObjectStore) -> FormerObjects:
        former = FormerObjects(store, self._store, lambda: last_recovery_id(self._quorum.image))
        return self.former.setdefault(store.url, former)

    def _topic_names(self) -> dict[UUID, str]:
        return {topic.id: name for name, topic in self._quorum.image.topics.items()}

    def _build_archivers(self, bucket: TierBucket) -> Archivers:
        assert self._fetching is not None, "started"
        config, uploads = self._config, Uploads(bucket, self._describe_topic)
        repair = TierSegmentRepair(
            self.damages,
            uploads,
            bucket,
            self._fetching,
            self._replica_reader,
            lambda kind, subject, reason, **details: self.record_event(kind, subject, reason, **details),
        )
        self._gap_repair = GapRepair(
            bucket,
            uploads,
            repair,
            self.replica_ranges,
            self._replica_reader,
            lambda: self._quorum.image,
            self.record_event,
        )
        dependencies = ArchiverDependencies(
            bucket,
            uploads,
            repair,
            self._gap_repair,
            TierCompaction(
                lambda: CleanerSettings.of(self._current_config()),
                bucket.store,
                uploads,
                self._runtime,
                self._unwritten,
                self.compacted_replicas.until,
            ),
            asyncio.Semaphore(config.sprawl_tier_uploads_max),
            config.log_retention_check_interval_ms / 1000,
            config.sprawl_tier_upload_timeout_ms / 1000,
            self._ages,
            self._unwritten,
            self._config.sprawl_tier_page_segments,
        )
        return Archivers(self._partitions, dependencies, config.remote_log_manager_task_interval_ms / 1000)

    def _backups(self, bucket: TierBucket, contents: BucketContents, ages: BackupAges | None = None) -> Backups:
        interval = self._config.sprawl_tier_backup_interval_ms / 1000
        if self._ages.target_seconds is not None:
            interval = min(interval, max(self._ages.target_seconds / 4, _MIN_BACKUP_SECONDS))
        return Backups(
            bucket,
            self._owned_partitions,
            contents,
            self._quorum,
            self._partitions,
            self._group_records,
            self._share_starts,
            interval,
            self._holds_lease,
            ages,
        )

    def _describe_topic(self, topic_id: UUID) -> tuple[int, Mapping[str, str]]:
        image = self._quorum.image
        topic = image.topics_by_id.get(topic_id)
        return (0, {}) if topic is None else (len(topic.partitions), image.config(ConfigKind.TOPIC, topic.name))
