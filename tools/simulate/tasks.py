"""Rules for the tasks of a streams group, whatever fails: one owner at a time, and no record processed twice or never.

Each member reports here what it sends and what it is told. A coordinator that was replaced, and does not know it yet,
may still answer from memory. So answers count only if all nodes agreed on the coordinator meanwhile (`sure`).
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

from tools.history.ledger import HistoryError

NOTHING: Final = -1
"""Committed offset of a partition without one."""


@dataclass(slots=True)
class TaskProgress:
    """Offsets that the owners of one task have committed."""

    owner: str = ""
    """The member that has asked for the committed offset last."""
    began: int = NOTHING
    """The offset that it was told."""
    acknowledged: int = NOTHING
    unknown: set[int] = field(default_factory=set)
    """Commits without an answer: any of them may have been the last."""


class TaskHistory:
    def __init__(self, group: str, tasks: int) -> None:
        self._group = group
        self._progress = [TaskProgress() for _ in range(tasks)]
        self._owners: dict[int, str] = {}
        self._held: dict[str, frozenset[int]] = {}
        """Tasks that each member believes to have."""
        self._replaced: dict[str, tuple[float, int, str]] = {}
        """Members whose task was given to another one: when, which task, and to whom."""
        self.commits = 0

    # -- owners -----------------------------------------------------------------------------------------------------

    def holds(self, member: str, tasks: frozenset[int]) -> None:
        """Notes the tasks that a member has from now on. It may have fewer than before."""
        self._held[member] = tasks
        replaced = self._replaced.get(member)
        if replaced is not None and replaced[1] not in tasks:
            del self._replaced[member]

    def given(self, member: str, tasks: frozenset[int], now: float) -> None:
        """Notes the tasks that the coordinator has given to a member."""
        for task in tasks:
            former = self._owners.get(task)
            self._owners[task] = member
            if former is not None and former != member and task in self._held.get(former, ()):
                self._replaced.setdefault(former, (now, task, member))

    def accepted(self, member: str, sent_at: float) -> None:
        """The coordinator takes a request, sent at `sent_at`, for one of a present member. Raises `HistoryError`."""
        replaced = self._replaced.get(member)
        if replaced is not None and sent_at > replaced[0]:
            _, task, other = replaced
            raise HistoryError(f"{self._group}: task {task} was given to {other}, and {member} still runs it")

    # -- offsets ----------------------------------------------------------------------------------------------------

    def inherit(self, task: int, offset: int) -> None:
        """Notes an offset that was committed before this history began."""
        self._progress[task] = TaskProgress(acknowledged=offset)

    def begins(self, member: str, task: int, offset: int) -> None:
        """The new owner of a task is told the committed offset. Raises `HistoryError`."""
        progress = self._progress[task]
        if offset != progress.acknowledged and offset not in progress.unknown:
            raise HistoryError(
                f"{self._group}: task {task} begins at offset {offset}, but {progress.acknowledged} was committed"
            )
        self._progress[task] = TaskProgress(member, offset, offset)

    def sends(self, member: str, task: int, offset: int) -> None:
        progress = self._progress[task]
        if progress.owner == member:
            progress.unknown.add(offset)

    def committed(self, member: str, task: int, offset: int) -> None:
        """Raises `HistoryError` if another member had begun to process the task before."""
        progress = self._progress[task]
        self.commits += 1
        if progress.owner == member:
            progress.unknown.discard(offset)
            progress.acknowledged = max(progress.acknowledged, offset)
        elif offset > progress.began:
            raise HistoryError(
                f"{self._group}: {member} may commit offset {offset} of task {task}, although {progress.owner} went on "
                f"from {progress.began}"
            )
