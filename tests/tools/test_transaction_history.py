"""The judge of transactions tells a whole one from a torn, lost, repeated or uncommitted one."""

from __future__ import annotations

import pytest

from tools.history.ledger import HistoryError
from tools.history.transactions import TransactionHistory

BOTH = (0, 1)
COMMITTED, UNANSWERED, ABORTED = range(3)


@pytest.fixture
def history() -> TransactionHistory:
    """One transaction with an acknowledged commit, one whose commit was not answered, and one that was aborted."""
    history = TransactionHistory()
    for number in (COMMITTED, UNANSWERED, ABORTED):
        assert history.begin(BOTH) == number
    history.request_commit(COMMITTED)
    history.acknowledge_commit(COMMITTED)
    history.request_commit(UNANSWERED)
    return history


@pytest.mark.parametrize("numbers", [[COMMITTED], [COMMITTED, UNANSWERED]])
def test_an_unanswered_commit_may_have_happened_or_not(history: TransactionHistory, numbers: list[int]) -> None:
    history.judge(dict.fromkeys(BOTH, numbers))


@pytest.mark.parametrize(
    ("first", "second", "problem"),
    [
        ([COMMITTED], [], r"lost: 1, such as 0 in partitions \[1\]"),
        ([COMMITTED, UNANSWERED], [COMMITTED], r"partly missing: 1, such as 1 in partitions \[1\]"),
        ([COMMITTED, COMMITTED], [COMMITTED], "more than once: 1, such as 0"),
        ([COMMITTED, ABORTED], [COMMITTED], "uncommitted transactions: 1, such as 2"),
    ],
)
def test_a_broken_transaction_is_told(
    history: TransactionHistory, first: list[int], second: list[int], problem: str
) -> None:
    with pytest.raises(HistoryError, match=problem):
        history.judge({0: first, 1: second})
