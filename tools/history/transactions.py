"""Checks the atomicity of transactions, from the records that read_committed consumers receive.

A transaction writes its number to each of its partitions. If the commit was acknowledged, each partition must have the
number once. If no commit was requested, none may have it. If the commit got no response, either outcome is valid, but
it must be the same in all partitions.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence

from tools.history.ledger import HistoryError, describe_problem


class TransactionHistory:
    """The transactions of all producers of one topic."""

    def __init__(self) -> None:
        self._partitions: list[frozenset[int]] = []
        """The partitions of each transaction, indexed by its number."""
        self._requested: set[int] = set()
        """Transactions whose commit was requested."""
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
        """Allows a transaction to lose records. They still must not be duplicated, or be visible without a commit."""
        self._partitions[number] = frozenset()

    @property
    def commits(self) -> int:
        return len(self._committed)

    def committed_in(self, partition: int) -> int:
        """Returns the number of acknowledged transactions that wrote to a partition."""
        return sum(partition in self._partitions[number] for number in self._committed)

    def check(self, partition: int, numbers: Sequence[int]) -> None:
        """Checks that the records which a consumer has read so far are committed and unique. Raises `HistoryError`."""
        problems = [*self._check_only_committed(partition, numbers), *_check_no_duplicates(partition, numbers)]
        if problems:
            raise HistoryError("; ".join(problems))

    def check_offset(self, number: int, latest: int) -> None:
        """Checks a group's offset, which each transaction sets to its own number. Raises `HistoryError`.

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
        stored = {partition: set(numbers) for partition, numbers in read.items()}
        lost = []
        torn = []
        for number in sorted(self._requested):
            missing = sorted(partition for partition in self._partitions[number] if number not in stored[partition])
            if missing and number in self._committed:
                lost.append(f"{number} in partitions {missing}")
            elif missing and len(missing) < len(self._partitions[number]):
                torn.append(f"{number} in partitions {missing}")
        problems = [
            *describe_problem("committed records are lost", lost),
            *describe_problem("transactions are partly missing", torn),
        ]
        if problems:
            raise HistoryError("; ".join(problems))

    def _check_only_committed(self, partition: int, numbers: Sequence[int]) -> Iterator[str]:
        uncommitted = [str(number) for number in numbers if number not in self._requested]
        yield from describe_problem(f"partition {partition} shows records of uncommitted transactions", uncommitted)


def _check_no_duplicates(partition: int, numbers: Sequence[int]) -> Iterator[str]:
    duplicates = [str(number) for number, times in Counter(numbers).items() if times > 1]
    yield from describe_problem(f"partition {partition} shows transactions more than once", duplicates)
