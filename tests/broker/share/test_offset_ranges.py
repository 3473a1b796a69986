from __future__ import annotations

from itertools import pairwise

from hypothesis import given, settings
from hypothesis import strategies as st

from sprawl.broker.share.offset_ranges import OffsetRanges

START = 5
changes = st.lists(
    st.one_of(
        st.tuples(st.just("put"), st.integers(0, 30), st.integers(1, 12), st.sampled_from("abc")),
        st.tuples(st.just("drop"), st.integers(0, 40), st.just(0), st.just("")),
    ),
    max_size=25,
)


@settings(max_examples=150, deadline=None)
@given(changes)
def test_offset_ranges_match_dictionary_model(changes: list[tuple[str, int, int, str]]) -> None:
    ranges: OffsetRanges[str] = OffsetRanges(START)
    model: dict[int, str] = {}
    end = START
    for kind, offset, length, value in changes:
        if kind == "put":
            first = min(max(offset, ranges.start), end)
            ranges.put(first, first + length, value)
            model.update(dict.fromkeys(range(first, first + length), value))
            end = max(end, first + length)
        else:
            ranges.drop_before(offset)
            model = {key: kept for key, kept in model.items() if key >= offset}
            end = max(end, offset) if not model else end
        assert {key: each.value for each in ranges for key in range(each.first, each.end)} == model
        assert (ranges.start, ranges.end) == (min(model, default=end), end)
        values = [each.value for each in ranges]
        assert all(one != other for one, other in pairwise(values)), "equal neighbours are merged"


def test_offset_ranges_are_clipped_to_requested_interval() -> None:
    ranges: OffsetRanges[str] = OffsetRanges(0)
    ranges.put(0, 10, "a")
    ranges.put(10, 20, "b")

    assert list(ranges.between(5, 12)) == [(5, 10, "a"), (10, 12, "b")]
    assert list(ranges.between(30, 40)) == []
