"""The record browser: follows, pages through and searches a topic. It uses no consumer group."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from sprawl.admin.times import typed_ms
from sprawl.admin.tui.cells import (
    Styled,
    Tone,
    marked,
)
from sprawl.admin.tui.listing import CursorPlace, Row, header
from sprawl.admin.tui.record_browser import RecordBrowser
from sprawl.admin.tui.record_selection import RecordSelection
from sprawl.admin.tui.record_text import Shape, excerpt_of, line_of
from sprawl.admin.tui.view import Change, ClusterAccess, Form, Jump, Note, View, ViewContent, selected
from sprawl.admin.tui.views.export import export_key
from sprawl.admin.tui.views.message import MessageView, contents_of, readable, record_name, record_time
from sprawl.admin.tui.views.produce import new_record
from sprawl.base.contract.diagnosis import Level, some_names
from sprawl.operations.offsets import EARLIEST, LATEST
from sprawl.operations.records.record_reading import StartPosition
from sprawl.operations.records.record_schemas import payload_contents
from sprawl.records.reading.budget import size_of
from sprawl.records.reading.left_out import LeftOut
from sprawl.records.schemas.framing import RecordPart
from sprawl_protocol.records import Record

_TAIL: Final = 50
_MAX_KEPT_BYTES: Final = 16 * 1024
"""A row keeps only the preview of a larger record, which is fetched again when it is opened."""
_FROM: Final = "Start at: earliest, latest, an offset, -N records before the end, or a time such as 2026-01-31T12:00:00"


class MessagesView(View):
    name = "messages"
    interval = 1.0
    has_detail = True
    detail_beside = True
    is_remembered = False
    search_hint = 'Search the topic: words, "a phrase", !word, or value.total > 100 && key == "a"'
    columns = header("TIME", "#>", "OFFSET>", "KEY", "VALUE")

    def __init__(
        self,
        topic: str,
        partition: int | None = None,
        place: SeekPosition | None = None,
        shape: Shape = Shape.TEXT,
        query: str = "",
    ) -> None:
        """Without a place, starts at the newest records and follows new ones. Raises `FilterError`."""
        self._selection = RecordSelection.parse(topic, partition, query)
        self._shape = shape
        self._browser = RecordBrowser(self._selection, _start(place))
        self._cursor = CursorPlace()
        self._schema_problem = ""
        self.query = query
        self.title = f"Search /{query}" if query else f"Messages of {self._selection.name}"

        words = ["topic", "consume", topic]
        words += [] if partition is None else ["--partition", str(partition)]
        words += [] if query and place is None else _option(place).split()
        self.command = shlex.join([*words, *self._selection.options])

    def observe_cursor(self, place: CursorPlace) -> None:
        self._cursor = place

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        browser = self._browser
        await browser.load(access, self._cursor, partial(self._row, access))

        if self.query:
            self.empty = "No record matches. Press / to edit the search." if browser.is_complete else "No matches yet."
        elif browser.is_busy:
            self.empty = "Loading…"
        else:
            self.empty = "No records yet. New ones will appear here."
            self.empty += " Press ↑ for older records." if browser.window.older else ""
        return ViewContent(
            browser.window.rows,
            tuple(self._notes()),
            summary=self._search_summary() if self.query else self._summary(),
            follows=browser.is_live,
            is_partial=browser.is_busy,
        )

    def _summary(self) -> Styled:
        browser = self._browser
        window = browser.window
        if not browser.is_live:
            bound = "≥ " if browser.unavailable else ""
            return Styled(f"{bound}{window.older:,} older and {bound}{window.newer:,} newer not loaded", Tone.FAINT)
        if browser.skipped_share:
            return marked(Level.WARNING, f"live sample: skipping {min(browser.skipped_share, 0.99):.0%}")
        if window.newer:
            return marked(Level.WARNING, f"live, {window.newer:,} behind")
        return marked(Level.WARNING, "live, incomplete") if browser.unavailable else marked(Level.OK, "live")

    def _search_summary(self) -> Styled:
        browser = self._browser
        window = browser.window
        count = len(window) - window.unreadable
        matches = f"{count:,} {'match' if count == 1 else 'matches'}"
        if browser.is_complete:
            return marked(Level.OK, f"{matches}, all {window.total:,} searched")

        percent = 100 * (window.total - window.older - window.newer) // max(window.total, 1)
        progress = f"{matches} in {percent}% of {window.total:,}"
        if browser.is_stopped:
            return marked(Level.WARNING, f"stopped: {progress}")
        if browser.is_busy:
            return Styled(f"searching: {progress}", Tone.ACCENT)
        if window.older or window.newer:
            return Styled(f"{progress}, scroll for more")
        return marked(Level.WARNING, f"{matches}, incomplete")

    def _notes(self) -> Iterator[Note]:
        browser = self._browser
        if browser.unavailable:
            names = some_names(list(map(str, browser.unavailable)))
            yield Note("Missing", f"No leader responds for partition {names}.", Tone.WARNING)
        if browser.held_back:
            yield Note("", "Records after an open transaction appear once it ends.", Tone.FAINT)
        if browser.skipped and browser.is_live:
            yield Note("", f"Skipped {browser.skipped:,} records to keep up. Scroll up to load them.", Tone.WARNING)
        if self._schema_problem:
            yield Note("Schema", self._schema_problem, Tone.WARNING)

    async def _row(self, access: ClusterAccess, partition: int, record: Record | LeftOut) -> Row:
        part = self._selection.topic, partition
        name = record_name(part, record.offset)
        place = _time_cell(record.timestamp, access.session.now_ms()), str(partition), record.offset
        if isinstance(record, LeftOut):
            return Row(name, (*place, None, f"▲ {record.problem}"), Tone.WARNING, source=(part, record.offset))

        contents = await contents_of(access, part[0], record)
        if RecordPart.VALUE in contents and contents[RecordPart.VALUE].problem:
            self._schema_problem = f"{name} is not decoded: {contents[RecordPart.VALUE].problem}"
        contents = {**contents, **await payload_contents(access.schemas, part[0], record)}
        key = line_of(readable(record.key, contents.get(RecordPart.KEY), self._shape), self._shape)
        value = readable(record.value, contents.get(RecordPart.VALUE), self._shape)
        preview = excerpt_of(value, self._shape, self._selection.words)
        kept = record if size_of(record) <= _MAX_KEPT_BYTES else record.offset
        return Row(name, (*place, key, preview), source=(part, kept))

    def open(self, row: Row) -> MessageView:
        part, record = row.source
        return MessageView(part, record, self._shape if self._shape is Shape.HEX else Shape.JSON)

    def search(self, query: str) -> View:
        return MessagesView(self._selection.topic, self._selection.partition, None, self._shape, query)

    @property
    def is_stoppable(self) -> bool:
        return bool(self.query) and self._browser.is_busy and not self._browser.is_stopped

    def stop(self) -> None:
        self._browser.is_stopped = True

    def resume(self) -> None:
        self._browser.is_stopped = False

    def jumps(self) -> Sequence[Jump]:
        selection = self._selection

        def start_at(place: SeekPosition | None) -> View:
            return MessagesView(selection.topic, selection.partition, place, self._shape, self.query)

        def in_next_shape(row: Row | None, _: str) -> View:
            view = MessagesView(selection.topic, selection.partition, None, self._shape.next(), self.query)
            if row is not None and not self._browser.is_live:
                view._browser = self._browser.restarted_at(row)
            return view

        return (
            Jump("o", "start at", lambda row, answer: start_at(place_of(answer)), _FROM, replaces=True),
            Jump("g", "oldest", lambda row, _: start_at(place_of("earliest")), replaces=True),
            Jump("G", "live", lambda row, _: start_at(None), replaces=True),
            export_key("e", "export", lambda row: self.open(selected(row)).selection),
            export_key("x", "export matches" if self.query else "export all", lambda row: selection),
            Jump("f", f"as {self._shape.next()}", in_next_shape, replaces=True),
        )

    def changes(self) -> Sequence[Change | Form]:
        return (new_record(self._selection.topic, self._selection.partition),)


def _time_cell(timestamp: int, now_ms: int) -> Styled:
    """Omits today's date and the current year, so that a narrow window has room for the value."""
    text = record_time(timestamp)
    now = record_time(now_ms)
    return Styled(text[:19].removeprefix(now[:11]).removeprefix(now[:5]), Tone.FAINT, timestamp)


def _start(place: SeekPosition | None) -> StartPosition | None:
    if place is None:
        return None
    if place.by is not None:
        return StartPosition(tail=abs(place.by))
    if place.offset is not None:
        return StartPosition(offset=place.offset)
    if place.timestamp == LATEST:
        return StartPosition(latest=True)
    return StartPosition() if place.timestamp == EARLIEST else StartPosition(timestamp=place.timestamp)


def _option(place: SeekPosition | None) -> str:
    if place is None:
        return f"--tail {_TAIL} --follow"
    if place.by is not None:
        return f"--tail {abs(place.by)}"
    return f"--from {place.option.rpartition(' ')[2].removeprefix('--to-')}"


@dataclass(frozen=True, slots=True)
class SeekPosition:
    """A position in a log: a time, an offset, or a distance from the present offset."""

    option: str
    """Option for the same position in `sprawl-admin group seek`."""
    timestamp: int | None = None
    """May be `EARLIEST` or `LATEST`."""
    offset: int | None = None
    by: int | None = None


def place_of(text: str) -> SeekPosition:
    """Parses `earliest`, `latest`, an offset, `+N`, `-N` or a time. Raises `ValueError`."""
    match text.strip().lower():
        case "earliest":
            return SeekPosition("--to-earliest", timestamp=EARLIEST)
        case "latest":
            return SeekPosition("--to-latest", timestamp=LATEST)
        case number if number.isdecimal():
            return SeekPosition(f"--to-offset {number}", offset=int(number))
        case step if step[:1] in ("+", "-") and step[1:].isdecimal():
            return SeekPosition(f"--by {int(step)}", by=int(step))
    try:
        timestamp = typed_ms(text.strip())
    except ValueError:
        raise ValueError(f"Invalid position {text}. Use earliest, latest, an offset, +N, -N or a time.") from None
    return SeekPosition(f"--to-datetime {text.strip()}", timestamp=timestamp)
