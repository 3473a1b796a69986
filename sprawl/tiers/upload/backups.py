"""Keeps the cluster's backup in a bucket up to date. Each broker writes its sections when their content has changed.

A writer replaces a section only if its own epoch is not older, and the section is unchanged since it last saw it. So a
deposed leader cannot overwrite its successor's section. Each round begins with the checks of `bucket/fence.py`, and
errors are retried in the next round.
"""

from __future__ import annotations

import asyncio
import logging
import math
from asyncio.tasks import sleep
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import count
from typing import Any, Final, Protocol
from uuid import UUID

from crc32c import crc32c

from sprawl.broker.partitions.manager import PartitionManager
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.share.partition_state import SharePartitionKey
from sprawl.cluster.controller.wanted_replicas import former_replicas_of
from sprawl.cluster.metadata.capabilities import Capability, brokers_without
from sprawl.cluster.metadata.cluster_state import RESTORED_SETTINGS, lost_names, schema_id_floor, verbatim_records
from sprawl.cluster.metadata.image import (
    METADATA_TOPIC,
    SCHEMAS_TOPIC,
    ConfigKind,
    MetadataImage,
    TopicIdPartition,
    TopicImage,
)
from sprawl.cluster.metadata.kept_settings import cluster_defaults
from sprawl.cluster.metadata.records import encode
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl.tiers.backup.backup import (
    BACKUP,
    CLUSTER,
    GROUPS,
    NODE,
    SCHEMAS,
    SHARES,
    TIER,
    TOPIC_ID,
    BackedPartition,
    BackedSegment,
    BackedTopic,
    BadBackup,
    ClusterBody,
    Completeness,
    FutureBackup,
    GroupsBody,
    LogExtent,
    NodeBody,
    SchemasBody,
    Section,
    SharesBody,
    TierBody,
    section_key,
)
from sprawl.tiers.backup.backup_age import BackupAges
from sprawl.tiers.backup.backup_history import HISTORY, SectionHistory, values_in
from sprawl.tiers.backup.backup_reading import history_of
from sprawl.tiers.bucket.bucket import TierBucket
from sprawl.tiers.catalog.catalog import Entry
from sprawl.tiers.catalog.catalogs import Catalogs
from sprawl.tiers.catalog.owned_partitions import OwnedPartitions
from sprawl.tiers.objects.contract import UNREADABLE_ETAG
from sprawl.tiers.objects.errors import (
    Corrupt,
    NotFound,
    PreconditionFailed,
    StoreError,
    StoreUnavailable,
)
from sprawl.tiers.objects.streaming import list_all
from sprawl.tiers.restore.restore import OFFSETS_TOPIC, SHARES_TOPIC
from sprawl_protocol.errors import ApiError

log = logging.getLogger(__name__)

GroupRecords = Callable[[], Iterable[tuple[int, int, tuple[object, ...], Callable[[], list[tuple[bytes, bytes]]]]]]
"""Yields, for each `__consumer_offsets` partition that this broker leads: its index, its leader epoch, values for
change detection, and a function that returns its records."""
ShareStarts = Callable[[], Iterable[tuple[int, int, Mapping[SharePartitionKey, int]]]]
"""Yields, for each `__share_group_state` partition that this broker leads: its index, its leader epoch, and the start
offsets of its share partitions."""
_METADATA_DELAY_SECONDS: Final = 1.0
"""Time until new topics, added partitions and changed settings are in the backup."""
_METADATA_COOLDOWN_SECONDS: Final = 3.0
"""Delay before further changes are backed up, because a long topic list is slow to write."""
_COMPLETENESS_RENEWAL_MS: Final = 60_000
"""Interval at which an idle broker renews its `Completeness`."""
_READ_BYTES: Final = 256 * 1024
_SYNC_SCHEMAS_TIMEOUT_SECONDS: Final = 3.0
"""Longest time for which a registration waits for the backup."""
_SYNC_SCHEMAS_MAX_BYTES: Final = 1024 * 1024
"""With more schemas, registrations do not wait, because each would write all of them."""


@dataclass(frozen=True, slots=True)
class _StoredSection:
    """A section in the bucket that this broker wrote last, or is allowed to replace."""

    etag: str | None
    """None: the bucket has no such section."""
    epoch: int
    history: SectionHistory = field(default_factory=SectionHistory)
    crc32c: int | None = None
    """The checksum of the body, or None to force a rewrite."""
    inputs: tuple[object, ...] = ()
    time_ms: int = 0


@dataclass(frozen=True, slots=True)
class _PendingSection:
    name: str
    epoch: int
    body: Callable[[], dict[str, Any]]
    """Builds the section's body. It is called in a thread."""
    inputs: tuple[object, ...] = ()
    """The values from which the body is built. If there are none, changes are detected by the body's checksum."""
    time_ms: int | None = None
    """Time until which the body is known to be complete. None: the present."""
    topic_id: UUID | None = None
    """The topic that the section copies, and to which `epoch` belongs."""

    def is_unchanged_from(self, stored: _StoredSection) -> bool:
        before = stored.inputs
        same = len(before) == len(self.inputs) > 0 and all(map(_same, before, self.inputs, strict=False))
        return same and stored.epoch == self.epoch


def _same(first: object, second: object) -> bool:
    return first == second if isinstance(first, int) else first is second


def _non_topic_state(image: MetadataImage) -> tuple[object, ...]:
    return image.configs, image.security, image.features, image.brokers


def _state_without_commits(node: NodeBody, offsets: TopicImage | None) -> tuple[object, ...]:
    """Returns a section's content without the offsets of `__consumer_offsets`, for change detection.

    Repeated commits advance these offsets constantly, and their backup can wait for a minute.
    """
    offsets_id = None if offsets is None else offsets.id
    extents = [(log.key, log.leader_epoch) if log.key[0] == offsets_id else log for log in node.extents]
    return node.complete, node.renewal_ms, extents


def _has_more_partitions(image: MetadataImage, before: MetadataImage) -> bool:
    if image.topics is before.topics:
        return False
    known = before.topics_by_id
    return any(
        topic.id not in known or len(topic.partitions) > len(known[topic.id].partitions)
        for topic in image.topics.values()
    )


def _version_of(schemas: Partition) -> tuple[int, ...]:
    return schemas.topic_id.int, schemas.leader_epoch, schemas.high_watermark


def _backed_topic(image: MetadataImage, topic: TopicImage) -> BackedTopic:
    return BackedTopic(
        topic.name,
        topic.id,
        tuple(partition.leader_epoch for partition in topic.partitions),
        max(former_replicas_of(image, topic.id), *(len(partition.replicas) for partition in topic.partitions)),
        image.config(ConfigKind.TOPIC, topic.name),
    )


def cluster_body(image: MetadataImage) -> ClusterBody:
    kinds = [kind for kind in RESTORED_SETTINGS if kind is not ConfigKind.TOPIC and image.configs.get(kind)]
    return ClusterBody(
        tuple(_backed_topic(image, topic) for topic in image.topics.values()),
        {int(kind): image.configs[kind] for kind in kinds},
        image.next_producer_id,
        tuple(map(encode, verbatim_records(image))),
        lost_names(image),
        schema_id_floor(image),
        image.offset,
        cluster_defaults(image),
        has_dated_markers=not brokers_without(image, Capability.DATED_MARKERS),
    )


async def _committed_batches(partition: Partition, end: int) -> list[bytes] | None:
    """Reads the committed batches, or returns None if some are still downloading from the tier. Raises `ApiError`."""
    offset, pieces = partition.log.log_start_offset, list[bytes]()
    while offset < end:
        read = await partition.read(offset, _READ_BYTES, end, minimum_one=True)
        if read.next_offset == offset:
            return None
        pieces += map(bytes, read.buffers)
        offset = read.next_offset
        await sleep(0)
    return pieces


class Backups:
    def __init__(
        self,
        bucket: TierBucket,
        owned_partitions: OwnedPartitions,
        contents: BucketContents,
        quorum: MetadataQuorum,
        partitions: Callable[[], PartitionManager],
        groups: GroupRecords,
        shares: ShareStarts,
        interval: float,
        holds_lease: Callable[[], bool],
        ages: BackupAges | None,
    ) -> None:
        """Writes backups every `interval` seconds.

        For `holds_lease`, see `Replica`. `ages` is None for a second region, which receives segments later.
        """
        self._ages = ages
        target = None if ages is None else ages.target_seconds
        self._completeness_renewal_ms = (
            _COMPLETENESS_RENEWAL_MS if target is None else min(_COMPLETENESS_RENEWAL_MS, round(target * 1000) // 4)
        )
        self._is_stopping = False
        self._complete: Completeness | None = None
        """The `Completeness` in this broker's section."""
        self._extents: dict[TopicIdPartition, LogExtent] = {}
        self._last_node: NodeBody | None = None
        self._round_lock = asyncio.Lock()
        self._bucket = bucket
        self._cluster_id = bucket.cluster_id
        self._own_section = f"{NODE}{bucket.node_id}"
        self._store = bucket.store
        self._runtime = bucket.runtime
        self._owned_partitions = owned_partitions
        self._contents = contents
        self._quorum = quorum
        self._partitions = partitions
        self._groups = groups
        self._shares = shares
        self._interval = interval
        self._holds_lease = holds_lease
        self._lease_held_ms = self._runtime.clock.agreed_ms()
        """Time of the last round in which this broker held its lease, so that no new leader could have committed
        records."""
        self._stored: dict[str, _StoredSection] = {}
        self._backed_image: MetadataImage | None = None
        """The last image that required no change to the backup."""
        self._schemas_lock = asyncio.Lock()
        self._writes_schemas_synchronously = True
        """False while the section of the schemas is large, or cannot be written."""

    async def run(self) -> None:
        """Runs backup rounds, until the broker stops."""
        remaining = min(_METADATA_DELAY_SECONDS, self._interval)  # the backup's age is unknown until the first round
        while True:
            delay = _METADATA_DELAY_SECONDS
            while remaining > 0:
                await sleep(min(remaining, delay))
                remaining -= delay
                delay = _METADATA_DELAY_SECONDS
                if remaining > 0 and (self._has_urgent_changes() or self._unsaved_schemas() is not None):
                    await self.round(topics_only=True)
                    delay = _METADATA_COOLDOWN_SECONDS
            await self.round()
            remaining = self._interval * (0.5 + self._runtime.rng.random() / 2)

    def _has_urgent_changes(self) -> bool:
        """Returns True if the backup lacks a topic, a partition or a configuration change.

        These cannot wait for the next round. The bucket may already have a new partition's records, an outdated
        retention would delete records after a restore, and an outdated ACL would admit a user.
        """
        if not self._quorum.leading:
            self._backed_image = None  # the former controller may not have written its last changes
            return False
        seen, image = self._backed_image, self._quorum.image
        if seen is None or _has_more_partitions(image, seen):
            return True
        if not all(map(_same, _non_topic_state(seen), _non_topic_state(image), strict=False)):
            return True
        self._backed_image = image
        return False

    async def round(self, *, topics_only: bool = False) -> None:
        async with self._round_lock:
            await self._round(topics_only=topics_only)

    async def _round(self, *, topics_only: bool) -> None:
        image, started_at = self._quorum.image, self._runtime.clock.monotonic()
        try:
            await self._bucket.confirm()
            existing_keys = await self._list_existing()
            await self._write_schemas_if_readable()
            await self._write_all(existing_keys, topics_only=topics_only)
            self._backed_image = image
            if not topics_only:
                self._bucket.counters.last_backup = started_at
        except (StoreError, BadBackup) as problem:
            self._record_error(problem)

    async def _write_schemas_if_readable(self) -> None:
        """Backs up the schemas. If they are unreadable, the other sections are still written. Raises `StoreError`."""
        try:
            await self._write_schemas()
        except BadBackup as problem:
            self._record_error(problem)

    def _record_error(self, problem: Exception) -> None:
        self._bucket.counters.backup_errors += 1
        log.warning("cannot update the backup in the bucket, retrying: %s", problem)

    async def _write_all(self, existing_keys: Container[str], *, topics_only: bool) -> None:
        """Writes the sections one by one, so that the event loop never waits for all of them.

        A section that cannot be replaced, for example because a newer version wrote it, does not block the others.
        Raises `StoreError`, `BadBackup`.
        """
        first_error: StoreError | BadBackup | None = None
        for pending in self._pending_sections(existing_keys):
            if topics_only and pending.name != CLUSTER:
                break  # the remaining sections wait for the next full round
            try:
                if pending.name == self._own_section:
                    # It has the log end of `_schemas`, and a restore treats a missing schema below that as damage.
                    await self._write_schemas_if_readable()
                await self._write(pending)
            except StoreUnavailable:
                raise
            except (StoreError, BadBackup) as problem:
                first_error = first_error or problem
        if first_error is not None:
            raise first_error

    async def write_schemas_now(self) -> None:
        """Writes new schemas without a wait for the next round, unless that would hold up registrations."""
        if not self._writes_schemas_synchronously:
            return
        try:
            async with asyncio.timeout(_SYNC_SCHEMAS_TIMEOUT_SECONDS):
                await self._bucket.confirm()
                await self._write_schemas()
        except (StoreError, BadBackup, TimeoutError) as problem:
            self._writes_schemas_synchronously = False
            log.warning("new schemas are not in the backup yet, retrying: %s", str(problem) or "the store is slow")

    async def _list_existing(self) -> set[str]:
        """Returns the keys of the sections in the bucket, and schedules a rewrite of any that have disappeared."""
        existing_keys = {listed.key async for listed in list_all(self._store, f"{BACKUP}{self._cluster_id}/")}
        for name in [name for name in self._stored if section_key(self._cluster_id, name) not in existing_keys]:
            del self._stored[name]
        return existing_keys

    # -- pending sections -----------------------------------------------------------------------------------

    def _pending_sections(self, existing_keys: Container[str]) -> Iterator[_PendingSection]:
        image = self._quorum.image
        if self._quorum.leading:
            inputs = (image.topics, image.next_producer_id, *_non_topic_state(image))
            yield _PendingSection(CLUSTER, self._quorum.epoch, lambda: cluster_body(image).to_json(), inputs)
        yield from self._tier_sections()
        written = self._bucket.counters.backups
        if (offsets := image.topics.get(OFFSETS_TOPIC)) is not None:
            yield from self._group_sections(offsets.id, existing_keys)
        if (states := image.topics.get(SHARES_TOPIC)) is not None:
            yield from self._share_sections(states.id, existing_keys)
        broker = image.brokers.get(self._bucket.node_id)
        if (
            broker is not None and broker.active
        ):  # last, because a restore uses only offsets that are older than this section
            if self._holds_lease():
                self._lease_held_ms = self._runtime.clock.agreed_ms()
            node, last = self._node_body(), self._stored.get(self._own_section)
            # Normally a new `Completeness` causes a rewrite before this age, but not while uploads are stuck.
            max_age_ms = self._completeness_renewal_ms + (0 if node.complete is None else self._interval * 1000)
            is_old = last is not None and self._lease_held_ms - last.time_ms >= max_age_ms
            if is_old or self._bucket.counters.backups > written:
                self._renew_own_section()
            elif self._last_node is not None and _state_without_commits(node, offsets) == _state_without_commits(
                self._last_node, offsets
            ):
                node = self._last_node
            self._last_node = node
            yield _PendingSection(self._own_section, broker.epoch, node.to_json, time_ms=self._lease_held_ms)

    def _group_sections(self, topic_id: UUID, existing_keys: Container[str]) -> Iterator[_PendingSection]:
        for index, epoch, state, get_records in self._groups():
            pending = _PendingSection(f"{GROUPS}{index}", epoch, dict, (topic_id.int, *state), topic_id=topic_id)
            if pending.name in self._stored and pending.is_unchanged_from(self._stored[pending.name]):
                yield pending  # its history records the poll
            elif (records := get_records()) or section_key(
                self._cluster_id, pending.name
            ) in existing_keys:  # most have no group
                yield replace(pending, body=GroupsBody(tuple(records)).to_json)

    def _share_sections(self, topic_id: UUID, existing_keys: Container[str]) -> Iterator[_PendingSection]:
        for index, epoch, starts in self._shares():
            name = f"{SHARES}{index}"
            if starts or section_key(self._cluster_id, name) in existing_keys:
                yield _PendingSection(name, epoch, SharesBody(starts).to_json, topic_id=topic_id)

    async def last_round(self) -> None:
        """Runs a final round that records the shutdown, so that a restore need not wait for further writes."""
        self._is_stopping = True
        self._renew_own_section()
        await self.round()

    def _renew_own_section(self) -> None:
        """Forces a rewrite of this broker's section, because a new timestamp shows that its offsets are current."""
        if (last := self._stored.get(self._own_section)) is not None:
            self._stored[self._own_section] = replace(last, crc32c=None)

    def _unsaved_schemas(self) -> Partition | None:
        """Returns the partition of `_schemas` if this broker leads it, and the backup lacks some of its records."""
        partition = self._partitions().find(SCHEMAS_TOPIC, 0)
        if partition is None or not partition.replica.established:
            return None
        last = self._stored.get(SCHEMAS)
        return None if last is not None and last.inputs == _version_of(partition) else partition

    def _tier_sections(self) -> Iterator[_PendingSection]:
        for owned in self._owned_partitions.now():
            if not all(map(self._contents.knows, owned.keys)):
                continue
            versions = sum(map(self._contents.version, owned.keys))
            pending = _PendingSection(f"{TIER}{owned.index}", owned.leader_epoch, dict, (len(owned.keys), versions))
            last = self._stored.get(pending.name)
            if last is None or not pending.is_unchanged_from(last):
                yield replace(pending, body=TierBody(tuple(map(self._backed_partition, sorted(owned.keys)))).to_json)

    def _backed_partition(self, key: TopicIdPartition) -> BackedPartition:
        segments = tuple(BackedSegment(entry.segment, entry.end_offset) for entry in self._contents.in_bucket(key))
        return BackedPartition(key, self._bucket.catalogs[key].leader_epoch, segments)

    def _node_body(self) -> NodeBody:
        """Builds this broker's backup section, with the offsets of the partitions that it leads.

        A partition whose leadership is unconfirmed keeps its last offsets, because it may have no other leader.
        """
        last, self._extents = self._extents, {}
        for partition in self._partitions():
            key, start = (partition.topic_id, partition.index), partition.log.log_start_offset
            if partition.replica.established and partition.topic != METADATA_TOPIC:
                self._extents[key] = LogExtent(key, partition.leader_epoch, start, partition.high_watermark)
            elif partition.replica.in_doubt and key in last:
                self._extents[key] = last[key]
        renewal_ms = 0 if self._is_stopping else self._completeness_renewal_ms + round(2 * self._interval * 1000)
        return NodeBody(tuple(self._extents.values()), self._completeness(), renewal_ms)

    def _completeness(self) -> Completeness | None:
        """Returns the time up to which the bucket has this broker's records, or None if it is unknown.

        The last result is reused until it is outdated, so that an idle broker rarely writes.
        """
        if self._ages is None:
            return None
        clock = self._runtime.clock
        node_backup = self._ages.of_node(self._bucket.counters.backup_age(clock.monotonic()))
        if node_backup.unknown:
            return None
        until_ms = min(self._lease_held_ms, clock.agreed_ms() - math.ceil(node_backup.age_seconds * 1000))
        target_ms = -1 if node_backup.target_seconds is None else round(node_backup.target_seconds * 1000)
        last = self._complete
        if (
            last is None
            or self._is_stopping
            or last.topics != self._ages.covered
            or not 0 <= until_ms - last.until_ms < self._completeness_renewal_ms
        ):
            self._complete = Completeness(until_ms, self._ages.covered, target_ms)
        return self._complete

    # -- writing ----------------------------------------------------------------------------------------------

    async def _write_schemas(self) -> None:
        """Backs up the schemas topic if it has unsaved records. Raises `StoreError`, `BadBackup`."""
        async with self._schemas_lock:
            image, partition = self._quorum.image, self._unsaved_schemas()
            if partition is None or partition.topic_id not in image.topics_by_id:
                return
            topic = _backed_topic(image, image.topics_by_id[partition.topic_id])
            epoch, version = partition.leader_epoch, _version_of(partition)
            try:
                pieces = await _committed_batches(partition, partition.high_watermark)
            except ApiError as problem:
                raise BadBackup(f"{SCHEMAS_TOPIC} cannot be read: {problem}") from problem
            if pieces is None:
                return

            def body() -> dict[str, Any]:
                return SchemasBody(topic, b"".join(pieces)).to_json()

            await self._write(_PendingSection(SCHEMAS, epoch, body, version, topic_id=topic.id))
            self._writes_schemas_synchronously = sum(map(len, pieces)) <= _SYNC_SCHEMAS_MAX_BYTES

    async def _write(self, pending: _PendingSection) -> None:
        """Uploads a section with a conditional write, unless it is unchanged. Raises `StoreError`, `BadBackup`."""
        key, last = section_key(self._cluster_id, pending.name), self._stored.get(pending.name)
        time_ms = self._runtime.clock.agreed_ms() if pending.time_ms is None else pending.time_ms
        if last is not None and pending.is_unchanged_from(last):
            self._stored[pending.name] = replace(last, history=replace(last.history, time_ms=time_ms))
            return
        try:
            if last is None or last.epoch != pending.epoch:
                last = await self._read_replaceable(key, pending)
            packed, history = await self._runtime.in_thread(
                partial(self._pack, pending, time_ms, last.history, self._quorum.image)
            )
            body_checksum = crc32c(packed[packed.index(b"\n") :])
            if last.crc32c == body_checksum:
                self._stored[pending.name] = replace(last, history=history, inputs=pending.inputs)
                return
            info = await self._store.put(key, packed, if_absent=last.etag is None, if_match=last.etag)
        except PreconditionFailed:
            self._stored.pop(pending.name, None)  # the next round reads the other node's section
            log.info("%s in %s: another broker has updated it concurrently", key, self._store.url)
            return
        self._stored[pending.name] = _StoredSection(
            info.etag, pending.epoch, history, body_checksum, pending.inputs, time_ms
        )
        self._bucket.counters.backups += 1

    def _pack(
        self, pending: _PendingSection, time_ms: int, history: SectionHistory, image: MetadataImage
    ) -> tuple[bytes, SectionHistory]:
        """Serializes a section, in a thread. The history keeps formerly led logs for as long as their topics exist."""
        body = pending.body()
        topic_ids = set(map(str, image.topics_by_id)) if pending.name in (self._own_section, CLUSTER) else ()
        history = history.after_poll(
            time_ms, values_in(pending.name, body), lambda key: key.partition("/")[0] in topic_ids
        )
        if history.encoded:
            body[HISTORY] = history.encoded
        if pending.topic_id is not None:
            body[TOPIC_ID] = str(pending.topic_id)
        return Section(pending.name, self._cluster_id, pending.epoch, time_ms, body).pack(), history

    async def _read_replaceable(self, key: str, pending: _PendingSection) -> _StoredSection:
        """Reads the stored section before replacing it. Raises `PreconditionFailed` if it is newer, `StoreError`."""
        etag = UNREADABLE_ETAG
        try:
            etag = (await self._store.head(key)).etag
            section = Section.parse(await self._store.get(key, etag=etag), key)
            if section.epoch > pending.epoch and (pending.topic_id is None or section.is_of(pending.topic_id)):
                raise PreconditionFailed(
                    f"{key} was written in epoch {section.epoch}, but this broker is in epoch {pending.epoch}"
                )
            return _StoredSection(etag, pending.epoch, await self._runtime.in_thread(partial(history_of, section)))
        except NotFound:
            await self._bucket.fence.verify()  # a section would make a wrong store look like the cluster's bucket
            return _StoredSection(None, pending.epoch)
        except FutureBackup:
            raise
        except (BadBackup, Corrupt) as problem:
            log.error("%s is damaged; replacing it: %s", key, problem)
            return _StoredSection(etag, pending.epoch)


class BucketContents(Protocol):
    """The segments that the backup may list. In the second region, only those already copied (`region/mirror.py`)."""

    def knows(self, key: TopicIdPartition) -> bool:
        """Returns True once the bucket's contents are known for that partition."""
        ...

    def version(self, key: TopicIdPartition) -> int:
        """Returns a number that rises above all other partitions' versions whenever `in_bucket` may have changed."""
        ...

    def in_bucket(self, key: TopicIdPartition) -> list[Entry]:
        """Returns readable segments, in the order of their offsets."""
        ...


class FirstRegionContents:
    def __init__(self, catalogs: Catalogs, segment_tag: Callable[[], str]) -> None:
        self._catalogs = catalogs
        self._segment_tag = segment_tag
        self._versions: dict[TopicIdPartition, int] = {}
        self._changes = count(1)
        catalogs.subscribe(self._record_change)

    def knows(self, key: TopicIdPartition) -> bool:
        return True

    def version(self, key: TopicIdPartition) -> int:
        return self._versions.get(key, 0)

    def in_bucket(self, key: TopicIdPartition) -> list[Entry]:
        catalog = self._catalogs[key]
        return [] if catalog.is_abandoned(self._segment_tag()) else catalog.chain

    def _record_change(self, key: TopicIdPartition) -> None:
        if key in self._catalogs:
            self._versions[key] = next(self._changes)
        else:
            self._versions.pop(key, None)
