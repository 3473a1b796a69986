"""Moves a catalog's old segments to pages (`catalog/pages.py`), and back again before one of them changes.

    first segments      page  page  page      newest segments
    retention deletes   read on demand        uploads add them, and small ones are joined

The leader writes the page and then one record, so a crash leaves at most an unreferenced object. Compacted topics have
no pages, because every compaction run reads all their segments.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Collection, Sequence
from functools import partial
from typing import Final

from sprawl.broker.partitions.partition import Partition
from sprawl.tiers.bucket.bucket import TierBucket
from sprawl.tiers.catalog.catalog import Catalog, Entry, digest_of
from sprawl.tiers.catalog.pages import page_of
from sprawl.tiers.catalog.records import RecordKind
from sprawl.tiers.catalog.segments import page_name
from sprawl.tiers.objects.errors import StoreError

log = logging.getLogger(__name__)

_UNPAGED_SEGMENTS: Final = 30
"""Segments at each end of the chain that are not paged, because up to seven of each size may await a merge."""
_MIN_PAGED_SEGMENTS: Final = 60
"""Minimum number of segments to move to a page in one step, including when the last page grows."""
_MAX_EPOCHS: Final = 10_000
"""Maximum leader epochs per page, so that its `PAGE_OPENED` record fits into one batch."""
_RETRY_SECONDS: Final = 60.0
"""Seconds until a partition is tried again after the store has failed."""


def entries_to_page(chain: Sequence[Entry], size: int, damaged: Collection[int] = ()) -> Sequence[Entry]:
    """Returns the oldest adjacent segments that should become a page of up to `size` segments, or nothing. Pure.

    The first of them may be a page with room left. `damaged`: base offsets of segments that await their repair.
    """
    kept, step = (max(min(maximum, size // 2), 1) for maximum in (_UNPAGED_SEGMENTS, _MIN_PAGED_SEGMENTS))
    first = next((index for index, entry in enumerate(chain[:kept]) if entry.segment.paged), kept)
    run: list[Entry] = []
    count = epochs = 0
    for entry in chain[max(first, 1) : -kept]:
        segment = entry.segment
        is_eligible = entry.end_offset == segment.end_offset and segment.max_timestamp > 0
        is_eligible = is_eligible and segment.base_offset not in damaged and segment.paged + step <= size
        follows = bool(run) and run[-1].end_offset == segment.base_offset and not segment.paged
        if not (is_eligible and follows and count < size and epochs < _MAX_EPOCHS):
            if run and count - run[0].segment.paged >= step:
                return run
            run, count, epochs = [], 0, 0
        if is_eligible:
            run.append(entry)
            count += segment.count
            epochs += len(segment.epochs)
    return run if run and count - run[0].segment.paged >= step else ()


class CatalogPaging:
    """Writes and opens the pages of one partition, for its leader."""

    def __init__(
        self,
        partition: Partition,
        bucket: TierBucket,
        write: Callable[..., Awaitable[None]],
        new_id: Callable[[], str],
        page_segments: int,
        damaged: Callable[[], Collection[int]],
    ) -> None:
        """Manages the catalog pages of one partition.

        `write` takes a leader epoch, a kind of record and its fields. `page_segments` is 0 for no new pages.
        """
        self._partition = partition
        self._bucket = bucket
        self._write = write
        self._new_id = new_id
        self._page_segments = page_segments
        self._damaged = damaged
        self._clock = bucket.runtime.clock
        self._key = (partition.topic_id, partition.index)
        self._checked_state: tuple[object, ...] = ()
        self._next_opening = 0.0
        self._next_page = 0.0

    @property
    def _catalog(self) -> Catalog:
        return self._bucket.catalogs[self._key]

    @property
    def due(self) -> bool:
        """Returns True if `step` has work. Called often."""
        return self._page_to_open() is not None or bool(self._entries_to_page())

    async def step(self, leader_epoch: int) -> None:
        """Opens or writes one page. Store errors cause a backoff instead of being raised, so that uploads continue."""
        page = self._page_to_open()
        try:
            if page is not None:
                await self.open(page, leader_epoch)
            elif sources := self._entries_to_page():
                await self._write_page(sources, leader_epoch)
        except StoreError as problem:
            if page is None:
                self._next_page = self._clock.monotonic() + _RETRY_SECONDS
            else:
                self._next_opening = self._clock.monotonic() + _RETRY_SECONDS
            log.warning("%s: cannot update a catalog page, retrying: %s", self._partition, problem)

    async def open(self, page: Entry, leader_epoch: int) -> None:
        """Puts the segments of a page back into the catalog. Raises `StoreError`, and the errors of `write`."""
        segments = await self._bucket.pages.segments(self._key, page.segment)
        await self._write(leader_epoch, RecordKind.PAGE_OPENED, segment_id=page.segment.id, segments=segments)

    def _page_to_open(self) -> Entry | None:
        catalog = self._catalog
        if not catalog.pages or self._clock.monotonic() < self._next_opening:
            return None
        if self._partition.config.compacts:
            return catalog.page_at(catalog.pages[0].base_offset)
        return next(filter(None, map(catalog.page_at, (catalog.start_offset, *self._damaged()))), None)

    def _entries_to_page(self) -> Sequence[Entry]:
        catalog, size = self._catalog, self._page_segments
        if not size or self._partition.config.compacts or self._clock.monotonic() < self._next_page:
            return ()
        damaged = self._damaged()
        state = (catalog.end_offset, catalog.length, size, len(damaged))
        if state == self._checked_state:
            return ()
        sources = entries_to_page(catalog.chain, size, damaged)
        self._checked_state = () if sources else state
        return sources

    async def _write_page(self, sources: Sequence[Entry], leader_epoch: int) -> None:
        bucket = self._bucket
        segments = [entry.segment async for entry in bucket.pages.walk(self._key, sources)]
        page, packed = await bucket.runtime.in_thread(partial(page_of, self._new_id(), segments))
        await bucket.confirm()
        await bucket.store.put(page_name(*self._key, page), packed, if_absent=True)
        await bucket.fence.verify(page_name(*self._key, page))
        await self._write(leader_epoch, RecordKind.PAGE_WRITTEN, segment=page, replaces=digest_of(sources))
