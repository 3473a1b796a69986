"""Records one group's offset commits for one partition, and checks the final committed offset against them."""

from __future__ import annotations

from tools.history.ledger import HistoryError
from tools.simulate.clients import ClientLinks
from tools.simulate.losses import NamedLosses
from tools.simulate.transactions import stable_offset


class CommitJournal:
    def __init__(self, group: str, topic: str, partition: int = 0) -> None:
        self._group = group
        self._topic = topic
        self._partition = partition
        self._acknowledged: list[tuple[float, int]] = []
        self._unanswered: list[int] = []
        """Commits without a response, which may take effect at any time."""

    def sent(self, offset: int) -> None:
        self._unanswered.append(offset)

    def acknowledged(self, offset: int, at: float) -> None:
        self._unanswered.remove(offset)
        self._acknowledged.append((at, offset))

    async def check(self, links: ClientLinks, losses: NamedLosses) -> int:
        """Checks that no acknowledged commit is lost, and returns the committed offset. Raises `HistoryError`."""
        stored = await stable_offset(links, self._group, self._topic, self._partition)
        allowed = [-1]
        for at, offset in self._acknowledged:
            if losses.keeps_commit(at):
                allowed.clear()
            allowed.append(offset)
        allowed += losses.moved_offsets(self._group, self._topic, self._partition)
        if stored not in allowed and stored not in self._unanswered:
            place = f"{self._topic}-{self._partition}"
            raise HistoryError(f"group {self._group} is at {stored} in {place}, and must be at one of {allowed}")
        return stored
