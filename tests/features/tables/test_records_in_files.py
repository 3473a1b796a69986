"""Converters read old records from a node's files, a part at a time."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from sprawl.features.tables.conversion import BeginTable, Files, FinishFiles, KnownSchema, TakenRecords, TakeRecords
from sprawl.features.tables.converter.converter import Converter
from sprawl.features.tables.table_columns import NEW_TABLE, OFFSET_ID
from sprawl.storage.files import batches_in_file
from sprawl.storage.files.batches_in_file import BatchesInFile
from sprawl_protocol.batches import stamp
from sprawl_protocol.records import Record, build_batch
from sprawl_protocol.transaction_markers import TransactionMarker, build_marker

PRODUCER = 7
SCHEMA = json.dumps({"type": "record", "name": "Order", "fields": [{"name": "id", "type": "int"}]})


@pytest.fixture(autouse=True)
def small_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each part is one batch."""
    monkeypatch.setattr(batches_in_file, "_CHUNK_BYTES", 80)


def stored(path: Path, batches: list[bytearray]) -> BatchesInFile:
    for offset, each in enumerate(batches):
        stamp(each, 0, offset, 0)
    path.write_bytes(b"".join(batches))
    return BatchesInFile(str(path), 0, path.stat().st_size, 0, len(batches), 0)


def begun(mode: str) -> Converter:
    return Converter(BeginTable(NEW_TABLE.columns, NEW_TABLE.last_id, mode, has_registry=mode != "auto"))


def take(converter: Converter, file: BatchesInFile, start: int = 0, aborted: int | None = None) -> TakenRecords:
    transactions = [] if aborted is None else [(aborted, PRODUCER)]
    taken = converter.answer(TakeRecords(0, start, transactions, None, (), None, b"", file))
    assert isinstance(taken, TakenRecords)
    return taken


def offsets(converter: Converter) -> list[tuple[int, int, int]]:
    """Returns the rows, and the first and last offset, of each file."""
    files = converter.answer(FinishFiles())
    assert isinstance(files, Files)
    return [(each.rows, each.lower[OFFSET_ID], each.upper[OFFSET_ID]) for each in files.rows]


def transactional(value: bytes) -> bytearray:
    return build_batch([Record(0, 0, None, value)], producer_id=PRODUCER, producer_epoch=0, transactional=True)


def marker(*, commit: bool) -> bytearray:
    return build_marker(TransactionMarker(commit, 0), PRODUCER, 0, 0)


def test_an_aborted_transaction_hides_no_records_of_later_parts(tmp_path: Path) -> None:
    batches = [transactional(b'{"n": 0}'), marker(commit=False), transactional(b'{"n": 2}'), marker(commit=True)]
    converter = begun("auto")
    taken = take(converter, stored(tmp_path / "log", batches), aborted=0)
    assert (taken.next_offset, taken.rows, taken.epoch) == (4, 1, 0)
    assert offsets(converter) == [(1, 2, 2)]


def test_records_before_an_unknown_schema_are_taken_once(tmp_path: Path) -> None:
    values = [b"\0\0\0\0\1\2", b"\0\0\0\0\1\4", b"\0\0\0\0\2\6"]
    file = stored(tmp_path / "log", [build_batch([Record(0, 0, None, each)]) for each in values])
    converter = begun("value_schema_id_prefix")
    assert take(converter, file).missing == ["1"]
    converter.answer(KnownSchema("1", "AVRO", SCHEMA))
    taken = take(converter, file)
    assert (taken.next_offset, taken.rows, taken.missing) == (2, 2, ())
    assert take(converter, file, start=2).missing == ["2"]
    converter.answer(KnownSchema("2", "AVRO", SCHEMA))
    assert take(converter, file, start=2).next_offset == 3
    assert offsets(converter) == [(3, 0, 2)]


def test_records_before_damage_are_taken_once(tmp_path: Path) -> None:
    file = stored(tmp_path / "log", [build_batch([Record(0, 0, None, b'{"n": 1}')]) for _ in range(3)])
    path = tmp_path / "log"
    path.write_bytes(path.read_bytes()[:-1])
    converter = begun("auto")
    taken = take(converter, file)
    assert (taken.next_offset, taken.rows, taken.is_damaged) == (2, 2, False)
    assert take(converter, file, start=2).is_damaged
    assert offsets(converter) == [(2, 0, 1)]
