"""Checks that each task of a streams group has one owner at a time, and that each record is processed exactly once.

Members report their requests and responses here. A deposed coordinator may still respond from memory, so a response
counts only if all nodes agreed on the coordinator meanwhile (`sure`).
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

from tools.history.ledger import HistoryError

NOTHING: Final = -1
"""The committed offset of a partition that has no commit."""


@dataclass(slots=True)
class TaskProgress:
    """Offsets that the owners of one task have committed."""

    owner: str = ""
    """The member that fetched the committed offset last."""
    began: int = NOTHING
    """The committed offset that the owner fetched."""
    acknowledged: int = NOTHING
    unknown: set[int] = field(default_factory=set)
    """Commits without a response, any of which may have taken effect last."""


class TaskHistory:
    def __init__(self, group: str, tasks: int) -> None:
        self._group = group
        self._progress = [TaskProgress() for _ in range(tasks)]
        self._owners: dict[int, str] = {}
        self._held: dict[str, frozenset[int]] = {}
        """The tasks that each member is running."""
        self._replaced: dict[str, tuple[float, int, str]] = {}
        """For each member whose task was reassigned: the time, the task and the new owner."""
        self.commits = 0

    # -- owners -----------------------------------------------------------------------------------------------------

    def holds(self, member: str, tasks: frozenset[int]) -> None:
        """Records the tasks that a member runs from now on, which may be fewer than before."""
        self._held[member] = tasks
        replaced = self._replaced.get(member)
        if replaced is not None and replaced[1] not in tasks:
            del self._replaced[member]

    def given(self, member: str, tasks: frozenset[int], now: float) -> None:
        """Records the tasks that the coordinator has assigned to a member."""
        for task in tasks:
            former = self._owners.get(task)
            self._owners[task] = member
            if former is not None and former != member and task in self._held.get(former, ()):
                self._replaced.setdefault(former, (now, task, member))

    def accepted(self, member: str, sent_at: float) -> None:
        """Checks that the coordinator accepts no request from a member that still runs a reassigned task."""
        replaced = self._replaced.get(member)
        if replaced is not None and sent_at > replaced[0]:
            _, task, other = replaced
            raise HistoryError(f"{self._group}: task {task} was given to {other}, and {member} still runs it")

    # -- offsets ----------------------------------------------------------------------------------------------------

    def inherit(self, task: int, offset: int) -> None:
        """Records an offset that was committed before this history began."""
        self._progress[task] = TaskProgress(acknowledged=offset)

    def begins(self, member: str, task: int, offset: int) -> None:
        """Checks that a task's new owner starts at the last committed offset. Raises `HistoryError`."""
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
        """Records a commit, and checks that a former owner does not commit past the new owner's starting offset."""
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
