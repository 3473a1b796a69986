"""Decides on all requests of a group that wait for the journal together, on a draft of the group.

Members that start together cost one write. The draft becomes the group once its records are committed.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import field
from functools import partial
from typing import Any, Generic, TypeVar

from sprawl.coordinators.journal import CoordinatorJournal
from sprawl.groups.records import GroupsRecord, encode
from sprawl.routing.keyed_log import KeyValue
from sprawl_protocol.dataclass import dataclass
from sprawl_protocol.errors import ApiError

G = TypeVar("G")
R = TypeVar("R")

TakeDraft = Callable[[str], tuple[G, Iterable[GroupsRecord]]]
"""Returns a draft of a group, and records to write before its own. Raises `ApiError` if there can be no such group."""
TakeRecords = Callable[[G], Iterable[GroupsRecord]]
"""Takes the records that were decided on."""
KeepDraft = Callable[[str, G], None]


@dataclass(slots=True)
class _Request(Generic[G]):
    decide: Callable[[G], Any]
    answer: asyncio.Future[Any]
    outcome: Any = None
    """An `ApiError` if the request was refused."""


@dataclass(slots=True)
class _Round(Generic[G]):
    requests: list[_Request[G]] = field(default_factory=list)
    draft: G | None = None


class DraftRounds(Generic[G]):
    def __init__(
        self,
        journal: CoordinatorJournal,
        take_draft: TakeDraft[G],
        take_records: TakeRecords[G],
        keep: KeepDraft[G],
        discard: Callable[[str], None],
    ) -> None:
        """`keep` replaces the group by the draft. `discard` gets the id of a group whose records the log refused."""
        self._journal = journal
        self._take_draft = take_draft
        self._take_records = take_records
        self._keep = keep
        self._discard = discard
        self._waiting: dict[str, _Round[G]] = {}
        self._unwritten: Counter[str] = Counter()
        """Number of rounds of each group that are not written yet."""

    @property
    def is_idle(self) -> bool:
        return not self._waiting

    def is_changing(self, group_id: str) -> bool:
        """Returns True while a draft may replace the group."""
        return group_id in self._unwritten

    async def submit(self, group_id: str, decide: Callable[[G], R]) -> R:
        """Decides with the group's next round. Raises `ApiError`."""
        self._journal.check_room()
        answer: asyncio.Future[R] = asyncio.get_running_loop().create_future()
        request = _Request(decide, answer)
        waiting = self._waiting.get(group_id)
        if waiting is None:
            waiting = self._waiting[group_id] = _Round([request])
            self._unwritten[group_id] += 1
            self._journal.write_built(partial(self._build, group_id), partial(self._written, group_id, waiting))
        else:
            waiting.requests.append(request)
        return await answer

    def _build(self, group_id: str) -> Sequence[KeyValue]:
        """Decides on all requests that wait, and returns the records."""
        waiting = self._waiting.pop(group_id)
        try:
            draft, before = self._take_draft(group_id)
        except ApiError as refusal:
            for request in waiting.requests:
                request.outcome = refusal
            return []
        waiting.draft = draft
        for request in waiting.requests:
            try:
                request.outcome = request.decide(draft)
            except ApiError as refusal:
                request.outcome = refusal
        own = list(self._take_records(draft))
        return [encode(record) for record in (*before, *own)] if own else []

    def _written(self, group_id: str, waiting: _Round[G], error: ApiError | None) -> None:
        if self._waiting.get(group_id) is waiting:  # refused before its turn
            del self._waiting[group_id]
        self._unwritten[group_id] -= 1
        if not self._unwritten[group_id]:
            del self._unwritten[group_id]
        if waiting.draft is not None:
            if error is None:
                self._keep(group_id, waiting.draft)
            else:
                self._discard(group_id)
        for request in waiting.requests:
            if request.answer.done():
                continue  # the request was cancelled
            refusal = error or (request.outcome if isinstance(request.outcome, ApiError) else None)
            if refusal is None:
                request.answer.set_result(request.outcome)
            else:
                request.answer.set_exception(refusal)
