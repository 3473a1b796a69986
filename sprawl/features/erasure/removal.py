"""Removes a key's values from a broker's logs, and from the buckets of the partitions that it leads.

The cleaner and the tier's compaction rewrite only the segments that have a value, and keep all other records. Files and
objects that were already discarded are deleted early. All methods raise `ApiError`, `StoreError` or `OSError`.
"""

from __future__ import annotations

import logging
import math
import posixpath
from asyncio.tasks import sleep
from collections import Counter
from collections.abc import AsyncIterator, Mapping, Sequence, Set
from contextlib import closing, suppress
from functools import partial
from typing import Final
from uuid import UUID

from sprawl.base.contract.stored_keys import StoragePlace
from sprawl.base.runtime import Buffer, Runtime
from sprawl.cluster.metadata.image import TopicIdPartition, TopicImage
from sprawl.features.erasure.file_kinds import awaits_deletion
from sprawl.features.erasure.findings import KeyFindings, KeyForm, SearchedFile
from sprawl.features.erasure.places import file_pieces, segment_files, visit_journals
from sprawl.storage.cleanup.cleaner import Cleaner
from sprawl.storage.cleanup.walking import whole_batches
from sprawl.storage.files.segment import DamagedError
from sprawl.storage.log.log import Log
from sprawl.tiers.bucket.bucket import TierBucket
from sprawl.tiers.bucket.trash import read_trash_markers
from sprawl.tiers.catalog.catalog import SegmentState
from sprawl.tiers.catalog.segments import LOG, SegmentName, partition_prefix
from sprawl.tiers.objects.errors import NotFound
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.objects.streaming import list_all, stream
from sprawl.tiers.service import TierService
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError

log = logging.getLogger(__name__)

_POLL_SECONDS: Final = 1.0
_JOURNAL_POLL_SECONDS: Final = 10.0
_RELEASE_SECONDS: Final = 300.0
"""Longest wait for the deletion of a segment after its grace period. It requires a new backup."""
_PIECE_BYTES: Final = 4 * 1024 * 1024
_Values = dict[int, KeyForm]
"""The key's encoding in each of its values, by offset."""


class KeyRemoval:
    def __init__(self, findings: KeyFindings, runtime: Runtime, before: Mapping[int, int] | None) -> None:
        """Records the removed values in `findings`. `before` is as in `StoredKeyQuery`; None removes all values."""
        self.findings = findings
        self._runtime = runtime
        self._before = before

    async def values_in(self, partition: int, batches: Buffer, offsets: Sequence[int] | None = None) -> _Values:
        """Returns the values to remove. `offsets` replace those of the batches. Raises `ProtocolError`."""
        end = math.inf if self._before is None else self._before.get(partition, 0)
        values = await self.findings.forms_of_values(batches)
        if offsets is not None:
            values = {offsets[number]: form for number, form in values.items()}
        return {offset: form for offset, form in values.items() if offset < end}

    def record(self, file: SearchedFile, values: _Values) -> None:
        self.findings.record_values(file, Counter(values.values()))

    async def _values_in_pieces(self, partition: int, pieces: AsyncIterator[Buffer]) -> _Values:
        values: _Values = {}
        async for batches in whole_batches(pieces, self.findings.run):
            values |= await self.values_in(partition, batches)
        return values

    async def from_log(self, cleaner: Cleaner, replica: Log) -> None:
        values: _Values = {}

        async def find(batches: Buffer) -> Set[int]:
            in_batches = await self.values_in(replica.partition, batches)
            values.update(in_batches)
            return in_batches.keys()

        try:
            await cleaner.erase(replica, find)
        except (ApiError, DamagedError, ProtocolError, OSError) as problem:
            self.findings.record_gap(f"a replica was not rewritten: {problem}")
        else:
            self.record(SearchedFile("disk", replica.partition, posixpath.basename(replica.directory)), values)

    async def from_deleted_files(self, root: str, topic: TopicImage, partitions: Set[int]) -> None:
        files = self._runtime.files
        listed = await self.findings.run(partial(segment_files, files, root, topic, partitions))
        for name in filter(awaits_deletion, listed):
            try:
                with closing(files.open(f"{root}/{name}")) as file:
                    values = await self._values_in_pieces(listed[name], file_pieces(file))
                if values:
                    await self._runtime.in_disk_thread(partial(files.remove, f"{root}/{name}"))
                    await self._runtime.in_disk_thread(partial(files.sync_dir, posixpath.dirname(f"{root}/{name}")))
                    self.record(SearchedFile("disk", listed[name], name), values)
            except FileNotFoundError:
                continue  # its delay was over
            except ProtocolError as problem:
                self.findings.record_gap(f"{name} cannot be read, and will be deleted shortly: {problem}")

    async def from_tier(self, tier: TierService, url: str, topic_id: UUID, partitions: Sequence[int]) -> None:
        """Rewrites the segments in the first region, whose `url` this is, and deletes the former ones in all regions.

        The bucket is listed again after each removal, because a merge or an upload may have copied a value meanwhile.
        """
        first = tier.buckets[url]
        keys = [(topic_id, index) for index in partitions]
        uploading = {name for key in keys for name in tier.uploading(key)}
        deadline = self._runtime.clock.monotonic() + _RELEASE_SECONDS
        while uploading and self._runtime.clock.monotonic() < deadline:
            await sleep(_POLL_SECONDS)
            uploading &= {name for key in keys for name in tier.uploading(key)}
        for bucket in sorted(tier.buckets.values(), key=lambda bucket: bucket is not first):
            searched: set[str] = set()
            while segments := await self._segments_with_values(bucket.store, keys, searched):
                if not await self._remove_segments(tier, first, bucket, segments):
                    return

    async def _segments_with_values(
        self, store: ObjectStore, keys: Sequence[TopicIdPartition], searched: set[str]
    ) -> dict[str, _Values]:
        segments: dict[str, _Values] = {}

        async def listing(key: TopicIdPartition) -> list[str]:
            names = [listed.key async for listed in list_all(store, partition_prefix(*key))]
            return [name for name in names if name.endswith(LOG) and name not in searched]

        async def search(partition: int, name: str) -> None:
            searched.add(name)
            if values := await self._values_in_pieces(partition, stream(store, name, piece_bytes=_PIECE_BYTES)):
                segments[name] = values

        for key in keys:
            await self.findings.search_each(partial(listing, key), partial(search, key[1]))
        return segments

    async def _remove_segments(
        self, tier: TierService, first: TierBucket, bucket: TierBucket, segments: dict[str, _Values]
    ) -> bool:
        """Removes these objects from a bucket and from `segments`. Returns False if some remain."""
        place: StoragePlace = "tier" if bucket is first else "second region"
        clock = self._runtime.clock
        progressed_at = clock.monotonic()
        while True:
            for name, values in list(segments.items()):
                segment = SegmentName.parse(name)
                if segment is None:
                    self.findings.record_gap(f"{name} in the {place} is no segment of Sprawl: delete it")
                    return False
                state = await bucket.state_of(segment)
                if state is SegmentState.COPY_FINISHED and bucket is first:
                    await tier.erase_records(segment, values.keys())
                    if await bucket.state_of(segment) is not state:
                        progressed_at = clock.monotonic()
                elif state is None and await self._delete_if_discarded(first, bucket, name, segment):
                    self.record(SearchedFile(place, segment.key[1], name), segments.pop(name))
                    progressed_at = clock.monotonic()
            if not segments:
                return True
            if clock.monotonic() - progressed_at > bucket.delete_grace_ms / 1000 + _RELEASE_SECONDS:
                self.findings.record_gap(
                    f"{min(segments)} in the {place} cannot be deleted yet, because the backup still lists it, or it "
                    "is an orphan within sprawl.tier.orphan.grace.ms: see `sprawl-admin cluster doctor`"
                )
                return False
            await sleep(_POLL_SECONDS)

    async def _delete_if_discarded(
        self, first: TierBucket, bucket: TierBucket, name: str, segment: SegmentName
    ) -> bool:
        """Deletes a segment that is in the first region's trash, or gone from that region. Returns True once it is.

        A missing catalog entry alone proves nothing, because this broker's catalog may be outdated.
        """
        if not await _exists(bucket.store, name):
            return True
        stem = name.removesuffix(LOG)
        if bucket is first:
            is_discarded = bool(await read_trash_markers(bucket.store, [stem]))
        else:
            is_discarded = not await _exists(first.store, name)
        if not is_discarded or bucket.topic.is_loading or await bucket.references.of([segment]):
            return False
        if await bucket.former.kept_of([name]):
            raise ApiError(
                ErrorCode.POLICY_VIOLATION, f"{name} belongs to a former cluster: run `sprawl-admin tier release`"
            )
        await bucket.erase_segment(stem)
        log.info("broker %d deleted %s in %s for an erasure", self.findings.node_id, name, bucket.store.url)
        return True

    async def await_journal(self, store: ObjectStore, topic_id: UUID) -> None:
        """Waits until the journal's objects with a value expire. They cannot change, and other topics share them."""
        parts: list[tuple[SearchedFile, _Values]] = []

        async def visit(name: str, partition: int, batches: Buffer) -> None:
            if values := await self.values_in(partition, batches):
                parts.append((SearchedFile("journal", partition, name), values))

        await visit_journals(self.findings, store, topic_id, visit)
        for file, values in parts:
            while await _exists(store, file.name):
                await sleep(_JOURNAL_POLL_SECONDS)
            self.record(file, values)


async def _exists(store: ObjectStore, name: str) -> bool:
    with suppress(NotFound):
        await store.head(name)
        return True
    return False
