"""Files that options name, which may be pipes."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from sprawl.base.config.named_files import read_file, was_read


def test_a_pipe_has_the_same_content_each_time_it_is_read() -> None:
    reading, writing = os.pipe()
    os.write(writing, b"bootstrap.servers=here:1\n")
    os.close(writing)
    assert [read_file(f"/dev/fd/{reading}") for _ in range(2)] == [b"bootstrap.servers=here:1\n"] * 2
    assert was_read(reading)
    os.close(reading)


def test_a_changed_file_is_read_again(tmp_path: Path) -> None:
    file = tmp_path / "settings"
    for content in (b"one", b"two"):
        file.write_bytes(content)
        assert read_file(str(file)) == content


def test_an_empty_pipe_is_refused_because_its_program_has_failed() -> None:
    reading, writing = os.pipe()
    os.close(writing)
    with pytest.raises(OSError, match="has probably failed"):
        read_file(f"/dev/fd/{reading}")
    os.close(reading)
