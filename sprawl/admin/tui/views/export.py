"""Exports records to a file that `topic produce --format json` reads back unchanged.

Keys and values are not decoded, because encoding them again need not give the same bytes. The file's name ends with
`.partial` until the export is complete.
"""

from __future__ import annotations

import asyncio
import os
import shlex
from collections.abc import Callable, Sequence
from itertools import chain, count
from pathlib import Path
from time import monotonic

from sprawl.admin.tui.cells import Styled, Tone, marked
from sprawl.admin.tui.listing import Row
from sprawl.admin.tui.record_selection import PAGE_SIZE, STEP_SECONDS, RecordSelection
from sprawl.admin.tui.view import ClusterAccess, Jump, Note, View, ViewContent
from sprawl.base.contract.diagnosis import Level, counted
from sprawl.base.contract.records import SearchOrder
from sprawl.operations.errors import NOT_FOUND, ClusterRefusedError
from sprawl.operations.records.record_lines import LineFormat, write_line
from sprawl.operations.records.record_reading import refusal_for
from sprawl.operations.records.record_search import RecordSearch, searchable_partitions
from sprawl.records.reading.left_out import LeftOut
from sprawl_protocol.records import Record


def export_key(key: str, label: str, selection_of: Callable[[Row | None], RecordSelection]) -> Jump:
    return Jump(
        key,
        label,
        lambda row, name: ExportView(selection_of(row), name),
        "Name of a new file. It gets one JSON object per record.",
        default=lambda row: _unused_file_name(selection_of(row).name),
        writes_file=True,
    )


def _unused_file_name(stem: str) -> str:
    names = chain([f"{stem}.jsonl"], (f"{stem}-{number}.jsonl" for number in count(2)))
    return next(name for name in names if not os.path.lexists(name))


class ExportView(View):
    name = "export"
    is_remembered = False

    def __init__(self, selection: RecordSelection, file_name: str) -> None:
        """Creates the partial file. Raises `ValueError` if that fails, or would replace a file."""
        if not file_name.strip():
            raise ValueError("Cannot export: the file name is empty.")

        try:
            self._path = Path(file_name).expanduser().absolute()
            self._partial_path = Path(f"{self._path}.partial")
            self._reject_existing_file()
            self._partial_path.touch(0o600, exist_ok=False)
        except (OSError, RuntimeError) as problem:
            raise ValueError(f"Cannot export: {problem}. Choose another file name.") from None

        self._selection = selection
        self._search: RecordSearch | None = None
        self._total = 0
        self._exported = 0
        self._failure = ""
        self._is_stopped = False
        self._is_done = False

        words = ["topic", "consume", selection.topic, *selection.options, "--format", "json", "--raw"]
        words += [] if selection.partition is None else ["--partition", str(selection.partition)]
        words += [] if selection.offset is None else ["--from", str(selection.offset), "--count", "1"]
        self.command = shlex.join(words)

    @property
    def is_stoppable(self) -> bool:
        return not (self._is_done or self._is_stopped or self._failure)

    def stop(self) -> None:
        self._is_stopped = True

    def resume(self) -> None:
        self._is_stopped = False

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        deadline = monotonic() + STEP_SECONDS
        try:
            while self.is_stoppable and monotonic() < deadline:
                await self._export_page(access)
        except (ClusterRefusedError, OSError) as problem:  # not retried, because a page may be half written
            self._failure = str(problem)
        return self._content()

    async def _export_page(self, access: ClusterAccess) -> None:
        search = self._search = self._search or await self._start(access)
        await asyncio.to_thread(self._append, await search.next_page(PAGE_SIZE, STEP_SECONDS))
        _reject_unavailable(search.silent_partitions)
        if search.remaining:
            return

        if self._selection.offset is not None and not self._exported:
            raise ClusterRefusedError("The record has been deleted by retention or compaction.", NOT_FOUND)
        self._reject_existing_file()
        self._partial_path.rename(self._path)
        self._is_done = True

    async def _start(self, access: ClusterAccess) -> RecordSearch:
        leaders = await self._selection.leaders(access)
        logs = await searchable_partitions(access.session, leaders)
        _reject_unavailable(sorted({partition for _, partition in leaders} - {log.partition for log in logs}))

        if (offset := self._selection.offset) is not None:
            (log,) = logs
            log.low = max(log.low, offset)
            log.high = min(log.high, offset + 1)
            log.is_held_back = False
        search = self._selection.search(access, leaders, logs, SearchOrder.OLDEST)
        self._total = search.remaining
        return search

    def _append(self, page: Sequence[tuple[int, Record | LeftOut]]) -> None:
        topic = self._selection.topic
        with self._partial_path.open("a", encoding="utf-8", errors="backslashreplace") as file:
            for partition, record in page:
                if isinstance(record, LeftOut):
                    raise refusal_for(f"{topic}-{partition}@{record.offset}", record)
                file.write(write_line(topic, partition, record, LineFormat.JSON, "") + "\n")
                self._exported += 1

    def _reject_existing_file(self) -> None:
        if self._path.exists():
            raise FileExistsError(f"{self._path} already exists")

    def _content(self) -> ViewContent:
        records = counted(self._exported, "record")
        notes = [Note("File", str(self._path if self._is_done else self._partial_path))]
        if self._search is not None and any(log.is_held_back for log in self._search.partitions):
            notes.append(Note("Missing", "Records after an open transaction are not exported.", Tone.WARNING))

        if self._is_done:
            summary = marked(Level.OK, f"exported {records}")
            command = f"cat {shlex.quote(str(self._path))} | sprawl-admin topic produce TOPIC --format json"
            notes.append(Note("Import", command, Tone.PRIMARY))
        elif self._failure:
            summary = marked(Level.CRITICAL, f"failed after {records}")
            notes.append(Note("Error", self._failure, Tone.BAD))
        elif self._is_stopped or self._search is None:
            summary = marked(Level.WARNING, f"stopped after {records}, r continues")
        else:
            summary = Styled(f"{records} from {1 - self._search.remaining / self._total:.0%} of the topic", Tone.ACCENT)
            notes.append(Note("", "The export stops if you leave this screen.", Tone.FAINT))
        return ViewContent(notes=tuple(notes), summary=summary, is_partial=self.is_stoppable)


def _reject_unavailable(partitions: Sequence[int]) -> None:
    if partitions:
        raise ClusterRefusedError(f"No leader responds for partition {partitions[0]}. Run `cluster doctor`.")
