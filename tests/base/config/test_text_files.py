"""Text files in the encodings that editors, shells and spreadsheets save them in."""

from __future__ import annotations

import codecs

import pytest

from sprawl.base.config.text_files import EncodingError, TextStream, decode_text

TEXT = "node.id=3\nbroker.rack=Zürich\n"
MARKED = {
    "utf-8": codecs.BOM_UTF8,
    "utf-16-le": codecs.BOM_UTF16_LE,
    "utf-16-be": codecs.BOM_UTF16_BE,
    "utf-32-le": codecs.BOM_UTF32_LE,
    "utf-32-be": codecs.BOM_UTF32_BE,
}


@pytest.mark.parametrize("encoding", MARKED)
def test_a_byte_order_mark_names_the_encoding_and_is_no_text(encoding: str) -> None:
    raw = MARKED[encoding] + TEXT.encode(encoding)
    assert decode_text(raw) == TEXT
    stream = TextStream()
    pieces = [stream.feed(raw[at : at + 1]) for at in range(len(raw))]
    assert b"".join([*pieces, stream.feed(b"", last=True)]).decode() == TEXT


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_text_without_a_mark_is_recognised(encoding: str) -> None:
    assert decode_text(TEXT.encode(encoding)) == TEXT


def test_a_properties_file_may_be_in_latin_1_as_java_has_it() -> None:
    assert decode_text(TEXT.encode("latin-1"), properties=True) == TEXT
    assert decode_text("price=5 €".encode("cp1252"), properties=True) == "price=5 €"
    with pytest.raises(EncodingError, match="line 2 is not UTF-8, although other lines are"):
        decode_text(b"a=\xc3\xa9\nb=\xe9\n", properties=True)
    with pytest.raises(EncodingError, match=r"line 2 is not UTF-8 \(byte 0x81"):
        decode_text(b"a=1\nb=\x81\n", properties=True)


def test_other_files_are_refused_with_line_and_remedy() -> None:
    with pytest.raises(EncodingError, match=r"line 2 is not UTF-8 \(byte 0xFC, as in Latin-1.*save the file as UTF-8"):
        decode_text(TEXT.encode("latin-1"))
    with pytest.raises(EncodingError, match="UTF-16-LE and damaged or cut off"):
        decode_text(codecs.BOM_UTF16_LE + TEXT.encode("utf-16-le")[:-1])


def test_a_stream_keeps_bytes_that_are_no_text_and_holds_nothing_back() -> None:
    stream = TextStream()
    assert stream.feed(b"\xef") == b""
    assert stream.feed(b"\x00\n") == b"\xef\x00\n"
    assert stream.feed(b"\xff\xfe") == b"\xff\xfe"
    assert TextStream().feed(b"a") == b"a"
    assert TextStream().feed(b"\xff", last=True) == b"\xff"


def test_a_stream_that_breaks_off_in_utf_16_is_refused() -> None:
    stream = TextStream()
    stream.feed(codecs.BOM_UTF16_LE + b"a\0b")
    with pytest.raises(EncodingError, match="UTF-16"):
        stream.feed(b"", last=True)
