"""A damaged RocksDB store reports damage, or has a prefix of its writes that includes all flushed ones."""

from __future__ import annotations

import os
import random
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from sprawl.base.runtime.interface import is_damage
from sprawl.base.runtime.real.keyvalue import RocksStore, StoreMemory

KEYS = [b"%08d" % number for number in range(900)]
FLUSHED = 600
RECORD_BYTES = 256
"""The size of each write in RocksDB's WAL. No record spans two blocks, so RocksDB cannot detect a zeroed one."""


def open_store(path: Path) -> closing[RocksStore]:
    return closing(RocksStore(str(path), StoreMemory()))


def keys_in(path: Path) -> list[bytes] | None:
    """Returns None if the store reports damage."""
    try:
        with open_store(path) as store:
            return [key for key, _ in store.scan(b"0", b"9")]
    except OSError as error:
        assert is_damage(error), error
        return None


def is_valid(keys: list[bytes] | None) -> bool:
    return keys is None or keys == KEYS[: max(len(keys), FLUSHED)]


@pytest.fixture
def killed(tmp_path: Path) -> Path:
    """The files of a killed process: two tables and a WAL."""
    with open_store(tmp_path / "live") as store:
        for count, key in enumerate(KEYS, 1):
            store.write([(key, bytes(RECORD_BYTES - 31))])
            if count in (FLUSHED // 2, FLUSHED):
                store.flush()
        return Path(shutil.copytree(tmp_path / "live", tmp_path / "killed"))


def test_killed_store_keeps_all_writes(killed: Path) -> None:
    assert keys_in(killed) == KEYS
    assert keys_in(killed) == KEYS


@pytest.mark.parametrize("was_closed", [False, True])
def test_store_with_truncated_manifest_does_not_open(killed: Path, was_closed: bool) -> None:
    path = killed.with_name("live") if was_closed else killed
    (manifest,) = path.glob("MANIFEST-*")
    os.truncate(manifest, manifest.stat().st_size - 50)
    assert keys_in(path) is None
    assert keys_in(path) is None


@pytest.mark.parametrize(("position", "data"), [(0, bytes(4096)), (6, b"\x05")], ids=["zeros", "fragment type"])
def test_writes_after_damage_in_the_wal_are_discarded(killed: Path, position: int, data: bytes) -> None:
    with max(killed.glob("*.log")).open("r+b") as wal:
        wal.seek(16 * RECORD_BYTES + position)
        wal.write(data)
    assert keys_in(killed) == KEYS[: FLUSHED + 16]


@pytest.mark.parametrize("older_writes", [0, 100, 128])
def test_newer_wal_is_replayed_only_after_a_complete_older_one(killed: Path, older_writes: int) -> None:
    wal = max(killed.glob("*.log"))
    (killed / "000099.log").write_bytes(wal.read_bytes()[128 * RECORD_BYTES :])
    os.truncate(wal, older_writes * RECORD_BYTES)
    assert keys_in(killed) == (KEYS if older_writes == 128 else KEYS[: FLUSHED + older_writes])


@pytest.mark.long
def test_damage_to_any_file_is_reported_or_loses_only_the_newest_writes(killed: Path) -> None:
    rng = random.Random(1)
    for file in sorted(file for file in killed.iterdir() if file.stat().st_size):
        data = file.read_bytes()
        flipped = bytearray(data)
        flipped[rng.randrange(len(data))] ^= 1 << rng.randrange(8)
        for number, damaged in enumerate([None, b"", data[: len(data) // 2], bytes(len(data)), flipped]):
            trial = Path(shutil.copytree(killed, killed.with_name(f"{file.name}-{number}")))
            if damaged is None:
                (trial / file.name).unlink()
            else:
                (trial / file.name).write_bytes(damaged)
            assert is_valid(keys_in(trial)), trial.name
