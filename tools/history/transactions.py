"""Judges transactions by the records that read_committed consumers get.

A transaction writes its number to each of its partitions. Its number must be in all of them once if the commit was
acknowledged, and in none unless the producer asked for the commit. Without an answer to that request, both are right,
but not something in between.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from tools.history.ledger import HistoryError

_EXAMPLES: Final = 5


class TransactionHistory:
    """The transactions of all producers of one topic."""

    def __init__(self) -> None:
        self._partitions: list[frozenset[int]] = []
        """By number of the transaction."""
        self._requested: set[int] = set()
        """Transactions that a producer asked to commit."""
        self._committed: set[int] = set()
        """Transactions with an acknowledged commit."""

    def begin(self, partitions: Iterable[int]) -> int:
        """Returns the number of a new transaction."""
        self._partitions.append(frozenset(partitions))
        return len(self._partitions) - 1

    def request_commit(self, number: int) -> None:
        self._requested.add(number)

    def acknowledge_commit(self, number: int) -> None:
        self._committed.add(number)

    def excuse(self, number: int) -> None:
        """Allows the loss of any records of a transaction. It still shows none twice, and none without a commit."""
        self._partitions[number] = frozenset()

    @property
    def commits(self) -> int:
        return len(self._committed)

    def committed_in(self, partition: int) -> int:
        """Returns how many records a partition has at least."""
        return sum(partition in self._partitions[number] for number in self._committed)

    def check(self, partition: int, numbers: Sequence[int]) -> None:
        """Checks records that a consumer has read so far. Raises `HistoryError`."""
        problems = [*self._uncommitted(partition, numbers), *_repeated(partition, numbers)]
        if problems:
            raise HistoryError("; ".join(problems))

    def check_offset(self, number: int, latest: int) -> None:
        """Checks a transaction's number that was committed as an offset in the transaction. Raises `HistoryError`.

        `latest` is the newest transaction of that group with an acknowledged commit. Both are -1 if there is none.
        """
        if number < latest:
            raise HistoryError(f"the group's offset is of transaction {number}, but {latest} is committed")
        if number >= 0 and number not in self._requested:
            raise HistoryError(f"the group's offset is of transaction {number}, which is not committed")

    def judge(self, read: Mapping[int, Sequence[int]]) -> None:
        """Checks all records of all partitions after the last transaction. Raises `HistoryError`."""
        for partition, numbers in read.items():
            self.check(partition, numbers)
        found = {partition: set(numbers) for partition, numbers in read.items()}
        lost, torn = [], []
        for number in sorted(self._requested):
            missing = sorted(each for each in self._partitions[number] if number not in found[each])
            if missing and number in self._committed:
                lost.append(f"{number} in partitions {missing}")
            elif missing and len(missing) < len(self._partitions[number]):
                torn.append(f"{number} in partitions {missing}")
        problems = [*_told("committed records are lost", lost), *_told("transactions are torn, without", torn)]
        if problems:
            raise HistoryError("; ".join(problems))

    def _uncommitted(self, partition: int, numbers: Sequence[int]) -> Iterator[str]:
        wrong = [str(number) for number in numbers if number not in self._requested]
        yield from _told(f"partition {partition} shows records of uncommitted transactions", wrong)


def _repeated(partition: int, numbers: Sequence[int]) -> Iterator[str]:
    twice = [str(number) for number, times in Counter(numbers).items() if times > 1]
    yield from _told(f"partition {partition} shows transactions more than once", twice)


def _told(problem: str, examples: list[str]) -> Iterator[str]:
    if examples:
        yield f"{problem}: {len(examples)}, as {', '.join(examples[:_EXAMPLES])}"
