"""Retains a deleted segment for a time equal to its age or that of its records, up to `sprawl.tier.trash.ms`.

    topics/<topic id>/<partition>/<offset>-<id>.log        stays in place
    topics/<topic id>/<partition>/<offset>-<id>.manifest   is deleted first, so that no restore uses the segment
    trash/<topic id>/<partition>/<offset>-<id>.json        the marker: what the segment was, why and when it expires

A segment that retention deletes also stays as long as the earlier ones of its partition, or else a mistyped
`retention.ms` would destroy the newest records within minutes. The segments of a former cluster have no expiry, and
keep their manifests, so that this cluster can still be restored (`former_objects.py`).

A marker is written first and deleted last, and needs no other state. `cleanup/trash_keeper.py` deletes expired
segments, and `restore/trash_reading.py` reads their records.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final
from uuid import UUID

import msgspec

from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.tiers import TrashReason
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.tasks import for_each_concurrently
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.tiers.catalog.manifest import BadSegment, Manifest
from sprawl.tiers.catalog.segments import LOG, MANIFEST, ROOT, parse_object_name, partition_prefix
from sprawl.tiers.objects.deletion import ConfirmHistory, delete_objects
from sprawl.tiers.objects.errors import Corrupt, NotFound, PreconditionFailed
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.objects.streaming import list_all

log = logging.getLogger(__name__)

TRASH: Final = "trash/"
_MARKER: Final = ".json"
_MAX_CONCURRENT_READS: Final = 8
_NEVER_MS: Final = 253_402_214_400_000
"""The last day of the year 9999, which older versions can still print."""


class TrashMarker(msgspec.Struct, frozen=True):
    """Describes a trashed segment. Fields with defaults come from the manifest, which an interrupted upload lacks."""

    topic_id: UUID
    partition: int
    base_offset: int
    segment_id: str
    size: int
    reason: str
    """A `TrashReason`, or one of a later version."""
    node: int
    stored_ms: int
    deleted_ms: int
    until_ms: int
    topic: str | None = None
    partitions: int = 0
    end_offset: int | None = None
    crc32c: int | None = None
    aborted: tuple[tuple[int, int, int], ...] = ()
    """Producer ID, first and last offset of each aborted transaction."""

    @property
    def key(self) -> TopicIdPartition:
        return self.topic_id, self.partition

    @property
    def name(self) -> str:
        """The segment's object key without its suffix, as returned by `object_name`."""
        return f"{partition_prefix(*self.key)}{self.base_offset:020d}-{self.segment_id}"


def _trash_key(name: str) -> str:
    return TRASH + name.removeprefix(ROOT)


async def trashed_names(store: ObjectStore, prefix: str = ROOT) -> list[str]:
    """Returns the names of the segments that have a marker. Raises `StoreError`."""
    keys = [listed.key async for listed in list_all(store, _trash_key(prefix)) if listed.key.endswith(_MARKER)]
    return [ROOT + key.removeprefix(TRASH).removesuffix(_MARKER) for key in keys]


async def read_trash_markers(store: ObjectStore, names: Sequence[str]) -> list[TrashMarker]:
    """Reads trash markers, skipping missing and corrupt ones. Raises `StoreError`."""
    markers: list[TrashMarker] = []

    async def read(name: str) -> None:
        key = _trash_key(name) + _MARKER
        try:
            with suppress(NotFound):
                markers.append(msgspec.json.decode(await store.get(key), type=TrashMarker))
        except (Corrupt, msgspec.DecodeError) as problem:
            log.error(
                "%s in %s is damaged, so its segment is kept until you delete this trash entry: %s",
                key,
                store.url,
                problem,
            )

    await for_each_concurrently(names, read, _MAX_CONCURRENT_READS)
    return markers


class SegmentTrash:
    def __init__(
        self,
        store: ObjectStore,
        runtime: Runtime,
        confirm: ConfirmHistory,
        node_id: int,
        max_retention_ms: Callable[[], int],
    ) -> None:
        self._store = store
        self._runtime = runtime
        self._confirm = confirm
        self._node_id = node_id
        self.max_retention_ms = max_retention_ms
        self.markers: dict[str, TrashMarker] = {}
        """The markers that this broker has written or read, by the names of their segments."""
        self._last_expired: dict[TopicIdPartition, TrashMarker] = {}
        """For each partition, the marker with the latest expiry among the segments that retention deleted."""

    def remember(self, marker: TrashMarker) -> None:
        self.markers[marker.name] = marker
        if (
            marker.reason == TrashReason.RETENTION
            and marker.until_ms >= self._last_expired.get(marker.key, marker).until_ms
        ):
            self._last_expired[marker.key] = marker

    def forget(self, name: str) -> None:
        marker = self.markers.pop(name, None)
        if marker is not None and self._last_expired.get(marker.key) == marker:
            del self._last_expired[marker.key]

    async def discard(self, name: str, reason: TrashReason, newest_record_ms: int = -1) -> None:
        """Moves a segment to the trash. A retry keeps the original marker. Raises `StoreError`.

        Pass `newest_record_ms` if the segment may have the last copy of records, so that their age counts too.
        """
        marker = await self._marker_of(name, reason, newest_record_ms) if self.max_retention_ms() else None
        if marker is None:
            await self.erase(name)
            return
        await self._put(marker)
        await delete_objects(self._store, [name + MANIFEST], self._confirm)

    async def retain(self, name: str) -> None:
        """Lists a segment of a former cluster in the trash, and deletes nothing. Raises `StoreError`."""
        if self.max_retention_ms() and (marker := await self._marker_of(name, TrashReason.FORMER, -1)) is not None:
            await self._put(with_fields(marker, until_ms=_NEVER_MS))

    async def erase(self, name: str) -> None:
        """Permanently deletes a segment. Raises `StoreError`."""
        await delete_objects(self._store, [name + MANIFEST, name + LOG], self._confirm)
        await self.delete_marker(name)

    async def delete_marker(self, name: str) -> None:
        """Deletes a segment's trash marker. Raises `StoreError`."""
        await delete_objects(self._store, [_trash_key(name) + _MARKER], self._confirm)
        self.forget(name)

    async def _put(self, marker: TrashMarker) -> None:
        await self._confirm()
        with suppress(PreconditionFailed):
            await self._store.put(_trash_key(marker.name) + _MARKER, msgspec.json.encode(marker), if_absent=True)
            self.remember(marker)

    async def _marker_of(self, name: str, reason: TrashReason, newest_record_ms: int) -> TrashMarker | None:
        """Builds a segment's trash marker, or returns None if the bucket has none of its records."""
        try:
            stored = await self._store.head(name + LOG)
        except NotFound, Corrupt:
            return None
        parsed = parse_object_name(name + LOG)
        assert parsed is not None, "the name of a segment"
        topic_id, partition, segment_id = parsed
        now_ms = self._runtime.clock.agreed_ms()
        retention_ms = max(abs(now_ms - stored.modified_ms), now_ms - newest_record_ms if newest_record_ms > 0 else 0)
        if reason is TrashReason.RETENTION and (earlier := self._last_expired.get((topic_id, partition))):
            retention_ms = max(retention_ms, earlier.until_ms - now_ms)
        marker = TrashMarker(
            topic_id=topic_id,
            partition=partition,
            base_offset=int(name.rpartition("/")[2].partition("-")[0]),
            segment_id=segment_id,
            size=stored.size,
            reason=reason.value,
            node=self._node_id,
            stored_ms=stored.modified_ms,
            deleted_ms=now_ms,
            until_ms=now_ms + min(retention_ms, self.max_retention_ms()),
        )
        try:
            manifest = await self._runtime.in_thread(partial(Manifest.parse, await self._store.get(name + MANIFEST)))
        except NotFound, Corrupt, BadSegment:
            return marker
        return with_fields(
            marker,
            topic=manifest.origin.topic,
            partitions=manifest.origin.partitions,
            end_offset=manifest.segment.end_offset,
            crc32c=manifest.crc32c,
            aborted=tuple((span.producer_id, span.first_offset, span.last_offset) for span in manifest.aborted),
        )
