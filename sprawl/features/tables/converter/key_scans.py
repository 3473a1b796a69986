"""Handles the converter's messages about the key columns of stored files, of which it receives only those bytes."""

from __future__ import annotations

from typing import Final

import pyarrow as pa
from pyarrow import parquet

from sprawl.base.runtime import Buffer
from sprawl.features.tables.conversion import (
    BeginDeletes,
    BeginTable,
    FindKeyRanges,
    KeyRanges,
    KeyScan,
    KnownSchema,
    LoadDeletes,
    Message,
    MoveDeletes,
    PartitionEnds,
    ResolveKeys,
    ScanKeys,
    SourceChanges,
    TableMode,
    TakenRecords,
)
from sprawl.features.tables.converter.key_columns import KEY_COLUMNS, ColumnIdentities, key_columns, schema_headers
from sprawl.features.tables.converter.position_deletes import DeletedRows
from sprawl.features.tables.converter.source_changes import source_tables
from sprawl.records.reading.loaded_codecs import LoadedCodecs, SchemaNeeded
from sprawl.records.reading.subjects import schema_id_of
from sprawl.records.schemas.compiled import SchemaCodec, compiled
from sprawl.records.schemas.errors import RegistryError, SchemaError, UnknownSchema
from sprawl.records.schemas.framing import RecordPart
from sprawl.records.schemas.registry import Schema
from sprawl.records.schemas.topic_subjects import SchemaRelation, TopicPart

_MAX_SKIPPED_BYTES: Final = 4096
"""Ranges that are closer than this are read with one request."""


class KeyScans:
    def __init__(self, table: BeginTable) -> None:
        self.identities = ColumnIdentities(table.key_settings, are_primary_keys=table.mode == TableMode.UPSERT)
        self._sources: set[str] = set()
        self.deletes = DeletedRows({}, SourceChanges(), self.identities, self._sources)
        self._codecs = LoadedCodecs("")

    def forget_deletes(self) -> None:
        self.deletes = DeletedRows({}, SourceChanges(), self.identities, self._sources)

    def answer(self, request: Message) -> Message:
        match request:
            case FindKeyRanges():
                return KeyRanges(_key_ranges(request.content))
            case ResolveKeys():
                return self._resolve(request.schema)
            case ScanKeys(purpose=KeyScan.ENDS):
                return _partition_ends(_sparse_file(request))
            case ScanKeys(purpose=KeyScan.SCHEMAS):
                for kafka in key_columns(_sparse_file(request)):
                    self.identities.observe(kafka.field("key"), schema_headers(kafka))
                    self._sources |= source_tables(kafka)
            case ScanKeys(purpose=KeyScan.CHANGES):
                self.deletes.add_changes(_sparse_file(request))
            case ScanKeys(purpose=KeyScan.VERSIONS):
                self.deletes.scan(request.path, _sparse_file(request))
            case BeginDeletes():
                self.deletes = DeletedRows(request.files, request.changes, self.identities, self._sources)
            case LoadDeletes():
                self.deletes.load(request.content)
            case MoveDeletes():
                self.deletes.move(request.source, request.path)
            case _:
                raise ValueError("no message for a converter")
        return TakenRecords(0, -1, 0)

    def _resolve(self, schema: KnownSchema | None) -> TakenRecords:
        if schema is not None:
            load_schema(self._codecs, TopicPart("", RecordPart.KEY), schema)
        try:
            self.identities.resolve(self._codecs)
        except SchemaNeeded as needed:
            return TakenRecords(0, -1, 0, missing=[str(needed.schema)])
        return TakenRecords(0, -1, 0)


def load_schema(codecs: LoadedCodecs, subject: TopicPart, known: KnownSchema) -> None:
    codecs.add(subject, schema_id_of(known.name), codec_of(known))
    codecs.add_relation(subject, schema_id_of(known.name), SchemaRelation(known.relation))


def codec_of(known: KnownSchema) -> SchemaCodec | SchemaError:
    if known.kind:
        return compiled(Schema(known.kind, known.text, (), None), known.references)
    return (UnknownSchema if known.is_unknown else RegistryError)(known.problem)


def _key_ranges(footer: Buffer) -> list[tuple[int, int]]:
    metadata = parquet.read_metadata(pa.BufferReader(footer))
    columns = [index for index in range(metadata.num_columns) if metadata.schema[index].path.startswith(KEY_COLUMNS)]
    ranges: list[tuple[int, int]] = []
    for group in map(metadata.row_group, range(metadata.num_row_groups)):
        for chunk in map(group.column, columns):
            start = chunk.dictionary_page_offset if chunk.has_dictionary_page else chunk.data_page_offset
            end = start + chunk.total_compressed_size
            if ranges and start - ranges[-1][1] <= _MAX_SKIPPED_BYTES:
                start, _ = ranges.pop()
            ranges.append((start, end))
    return ranges


def _sparse_file(request: ScanKeys) -> bytearray:
    """Returns the file with zeros in place of the bytes that were not read."""
    file = bytearray(request.ranges[-1][1])
    position = 0
    for start, end in request.ranges:
        file[start:end] = request.content[position : position + end - start]
        position += end - start
    return file


def _partition_ends(content: Buffer) -> PartitionEnds:
    ends: list[tuple[int, int]] = []
    for kafka in key_columns(content):
        places = pa.table({name: kafka.field(name) for name in ("partition", "offset")})
        last = places.group_by("partition", use_threads=False).aggregate([("offset", "max")])
        ends += [(row["partition"], row["offset_max"] + 1) for row in last.to_pylist()]
    return PartitionEnds(ends)
