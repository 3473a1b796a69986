"""The records that the user has selected for browsing or export, and the searches that read them."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from threading import Event
from typing import Final

from sprawl.admin.tui.view import ClusterAccess
from sprawl.base.contract.records import SearchOrder
from sprawl.base.runtime.cooperative import run_interruptibly
from sprawl.operations.errors import NOT_FOUND, ClusterRefusedError
from sprawl.operations.offsets import Partition, leaders_of
from sprawl.operations.records.record_reading import search_cursor
from sprawl.operations.records.record_search import RecordSearch, SearchedPartition
from sprawl.records.reading.budget import ANY_SIZE
from sprawl.records.reading.reader import RecordReader
from sprawl.records.reading.record_matching import RecordMatcher
from sprawl.records.schemas.record_filter import ROOTS, RecordFilter

PAGE_SIZE: Final = 500
STEP_SECONDS: Final = 0.25
"""A search reports its progress, and can be stopped, about this often."""
_MAX_CONCURRENCY: Final = 4
_FRAME_SECONDS: Final = 0.04
_FILTER: Final = re.compile(
    rf"""[\s(!]*(?:(?:not|NOT)[\s(]+)?(?:{"|".join(ROOTS)})\s*(?:[.[=!<>]|contains\b)"""
    r"""|(?:[^"]|"[^"]*")*?\s(?:[=!<>]=|[<>]|&&|\|\|)\s"""
)
"""A filter starts with a field, or has an operator outside quotes. So a misspelled field is an error, not a word."""
_WORD: Final = re.compile(r'(!?)"([^"]+)"(?!\S)|(\S+)')


@dataclass(frozen=True, slots=True)
class RecordSelection:
    topic: str
    partition: int | None = None
    words: Sequence[str] = ()
    condition: str = ""
    """An expression as in `topic consume --filter`."""
    offset: int | None = None
    """Set if only one record is selected."""

    @classmethod
    def parse(cls, topic: str, partition: int | None, query: str) -> RecordSelection:
        """Parses a filter, or words and quoted phrases. Raises `FilterError`."""
        if _FILTER.match(query):
            RecordFilter.parse(query)
            return cls(topic, partition, condition=query)
        return cls(topic, partition, ["".join(groups) for groups in _WORD.findall(query)])

    @property
    def name(self) -> str:
        return "-".join(str(part) for part in (self.topic, self.partition, self.offset) if part is not None)

    @property
    def is_search(self) -> bool:
        return bool(self.words or self.condition)

    @property
    def options(self) -> list[str]:
        """The options of `topic consume` for the same search."""
        if self.condition:
            return ["--filter", self.condition]
        return [part for word in self.words for part in ("--contains", word)]

    async def leaders(self, access: ClusterAccess) -> dict[Partition, int]:
        """Returns the leader of each selected partition, or -1 if it does not respond. Raises `ClusterRefusedError`."""
        silent = await access.survey.silent.peek(access.session) or ()
        leaders = {
            part: -1 if leader in silent else leader
            for part, leader in sorted((await leaders_of(access.session, [self.topic])).items())
            if self.partition in (None, part[1])
        }
        if not leaders:
            raise ClusterRefusedError(f"{self.topic} has no partition {self.partition}", NOT_FOUND)
        return leaders

    def search(
        self,
        access: ClusterAccess,
        leaders: Mapping[Partition, int],
        partitions: Sequence[SearchedPartition],
        order: SearchOrder,
    ) -> RecordSearch:
        schemas = None if access.schemas is None else access.schemas.compiled
        reader = RecordReader(self.topic, schemas, mask=None, quota=None, in_thread=_in_background, largest=ANY_SIZE)
        wanted = RecordFilter.parse(self.condition) if self.condition else None
        matcher = RecordMatcher(reader.codecs, wanted=wanted, words=self.words)
        cursor = search_cursor(access.session, leaders, None)
        return RecordSearch(
            cursor, reader, matcher, partitions, order, page_size=PAGE_SIZE, max_concurrency=_MAX_CONCURRENCY
        )


async def _in_background[T](work: Callable[[], T]) -> T:
    """Runs a step of a search in a thread, which ends early if the caller is canceled.

    Parsing a large value holds the GIL, so the thread then pauses long enough for the screen to draw a frame.
    """
    is_canceled = Event()

    def run() -> T:
        rested_at = time.thread_time()

        def rest() -> bool:
            nonlocal rested_at
            if time.thread_time() - rested_at > _FRAME_SECONDS:
                is_canceled.wait(_FRAME_SECONDS)
            rested_at = time.thread_time()
            return is_canceled.is_set()

        return run_interruptibly(work, rest)

    try:
        return await asyncio.to_thread(run)
    finally:
        is_canceled.set()
