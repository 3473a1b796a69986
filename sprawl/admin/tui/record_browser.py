"""Loads the records around the cursor into a `RecordWindow`, one short step at a time.

Browsing is a search that matches every record. A real search differs only in that it fills the whole window, and never
skips records to keep up.
"""

from __future__ import annotations

from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Mapping
from time import monotonic
from typing import Final

from sprawl.admin.session import Session
from sprawl.admin.tui.listing import CursorPlace, Row
from sprawl.admin.tui.record_selection import PAGE_SIZE, STEP_SECONDS, RecordSelection
from sprawl.admin.tui.record_window import RecordWindow, WindowEntry
from sprawl.admin.tui.view import ClusterAccess
from sprawl.base.contract.records import SearchOrder
from sprawl.operations.offsets import Partition
from sprawl.operations.records.record_reading import StartPosition
from sprawl.operations.records.record_search import (
    RecordSearch,
    SearchedPartition,
    offset_after,
    searchable_partitions,
)
from sprawl.records.reading.budget import size_of
from sprawl.records.reading.left_out import LeftOut
from sprawl_protocol.records import Record

RowBuilder = Callable[[int, Record | LeftOut], Awaitable[Row]]

_PREFETCH_ROWS: Final = 200
_PREFETCH_BYTES: Final = 32 * 1024 * 1024
_REFRESH_SECONDS: Final = 2.0
"""Interval at which a busy browser updates the leaders and log ends."""


class RecordBrowser:
    def __init__(self, selection: RecordSelection, start: StartPosition | None) -> None:
        """Without a `start`, loads the newest records."""
        self.window = RecordWindow()
        self.is_live = start is None or start.latest
        self.is_busy = True
        self.is_stopped = False
        self.skipped = 0
        """Offsets that the live view has skipped since the user last scrolled away."""
        self.skipped_share = 0.0
        """The fraction of the new offsets that the latest sample has skipped."""
        self.unavailable: list[int] = []
        self.held_back = False
        self._selection = selection
        self._start = start
        self._leaders: Mapping[Partition, int] = {}
        self._searches: dict[SearchOrder, RecordSearch] = {}
        """Searches that continue exactly at the window's edges. Any of them can be rebuilt from the window."""
        self._session: Session | None = None
        self._refreshed_at = 0.0

    @property
    def is_complete(self) -> bool:
        """True if the window has every selected record of the topic."""
        window = self.window
        return not (window.older or window.newer or window.unreadable or self.unavailable or self.held_back)

    def restarted_at(self, row: Row) -> RecordBrowser:
        browser = RecordBrowser(self._selection, StartPosition())
        browser.window = self.window.emptied_at(row)
        return browser

    async def load(self, access: ClusterAccess, cursor: CursorPlace, build_row: RowBuilder) -> None:
        """Loads at most one page in each direction, and sets `is_busy` if more is due. Raises `ClusterRefusedError`."""
        if self.is_stopped:
            self.is_busy = False
            return

        self._observe_cursor(cursor)
        if access.session is not self._session:
            self._session = access.session
            self._searches.clear()
        if not self.is_busy or not self._leaders or monotonic() > self._refreshed_at + _REFRESH_SECONDS:
            await self._refresh(access)
            self._sample()

        is_stalled = False
        for order in (SearchOrder.OLDEST, SearchOrder.NEWEST):
            if limit := self._wanted_rows(order, cursor):
                search = await self._load_page(access, order, limit, build_row)
                is_stalled |= any(searched.stalled for searched in search.partitions)
        self.is_busy = any(self._wanted_rows(order, cursor) for order in SearchOrder)
        if is_stalled:  # the leader is still loading the records from the cloud tier
            await sleep(STEP_SECONDS)

    def _observe_cursor(self, cursor: CursorPlace) -> None:
        """The view is live from when the user reaches the newest record, until the cursor leaves the last row."""
        index = self.window.index_of(cursor.key)
        if cursor.is_sorted or index not in (None, len(self.window) - 1):
            self.is_live = False
            self.skipped = 0
        elif cursor.has_moved and self.window.ranges and not self.window.newer:
            self.is_live = True

    async def _refresh(self, access: ClusterAccess) -> None:
        leaders = await self._selection.leaders(access)
        logs = await searchable_partitions(access.session, leaders)

        start = self._start or StartPosition(latest=True)
        unknown = [log for log in logs if log.partition not in self.window.ranges]
        if unknown and start.timestamp is not None:
            unknown = await searchable_partitions(access.session, leaders, start.timestamp)
        first_offsets = {log.partition: start.offset_between(log.low, log.end) for log in unknown}
        if self._leaders:  # all records of an added partition are new
            first_offsets |= {log.partition: log.low for log in unknown if log.partition not in self.unavailable}

        logs = [log for log in logs if log.partition in self.window.ranges or log.partition in first_offsets]
        for log in logs:
            if self.window.observe_log(log.partition, log.low, log.end, first_offsets.get(log.partition, 0)):
                self._searches.clear()

        unavailable = sorted({partition for _, partition in leaders} - {log.partition for log in logs})
        if unavailable != self.unavailable:
            self._searches.clear()
        self.unavailable = unavailable
        self.held_back = any(log.is_held_back for log in logs)
        self._leaders = leaders
        self._refreshed_at = monotonic()

    def _sample(self) -> None:
        self.skipped_share = 0.0
        if not self.is_live or self._selection.is_search:
            return

        backlog = self.window.newer
        if skipped := self.window.skip_to_sample(self._affordable(PAGE_SIZE)):
            self.skipped += skipped
            self.skipped_share = skipped / backlog
            self._searches.clear()

    def _affordable(self, rows: int) -> int:
        """Reduces a number of rows if the topic's records are large."""
        loaded_bytes = sum(entry.size for entry in self.window.entries)
        return max(min(rows, _PREFETCH_BYTES * len(self.window) // loaded_bytes), 2) if loaded_bytes else rows

    def _wanted_rows(self, order: SearchOrder, cursor: CursorPlace) -> int:
        is_backward = order is SearchOrder.NEWEST
        if not self._unloaded(order) or (is_backward and self._start is not None and not cursor.has_moved):
            return 0
        if is_backward and self.is_live and self.skipped_share:
            return 0

        if not cursor.is_sorted:
            last = len(self.window) - 1
            index = last if self.is_live else self.window.index_of(cursor.key) or 0
            if (index if is_backward else last - index) < self._affordable(_PREFETCH_ROWS):
                return PAGE_SIZE
        return min(self.window.free_rows, PAGE_SIZE) if self._selection.is_search else 0

    def _unloaded(self, order: SearchOrder) -> list[SearchedPartition]:
        """Returns the offsets on one side of the window that can be read now."""
        unavailable = set(self.unavailable)
        partitions = []
        for partition, covered in self.window.ranges.items():
            low, high = (covered.start, covered.low) if order is SearchOrder.NEWEST else (covered.high, covered.end)
            if low < high and partition not in unavailable and (self._selection.topic, partition) in self._leaders:
                partitions.append(SearchedPartition(partition, low, high, covered.end))
        return partitions

    async def _load_page(
        self, access: ClusterAccess, order: SearchOrder, limit: int, build_row: RowBuilder
    ) -> RecordSearch:
        search = self._searches.pop(order, None)  # after a failure, it would be ahead of the window
        search = search or self._selection.search(access, self._leaders, self._unloaded(order), order)
        entries = [
            WindowEntry(
                partition=partition,
                offset=record.offset,
                next_offset=offset_after(record),
                size=size_of(record),
                is_readable=isinstance(record, Record),
                row=await build_row(partition, record),
            )
            for partition, record in await search.next_page(limit, STEP_SECONDS)
        ]

        edges = {searched.partition: searched.position(order).offset for searched in search.partitions}
        extend = self.window.prepend if order is SearchOrder.NEWEST else self.window.append
        if extend(entries, edges):
            self._searches.clear()

        if search.silent_partitions:
            self.unavailable = sorted({*self.unavailable, *search.silent_partitions})
        elif search.remaining:
            self._searches[order] = search
        return search
