"""Records of forgotten producers are counted."""

from __future__ import annotations

import pytest

from sprawl.features.links.arrivals import Arrivals


def test_only_records_that_did_not_come_through_the_link_count() -> None:
    arrivals = Arrivals()
    arrivals.record_end(100, now=0)
    arrivals.mark_forwarded(100, 110)
    arrivals.mark_forwarded(115, 120)
    arrivals.record_end(120, now=10)
    assert arrivals.direct(60, 120, now=70) == 0, "they came before"
    assert arrivals.direct(60, 120, now=60) == 5
    arrivals.mark_forwarded(110, 115)  # its first answer was lost
    assert arrivals.direct(60, 120, now=60) == 0


def test_a_repeated_answer_counts_once() -> None:
    arrivals = Arrivals()
    arrivals.record_end(0, now=0)
    for first, behind in ((0, 5), (10, 15), (0, 5), (10, 15)):
        arrivals.mark_forwarded(first, behind)
    assert arrivals.direct(1, 15, now=1) == 5


def test_the_time_before_the_first_look_is_unknown() -> None:
    arrivals = Arrivals()
    assert arrivals.direct(1, 5, now=0) is None
    arrivals.record_end(5, now=10)
    assert arrivals.direct(60, 5, now=69) is None
    assert arrivals.direct(60, 5, now=70) == 0


@pytest.mark.parametrize("every", [0.01, 0.6, 3])
def test_old_records_do_not_count_although_they_came_often(every: float) -> None:
    arrivals = Arrivals()
    count = int(200 / every)
    for number in range(count):
        arrivals.record_end(number, now=number * every)
    assert arrivals.direct(60, count - 1, now=count * every) == pytest.approx(60 / every, abs=2 + 2 / every)


def test_the_rate_leaves_out_records_whose_answers_may_be_on_their_way() -> None:
    arrivals = Arrivals()
    assert arrivals.rate(0) is None
    for second in range(21):
        arrivals.record_end(10 * second, second)
    assert arrivals.rate(20) == 10
    arrivals.mark_forwarded(0, 190)
    assert arrivals.rate(20) == 0
