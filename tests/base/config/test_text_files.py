"""Text files in the encodings that editors, shells and spreadsheets save them in."""

from __future__ import annotations

import pytest

from sprawl.base.config.text_files import EncodingError, decode_text

TEXT = "node.id=3\nbroker.rack=Zürich\n"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_a_byte_order_mark_names_the_encoding_and_is_no_text(encoding: str) -> None:
    assert decode_text(f"\ufeff{TEXT}".encode(encoding)) == TEXT


@pytest.mark.parametrize("text", ["", "a=1", TEXT, "password=훈민정음 🎉", "a=\r€"])
def test_utf_8_is_read_unchanged(text: str) -> None:
    assert decode_text(text.encode()) == decode_text(text.encode(), properties=True) == text


@pytest.mark.parametrize("text", [TEXT, "price=5 €", "password=Àí", "password=aquí"])
def test_a_properties_file_may_be_in_latin_1_as_java_has_it(text: str) -> None:
    assert decode_text(text.encode("cp1252"), properties=True) == text


def test_mac_roman_is_not_guessed_from_line_ends() -> None:
    with pytest.raises(EncodingError, match="is not UTF-8"):
        decode_text(TEXT.replace("\n", "\r").encode("latin-1"), properties=True)


def test_a_file_with_two_encodings_is_rejected() -> None:
    with pytest.raises(EncodingError, match="line 2 is not UTF-8"):
        decode_text(b"a=\xc3\xa9\nb=\xe9\n", properties=True)


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32"])
def test_other_wide_encodings_are_rejected_instead_of_misread(encoding: str) -> None:
    with pytest.raises(EncodingError, match="save the file as UTF-8"):
        decode_text(TEXT.encode(encoding), properties=True)


def test_other_files_are_refused_with_line_and_remedy() -> None:
    with pytest.raises(EncodingError, match="line 2 is not UTF-8: save the whole file as UTF-8"):
        decode_text(TEXT.encode("latin-1"))
    with pytest.raises(EncodingError, match="UTF-16 and damaged or cut off"):
        decode_text(TEXT.encode("utf-16")[:-1])
