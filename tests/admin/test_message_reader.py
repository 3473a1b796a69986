"""Lines as Kafka's console producer parses them: the cases of its own `LineMessageReaderTest`, and more."""

from __future__ import annotations

import pytest

from sprawl.admin.shims.console import MessageReader
from sprawl.operations.records.record_lines import LineError, RecordLine

BOTH = {"parse.key": "true", "parse.headers": "true"}


@pytest.mark.parametrize(
    ("line", "properties", "expected"),
    [
        ("a\tb", {}, RecordLine(None, b"a\tb")),
        ("k\tv", {"parse.key": " TRUE "}, RecordLine(b"k", b"v")),
        ("h:1,n:2\tk\tv", BOTH, RecordLine(b"k", b"v", (("h", b"1"), ("n", b"2")))),
        ("h0:v0,h1:v1\tv", {"parse.headers": "true"}, RecordLine(None, b"v", (("h0", b"v0"), ("h1", b"v1")))),
        (
            "h0.v0|h1.v1!k#v",
            {
                **BOTH,
                "headers.delimiter": "!",
                "headers.separator": r"\|",
                "headers.key.separator": ".",
                "key.separator": "#",
            },
            RecordLine(b"k", b"v", (("h0", b"v0"), ("h1", b"v1"))),
        ),
        ("h:a:b,\tk\tv\tw", BOTH, RecordLine(b"k", b"v\tw", (("h", b"a:b"),))),
        (",\tk\tv", BOTH, RecordLine(b"k", b"v")),
        ("h:N,i:1\tN\tN", {**BOTH, "null.marker": "N"}, RecordLine(None, None, (("h", None), ("i", b"1")))),
        ("N\tk\tv", {**BOTH, "null.marker": "N"}, RecordLine(b"k", b"v")),
        ("v", {**BOTH, "ignore.error": "true"}, RecordLine(None, b"v")),
        ("h\tv", {**BOTH, "ignore.error": "true"}, RecordLine(None, b"v", (("h", None),))),
    ],
)
def test_a_line_is_parsed_as_the_properties_say(line: str, properties: dict[str, str], expected: RecordLine) -> None:
    assert MessageReader.of(properties).read(line.encode()) == expected


def test_bytes_that_are_not_utf_8_are_kept() -> None:
    assert MessageReader.of({"parse.key": "true"}).read(b"\xff\t\xfe") == RecordLine(b"\xff", b"\xfe")


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("v", "no headers delimiter found"),
        ("h:1\tv", "no key separator found"),
        ("h\tk\tv", "no header key separator found in 'h'"),
        ("\tk\tv", "no header key separator found in ''"),
        ("N:1\tk\tv", "null marker"),
    ],
)
def test_a_line_without_what_was_announced_is_refused(line: str, words: str) -> None:
    with pytest.raises(LineError, match=words):
        MessageReader.of({**BOTH, "null.marker": "N"}).read(line.encode())


@pytest.mark.parametrize(
    "properties",
    [
        {"headers.delimiter": ","},
        {"headers.delimiter": ":"},
        {"headers.separator": ":"},
        {"null.marker": "\t"},
        {"null.marker": ","},
        {"null.marker": ":"},
        {"key.separator": ""},
        {"headers.separator": "("},
    ],
)
def test_separators_must_differ(properties: dict[str, str]) -> None:
    with pytest.raises(LineError):
        MessageReader.of(properties)
