"""Keeps the cluster's backup in a bucket up to date: each node puts its sections when their content has changed.

In: metadata, catalogs, logs and groups. Out: objects. Only a writer of the same cluster may replace a section, if its
epoch is not older and the section is still the one that it saw last. So a leader that was replaced, and does not know
it yet, cannot overwrite its successor's section. Each round first checks that the bucket still belongs to this cluster.
After a restore elsewhere it does not, and `ForeignBucket` ends the tier's work here. Other errors are tried again in
the next round.
"""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from collections.abc import Callable, Container, Iterable, Iterator
from dataclasses import dataclass, replace
from itertools import count
from typing import Any, Final, Protocol

from crc32c import crc32c

from sprawl.objects.errors import Corrupt, ForeignBucket, NotFound, PreconditionFailed, StoreError, StoreUnavailable
from sprawl.objects.probe import read_marker
from sprawl.objects.streaming import list_all
from sprawl.partitions.partition import Partition
from sprawl.quorum.image import METADATA_TOPIC, ConfigKind, MetadataImage, TopicIdPartition
from sprawl.quorum.quorum import MetadataQuorum
from sprawl.tiers.backup import (
    BACKUP,
    CLUSTER,
    GROUPS,
    NODE,
    TIER,
    BackedPartition,
    BackedSegment,
    BackedTopic,
    BadBackup,
    ClusterBody,
    FutureBackup,
    GroupsBody,
    LogExtent,
    NodeBody,
    Section,
    TierBody,
    section_key,
)
from sprawl.tiers.bucket import TierBucket
from sprawl.tiers.catalog import Entry
from sprawl.tiers.catalogs import Catalogs
from sprawl.tiers.owned_partitions import OwnedPartitions

log = logging.getLogger(__name__)

GroupRecords = Callable[[], Iterable[tuple[int, int, list[tuple[bytes, bytes]]]]]
"""Returns number, leader epoch and records of each partition of `__consumer_offsets` that this node leads."""
_SOON_SECONDS: Final = 1.0
"""Time until new topics, added partitions and changed settings are in the backup."""
_SOON_AGAIN_SECONDS: Final = 3.0
"""Time after which further changes follow, because a list of many topics takes long to write."""
_KEPT: Final = (ConfigKind.BROKER, ConfigKind.CLIENT_METRICS, ConfigKind.GROUP)
"""Kinds of settings that are kept, besides those of topics."""


@dataclass(frozen=True, slots=True)
class _Put:
    """The section that this node put last."""

    etag: str
    epoch: int
    crc32c: int
    """Checksum of its body."""
    made_of: tuple[object, ...]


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

    def is_as(self, put: _Put) -> bool:
        before = put.made_of
        same = len(before) == len(self.made_of) > 0 and all(map(_same, before, self.made_of))
        return same and put.epoch == self.epoch


def _same(first: object, second: object) -> bool:
    return first == second if isinstance(first, int) else first is second


def _has_more_partitions(image: MetadataImage, before: MetadataImage) -> bool:
    if image.topics is before.topics:
        return False
    known = before.topics_by_id
    return any(
        topic.id not in known or len(topic.partitions) > len(known[topic.id].partitions)
        for topic in image.topics.values()
    )


class Backups:
    def __init__(
        self,
        bucket: TierBucket,
        owned_partitions: OwnedPartitions,
        contents: BucketContents,
        quorum: MetadataQuorum,
        partitions: Callable[[], Iterable[Partition]],
        groups: GroupRecords,
        interval: float,
        surely_leading: Callable[[], bool],
    ) -> None:
        """`interval`: seconds between two rounds. `surely_leading`: see `Replica`."""
        self._bucket = bucket
        self._cluster_id = bucket.cluster_id
        self._store = bucket.store
        self._runtime = bucket.runtime
        self._owned_partitions = owned_partitions
        self._contents = contents
        self._quorum = quorum
        self._partitions = partitions
        self._groups = groups
        self._interval = interval
        self._surely_leading = surely_leading
        self._sure_ms = self._runtime.clock.agreed_ms()
        """Time of the last round in which no successor could have committed records without this node."""
        self._put: dict[str, _Put] = {}
        self._seen: MetadataImage | None = None
        """The last image without news for the backup."""

    async def run(self) -> None:
        """Ends with the node. Raises `ForeignBucket`."""
        while True:
            left = self._interval * (0.5 + self._runtime.rng.random() / 2)
            pause = _SOON_SECONDS
            while left > 0:
                await sleep(min(left, pause))
                left -= pause
                pause = _SOON_SECONDS
                if left > 0 and self._has_news():
                    await self.round(topics_only=True)
                    pause = _SOON_AGAIN_SECONDS
            await self.round()

    def _has_news(self) -> bool:
        """Returns True if a restore would lack a topic or a partition, although the bucket may have its records. Also
        if it would have former settings: a shorter retention would delete records."""
        if not self._quorum.leading:
            self._seen = None  # the former controller may not have written its last changes
            return False
        seen, image = self._seen, self._quorum.image
        if seen is None or seen.configs is not image.configs or _has_more_partitions(image, seen):
            return True
        self._seen = image
        return False

    async def round(self, *, topics_only: bool = False) -> None:
        """Raises `ForeignBucket`."""
        image = self._quorum.image
        try:
            await self._still_ours()
            there = await self._look_what_is_there()
            await self._write_all(there, topics_only=topics_only)
            self._seen = image
            if not topics_only:
                self._bucket.counters.last_backup = self._runtime.clock.monotonic()
        except ForeignBucket:
            raise
        except (StoreError, BadBackup) as problem:
            self._bucket.counters.backup_errors += 1
            log.warning("backup in the bucket not updated, retrying: %s", problem)

    async def _write_all(self, there: Container[str], *, topics_only: bool) -> None:
        """Writes one by one, so that the event loop never waits for all of them. A section that cannot be replaced, for
        example because a newer version wrote it, keeps no other from being written. Raises `StoreError`, `BadBackup`.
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

    async def _still_ours(self) -> None:
        marker = await read_marker(self._store)
        if marker is not None and marker.cluster_id != self._cluster_id:
            raise ForeignBucket(
                f"{self._store.url} belongs to the cluster {marker.cluster_id} now, this node is of {self._cluster_id}",
                "A new cluster was restored from it: stop this one",
            )

    async def _look_what_is_there(self) -> set[str]:
        """Returns the names of the sections there. A section that is missing will be put again."""
        there = {listed.key async for listed in list_all(self._store, f"{BACKUP}{self._cluster_id}/")}
        for name in [name for name in self._put if section_key(self._cluster_id, name) not in there]:
            del self._put[name]
        return there

    # -- what there is to write -----------------------------------------------------------------------------

    def _due(self, there: Container[str]) -> Iterator[_Due]:
        image = self._quorum.image
        if self._quorum.leading:
            made_of = (image.topics, image.configs, image.next_producer_id)
            yield _Due(CLUSTER, self._quorum.epoch, lambda: self._cluster(image).to_json(), made_of)
        yield from self._tier()
        me = image.brokers.get(self._bucket.node_id)
        if me is not None and me.active:
            if self._surely_leading():
                self._sure_ms = self._runtime.clock.agreed_ms()
            yield _Due(f"{NODE}{self._bucket.node_id}", me.epoch, self._node().to_json, time_ms=self._sure_ms)
        for index, epoch, records in self._groups():
            name = f"{GROUPS}{index}"
            if records or section_key(self._cluster_id, name) in there:  # most partitions never had a group
                yield _Due(name, epoch, GroupsBody(tuple(records)).to_json)

    def _cluster(self, image: MetadataImage) -> ClusterBody:
        topics = tuple(
            BackedTopic(
                topic.name,
                topic.id,
                tuple(partition.leader_epoch for partition in topic.partitions),
                max(len(partition.replicas) for partition in topic.partitions),
                image.config(ConfigKind.TOPIC, topic.name),
            )
            for topic in image.topics.values()
        )
        configs = {int(kind): {name: image.config(kind, name) for name in image.configured(kind)} for kind in _KEPT}
        return ClusterBody(topics, {kind: of for kind, of in configs.items() if of}, image.next_producer_id)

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
        return NodeBody(
            tuple(
                LogExtent(
                    (partition.topic_id, partition.index),
                    partition.leader_epoch,
                    partition.log.log_start_offset,
                    partition.high_watermark,
                )
                for partition in self._partitions()
                if partition.replica.established and partition.topic != METADATA_TOPIC
            )
        )

    # -- writing ----------------------------------------------------------------------------------------------

    async def _write(self, due: _Due) -> None:
        """Raises `StoreError`, `BadBackup`."""
        key, last = section_key(self._cluster_id, due.name), self._put.get(due.name)
        if last is not None and due.is_as(last):
            return
        time_ms = self._runtime.clock.agreed_ms() if due.time_ms is None else due.time_ms
        packed = await self._runtime.in_thread(
            lambda: Section(due.name, self._cluster_id, due.epoch, time_ms, due.body()).pack()
        )
        body = crc32c(packed[packed.index(b"\n") :])
        if last is not None and (last.epoch, last.crc32c) == (due.epoch, body):
            self._put[due.name] = replace(last, made_of=due.made_of)
            return
        try:
            etag = await self._etag_of(key, due.epoch) if last is None or last.epoch != due.epoch else last.etag
            info = await self._store.put(key, packed, if_absent=etag is None, if_match=etag)
        except PreconditionFailed:
            self._put.pop(due.name, None)  # the next round reads the other node's section
            log.info("%s in %s: another node has written it in the meantime", key, self._store.url)
            return
        self._put[due.name] = _Put(info.etag, due.epoch, body, due.made_of)
        self._bucket.counters.backups += 1

    async def _etag_of(self, key: str, epoch: int) -> str | None:
        """Returns the etag of a section that may be replaced; None if there is none.

        Raises `PreconditionFailed`, `StoreError`."""
        try:
            info = await self._store.head(key)
            section = Section.parse(await self._store.get(key, etag=info.etag), key)
        except NotFound:
            return None
        except FutureBackup:
            raise
        except (BadBackup, Corrupt) as problem:
            log.error("%s is damaged; replacing it: %s", key, problem)
            return info.etag
        if section.epoch > epoch:
            raise PreconditionFailed(f"{key} was written in epoch {section.epoch}, this node is in {epoch}")
        return info.etag


class BucketContents(Protocol):
    """The segments that the backup may name. In the second region's bucket they must have been copied (`mirror.py`)."""

    def knows(self, key: TopicIdPartition) -> bool:
        """Returns True once the bucket's contents are known for that partition."""
        ...

    def version(self, key: TopicIdPartition) -> int:
        """Rises above those of all partitions whenever the result of `in_bucket` may have changed."""
        ...

    def in_bucket(self, key: TopicIdPartition) -> list[Entry]:
        """Returns readable segments, in the order of their offsets."""
        ...


class Catalogued:
    def __init__(self, catalogs: Catalogs) -> None:
        self._catalogs = catalogs
        self._versions: dict[TopicIdPartition, int] = {}
        self._changes = count(1)
        catalogs.when_changed(self._note_change)

    def knows(self, key: TopicIdPartition) -> bool:
        return True

    def version(self, key: TopicIdPartition) -> int:
        return self._versions.get(key, 0)

    def in_bucket(self, key: TopicIdPartition) -> list[Entry]:
        return self._catalogs[key].chain

    def _note_change(self, key: TopicIdPartition) -> None:
        if key in self._catalogs:
            self._versions[key] = next(self._changes)
        else:
            self._versions.pop(key, None)
