"""Rows as the screens show them: filter, order, a cursor that stays where it is, columns that fit."""

from __future__ import annotations

from sprawl.admin.tui.listing import Column, Listing, Row

COLUMNS = (Column("NAME"), Column("HOST", optional=True), Column("LAG", right=True))


def row(name: str, lag: int | None = 0, host: str = "host") -> Row:
    return Row(name, (name, host, lag))


def names(listing: Listing) -> list[str]:
    return [each.key for each in listing.shown]


def test_filter_requires_each_word_and_excludes_negated_words() -> None:
    listing = Listing(COLUMNS)
    listing.update((row("orders-eu"), row("orders-us"), row("clicks-eu")))
    listing.filter("EU orders")
    assert names(listing) == ["orders-eu"]
    listing.filter("!orders")
    assert names(listing) == ["clicks-eu"]
    assert len(listing) == 3


def test_the_cursor_stays_on_its_row_while_others_come_and_go() -> None:
    listing = Listing(COLUMNS)
    listing.update((row("b"), row("d")))
    listing.go(1)
    listing.update((row("a"), row("b"), row("c"), row("d")))
    assert listing.current == row("d")
    listing.update((row("a"),))
    assert listing.current == row("a")
    listing.update(())
    assert listing.current is None


def test_untouched_cursor_stays_at_the_top_when_worse_rows_arrive() -> None:
    listing = Listing(COLUMNS)
    listing.update((row("event"),))
    listing.update((row("alert"), row("event")))
    assert listing.current == row("alert")


def test_cursor_on_last_row_follows_new_rows() -> None:
    listing = Listing(COLUMNS, follows=True)
    listing.update((row("1"), row("2")))
    listing.update((row("1"), row("2"), row("3")))
    assert listing.current == row("3")
    listing.go(0)
    listing.update((row("1"), row("2"), row("3"), row("4")))
    assert listing.current == row("1")


def test_numbers_are_sorted_as_numbers_and_nothing_comes_first() -> None:
    listing = Listing(COLUMNS)
    listing.update((row("a", 10), row("b", 9), row("c", None)))
    listing.sort(2)
    assert names(listing) == ["c", "b", "a"]
    listing.sort(2)
    assert names(listing) == ["a", "b", "c"]
    listing.sort(None)
    assert names(listing) == ["a", "b", "c"]


def test_unchanged_rows_are_not_redrawn() -> None:
    listing = Listing(COLUMNS)
    assert listing.update((row("a"),))
    assert not listing.update((row("a"),))


def test_narrow_table_drops_optional_columns_before_shrinking_widest() -> None:
    listing = Listing(COLUMNS)
    listing.update((row("n" * 60, 1_000_000, "h" * 30),))
    assert listing.widths(120) == [60, 30, 9]
    assert listing.widths(80) == [60, 0, 9]
    assert listing.widths(40) == [29, 0, 9]
