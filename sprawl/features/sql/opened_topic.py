"""Collects one topic's files and records in the query process, and gives them the same columns."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import replace
from itertools import chain
from pathlib import Path
from typing import Final

import numpy as np
import pyarrow as pa
from pyarrow import compute, parquet

from sprawl.features.sql.locked_database import LockedDatabase
from sprawl.features.sql.log_rows import LogRows
from sprawl.features.sql.masked_records import MaskedRecords
from sprawl.features.sql.messages import AddDeletes, MaskFacts, MaskTopic, OpenTopic, RowFacts, has_latest
from sprawl.features.sql.named_fields import NamedFields
from sprawl.features.sql.newest_records import HIDDEN_KEYS, KeyVersions, NewestRecords, record_ids_of
from sprawl.features.sql.temporary_files import NoTemporarySpace, TemporaryFiles
from sprawl.features.tables import conversion
from sprawl.features.tables.converter.arrays import RowMask, as_mask, projected
from sprawl.features.tables.converter.converter import Converter
from sprawl.features.tables.converter.key_columns import key_columns
from sprawl.features.tables.converter.key_scans import load_schema
from sprawl.features.tables.converter.position_deletes import mark_deleted
from sprawl.features.tables.converter.schema import arrow_schema, leaves, split_fields, type_at, value_type
from sprawl.features.tables.table_columns import KAFKA, REST, TableSchema, has_renewed, readers_of
from sprawl.records.reading.budget import LARGEST_RECORD
from sprawl.records.reading.loaded_codecs import LoadedCodecs
from sprawl.records.reading.subjects import origins_of
from sprawl.records.schemas.connect import has_debezium_types
from sprawl.records.schemas.topic_subjects import TopicPart
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import Record

_RENEWAL_SECONDS: Final = 15.0
"""Time limit for migrating older files to the columns that newer records require."""
_FILE_SHARE: Final = 8
"""Approximate memory needed to migrate a file, as a multiple of its size."""
_MAX_REPORTED_FIELDS: Final = 100


class OpenedTopic:
    def __init__(self, opened: OpenTopic, query: str, file_bytes: int, database_bytes: int) -> None:
        """Prepares a topic for conversion to rows.

        `file_bytes` limits the memory for files that are rewritten with other columns. The log's rows may take half as
        much. `database_bytes` limits DuckDB's memory.
        """
        self._opened = opened
        self._named = NamedFields(query)
        self._file_bytes = file_bytes
        self._files = TemporaryFiles(opened.spill_directory)
        self._rows = LogRows(self._files, file_bytes // 2)
        self._converter = Converter(
            opened.table, self._rows, frozenset(map(bytes.fromhex, opened.keys)), LARGEST_RECORD
        )
        self._database_bytes = database_bytes
        self._codecs = LoadedCodecs(opened.topic)
        self._paths = list(opened.files)
        """The table's files, the oldest first."""
        self._mask: MaskedRecords | None = None
        self._records = 0
        self._query_columns: pa.StructType | None = None
        """The columns that the query sees, once the topic is finished."""
        self._facts: RowFacts | None = None
        self._keys: KeyVersions | None = None
        """Exists while `finish` waits for the schemas of keys."""
        self._newest: NewestRecords | None = None
        self._upserts = opened.table.mode == conversion.TableMode.UPSERT
        self._deleted: dict[str, RowMask] = {}
        """The deleted rows of an upsert table's files, the oldest file first."""
        self._has_debezium_types = False

    @property
    def size(self) -> int:
        """Returns the memory of the rows."""
        return self._rows.size

    @property
    def bytes_read(self) -> int:
        return self._converter.size

    @property
    def is_finished(self) -> bool:
        return self._query_columns is not None

    def spill(self) -> None:
        """Frees the memory of the rows. Raises `NoTemporarySpace`."""
        self._rows.spill()

    def mask(self, request: MaskTopic) -> None:
        self._mask = MaskedRecords(request, self._codecs, keeps_keys=has_latest(self._opened.names))

    def learn(self, facts: MaskFacts) -> None:
        if facts.may_alter:
            assert self._mask is not None, "the mask has asked for the rights"
            self._mask.learn(dict(facts.may_alter))
        if facts.schema:
            load_schema(self._codecs, TopicPart(*facts.place), conversion.KnownSchema(**facts.schema))

    def answer(self, message: conversion.Message) -> conversion.Message:
        """Passes a message to the converter, after masking its records.

        Raises `SchemaNeeded`, `OriginNeeded`, `NoTemporarySpace`, `MemoryError`.
        """
        if isinstance(message, conversion.KnownSchema) and message.kind == "AVRO":
            self._has_debezium_types |= has_debezium_types(message.text)
        if not isinstance(message, conversion.TakeRecords):
            return self._converter.answer(message)
        masked = message if self._mask is None else self._mask.masked(message)
        taken = self._converter.take(masked)
        self._records += taken.rows
        if self._mask is not None and self._mask.hidden_bytes > self._file_bytes:
            raise MemoryError("masked keys must stay in memory")
        if masked is message or masked.end is None or taken.next_offset < masked.stored(masked.batches).next_offset:
            return taken
        return replace(taken, next_offset=masked.end)  # the last offsets may have no visible record

    def add_file(self, content: Buffer) -> None:
        """Adds a file, which must be older than those added before."""
        self._paths.insert(0, self._files.in_memory(content))

    def spill_file(self, content: Buffer) -> bool:
        """Like `add_file`, but on disk. Returns False if there is no room."""
        try:
            self._paths.insert(0, self._files.on_disk(content))
        except NoTemporarySpace:
            return False
        return True

    def add_deletes(self, request: AddDeletes) -> None:
        self._deleted = self._deleted or dict(zip(request.paths, self._empty_masks(), strict=True))
        mark_deleted(self._deleted, request.content)

    def _empty_masks(self) -> list[RowMask]:
        return [np.zeros(parquet.read_metadata(path).num_rows, np.bool_) for path in self._paths]

    def origins(self) -> list[str]:
        """Returns the topics that dead letters in the files were copied from."""
        origins: set[str] = set()
        for kafka in _columns(self._paths, f"{KAFKA}.headers"):
            names, values = kafka.field("headers").flatten().flatten()
            for name in names.unique().to_pylist():
                if origins_of(Record(0, 0, None, None, [(name, b"")])):
                    topics = values.filter(compute.equal(names, name)).unique().to_pylist()
                    origins.update(origins_of(Record(0, 0, None, None, [(name, topic) for topic in topics])))
        return sorted(origins)

    def finish(self, *, overlaps_files: bool) -> RowFacts:
        """Converts the remaining records, after the last one was added. Raises `SchemaNeeded`, `NoTemporarySpace`."""
        if self._facts is None:
            self._facts = self._finish_rows()
            if overlaps_files:
                self._drop_records_in_files()
        facts = self._facts
        if not has_latest(self._opened.names):
            return facts
        if self._keys is None:
            hidden = pa.Table.from_batches([] if self._mask is None else self._mask.hidden_keys, HIDDEN_KEYS)
            self._keys = KeyVersions(self._opened.table, self._paths, self._rows, hidden, self._database_bytes)
        deleted = None
        if self._upserts:
            masks = list(self._deleted.values()) or self._empty_masks()
            masks = masks[len(masks) - len(self._paths) :]  # `_renew_files` may have left out the oldest files
            deleted = np.concatenate([np.zeros(0, np.bool_), *masks])
        newest = self._newest = self._keys.newest(self._codecs, deleted, self._opened.changes, self._files.directory)
        self._keys = None
        problems = list(newest.changes.problems())
        return replace(facts, without_key=newest.without_key, key_problem=newest.problem, source_problems=problems)

    def _drop_records_in_files(self) -> None:
        records = record_ids_of(self._rows.kafka_columns())
        is_new = np.ones(len(records), np.bool_)
        for path in self._paths:
            is_new &= ~as_mask(compute.is_in(records, record_ids_of(key_columns(path))))

        def new_rows(rows: pa.StructArray) -> pa.StructArray:
            nonlocal is_new
            own, is_new = np.split(is_new, [len(rows)])
            return rows.filter(own)

        self._rows.rewrite(new_rows, self._rows.schema)

    def _has_unread_connect_types(self, schema: TableSchema) -> bool:
        columns = value_type(schema)
        has_envelope = all(type_at(columns, path) is not None for path in (["payload"], ["schema", "optional"]))
        return (has_envelope or self._has_debezium_types) and not (self._upserts or self._opened.table.connect_types)

    def _finish_rows(self) -> RowFacts:
        """Decides the columns from all values, and returns the count of everything that does not fit them."""
        rest = Counter(self._opened.table.rest)
        left_out = self._renew_files(rest)
        schema = self._converter.settled_schema()
        rest.update(self._converter.rest)
        self._rows.schema = schema
        self._query_columns = self._converter.kinds.with_null_fields(pa.struct(list(arrow_schema(schema))))
        doubts = list(self._converter.kinds.doubts(schema))
        without_fields = self._count_unstructured_values() if len(schema.columns) > 1 else 0
        split = list(split_fields(value_type(schema))) if self._has_schemas(schema) else []
        incomplete = self._incomplete_columns(schema, +rest, split, lacks_fields=without_fields > 0)
        return RowFacts(
            invalid=self._records - self._rows.count + (0 if self._mask is None else self._mask.unreadable),
            without_fields=without_fields,
            has_hidden_fields=self._mask is not None and self._mask.has_hidden,
            has_unresolved_versions=self._mask is not None and len(self._mask.schemas) > 1,
            rest=dict((+rest).most_common(_MAX_REPORTED_FIELDS)),
            numbers_as_text={path: count for path, column, count in doubts if pa.types.is_string(column)},
            other_units={path: count for path, column, count in doubts if not pa.types.is_string(column)},
            split=split,
            incomplete_columns=sorted(incomplete)[:_MAX_REPORTED_FIELDS],
            left_out=left_out,
            has_connect_types=self._has_unread_connect_types(schema),
        )

    def _incomplete_columns(
        self, schema: TableSchema, rest: Iterable[str], split: Iterable[tuple[str, str]], *, lacks_fields: bool
    ) -> set[str]:
        """Returns the fields that the query uses, if it ignores the other place where some of their values are."""
        named = self._named
        fields = {name for name, other in split if named.uses(name) and not named.uses(other)}
        if not named.names(REST):
            fields.update(filter(named.uses, rest))
            if lacks_fields and not named.names(f"{KAFKA}.value"):
                columns = {path[0] for path, _ in leaves(value_type(schema))}
                fields.update(filter(named.uses, columns))
        return fields

    def add_columns(self, sample: OpenedTopic) -> None:
        """Adds the fields that only other records of the topic have."""
        assert self._query_columns is not None and sample._query_columns is not None, "both are finished"
        self._query_columns = _with_missing(self._query_columns, sample._query_columns)

    def add_to(self, database: LockedDatabase) -> None:
        rows = _with_columns(self._rows.in_memory(), self._query_columns)
        database.add(self._opened.names, self._paths + self._rows.paths, rows, self._newest)

    def close(self) -> None:
        self._files.close()

    def _has_schemas(self, schema: TableSchema) -> bool:
        """Returns True if rows may have schemas, which is assumed for tables of earlier releases without counts."""
        return bool(readers_of(schema.columns) or (self._paths and not self._opened.table.kinds))

    def _renew_files(self, rest: Counter[str]) -> int:
        """Migrates files to the current columns for this query, as the next commit will for the table.

        Returns the number of rows that were skipped for lack of time or memory.
        """
        table = self._opened.table
        before = TableSchema(tuple(table.columns), table.last_id)
        if not self._paths or not has_renewed(before, self._converter.settled_schema()):
            return 0
        is_large = sum(Path(path).stat().st_size for path in self._paths) * _FILE_SHARE > self._file_bytes
        if is_large and self._converter.refitter(before, table.kinds).only_widens(before):
            return 0  # DuckDB does the same while it reads
        deadline = time.monotonic() + _RENEWAL_SECONDS
        room = self._file_bytes
        waiting = list(self._paths)
        renewed: list[str] = []
        changes: Counter[str] = Counter()
        while waiting and Path(waiting[-1]).stat().st_size <= room and time.monotonic() < deadline:
            path = waiting.pop()
            request = conversion.RenewFile(Path(path).read_bytes(), False, table.columns, table.last_id, table.kinds)
            seen = self._converter.renew(request)
            if seen.is_outgrown:
                return self._renew_files(rest)
            contents, file_changes = self._converter.renewed_contents()
            changes.update(file_changes)
            room -= sum(map(len, contents))
            renewed[:0] = [path] if seen.is_current else map(self._files.in_memory, contents)
        self._paths = renewed
        rest.update(changes)
        return sum(parquet.read_metadata(path).num_rows for path in waiting)

    def _count_unstructured_values(self) -> int:
        """Counts the values that are bytes in `kafka.value`, or JSON in `rest` that is no object."""
        rows = self._rows.in_memory()
        paths = self._paths + self._rows.paths
        count = 0
        for kafka in chain(rows[KAFKA].chunks, _columns(paths, f"{KAFKA}.value")):
            count += len(kafka) - kafka.field("value").null_count
        if REST in rows.column_names:
            for texts in chain(rows[REST].chunks, _columns(paths, REST)):
                count += compute.sum(compute.invert(compute.starts_with(texts, "{"))).as_py() or 0
        return count


def _columns(paths: Iterable[str], name: str) -> Iterator[pa.Array]:
    """Yields one column of Parquet files in chunks. A field of `kafka` stays nested in that column."""
    for path in paths:
        with parquet.ParquetFile(path) as file:
            for batch in file.iter_batches(columns=[name], use_threads=False):
                yield from batch.columns


def _with_columns(rows: pa.Table, columns: pa.StructType) -> pa.Table:
    if columns == pa.struct(list(rows.schema)):
        return rows
    batches = [
        pa.RecordBatch.from_struct_array(projected(batch.to_struct_array(), columns)) for batch in rows.to_batches()
    ]
    return pa.Table.from_batches(batches, pa.schema(columns))


def _with_missing(column: pa.DataType, other: pa.DataType) -> pa.DataType:
    if pa.types.is_list(column) and pa.types.is_list(other):
        return pa.list_(_with_missing(column.value_type, other.value_type))
    if not pa.types.is_struct(column) or not pa.types.is_struct(other):
        return column
    fields = {field.name.casefold(): field for field in column}
    for field in other:
        present = fields.setdefault(field.name.casefold(), field)
        fields[field.name.casefold()] = present.with_type(_with_missing(present.type, field.type))
    return pa.struct(list(fields.values()))
