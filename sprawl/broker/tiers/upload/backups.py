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
from collections.abc import Callable, Container, Iterable, Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import count
from typing import Any, Final, Protocol
from uuid import UUID

from crc32c import crc32c

from sprawl.base.objects.errors import (
    Corrupt,
    NotFound,
    PreconditionFailed,
    StoreError,
    StoreUnavailable,
)
from sprawl.base.objects.streaming import list_all
from sprawl.broker.partitions.manager import PartitionManager
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.tiers.backup.backup import (
    BACKUP,
    CLUSTER,
    GROUPS,
    NODE,
    SCHEMAS,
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
    TierBody,
    section_key,
)
from sprawl.broker.tiers.backup.backup_age import BackupAges
from sprawl.broker.tiers.backup.backup_history import HISTORY, SectionHistory, values_in
from sprawl.broker.tiers.backup.backup_reading import history_of
from sprawl.broker.tiers.bucket.bucket import TierBucket
from sprawl.broker.tiers.catalog.catalog import Entry
from sprawl.broker.tiers.catalog.catalogs import Catalogs
from sprawl.broker.tiers.catalog.owned_partitions import OwnedPartitions
from sprawl.broker.tiers.restore.restore import OFFSETS_TOPIC
from sprawl.cluster.controller.wanted_replicas import former_replicas_of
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
from sprawl_protocol.errors import ApiError

log = logging.getLogger("sprawl.tiers.backups")

GroupRecords = Callable[[], Iterable[tuple[int, int, tuple[object, ...], Callable[[], list[tuple[bytes, bytes]]]]]]
"""For each led partition of `__consumer_offsets`: number, leader epoch, `_Due.made_of`, and a getter of its records."""
_SOON_SECONDS: Final = 1.0
"""Time until new topics, added partitions and changed settings are in the backup."""
_SOON_AGAIN_SECONDS: Final = 3.0
"""Delay before further changes are backed up, because a long topic list is slow to write."""
_STATEMENT_MS: Final = 60_000
"""Interval at which an idle broker renews its `Completeness`."""
_READ_BYTES: Final = 256 * 1024
_SCHEMAS_NOW_SECONDS: Final = 3.0
"""Longest time for which a registration waits for the backup."""
_SCHEMAS_NOW_BYTES: Final = 1024 * 1024
"""With more schemas, registrations do not wait, because each would write all of them."""


@dataclass(frozen=True, slots=True)
class _Put:
    """The section that this node put last, or may replace."""

    etag: str | None
    """None: the bucket has no such section."""
    epoch: int
    history: SectionHistory = field(default_factory=SectionHistory)
    crc32c: int | None = None
    """Checksum of its body. None: it must be put again."""
    made_of: tuple[object, ...] = ()
    time_ms: int = 0


@dataclass(frozen=True, slots=True)
class _Due:
    name: str
    epoch: int
    body: Callable[[], dict[str, Any]]
    """Makes its body, in a thread."""
    made_of: tuple[object, ...] = ()
    """The body is unchanged if all of these are. Empty: only the body itself shows a change."""
    time_ms: int | None = None
    """Time until which the body is known to be complete. None: the present."""
    topic_id: UUID | None = None
    """The topic that the section copies, and to which `epoch` belongs."""

    def is_as(self, put: _Put) -> bool:
        before = put.made_of
        same = len(before) == len(self.made_of) > 0 and all(map(_same, before, self.made_of))
        return same and put.epoch == self.epoch


def _same(first: object, second: object) -> bool:
    return first == second if isinstance(first, int) else first is second


def _besides_topics(image: MetadataImage) -> tuple[object, ...]:
    return image.configs, image.security, image.features, image.brokers


def _besides_commits(node: NodeBody, offsets: TopicImage | None) -> tuple[object, ...]:
    """Leaves out the extents of `__consumer_offsets`, which repeated commits move. They can wait for a minute."""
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
        interval: float,
        holds_lease: Callable[[], bool],
        ages: BackupAges | None,
    ) -> None:
        """Writes backups every `interval` seconds.

        For `holds_lease`, see `Replica`. `ages` is None for a second region, which receives segments later.
        """
        self._ages = ages
        target = None if ages is None else ages.target_seconds
        self._statement_ms = _STATEMENT_MS if target is None else min(_STATEMENT_MS, round(target * 1000) // 4)
        self._is_stopping = False
        self._complete: Completeness | None = None
        """The statement in this node's section."""
        self._extents: dict[TopicIdPartition, LogExtent] = {}
        self._last_node: NodeBody | None = None
        self._in_round = asyncio.Lock()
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
        self._interval = interval
        self._holds_lease = holds_lease
        self._sure_ms = self._runtime.clock.agreed_ms()
        """Time of the last round in which no successor could have committed records without this node."""
        self._put: dict[str, _Put] = {}
        self._seen: MetadataImage | None = None
        """The last image that required no change to the backup."""
        self._writing_schemas = asyncio.Lock()
        self._schemas_are_quick = True
        """False while the section of the schemas is large, or cannot be written."""

    async def run(self) -> None:
        """Runs backup rounds, until the broker stops."""
        left = min(_SOON_SECONDS, self._interval)  # the backup's age is unknown until the first round
        while True:
            pause = _SOON_SECONDS
            while left > 0:
                await sleep(min(left, pause))
                left -= pause
                pause = _SOON_SECONDS
                if left > 0 and (self._has_news() or self._unsaved_schemas() is not None):
                    await self.round(topics_only=True)
                    pause = _SOON_AGAIN_SECONDS
            await self.round()
            left = self._interval * (0.5 + self._runtime.rng.random() / 2)

    def _has_news(self) -> bool:
        """Returns True if a restore would lack a topic or a partition, although the bucket may have its records. Also
        if it would have former settings: a shorter retention would delete records, and a former ACL admit a user."""
        if not self._quorum.leading:
            self._seen = None  # the former controller may not have written its last changes
            return False
        seen, image = self._seen, self._quorum.image
        if seen is None or _has_more_partitions(image, seen):
            return True
        if not all(map(_same, _besides_topics(seen), _besides_topics(image))):
            return True
        self._seen = image
        return False

    async def round(self, *, topics_only: bool = False) -> None:
        async with self._in_round:
            await self._round(topics_only=topics_only)

    async def _round(self, *, topics_only: bool) -> None:
        image, began = self._quorum.image, self._runtime.clock.monotonic()
        try:
            await self._bucket.confirm()
            there = await self._list_existing()
            try:
                await self._write_schemas()
            except BadBackup as problem:  # does not block the other sections
                self._record_error(problem)
            await self._write_all(there, topics_only=topics_only)
            self._seen = image
            if not topics_only:
                self._bucket.counters.last_backup = began
        except (StoreError, BadBackup) as problem:
            self._record_error(problem)

    def _record_error(self, problem: Exception) -> None:
        self._bucket.counters.backup_errors += 1
        log.warning("cannot update the backup in the bucket, retrying: %s", problem)

    async def _write_all(self, there: Container[str], *, topics_only: bool) -> None:
        """Writes the sections one by one, so that the event loop never waits for all of them.

        A section that cannot be replaced, for example because a newer version wrote it, does not block the others.
        Raises `StoreError`, `BadBackup`.
        """
        failed: StoreError | BadBackup | None = None
        for due in self._due(there):
            if topics_only and due.name != CLUSTER:
                break  # the others follow it, and wait for their time
            try:
                await self._write(due)
            except StoreUnavailable:
                raise
            except (StoreError, BadBackup) as problem:
                failed = failed or problem
        if failed is not None:
            raise failed

    async def write_schemas_now(self) -> None:
        """Writes new schemas without a wait for the next round, unless that would hold up registrations."""
        if not self._schemas_are_quick:
            return
        try:
            async with asyncio.timeout(_SCHEMAS_NOW_SECONDS):
                await self._bucket.confirm()
                await self._write_schemas()
        except (StoreError, BadBackup, TimeoutError) as problem:
            self._schemas_are_quick = False
            log.warning("new schemas are not in the backup yet, retrying: %s", str(problem) or "the store is slow")

    async def _list_existing(self) -> set[str]:
        """Returns the names of the sections there. A section that is missing will be put again."""
        there = {listed.key async for listed in list_all(self._store, f"{BACKUP}{self._cluster_id}/")}
        for name in [name for name in self._put if section_key(self._cluster_id, name) not in there]:
            del self._put[name]
        return there

    # -- what there is to write -----------------------------------------------------------------------------

    def _due(self, there: Container[str]) -> Iterator[_Due]:
        image = self._quorum.image
        if self._quorum.leading:
            made_of = (image.topics, image.next_producer_id, *_besides_topics(image))
            yield _Due(CLUSTER, self._quorum.epoch, lambda: cluster_body(image).to_json(), made_of)
        yield from self._tier()
        written = self._bucket.counters.backups
        if (offsets := image.topics.get(OFFSETS_TOPIC)) is not None:
            yield from self._groups_due(offsets.id, there)
        me = image.brokers.get(self._bucket.node_id)
        if me is not None and me.active:  # last, because a restore uses only offsets that are older than this section
            if self._holds_lease():
                self._sure_ms = self._runtime.clock.agreed_ms()
            node, last = self._node(), self._put.get(self._own_section)
            # A new statement normally comes first, but not while uploads are stuck.
            max_age_ms = self._statement_ms + (0 if node.complete is None else self._interval * 1000)
            is_old = last is not None and self._sure_ms - last.time_ms >= max_age_ms
            if is_old or self._bucket.counters.backups > written:
                self._renew_own_section()
            elif self._last_node is not None and _besides_commits(node, offsets) == _besides_commits(
                self._last_node, offsets
            ):
                node = self._last_node
            self._last_node = node
            yield _Due(self._own_section, me.epoch, node.to_json, time_ms=self._sure_ms)

    def _groups_due(self, topic_id: UUID, there: Container[str]) -> Iterator[_Due]:
        for index, epoch, state, get_records in self._groups():
            due = _Due(f"{GROUPS}{index}", epoch, dict, (topic_id.int, *state), topic_id=topic_id)
            if due.name in self._put and due.is_as(self._put[due.name]):
                yield due  # its history records the poll
            elif (records := get_records()) or section_key(self._cluster_id, due.name) in there:  # most have no group
                yield replace(due, body=GroupsBody(tuple(records)).to_json)

    async def last_round(self) -> None:
        """Also records the shutdown, so that a restore need not wait for further writes."""
        self._is_stopping = True
        self._renew_own_section()
        await self.round()

    def _renew_own_section(self) -> None:
        """Forces a rewrite of this broker's section, because its timestamp shows that no records have arrived."""
        if (last := self._put.get(self._own_section)) is not None:
            self._put[self._own_section] = replace(last, crc32c=None)

    def _unsaved_schemas(self) -> Partition | None:
        """Returns the partition of `_schemas` if this node leads it, and the backup lacks some of its records."""
        partition = self._partitions().find(SCHEMAS_TOPIC, 0)
        if partition is None or not partition.replica.established:
            return None
        last = self._put.get(SCHEMAS)
        return None if last is not None and last.made_of == _version_of(partition) else partition

    def _tier(self) -> Iterator[_Due]:
        for owned in self._owned_partitions.now():
            if not all(map(self._contents.knows, owned.keys)):
                continue
            versions = sum(map(self._contents.version, owned.keys))
            due = _Due(f"{TIER}{owned.index}", owned.leader_epoch, dict, (len(owned.keys), versions))
            last = self._put.get(due.name)
            if last is None or not due.is_as(last):
                yield replace(due, body=TierBody(tuple(map(self._backed, sorted(owned.keys)))).to_json)

    def _backed(self, key: TopicIdPartition) -> BackedPartition:
        segments = tuple(BackedSegment(entry.segment, entry.end_offset) for entry in self._contents.in_bucket(key))
        return BackedPartition(key, self._bucket.catalogs[key].leader_epoch, segments)

    def _node(self) -> NodeBody:
        """Builds this broker's section.

        An unconfirmed leader repeats its last values, because it may have no successor.
        """
        last, self._extents = self._extents, {}
        for partition in self._partitions():
            key, start = (partition.topic_id, partition.index), partition.log.log_start_offset
            if partition.replica.established and partition.topic != METADATA_TOPIC:
                self._extents[key] = LogExtent(key, partition.leader_epoch, start, partition.high_watermark)
            elif partition.replica.in_doubt and key in last:
                self._extents[key] = last[key]
        renewal_ms = 0 if self._is_stopping else self._statement_ms + round(2 * self._interval * 1000)
        return NodeBody(tuple(self._extents.values()), self._completeness(), renewal_ms)

    def _completeness(self) -> Completeness | None:
        """Returns the `Completeness`, reusing the last one until it is outdated, so that an idle broker
        rarely writes."""
        if self._ages is None:
            return None
        clock = self._runtime.clock
        part = self._ages.of_node(self._bucket.counters.backup_age(clock.monotonic()))
        if part.unknown:
            return None
        until_ms = min(self._sure_ms, clock.agreed_ms() - math.ceil(part.age_seconds * 1000))
        target_ms = -1 if part.target_seconds is None else round(part.target_seconds * 1000)
        last = self._complete
        if last is None or last.topics != self._ages.covered or not 0 <= until_ms - last.until_ms < self._statement_ms:
            self._complete = Completeness(until_ms, self._ages.covered, target_ms)
        return self._complete

    # -- writing ----------------------------------------------------------------------------------------------

    async def _write_schemas(self) -> None:
        """Backs up the schemas topic if it has unsaved records. Raises `StoreError`, `BadBackup`."""
        async with self._writing_schemas:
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

            await self._write(_Due(SCHEMAS, epoch, body, version, topic_id=topic.id))
            self._schemas_are_quick = sum(map(len, pieces)) <= _SCHEMAS_NOW_BYTES

    async def _write(self, due: _Due) -> None:
        """Uploads a section with a conditional write, unless it is unchanged. Raises `StoreError`, `BadBackup`."""
        key, last = section_key(self._cluster_id, due.name), self._put.get(due.name)
        time_ms = self._runtime.clock.agreed_ms() if due.time_ms is None else due.time_ms
        if last is not None and due.is_as(last):
            self._put[due.name] = replace(last, history=replace(last.history, time_ms=time_ms))
            return
        try:
            if last is None or last.epoch != due.epoch:
                last = await self._replaceable(key, due)
            packed, history = await self._runtime.in_thread(
                partial(self._pack, due, time_ms, last.history, self._quorum.image)
            )
            body = crc32c(packed[packed.index(b"\n") :])
            if last.crc32c == body:
                self._put[due.name] = replace(last, history=history, made_of=due.made_of)
                return
            info = await self._store.put(key, packed, if_absent=last.etag is None, if_match=last.etag)
        except PreconditionFailed:
            self._put.pop(due.name, None)  # the next round reads the other node's section
            log.info("%s in %s: another broker has updated it concurrently", key, self._store.url)
            return
        self._put[due.name] = _Put(info.etag, due.epoch, history, body, due.made_of, time_ms)
        self._bucket.counters.backups += 1

    def _pack(
        self, due: _Due, time_ms: int, history: SectionHistory, image: MetadataImage
    ) -> tuple[bytes, SectionHistory]:
        """Serializes a section, in a thread. The history keeps formerly led logs for as long as their topics exist."""
        body = due.body()
        topic_ids = set(map(str, image.topics_by_id)) if due.name in (self._own_section, CLUSTER) else ()
        history = history.then(time_ms, values_in(due.name, body), lambda key: key.partition("/")[0] in topic_ids)
        if history.encoded:
            body[HISTORY] = history.encoded
        if due.topic_id is not None:
            body[TOPIC_ID] = str(due.topic_id)
        return Section(due.name, self._cluster_id, due.epoch, time_ms, body).pack(), history

    async def _replaceable(self, key: str, due: _Due) -> _Put:
        """Reads the section of the last writer. Raises `PreconditionFailed` if it is newer, `StoreError`."""
        try:
            info = await self._store.head(key)
            section = Section.parse(await self._store.get(key, etag=info.etag), key)
            if section.epoch > due.epoch and (due.topic_id is None or section.is_of(due.topic_id)):
                raise PreconditionFailed(
                    f"{key} was written in epoch {section.epoch}, but this broker is in epoch {due.epoch}"
                )
            return _Put(info.etag, due.epoch, await self._runtime.in_thread(partial(history_of, section)))
        except NotFound:
            await self._bucket.fence.verify()  # a section in the wrong store would pass for proof of its identity
            return _Put(None, due.epoch)
        except FutureBackup:
            raise
        except (BadBackup, Corrupt) as problem:
            log.error("%s is damaged; replacing it: %s", key, problem)
            return _Put(info.etag, due.epoch)


class BucketContents(Protocol):
    """The segments that the backup may list. In the second region, only those already copied (`region/mirror.py`)."""

    def knows(self, key: TopicIdPartition) -> bool:
        """Returns True once the bucket's contents are known for that partition."""
        ...

    def version(self, key: TopicIdPartition) -> int:
        """Returns a version that exceeds those of all partitions after any possible change to `in_bucket`."""
        ...

    def in_bucket(self, key: TopicIdPartition) -> list[Entry]:
        """Returns readable segments, in the order of their offsets."""
        ...


class Catalogued:
    def __init__(self, catalogs: Catalogs, segment_tag: Callable[[], str]) -> None:
        self._catalogs = catalogs
        self._segment_tag = segment_tag
        self._versions: dict[TopicIdPartition, int] = {}
        self._changes = count(1)
        catalogs.when_changed(self._record_change)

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
