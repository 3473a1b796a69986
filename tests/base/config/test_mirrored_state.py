"""Mirrored node state survives damage, loss and an old version of either of its two files."""

from __future__ import annotations

import logging
import shutil
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from sprawl.base.config.identity import COPY_FILE, STATE_FILE, KeptTwice, has_state, open_kept_twice
from sprawl.base.runtime import SmallState
from sprawl.base.runtime.real import RealRuntime

VOTE = {"epoch": 7, "voted_id": 3}


def kept(directory: Path) -> dict[str, object]:
    runtime = RealRuntime()
    try:
        state = open_kept_twice(runtime, str(directory))
        try:
            return dict(state)
        finally:
            state.close()
    finally:
        runtime.close()


def keep(directory: Path, **values: object) -> None:
    runtime = RealRuntime()
    state = open_kept_twice(runtime, str(directory))
    for name, value in values.items():
        state[name] = value
    state.close()
    runtime.close()


def garble(path: Path) -> None:
    path.write_bytes(b"no database" * 100)


def cut(path: Path) -> None:
    path.write_bytes(path.read_bytes()[: path.stat().st_size // 2])


def flip_a_digit(path: Path) -> None:
    """SQLite does not notice: it has no checksums."""
    with sqlite3.connect(path) as connection:
        connection.execute("""UPDATE state SET value = replace(value, '"epoch":7', '"epoch":6')""")
    connection.close()


def empty(path: Path) -> None:
    path.write_bytes(b"")


def replacing(old: bytes, new: bytes) -> Callable[[Path], object]:
    return lambda path: path.write_bytes(path.read_bytes().replace(old, new))


@pytest.mark.parametrize("name", [STATE_FILE, COPY_FILE])
@pytest.mark.parametrize(
    "harm",
    [
        Path.unlink,
        garble,
        cut,
        empty,
        flip_a_digit,
        pytest.param(replacing(b'"epoch', b"#epoch"), id="invalid JSON"),
        pytest.param(replacing(b"epoch", b"\xe5poch"), id="invalid UTF-8"),
        pytest.param(replacing(b"value BLOB", b"valud BLOB"), id="renamed column"),
    ],
)
def test_damaged_state_file_is_restored_from_its_copy(tmp_path: Path, name: str, harm: Callable[[Path], None]) -> None:
    keep(tmp_path, identity="me", quorum=VOTE)
    harm(tmp_path / name)
    assert has_state(RealRuntime(), str(tmp_path))
    keep(tmp_path)
    with closing(RealRuntime()) as runtime, closing(open_kept_twice(runtime, str(tmp_path))) as state:
        repaired: list[str] = []
        state.report_repairs_to(lambda file, _: repaired.append(file))
        assert repaired == [name]
    assert kept(tmp_path) == {"identity": "me", "quorum": VOTE}
    (tmp_path / ({STATE_FILE, COPY_FILE} - {name}).pop()).unlink()
    assert kept(tmp_path) == {"identity": "me", "quorum": VOTE}, "it was made whole"


@pytest.mark.parametrize("name", [STATE_FILE, COPY_FILE])
def test_newer_state_file_wins_over_restored_old_one(tmp_path: Path, name: str) -> None:
    keep(tmp_path, quorum={"epoch": 6})
    shutil.copy(tmp_path / name, tmp_path / "old")
    keep(tmp_path, quorum=VOTE)
    shutil.copy(tmp_path / "old", tmp_path / name)
    assert kept(tmp_path) == {"quorum": VOTE}


def test_error_for_two_damaged_state_files_names_sprawl_format(tmp_path: Path) -> None:
    keep(tmp_path, quorum=VOTE)
    for name in (STATE_FILE, COPY_FILE):
        flip_a_digit(tmp_path / name)
    with pytest.raises(OSError, match="sprawl format"):
        kept(tmp_path)
    for name in (STATE_FILE, COPY_FILE):
        garble(tmp_path / name)
    with pytest.raises(OSError, match="sprawl format"):
        kept(tmp_path)
    (tmp_path / COPY_FILE).unlink()
    with pytest.raises(OSError, match="sprawl format"):
        kept(tmp_path)


@pytest.mark.parametrize("name", [STATE_FILE, COPY_FILE])
@pytest.mark.parametrize("harm", [Path.unlink, garble, empty])
def test_write_replaces_a_file_damaged_while_open(tmp_path: Path, name: str, harm: Callable[[Path], None]) -> None:
    keep(tmp_path, identity="me")
    with closing(RealRuntime()) as runtime, closing(open_kept_twice(runtime, str(tmp_path))) as state:
        harm(tmp_path / name)
        state["quorum"] = VOTE
    (tmp_path / ({STATE_FILE, COPY_FILE} - {name}).pop()).unlink()
    assert kept(tmp_path) == {"identity": "me", "quorum": VOTE}


def test_empty_file_does_not_replace_a_damaged_one(tmp_path: Path) -> None:
    keep(tmp_path, quorum=VOTE)
    garble(tmp_path / STATE_FILE)
    empty(tmp_path / COPY_FILE)
    with pytest.raises(OSError, match="sprawl format"):
        kept(tmp_path)


class Mortal(SmallState):
    """A dictionary that outlives its node, which dies when `left` writes were made."""

    def __init__(self, values: dict[str, Any], left: list[int]) -> None:
        self._values = values
        self._left = left

    def __setitem__(self, name: str, value: Any) -> None:
        if not self._left:
            raise OSError("dead")
        self._left.pop()
        self._values[name] = value

    def __getitem__(self, name: str) -> Any:
        return self._values[name]

    def __delitem__(self, name: str) -> None:
        del self._values[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)

    def close(self) -> None:
        pass


@pytest.mark.parametrize("lost", [0, 1])
def test_mirrored_state_survives_crash_and_loss_of_either_file(lost: int) -> None:
    for writes in range(12):
        files: list[dict[str, Any]] = [{}, {}]
        epoch, left = 0, [0] * writes
        state = KeptTwice(*(Mortal(each, left) for each in files))
        with pytest.raises(OSError, match="dead"):
            while True:
                state["quorum"] = {"epoch": epoch + 1}
                epoch += 1
        assert epoch == writes // 2
        files[lost].clear()
        again = KeptTwice(*(Mortal(each, [0] * 10) for each in files))
        assert again.get("quorum", {"epoch": 0})["epoch"] in (epoch, epoch + 1)
        assert files[0] == files[1]


@pytest.mark.parametrize(
    ("changes", "damaged", "level"), [(1, False, logging.INFO), (2, False, logging.WARNING), (0, True, logging.ERROR)]
)
def test_kill_between_two_writes_is_no_problem_but_outdated_or_damaged_file_is(
    caplog: pytest.LogCaptureFixture, changes: int, damaged: bool, level: int
) -> None:
    caplog.set_level(logging.INFO)
    files: list[dict[str, Any]] = [{}, {}]

    def opened() -> KeptTwice:
        return KeptTwice(*(Mortal(each, [0] * 10) for each in files))

    opened()["quorum"] = {"epoch": 0}
    old = dict(files[0])
    for epoch in range(changes):
        opened()["quorum"] = {"epoch": epoch + 1}
    files[0] = {"quorum": old["quorum"] | {"value": {"epoch": 9}}} if damaged else old
    assert opened()["quorum"] == {"epoch": changes}
    assert [record.levelno for record in caplog.records] == [level]
