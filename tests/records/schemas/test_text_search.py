"""A search finds text as people type it."""

from __future__ import annotations

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sprawl.records.reading.record_matching import RecordMatcher
from sprawl.records.schemas.text_search import TextSearch
from sprawl_protocol.records import Record


@pytest.mark.parametrize(
    ("text", "data", "expected"),
    [
        ("Björn", rb'{"name": "Bj\u00f6rn"}', True),
        ("björn", rb'{"name": "BJ\u00D6RN"}', True),
        ("BJÖRN", "Björn".encode(), True),
        ("Björn", "Bjo\u0308rn".encode(), True),
        ("Björn", b"\0\0\0\0\x07\xff\x0c" + "BJÖRN".encode(), True),
        ("Björn", json.dumps({"payload": json.dumps({"name": "Björn"})}).encode(), True),
        ("😀", rb'"\ud83d\ude00"', True),
        ("https://a.org/b", rb'"https:\/\/a.org\/b"', True),
        ("a<b & c", rb'"a\u003cb \u0026 c"', True),
        ('say "hi"', rb'"say \"hi\""', True),
        (r"C:\new", rb'"C:\\new"', True),
        (r"Bj\u00f6rn", rb'"Bj\u00f6rn"', True),
        ("Björn", rb'"Bj\u00f8rn \ud83d \u12 \x"', False),
        ("Björn", b"Bjorn", False),
    ],
)
def test_a_search_finds_each_spelling(text: str, data: bytes, expected: bool) -> None:
    record = Record(offset=0, timestamp=0, key=None, value=data, headers=())
    assert (RecordMatcher(None, text).match(record) is record) is expected


@given(st.text(min_size=1), st.booleans())
def test_any_text_is_found_in_its_json(text: str, escaped: bool) -> None:
    assert TextSearch(text).is_in(json.dumps({"field": f" {text} "}, ensure_ascii=escaped).encode())


def test_a_text_is_found_across_the_parts_of_large_data(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sprawl.records.schemas.text_search._PART_BYTES", 8)
    assert all(TextSearch("Björn").is_in(b"x" * before + b"Bj\\u00f6rn" + b"y" * 400) for before in range(400, 420))
