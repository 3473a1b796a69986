"""Reads and writes manifests and manifest lists, the Avro files that list a snapshot's data files.

Field names and IDs follow version 2 of the Iceberg specification.
"""

from __future__ import annotations

import io
import json
import struct
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

import fastavro

from sprawl.base.runtime.cooperative import cooperatively
from sprawl.features.tables.conversion import DataFile
from sprawl.features.tables.table_columns import PARTITION_ID

ADDED: Final = 1
EXISTING: Final = 0
DELETED: Final = 2
DATA: Final = 0
POSITION_DELETES: Final = 1
"""The content of a file, and of its manifest."""
_FILES_PER_YIELD: Final = 32
"""Files per iteration of the event loop. A manifest with 1,000 takes 10 ms to read and 23 ms to write."""


@dataclass(frozen=True, slots=True)
class ManifestEntry:
    file: DataFile
    snapshot_id: int
    """The snapshot that added the file."""
    sequence: int
    """The age of its rows. A rewritten file inherits it."""
    file_sequence: int
    """The sequence number of the snapshot that added the file."""


def _field(name: str, kind: Any, number: int, *, optional: bool = False) -> dict[str, Any]:
    found = {"name": name, "type": ["null", kind] if optional else kind, "field-id": number}
    return {**found, "default": None} if optional else found


def _bounds(name: str, number: int, key: int, value: int) -> dict[str, Any]:
    pair = {"type": "record", "name": f"k{key}_v{value}", "fields": [_field("key", "int", key)]}
    pair["fields"].append(_field("value", "bytes", value))  # type: ignore[attr-defined]
    return _field(name, {"type": "array", "logicalType": "map", "items": pair}, number, optional=True)


_DATA_FILE: Final = {
    "type": "record",
    "name": "r2",
    "fields": [
        _field("content", "int", 134),
        _field("file_path", "string", 100),
        _field("file_format", "string", 101),
        _field("partition", {"type": "record", "name": "r102", "fields": []}, 102),
        _field("record_count", "long", 103),
        _field("file_size_in_bytes", "long", 104),
        _bounds("lower_bounds", 125, 126, 127),
        _bounds("upper_bounds", 128, 129, 130),
        _field("sort_order_id", "int", 140, optional=True),
    ],
}
_ENTRY: Final = fastavro.parse_schema(
    {
        "type": "record",
        "name": "manifest_entry",
        "fields": [
            _field("status", "int", 0),
            _field("snapshot_id", "long", 1, optional=True),
            _field("sequence_number", "long", 3, optional=True),
            _field("file_sequence_number", "long", 4, optional=True),
            _field("data_file", _DATA_FILE, 2),
        ],
    }
)
_PARTITION_VALUES: Final = {
    "type": "record",
    "name": "r508",
    "fields": [
        _field("contains_null", "boolean", 509),
        _field("lower_bound", "bytes", 510, optional=True),
        _field("upper_bound", "bytes", 511, optional=True),
    ],
}
_MANIFEST_LIST_ENTRY: Final = fastavro.parse_schema(
    {
        "type": "record",
        "name": "manifest_file",
        "fields": [
            _field("manifest_path", "string", 500),
            _field("manifest_length", "long", 501),
            _field("partition_spec_id", "int", 502),
            _field("content", "int", 517),
            _field("sequence_number", "long", 515),
            _field("min_sequence_number", "long", 516),
            _field("added_snapshot_id", "long", 503),
            _field("added_files_count", "int", 504),
            _field("existing_files_count", "int", 505),
            _field("deleted_files_count", "int", 506),
            _field("added_rows_count", "long", 512),
            _field("existing_rows_count", "long", 513),
            _field("deleted_rows_count", "long", 514),
            _field("partitions", {"type": "array", "items": _PARTITION_VALUES, "element-id": 508}, 507)
            | {"default": []},
        ],
    }
)


async def write_manifest(
    entries: Iterable[ManifestEntry],
    snapshot_id: int,
    schema: Mapping[str, Any],
    *,
    deleted: bool = False,
    content: int = DATA,
) -> bytes:
    """Encodes a manifest of the files that a snapshot adds, or that it removes if `deleted` is set."""
    records: Iterable[dict[str, Any]] = (
        {
            "status": DELETED if deleted else ADDED if entry.snapshot_id == snapshot_id else EXISTING,
            "snapshot_id": snapshot_id if deleted else entry.snapshot_id,
            "sequence_number": entry.sequence,
            "file_sequence_number": entry.file_sequence,
            "data_file": {
                "content": content,
                "file_path": entry.file.path,
                "file_format": "PARQUET",
                "partition": {},
                "record_count": entry.file.rows,
                "file_size_in_bytes": entry.file.size,
                "lower_bounds": _packed(entry.file.lower),
                "upper_bounds": _packed(entry.file.upper),
                "sort_order_id": 0 if content == DATA else None,
            },
        }
        for entry in entries
    )
    described = {
        "schema": json.dumps(schema),
        "schema-id": str(schema["schema-id"]),
        "partition-spec": "[]",
        "partition-spec-id": "0",
        "format-version": "2",
        "content": "data" if content == DATA else "deletes",
    }
    return await _encode_avro(_ENTRY, records, described)


async def read_manifest(data: bytes) -> list[ManifestEntry]:
    """Returns the files in a manifest that Sprawl wrote."""
    found = []
    each: Any
    async for each in cooperatively(fastavro.reader(io.BytesIO(data)), _FILES_PER_YIELD):
        file = each["data_file"]
        described = DataFile(
            file["record_count"],
            file["file_size_in_bytes"],
            _unpacked(file["lower_bounds"]),
            _unpacked(file["upper_bounds"]),
            file["file_path"],
        )
        found.append(
            ManifestEntry(described, each["snapshot_id"], each["sequence_number"], each["file_sequence_number"])
        )
    return found


def listed(
    path: str,
    size: int,
    entries: Sequence[ManifestEntry],
    snapshot_id: int,
    sequence: int,
    *,
    deleted: bool = False,
    content: int = DATA,
) -> dict[str, Any]:
    """Returns a manifest's entry for a manifest list."""
    gone = [entry.file.rows for entry in entries if deleted]
    added = [entry.file.rows for entry in entries if not deleted and entry.snapshot_id == snapshot_id]
    kept = [entry.file.rows for entry in entries if not deleted and entry.snapshot_id != snapshot_id]
    return {
        "manifest_path": path,
        "manifest_length": size,
        "partition_spec_id": 0,
        "content": content,
        "sequence_number": sequence,
        "min_sequence_number": min((entry.sequence for entry in entries), default=sequence),
        "added_snapshot_id": snapshot_id,
        "added_files_count": len(added),
        "existing_files_count": len(kept),
        "deleted_files_count": len(gone),
        "added_rows_count": sum(added),
        "existing_rows_count": sum(kept),
        "deleted_rows_count": sum(gone),
    }


async def write_manifest_list(manifests: Sequence[Mapping[str, Any]], snapshot_id: int, sequence: int) -> bytes:
    described = {"snapshot-id": str(snapshot_id), "sequence-number": str(sequence), "format-version": "2"}
    return await _encode_avro(_MANIFEST_LIST_ENTRY, manifests, described)


def read_manifest_list(data: bytes) -> list[dict[str, Any]]:
    found: Any = fastavro.reader(io.BytesIO(data))
    return list(found)


async def _encode_avro(schema: Any, records: Iterable[Any], described: Mapping[str, str]) -> bytes:
    out = io.BytesIO()
    writer = fastavro.write.Writer(out, schema, metadata=dict(described), codec="deflate")
    async for record in cooperatively(records, _FILES_PER_YIELD):
        writer.write(record)
    writer.flush()
    return out.getvalue()


def _packed(bounds: Mapping[int, int]) -> list[dict[str, Any]]:
    """Encodes column bounds: 32 bits for partitions, and 64 bits for offsets and timestamps."""
    return [
        {"key": number, "value": struct.pack("<i" if number == PARTITION_ID else "<q", value)}
        for number, value in bounds.items()
    ]


def _unpacked(bounds: Iterable[Mapping[str, Any]] | None) -> dict[int, int]:
    return {bound["key"]: int.from_bytes(bound["value"], "little", signed=True) for bound in bounds or ()}
