"""Records for people: text where it is text, bytes where it is not."""

from __future__ import annotations

from sprawl.admin.tui.record_text import Shape, line_of, lines_of


def test_a_value_is_one_line_of_text_or_bytes() -> None:
    assert line_of(b'{\n  "a": 1\n}', Shape.TEXT) == '{\n  "a": 1\n}'
    assert line_of("grün".encode(), Shape.TEXT) == "grün"
    assert line_of(b"\x00\x00\x00\x2a", Shape.TEXT) == "00 00 00 2a"
    assert line_of(b"ab", Shape.HEX) == "61 62"
    assert line_of(None, Shape.TEXT) is None


def test_text_that_is_cut_within_a_letter_is_still_text() -> None:
    assert line_of("ü".encode() * 5000, Shape.TEXT, limit=11) == "ü" * 11 + "…"


def test_json_is_indented_and_invalid_json_stays_unchanged() -> None:
    assert list(lines_of(b'{"a":[1]}', Shape.JSON)) == ["{", '  "a": [', "    1", "  ]", "}"]
    assert list(lines_of(b"{broken", Shape.JSON)) == ["{broken"]
    assert list(lines_of(None, Shape.JSON)) == ["null"]


def test_bytes_are_dumped_sixteen_to_a_line() -> None:
    first, second = lines_of(bytes(range(60, 78)), Shape.HEX)
    assert first.startswith("000000  3c 3d")
    assert first.endswith("<=>?@ABCDEFGHIJK")
    assert second.startswith("000010  4c 4d")


def test_long_values_are_cut() -> None:
    lines = list(lines_of(b"x" * 70_000, Shape.TEXT))
    assert "4,464" in lines[-1]


def test_indenting_changes_no_token() -> None:
    stored = r'{"a":1.234567890123456789,"a":[19.90,1E400,-0,{},[]],"\u00e9\"":"{,}\/"}'
    lines = list(lines_of(stored.encode(), Shape.JSON))
    assert len(lines) == 11
    assert "".join(lines).replace(" ", "") == stored


def test_joiners_spaces_and_control_characters_stay_text() -> None:
    text = "👩\u200d💻  a\u200cb\x1b\r"
    assert [line_of(text.encode(), Shape.TEXT)] == list(lines_of(text.encode(), Shape.JSON)) == [text]
