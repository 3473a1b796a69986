"""Asks a bucket whether this node's history is the present one. Uploads, backups and deletions wait for the answer.

    evidence in the bucket         tells that                                    this node
    cluster.json                   a restore or a recovery has the bucket now    leaves the bucket alone
    the directory's stamp          the directory is an old copy                  stops for good
    the backup, without a stamp    the cluster began anew under the same id      leaves the bucket alone

A stamp is replaced only if it is the one that was read. So of two copies of a directory, only one goes on.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Collection
from typing import Final

import msgspec

from sprawl.base.contract.stamps import DirectoryStamp
from sprawl.base.objects.errors import ForeignBucket, NotFound, PreconditionFailed, StoreError, StoreUnavailable
from sprawl.base.objects.probe import MARKER, Marker, check_owner, read_marker
from sprawl.base.objects.store import ObjectStore
from sprawl.base.runtime import Clock
from sprawl.broker.tiers.backup.backup_reading import backed_cluster, newest_backed_cluster
from sprawl.cluster.metadata.image import TIER_TOPIC
from sprawl.cluster.metadata.recoveries import QUORUM_OFFSETS_SKIPPED, last_recovery_id
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl.storage.files.directory_stamps import DirectoryStamps

log = logging.getLogger("sprawl.tiers.fence")

STAMPS: Final = "stamps/"
_VALID_SECONDS: Final = 1.0
"""Time for which an answer counts, from its arrival. Deletions come in bursts."""
_STAMP_SECONDS: Final = 5.0
"""Least time between two stamps, because each costs a write."""
_START_SECONDS: Final = 3.0
_OTHER_HISTORY: Final = (
    "If the cluster has lost its disks, use `sprawl-admin cluster restore`, or choose another prefix (sprawl.tier.url)"
)


async def compare_stamp_at_start(store: ObjectStore, stamps: DirectoryStamps) -> None:
    """Stops an old copy. A node whose bucket is away starts anyway, and compares before its first upload."""
    try:
        async with asyncio.timeout(_START_SECONDS):
            stamp, _ = await _read_stamp(store, stamps.directory_id)
    except (StoreError, TimeoutError) as problem:
        log.info("data directory not compared with %s yet: %s", store.url, str(problem) or "no answer")
    else:
        stamps.check(stamp, store.url)


async def _read_stamp(store: ObjectStore, directory_id: str) -> tuple[DirectoryStamp | None, str | None]:
    """Also returns the etag. A damaged stamp proves nothing, and is replaced. Raises `StoreError`."""
    key = STAMPS + directory_id
    try:
        etag = (await store.head(key)).etag
        raw = await store.get(key, etag=etag)
    except NotFound:
        return None, None
    try:
        return msgspec.json.decode(raw, type=DirectoryStamp), etag
    except msgspec.DecodeError as problem:
        log.error("%s in %s is damaged; replacing it: %s", key, store.url, problem)
        return None, etag


class BucketFence:
    def __init__(
        self, store: ObjectStore, quorum: MetadataQuorum, stamps: DirectoryStamps | None, clock: Clock
    ) -> None:
        """`stamps` is None if the directory cannot be older than the bucket, because one contains the other."""
        self._store = store
        self._quorum = quorum
        self._stamps = stamps
        self._clock = clock
        self._turn = asyncio.Lock()
        self._confirmed_at = -math.inf
        self._stamped_at = -math.inf
        self._has_confirmed = False
        self._marker: Marker | None = None
        self.marker_lost_at = -math.inf
        """Monotonic time at which this node found that another program had deleted the marker."""

    async def before_claim(self, former: Collection[str] = ()) -> None:
        """Refuses a bucket that has lost its marker, but has the backup of another cluster.

        `former`: clusters that this one was restored from. Raises `ForeignBucket`, `StoreError`."""
        await self._store.list(limit=1)  # a request whose refusals name their cause
        if await read_marker(self._store) is not None:
            return
        owner = await newest_backed_cluster(self._store)
        if owner not in ("", self._quorum.image.cluster_id, *former):
            raise ForeignBucket(
                f"{self._store.url} has no {MARKER}, but the backup of cluster {owner}",
                "Choose another bucket or prefix (sprawl.tier.url), or use `sprawl-admin cluster restore`",
            )
        if owner:
            await self._compare_backup()
            self.marker_lost_at = self._clock.monotonic()
            log.error("%s in %s was deleted; writing it again. Look for a lifecycle rule", MARKER, self._store.url)

    async def confirm(self) -> None:
        """Implements `ConfirmHistory`."""
        async with self._turn:
            if self._clock.monotonic() - self._confirmed_at < _VALID_SECONDS:
                return
            await self._compare_marker()
            if self._stamps is not None:
                try:
                    await self._compare_stamp(self._stamps)
                except PreconditionFailed:  # a copy has written, or an own put has arrived late
                    await self._compare_stamp(self._stamps)
            self._confirmed_at = self._clock.monotonic()
            self._has_confirmed = True

    def stamp_soon(self) -> None:
        """Lets the next `confirm` leave a stamp, however young the last one is."""
        self._confirmed_at = self._stamped_at = -math.inf

    async def _compare_marker(self) -> None:
        marker = await read_marker(self._store)
        if marker is None:
            if self._marker is None:
                raise StoreUnavailable(f"{self._store.url} has no {MARKER} yet")
            await self.before_claim()
            await self._store.put(MARKER, self._marker.pack(), if_absent=True)
            marker = self._marker
        image = self._quorum.image
        check_owner(self._store, marker, image.cluster_id, last_recovery_id(image))
        self._marker = marker

    async def _compare_stamp(self, stamps: DirectoryStamps) -> None:
        known, etag = await _read_stamp(self._store, stamps.directory_id)
        if not stamps.check(known, self._store.url):
            raise ForeignBucket(f"{self._store.url} knows a newer state of this data directory")
        if known is None:
            await self._compare_backup()
        if self._clock.monotonic() - self._stamped_at < _STAMP_SECONDS:
            return
        await stamps.advance()
        if stamps.newest not in (None, known):
            packed = msgspec.json.encode(stamps.newest)
            await self._store.put(STAMPS + stamps.directory_id, packed, if_absent=etag is None, if_match=etag)
            self._stamped_at = self._clock.monotonic()

    async def _compare_backup(self) -> None:
        """Judges a directory that the bucket does not know: a new one, or one of a version up to 0.5.0."""
        quorum, url = self._quorum, self._store.url
        backed = await backed_cluster(self._store, quorum.image.cluster_id)
        image = quorum.image
        if backed is None or image.offset - (backed.metadata_offset or 0) > QUORUM_OFFSETS_SKIPPED // 2:
            return  # `recover-quorum` has compared them
        is_only_voter = quorum.in_charge and len(quorum.voters) == 1
        # The records of a start would hide a small distance. The backup cannot have them before a confirmation.
        known_end = quorum.epoch_start if is_only_voter and not self._has_confirmed else image.offset + 1
        is_behind = (backed.metadata_offset or -1) >= known_end
        if is_behind and not is_only_voter:
            raise StoreUnavailable(f"the backup in {url} has newer metadata than this node", _OTHER_HISTORY)
        if any(topic.name == TIER_TOPIC and topic.id not in image.topics_by_id for topic in backed.topics):
            raise ForeignBucket(f"{url} has the records of an earlier cluster with the same id", _OTHER_HISTORY)
        if is_behind:
            evidence = f"the backup in {url} has newer metadata"
            if self._stamps is not None and TIER_TOPIC in image.topics:
                self._stamps.on_stale(evidence)
            raise ForeignBucket(evidence, _OTHER_HISTORY)
