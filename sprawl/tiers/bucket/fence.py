"""Lets a broker use a store only while it is the cluster's bucket, and the broker's data directory is current.

    evidence in the store          means that                                    the broker
    cluster.json                   it is another bucket (`identity.py`)          leaves the store alone
    the directory's stamp          the directory is an old copy                  stops permanently
    an earlier stamp than it had   the store is an outdated copy of the bucket   leaves the store alone
    the backup, without a stamp    the cluster began anew under the same ID      leaves the store alone

A stamp is replaced conditionally, so only one of two copies of a directory continues. A mount can change at any moment,
so a write counts only if the store passes `verify` afterwards.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from dataclasses import replace
from typing import Final

import msgspec

from sprawl.base.contract.buckets import BIND_BUCKET, BindBucket, Region
from sprawl.base.contract.stamps import DirectoryStamp
from sprawl.base.contract.units import timestamp_text
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.pauses import wait_for_event
from sprawl.base.runtime.tasks import cancel_all, until_first_ends
from sprawl.base.wire.client import ClientError
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.cluster.metadata.buckets import BucketBinding, bucket_binding
from sprawl.cluster.metadata.image import TIER_TOPIC, MetadataImage
from sprawl.cluster.metadata.recoveries import QUORUM_OFFSETS_SKIPPED, last_recovery_id, recoveries_of
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl.storage.files.directory_stamps import DirectoryStamps
from sprawl.tiers.backup.backup_reading import backed_cluster, newest_backup_owner
from sprawl.tiers.bucket.identity import BackupEvidence, ExpectedBucket
from sprawl.tiers.objects.contract import UNREADABLE_ETAG
from sprawl.tiers.objects.errors import (
    Corrupt,
    ForeignBucket,
    NoSuchBucket,
    NotFound,
    PreconditionFailed,
    StoreError,
    StoreUnavailable,
)
from sprawl.tiers.objects.marker import MARKER, Marker, can_change_silently, marker_etag, read_marker, write_marker
from sprawl.tiers.objects.probe import probe, reject_same_place
from sprawl.tiers.objects.store import ObjectStore
from sprawl_protocol.errors import ApiError, ErrorCode

log = logging.getLogger(__name__)

STAMPS: Final = "stamps/"
_VALID_SECONDS: Final = 1.0
"""Time for which a check remains valid, because deletions and journal objects come in bursts."""
_STAMP_SECONDS: Final = 5.0
"""Minimum time between two stamps, because each costs a write."""
_BIND_TIMEOUT_SECONDS: Final = 10.0
_RETRY_SECONDS: Final = 15.0
_SHORT_RETRY_SECONDS: Final = 2.0
"""Retry delay after an outage. It is short because producers of diskless topics are waiting."""
_STARTUP_TIMEOUT_SECONDS: Final = 3.0
_OTHER_HISTORY_FIX: Final = (
    "If the cluster has lost its disks, use `sprawl-admin cluster restore`, or choose another prefix (sprawl.tier.url)"
)


async def compare_stamp_at_start(store: ObjectStore, stamps: DirectoryStamps) -> None:
    """Stops a broker whose data directory is a stale copy.

    If the store is unreachable, the broker starts, and compares before its first upload.
    """
    try:
        async with asyncio.timeout(_STARTUP_TIMEOUT_SECONDS):
            stamp, _ = await _read_stamp(store, stamps.directory_id)
    except (StoreError, TimeoutError) as problem:
        log.info("cannot compare the data directory with %s yet: %s", store.url, str(problem) or "no answer")
    else:
        stamps.check(stamp, store.url)


async def _read_stamp(store: ObjectStore, directory_id: str) -> tuple[DirectoryStamp | None, str | None]:
    """Returns the stored stamp and its ETag. A damaged stamp proves nothing, and is replaced. Raises `StoreError`."""
    key = STAMPS + directory_id
    etag = UNREADABLE_ETAG
    try:
        etag = (await store.head(key)).etag
        return msgspec.json.decode(await store.get(key, etag=etag), type=DirectoryStamp), etag
    except NotFound:
        return None, None
    except (Corrupt, msgspec.DecodeError) as problem:
        log.error("%s in %s is damaged; replacing it: %s", key, store.url, problem)
        return None, etag


class BucketFence:
    def __init__(
        self,
        store: ObjectStore,
        quorum: MetadataQuorum,
        calls: NodeCalls,
        stamps: DirectoryStamps | None,
        runtime: Runtime,
        first: BucketFence | None = None,
    ) -> None:
        """Creates a fence that is closed until the store has been checked.

        `stamps` is None if the directory cannot be older than the bucket, because one contains the other.

        `first` is the fence of the first region, if this one guards the second.
        """
        self.store = store
        self.region = Region.FIRST if first is None else Region.SECOND
        self.opened = asyncio.Event()
        """Set while the store is the cluster's bucket, and has all features that the tier needs."""
        self.problem: StoreError | None = None
        """Why the store is not usable. None while it is, and before the first check ends."""
        self.losses = 0
        """How often the store has turned out not to be the cluster's bucket after it was opened."""
        self.segment_tag = ""
        """The suffix of this bucket's segment IDs (see `BucketBinding`). It changes only while the fence is closed."""
        self.marker_lost_at = -math.inf
        """Monotonic time at which the broker detected that another program had deleted the marker."""
        self._quorum = quorum
        self._calls = calls
        self._stamps = stamps
        self._runtime = runtime
        self._clock = runtime.clock
        self._first = first
        self._name = "cloud tier" if first is None else "second region"
        self._marker: Marker | None = None
        self._stamp_lock = asyncio.Lock()
        self._lost = asyncio.Event()
        self._retry = asyncio.Event()
        self._refresh = asyncio.Event()
        self._valid_seconds = 0.0 if can_change_silently(store) else _VALID_SECONDS
        self._verified_at = self._compared_at = self._stamped_at = -math.inf
        self._has_confirmed = False
        quorum.subscribe(self._image_changed)

    @property
    def usable(self) -> bool:
        return self.opened.is_set()

    @property
    def binding(self) -> BucketBinding | None:
        return bucket_binding(self._quorum.image, self.region)

    async def run(self, work: Callable[[], Coroutine[object, object, None]]) -> None:
        """Runs `work` whenever the store is usable, and cancels it when it no longer is.

        Runs until the broker stops.
        """
        while True:
            await self._open()
            coroutines = (work(), self._lost.wait(), self._keep_verified())
            tasks = [asyncio.create_task(coroutine, name=self._name) for coroutine in coroutines]
            try:
                await until_first_ends(*tasks)
            finally:
                self.opened.clear()  # the second region also closes with the first
                await cancel_all(tasks)

    async def verify(self, *keys: str, cached: bool = False) -> None:
        """Checks that the store is still the cluster's bucket. Raises `ForeignBucket` if not, and `StoreError`.

        `keys` are objects that were just written. They must exist, because another store may have been mounted during
        the write. With `cached`, a check of a remote store is valid for a second, and is renewed in the background.
        """
        if not self.usable:
            raise StoreUnavailable(f"{self.store.url} is not usable: {self.problem or 'it has not been checked yet'}")
        age = self._clock.monotonic() - self._verified_at
        if not cached or age >= self._valid_seconds:
            await self._closing_on_loss(self._check_marker())
            for key in keys:
                await self.store.head(key)
        elif age >= self._valid_seconds / 2:
            self._refresh.set()

    async def confirm(self) -> None:
        """Checks the store and the data directory. Implements `ConfirmHistory`."""
        async with self._stamp_lock:
            await self.verify(cached=True)
            if self._clock.monotonic() - self._compared_at >= _VALID_SECONDS:
                await self._closing_on_loss(self._check_directory())

    def stamp_soon(self) -> None:
        """Makes the next `confirm` write a stamp, however recent the last one is."""
        self._compared_at = self._stamped_at = -math.inf

    def retry_now(self) -> None:
        self._retry.set()

    async def bind(self, request: BindBucket) -> None:
        """Asks the controller to bind the cluster to a bucket, and waits until this or a competing request applies.

        Raises `StoreUnavailable`.
        """
        before = self.binding
        try:
            if request.replaces == ("" if before is None else before.id):
                async with asyncio.timeout(_BIND_TIMEOUT_SECONDS):
                    await self._calls.ask_controller(BIND_BUCKET, request)
                    await self._quorum.until(lambda image: bucket_binding(image, self.region) != before)
        except (ApiError, ClientError, TimeoutError) as problem:
            is_outdated = isinstance(problem, ApiError) and problem.code is ErrorCode.REASSIGNMENT_IN_PROGRESS
            raise StoreUnavailable(
                f"the controller has not recorded the ID of {self.store.url}: {str(problem) or 'timed out'}",
                "Repeat the command" if is_outdated else "Check the metadata quorum",
            ) from problem

    def expected(self) -> ExpectedBucket:
        image = self._quorum.image
        if self._first is None:
            recoveries = [
                id_ for recovery in reversed(recoveries_of(image)) for id_ in (recovery.id, *recovery.replaced)
            ]
            former = tuple(recoveries[1:])
        else:  # only the first region's marker lists the clusters that this one was restored from
            former = self._first.former
        own = Marker(image.cluster_id, self._clock.wall_ms(), former, last_recovery_id(image))
        return ExpectedBucket(self.region, own, self.binding, self._first is None and TIER_TOPIC in image.topics)

    @property
    def former(self) -> tuple[str, ...]:
        return () if self._marker is None else self._marker.former

    # -- opening and closing ----------------------------------------------------------------------------------------

    async def _open(self) -> None:
        """Returns once the store is usable. Writes nothing to a store that is not the cluster's bucket."""
        while True:
            self._retry.clear()
            try:
                await self._claim()
                binding = self.binding
                await self._check_marker()
                if binding == self.binding:
                    break
                continue
            except StoreError as problem:
                log.error("%s: the store is not usable, retrying: %s", self._name, problem)
                self.problem = problem
            backoff = _SHORT_RETRY_SECONDS if isinstance(self.problem, StoreUnavailable) else _RETRY_SECONDS
            await wait_for_event(self._retry, backoff * (0.5 + self._runtime.rng.random()))
        log.info("%s: %s has passed the store test, and is the cluster's bucket", self._name, self.store.url)
        self.segment_tag = "" if binding is None else binding.segment_tag
        self.problem = None
        self._lost.clear()
        self.opened.set()

    async def _claim(self) -> None:
        await self.store.list(limit=1)  # first, because its errors show the cause: credentials, bucket or clock
        await self._accept(self.expected(), await read_marker(self.store))
        if self._first is not None:
            await reject_same_place(self._first.store, self.store, self._runtime.token_bytes(8).hex())
        await probe(self.store, self._runtime.token_bytes(8).hex())
        await self._check_marker()
        await self._check_directory()
        if self.binding is None:
            await self._bind_first()

    async def _bind_first(self) -> None:
        """Writes the ID to the store before the metadata, so that a crash in between leaves no ID without a bucket."""
        etag = await marker_etag(self.store)
        marker = await self._accept(self.expected(), await read_marker(self.store))
        if self.binding is not None:
            return
        first = None if self._first is None else self._first.binding
        if not marker.bucket_id or (first is not None and marker.bucket_id == first.id):  # a copy of the first bucket
            marker = replace(marker, bucket_id=self._runtime.token_bytes(16).hex())
            try:
                await write_marker(self.store, marker, etag)
            except PreconditionFailed:
                await self._bind_first()
                return
        await self.bind(BindBucket(self.region, marker.bucket_id))

    async def _keep_verified(self) -> None:
        while True:
            await self._refresh.wait()
            try:
                await self.verify()
            except StoreError as problem:
                log.debug("background verification of %s failed: %s", self.store.url, problem)
            self._refresh.clear()

    async def _closing_on_loss(self, check: Awaitable[None]) -> None:
        try:
            await check
        except (ForeignBucket, NoSuchBucket) as problem:
            self._close(problem)
            raise

    def _image_changed(self, before: MetadataImage, after: MetadataImage) -> None:
        binding = None if before.maps_version == after.maps_version else bucket_binding(after, self.region)
        if binding is None or binding == bucket_binding(before, self.region):
            return
        if binding.is_reset:
            self._close(StoreUnavailable("the cluster's bucket was reset, and the new bucket has not been checked yet"))
        self._refresh.set()
        self.retry_now()

    def _close(self, problem: StoreError) -> None:
        if self.usable:
            log.error("%s: uploads and deletions stopped: %s", self._name, problem)
            self.problem = problem
            self.losses += 1
            self.opened.clear()
            self._lost.set()

    # -- checks -----------------------------------------------------------------------------------------------------

    async def _check_marker(self) -> None:
        """Validates the marker, and rewrites it if it is missing or outdated."""
        expected = self.expected()  # before the read, because an ID reaches the store before the metadata
        started_at = self._clock.monotonic()
        marker = await read_marker(self.store)
        while await self._accept(expected, marker) != marker:
            etag = await marker_etag(self.store)
            marker = await read_marker(self.store)
            if (wanted := await self._accept(expected, marker)) != marker:
                with suppress(PreconditionFailed):  # another broker was first
                    await write_marker(self.store, wanted, etag)
                    if marker is None and (expected.binding is not None or expected.was_used):
                        self._report_lost_marker()
                marker = await read_marker(self.store)
        self._marker, self._verified_at = marker, started_at

    async def _accept(self, expected: ExpectedBucket, marker: Marker | None) -> Marker:
        """Returns the marker that the store should have, using its backup as evidence if necessary.

        Raises `ForeignBucket` if the store is not the cluster's bucket.
        """
        evidence = BackupEvidence()
        if expected.needs_evidence(marker):
            backed = await backed_cluster(self.store, expected.own.cluster_id)
            offset = -1 if backed is None else backed.metadata_offset or 0
            evidence = BackupEvidence(await newest_backup_owner(self.store), offset)
        wanted = expected.accept(self.store.url, marker, evidence)
        if marker is None and evidence.owner:
            await self._compare_backup()
            return replace(wanted, former=tuple(dict.fromkeys((*wanted.former, *self.former))))
        return wanted

    def _report_lost_marker(self) -> None:
        self.marker_lost_at = self._clock.monotonic()
        log.error(
            "%s in %s was deleted, and has been written again. Check for a lifecycle rule that deletes objects under "
            "this prefix",
            MARKER,
            self.store.url,
        )

    async def _check_directory(self) -> None:
        if self._stamps is not None:
            try:
                await self._compare_stamp(self._stamps)
            except PreconditionFailed:  # a copy of the directory wrote a stamp, or this broker's put arrived late
                await self._compare_stamp(self._stamps)
        self._compared_at = self._clock.monotonic()
        self._has_confirmed = True

    async def _compare_stamp(self, stamps: DirectoryStamps) -> None:
        known, etag = await _read_stamp(self.store, stamps.directory_id)
        if not stamps.check(known, self.store.url):
            raise ForeignBucket(
                f"the broker's data directory is an old copy: {self.store.url} has recorded a newer state of that "
                "directory"
            )
        published = stamps.published.get(self.region.value)
        if known is None:
            await self._compare_backup()
        elif published is not None and (known.run, known.tick) < (published.run, published.tick):
            raise ForeignBucket(
                f"{self.store.url} is an outdated copy of the cluster's bucket: it has the broker's state from "
                f"{timestamp_text(known.time_ms)}, but the bucket had that from {timestamp_text(published.time_ms)}",
                f"Synchronize the copy with the original. If that is lost, delete {STAMPS} in the copy to accept it, "
                "and run `sprawl-admin tier verify`",
            )
        if self._clock.monotonic() - self._stamped_at < _STAMP_SECONDS:
            return
        await stamps.advance()
        stamp = stamps.newest
        if stamp is not None and stamp != known:
            packed = msgspec.json.encode(stamp)
            await self.store.put(STAMPS + stamps.directory_id, packed, if_absent=etag is None, if_match=etag)
            if etag is None:  # unlike a replacement, this write also succeeds in a store that was mounted meanwhile
                await self._check_marker()
                if (await _read_stamp(self.store, stamps.directory_id))[0] != stamp:
                    raise StoreUnavailable(f"another store was mounted at {self.store.url} during a write")
            stamps.published[self.region.value] = stamp
            self._stamped_at = self._clock.monotonic()

    async def _compare_backup(self) -> None:
        """Detects a stale data directory by comparing its metadata with the backup, if the bucket has no stamp for it.

        That applies to a new directory, and to one from a version up to 0.5.0.
        """
        quorum, url = self._quorum, self.store.url
        backed = await backed_cluster(self.store, quorum.image.cluster_id)
        image = quorum.image
        if backed is None or image.offset - (backed.metadata_offset or 0) > QUORUM_OFFSETS_SKIPPED // 2:
            return  # `recover-quorum` has compared them
        is_only_voter = quorum.is_active_controller and len(quorum.voters) == 1
        # Ignore records written since startup, which could hide a small gap. None is backed up before the first check.
        known_end = quorum.epoch_start if is_only_voter and not self._has_confirmed else image.offset + 1
        is_behind = (backed.metadata_offset or -1) >= known_end
        if is_behind and not is_only_voter:
            raise StoreUnavailable(f"the backup in {url} has newer metadata than the broker", _OTHER_HISTORY_FIX)
        if any(topic.name == TIER_TOPIC and topic.id not in image.topics_by_id for topic in backed.topics):
            raise ForeignBucket(f"{url} has the records of an earlier cluster with the same ID", _OTHER_HISTORY_FIX)
        if is_behind:
            evidence = f"the backup in {url} has newer metadata"
            if self._stamps is not None and TIER_TOPIC in image.topics:
                self._stamps.on_stale(evidence)
            raise ForeignBucket(evidence, _OTHER_HISTORY_FIX)
