"""Standard input: what a command reads from a pipe, a file or memory."""

from __future__ import annotations

import asyncio
import gzip
import io
import os
from pathlib import Path

import pytest

from sprawl.admin.standard_input import first_line, input_lines
from sprawl.base.config.named_files import read_file
from sprawl.base.config.text_files import EncodingError


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_password_is_the_first_line_without_mark_and_end(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, encoding: str
) -> None:
    raw = "Zürich 8004\r\nnot this\r\n".encode(encoding)
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(raw)))
    assert first_line() == "Zürich 8004"
    (tmp_path / "password.txt").write_bytes(raw)
    with (tmp_path / "password.txt").open() as file:
        monkeypatch.setattr("sys.stdin", file)
        assert first_line() == "Zürich 8004"


def test_a_password_in_another_encoding_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"Z\xfcrich\n")))
    with pytest.raises(EncodingError, match="is not UTF-8"):
        first_line()


def test_a_compressed_file_is_refused_with_the_program_that_reads_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(gzip.compress(b"secret\n"))))
    with pytest.raises(EncodingError, match="gunzip -c"):
        first_line()


def test_input_that_breaks_off_in_utf_16_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO("ab".encode("utf-16")[:-1])))
    with pytest.raises(EncodingError, match="UTF-16"):
        first_line()


def test_input_without_a_mark_stays_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"a\0b\0\n")))
    assert first_line() == "a\0b\0"


def test_without_input_there_is_no_password(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO()))
    assert first_line() == ""


@pytest.mark.parametrize("count", [1, 2, 5])
def test_lines_behind_the_wanted_ones_stay_for_the_next_program(monkeypatch: pytest.MonkeyPatch, count: int) -> None:
    lines = [b"first", b"", b"a longer one", b"4", b"the fifth", b"the last"]
    reading, writing = os.pipe()
    os.write(writing, b"".join(line + b"\n" for line in lines))
    os.close(writing)
    found: list[bytes] = []

    async def read() -> None:
        async for some in input_lines(lambda: count - len(found)):
            found.extend(some)
            if len(found) == count:
                return

    with os.fdopen(reading, "rb", buffering=0) as pipe:
        monkeypatch.setattr("sys.stdin", pipe)
        asyncio.run(read())
        assert found == lines[:count]
        assert pipe.readall().split(b"\n")[:-1] == lines[count:]


def test_settings_from_standard_input_are_no_records(monkeypatch: pytest.MonkeyPatch) -> None:
    reading, writing = os.pipe()
    os.write(writing, b"security.protocol=SSL\n")
    os.close(writing)
    with os.fdopen(reading) as pipe:
        assert read_file(f"/dev/fd/{reading}")
        monkeypatch.setattr("sys.stdin", pipe)
        with pytest.raises(EncodingError, match="is already used for the settings"):
            first_line()
