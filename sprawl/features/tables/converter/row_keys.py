"""Returns the keys of a Parquet file's rows as batches, so that a broker can search them like a log."""

from __future__ import annotations

from collections import defaultdict
from typing import Final

import msgspec
import pyarrow as pa
from pyarrow import parquet

from sprawl.features.tables.conversion import RowKeys
from sprawl.features.tables.table_columns import INVALID_RECORDS, KAFKA, NO_KEY
from sprawl.records.reading.subjects import ORIGIN_HEADERS
from sprawl.records.schemas.framing import RecordPart
from sprawl_protocol.records import Record, build_batch

_COLUMNS: Final = [f"{KAFKA}.{name}" for name in ("partition", "offset", "key", "headers", "tombstone")]
_ROWS_PER_BATCH: Final = 4096
_KEPT_HEADERS: Final = {RecordPart.KEY.header, *ORIGIN_HEADERS}
"""The search needs the key's schema, and the original topic of a dead letter for its mask."""


class RowKeyReader:
    def __call__(self, content: bytes) -> bytes:
        try:
            keys = _keys_of(parquet.ParquetFile(pa.BufferReader(content)))
        except (pa.ArrowException, OSError) as problem:
            keys = RowKeys({}, str(problem))
        return msgspec.msgpack.encode(keys)


def _keys_of(file: parquet.ParquetFile) -> RowKeys:
    if KAFKA not in file.schema_arrow.names:  # position deletes
        return RowKeys({}, "")
    batches: dict[int, bytearray] = defaultdict(bytearray)
    offsets: dict[int, list[int]] = defaultdict(list)
    has_invalid_records = file.schema_arrow.names == [column["name"] for column in INVALID_RECORDS.columns]
    problem = ""
    for rows in file.iter_batches(_ROWS_PER_BATCH, columns=[*_COLUMNS, "reason"]):
        by_partition: dict[int, list[Record]] = defaultdict(list)
        reasons = rows.column("reason").to_pylist() if has_invalid_records else [None] * len(rows)
        for row, reason in zip(rows.column(KAFKA).to_pylist(), reasons, strict=True):
            if row["key"] is None and has_invalid_records and reason != NO_KEY:
                problem = "it has invalid records whose keys are unknown"
            elif not row["tombstone"]:
                headers = [(header["name"], header["value"]) for header in row["headers"] or ()]
                naming = [header for header in headers if header[0] in _KEPT_HEADERS]
                records = by_partition[row["partition"]]
                records.append(Record(len(records), 0, row["key"], b"", naming))
                offsets[row["partition"]].append(row["offset"])
        for partition, records in by_partition.items():
            batches[partition] += build_batch(records, base_offset=len(offsets[partition]) - len(records))
    return RowKeys(dict(batches), problem, dict(offsets))
