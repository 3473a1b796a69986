"""Converts fetched record batches to Parquet files. It runs in a worker process, one message at a time."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final

import numpy as np
import pyarrow as pa
from pyarrow import compute

from sprawl.base.config.formats import ValueFormat
from sprawl.base.runtime.real.directories import write_atomic
from sprawl.features.tables.conversion import (
    BeginTable,
    CollectUnchanged,
    CompactFile,
    EraseRows,
    FileContent,
    Files,
    FillUnchanged,
    FindUnchanged,
    FinishDeletes,
    FinishFiles,
    FinishMerge,
    ForgetTombstones,
    GetColumns,
    KnownSchema,
    LearnRest,
    MarkOlderRows,
    MarkTombstones,
    MergeFile,
    Message,
    ReadFile,
    RenewFile,
    SeenFile,
    TableColumns,
    TableMode,
    TakenRecords,
    TakeRecords,
    pack,
    unpack,
)
from sprawl.features.tables.converter.field_kinds import FieldKinds
from sprawl.features.tables.converter.fitting import paths_of
from sprawl.features.tables.converter.key_scans import KeyScans
from sprawl.features.tables.converter.parquet_files import FileWriter, RowSink, WrittenFile
from sprawl.features.tables.converter.record_columns import RecordColumns, committed_records
from sprawl.features.tables.converter.refitting import Refitter, decimals_needed, ids_of_file, rest_of, rows_of_file
from sprawl.features.tables.converter.schema import (
    arrow_schema,
    column_name,
    extended,
    parse_type,
    value_type,
    with_rest,
    with_types,
)
from sprawl.features.tables.converter.time_units import Path, TimeUnits
from sprawl.features.tables.converter.tombstones import MarkedTombstones, without_rows
from sprawl.features.tables.converter.unchanged_values import incomplete_rows
from sprawl.features.tables.converter.values import ConvertedValues, ValueColumns
from sprawl.features.tables.table_columns import (
    CAPTURED,
    INCOMPLETE,
    INVALID_RECORDS,
    KAFKA,
    SCHEMA,
    SOURCE,
    TableSchema,
    column_ids,
    has_renewed,
    readers_of,
    with_kafka_field,
)
from sprawl.records.reading.batches import StoredBatches
from sprawl.records.reading.budget import ReadBudget
from sprawl.records.reading.value_format import ChangeEvent, RowOperation
from sprawl.storage.files.batches_in_file import BatchesInFile
from sprawl_protocol.batches import headers
from sprawl_protocol.compression import MAX_DECOMPRESSED
from sprawl_protocol.transaction_markers import ReadCommitted

_KAFKA_TYPE: Final = arrow_schema(INVALID_RECORDS).field(KAFKA).type
_SCHEMA_SAMPLE_RECORDS: Final = 200
_WAITING_BYTES: Final = 16 * 1024 * 1024
_FULL_BYTES: Final = 128 * 1024 * 1024
"""Size of a topic's records, or of all topics' rows in memory, at which files are written. With 180 MB of rows, the
process needs 700 MB."""
_UPSERT_ROWS: Final = 500_000
_UPSERT_BYTES: Final = 64 * 1024 * 1024
"""Limits on the rows of an upsert. Their records may be much larger, and each commit costs a scan of all keys."""
_INCOMPLETE_ROWS: Final = 20_000
"""Limit on the rows of an upsert that inherit values, each of which has several kilobytes."""
_MICROSECONDS: Final = 1000
_MAX_TIMESTAMP_MS: Final = (1 << 63) // _MICROSECONDS
"""The latest timestamp that a table can store."""
_MAX_BYTES_PER_MESSAGE: Final = 64 * 1024 * 1024
"""Limit on decompressed bytes per message. The writer resends the rest, after requesting files if memory is full."""


class Converters:
    """Routes each message to the converter of its topic, which the message's first line names."""

    def __init__(self) -> None:
        self._topics: dict[bytes, Converter] = {}

    def __call__(self, message: bytes) -> bytes:
        """Handles a message. The response is empty if the topic's table was not begun in this process."""
        topic, _, rest = message.partition(b"\n")
        if not rest:
            self._topics.pop(topic, None)
            return b""
        request = unpack(rest)
        if isinstance(request, BeginTable):
            self._topics[topic] = Converter(request)
        converter = self._topics.get(topic)
        if converter is None:
            return b""
        answer = converter.answer(request)
        if isinstance(request, TakeRecords) and isinstance(answer, TakenRecords):
            answer = replace(answer, is_full=self._is_full(converter))
        return b"".join(pack(answer))

    def _is_full(self, converter: Converter) -> bool:
        """Returns True if the topic's buffer is full, or exceeds its share while the process is short of memory."""
        held = [size for other in self._topics.values() if (size := other.held)]
        is_crowded = sum(held) >= _FULL_BYTES and converter.held * len(held) >= sum(held)
        return converter.is_full or is_crowded


class Converter:
    def __init__(
        self,
        begin: BeginTable,
        rows: RowSink | None = None,
        keys: Collection[bytes] = (),
        largest: int = MAX_DECOMPRESSED,
    ) -> None:
        """Starts converting a table's records.

        If `rows` is given, it receives the rows instead of Parquet files, and invalid records are dropped. If `keys` is
        given, records with other keys are skipped. Records larger than `largest` bytes are invalid.
        """
        self._keys = keys
        self._max_record_bytes = largest
        types = {column_name(name): parse_type(kind) for name, kind in begin.types.items()}
        begun = TableSchema(tuple(begin.columns), begin.last_id)
        self._upserts = begin.mode == TableMode.UPSERT
        self._schema = with_types(with_kafka_field(begun, CAPTURED, "timestamptz") if self._upserts else begun, types)
        if has_renewed(begun, self._schema):  # some values may not fit the chosen types
            self._schema = with_rest(self._schema)
        self._types = types
        self._values = ValueColumns(
            TableMode(begin.mode),
            types,
            begin.kinds,
            has_registry=begin.has_registry,
            connect_types=begin.connect_types,
            value_format=ValueFormat(begin.value_format),
        )
        if begin.rows and not readers_of(begun.columns):  # releases that record schemas also store counts
            self.kinds.add_uncounted(begun, begin.rows, begin.rest)
        self._has_new_schemas = True
        self._files, self._invalid, self._merged = FileWriter(), FileWriter(), FileWriter()
        self._rows: RowSink = self._files if rows is None else rows
        self._merge_schema = self._schema
        self._scans = KeyScans(begin)
        self._tombstones = MarkedTombstones(self._scans.identities)
        self._rest: Counter[str] = Counter()
        """Values in `rest` since the last `FinishFiles`, by field."""
        self._table_rows = begin.rows
        self._finished_rows = begin.rows
        self._settled_rows = begin.rows
        """Number of rows when the columns last got the types that all values demand."""
        self._merged_rest: Counter[str] = Counter()
        """Changes by merges."""
        self.size = 0
        """Bytes of all records that were taken since the last `FinishFiles`."""
        self._incomplete_rows = 0
        """Number of rows with a placeholder since the last `FinishFiles`."""
        self._has_begun = False
        self._waiting: dict[int, RecordColumns] = {}
        """Records buffered by partition, because each Arrow call has 0.7 ms of overhead."""
        self._finished: list[WrittenFile] = []
        """Files that the writer may read now."""

    @property
    def rest(self) -> Mapping[str, int]:
        """Returns the number of values in `rest` since the last `FinishFiles`, by field."""
        return self._rest

    @property
    def held(self) -> int:
        """Returns the memory that the records need until the next `FinishFiles`."""
        return sum(records.size for records in self._waiting.values()) + self._rows.size + self._invalid.size

    @property
    def is_full(self) -> bool:
        if self._upserts:
            has_many_rows = self._table_rows - self._finished_rows >= _UPSERT_ROWS
            return has_many_rows or self.held >= _UPSERT_BYTES or self._incomplete_rows >= _INCOMPLETE_ROWS
        return self.size >= _FULL_BYTES

    def answer(self, request: Message) -> Message:
        if isinstance(request, ReadFile):
            written = self._finished[request.number]
            content, written.content = written.content, b""  # an idle topic needs no memory
            return FileContent(_store_or_return(content, request.path))
        self._finished = []
        match request:
            case BeginTable():
                return TakenRecords(0, -1, 0)
            case KnownSchema():
                self.know(request)
                return TakenRecords(0, -1, 0)
            case TakeRecords():
                return self.take(request)
            case FinishFiles():
                return self._finish()
            case MergeFile():
                return self._merge(request)
            case MarkTombstones():
                return self._tombstones.observe(request.content, request.ends)
            case MarkOlderRows():
                return SeenFile(is_current=not self._tombstones.mark_older_rows(request.content))
            case ForgetTombstones():
                self._tombstones = MarkedTombstones(self._scans.identities)
                return TakenRecords(0, -1, 0)
            case EraseRows():
                return self._erase(request)
            case GetColumns():
                schema = self.settled_schema()
                return TableColumns(schema.columns, schema.last_id, self.kinds.stored())
            case LearnRest():
                return self._learn_rest(request)
            case RenewFile():
                return self.renew(request)
            case FinishMerge():
                merged = self._merged.finish(self._merge_schema)
                return self._describe_files(self._merge_schema, merged, [], self._merged_rest)
            case CompactFile():
                return self._compact(request)
            case FindUnchanged():
                return self._scans.deletes.find_unchanged(request.paths)
            case CollectUnchanged():
                kind = pa.struct(list(arrow_schema(self._schema)))
                self._scans.deletes.collect_unchanged(request.path, request.content, kind)
                return TakenRecords(0, -1, 0)
            case FillUnchanged():
                return self._fill_unchanged(request)
            case FinishDeletes():
                return self._finish_deletes(request)
        return self._scans.answer(request)

    def know(self, schema: KnownSchema) -> None:
        self._values.schemas.know(schema)
        self._has_new_schemas = True

    @property
    def kinds(self) -> FieldKinds:
        return self._values.kinds

    def settled_schema(self) -> TableSchema:
        """Converts all buffered records to rows, and returns their schema."""
        self._convert_waiting()
        self._follow_newest_schemas()
        self._infer_column_types()
        return self._schema

    def refitter(self, before: TableSchema, kinds: str) -> Refitter:
        """Returns the refitter for the files of a table with these columns and stored `FieldKinds`."""
        return Refitter(self._schema, self._values, before, TimeUnits(before, FieldKinds(kinds)).units())

    def _follow_newest_schemas(self) -> None:
        if self._has_new_schemas:
            self._has_new_schemas = False
            self._change_schema(self._values.schemas.settled(self._schema))

    def _infer_column_types(self) -> None:
        units = TimeUnits(self._schema, self.kinds).units()
        self._change_schema(self._values.settled(self._schema), units)
        self._settled_rows = self._table_rows

    def take(self, take: TakeRecords) -> TakenRecords:
        """Converts records, and stops early if it runs out of memory or lacks a schema. Raises `ProtocolError`."""
        committed = ReadCommitted(take.stored(b"").aborted)
        budget = ReadBudget(min(_MAX_BYTES_PER_MESSAGE, self._max_record_bytes))
        taken = TakenRecords(take.start, -1, 0)
        for content in [take.batches] if take.file is None else BatchesInFile(*take.file).read():
            batches = replace(take, start=taken.next_offset).stored(content, self._max_record_bytes)
            more = self._take_batches(take, batches, committed, budget)
            if more.missing:
                if taken.next_offset == take.start:
                    return more
                break
            if more.next_offset > taken.next_offset:
                taken = replace(more, rows=taken.rows + more.rows)
            if more.next_offset < batches.next_offset:
                break
        return replace(taken, is_damaged=take.file is not None and taken.next_offset == take.start)

    def _take_batches(
        self, take: TakeRecords, batches: StoredBatches, committed: ReadCommitted, budget: ReadBudget
    ) -> TakenRecords:
        rows = 0
        end = batches.next_offset
        if self._values.schema != take.schema:
            self._convert_waiting()
            self._values.schema = take.schema
        for records in committed_records(batches, committed, self._keys):
            may_name_schemas = self._values.has_registry and not records.problem
            missing = self._values.schemas.missing(records, take.schema) if may_name_schemas else ()
            if missing and not rows:
                return TakenRecords(batches.start, -1, 0, missing=sorted(missing))
            if missing or not budget.take(records.size):
                end = records.offsets[0]
                break
            self.size += records.size
            rows += len(records)
            if records.problem:
                self._convert_waiting()
                self._add(take.partition, records, self._invalid_value(records.problem))
                continue
            for offset in take.fatal:
                at = bisect_left(records.offsets, offset)
                if records.offsets[at : at + 1] == [offset]:
                    before, rest = records.split(at)
                    fatal, records = rest.split(1)
                    self._collect(take.partition, before)
                    self._convert_waiting()
                    self._add(take.partition, fatal, self._invalid_value("it crashes the record converter process"))
            self._collect(take.partition, records)
        epochs = [header.partition_leader_epoch for _, header in headers(batches.batches) if header.base_offset < end]
        return TakenRecords(end, epochs[-1] if epochs else -1, rows)

    def _collect(self, partition: int, records: RecordColumns) -> None:
        waiting = self._waiting.setdefault(partition, records)
        if waiting is not records:
            waiting.extend(records)
        if waiting.is_full:
            self._convert(partition, self._waiting.pop(partition))
        elif sum(others.size for others in self._waiting.values()) >= _WAITING_BYTES:
            self._convert_waiting()

    def _convert_waiting(self) -> None:
        while self._waiting:
            self._convert(*self._waiting.popitem())

    def _convert(self, partition: int, records: RecordColumns) -> None:
        if not len(records):
            return
        if not self._has_begun and len(records) > _SCHEMA_SAMPLE_RECORDS:
            self._has_begun = True
            first, records = records.split(
                _SCHEMA_SAMPLE_RECORDS
            )  # the others are read together, once there are columns
            self._convert(partition, first)
        self._follow_newest_schemas()
        try:
            converted = self._values.convert(records, self._schema)
        except (pa.ArrowException, ArithmeticError, LookupError, RecursionError, TypeError, ValueError) as problem:
            if len(records) > 1:  # find the one that cannot be converted
                for half in records.split(len(records) // 2):
                    self._convert(partition, half)
                return
            if isinstance(problem, MemoryError):
                raise  # another process, without the other topics, may have enough
            converted = self._invalid_value(f"it cannot be converted: {problem!r}")
        self._add(partition, records, converted)
        if (
            self._table_rows >= 2 * self._settled_rows + _SCHEMA_SAMPLE_RECORDS
        ):  # a wrong column is slow to fill and to change
            self._infer_column_types()

    def _invalid_value(self, reason: str) -> ConvertedValues:
        return ConvertedValues(self._schema, pa.nulls(1, value_type(self._schema)), invalid={0: reason})

    def _add(self, partition: int, records: RecordColumns, converted: ConvertedValues) -> None:
        self._change_schema(converted.schema)
        if any(event.source for event in converted.events.values()):
            self._schema = with_kafka_field(self._schema, SOURCE, "string")
        self._rest.update(converted.rest)
        self._table_rows += len(records)
        kafka = _kafka_column(
            partition, records, {**converted.plain, **{at: records.values[at] for at in converted.invalid}}
        )
        columns = dict(zip(converted.rows.type.names, converted.rows.flatten(), strict=True))
        changes = _with_events(kafka, converted.events) if self._upserts else kafka
        if (incomplete := incomplete_rows(converted.rows)).any():
            self._schema = with_kafka_field(self._schema, INCOMPLETE, "boolean")
            self._incomplete_rows += int(np.count_nonzero(incomplete))
            changes = _with_field(changes, INCOMPLETE, pa.array(incomplete, mask=~incomplete))
        valid = _with_columns(_with_writer_schemas(changes, converted.writers), columns)
        if converted.invalid and self._rows is self._files:
            wrong = sorted(converted.invalid)
            reasons = pa.array([converted.invalid[at] for at in wrong], pa.string())
            self._invalid.add(_with_columns(kafka.take(pa.array(wrong)), {"reason": reasons}), INVALID_RECORDS)
        if converted.invalid:
            valid = valid.filter(pa.array([at not in converted.invalid for at in range(len(records))]))
        if len(valid):
            self._rows.add(valid, self._schema)

    def _change_schema(self, schema: TableSchema, units: Mapping[Path, int] | None = None) -> None:
        """Migrates the rows since the last `FinishFiles` to a schema. `units` are the former units of their times."""
        if has_renewed(self._schema, schema):
            schema = self._with_decimals(schema, self._rows.held())
            refitter = Refitter(schema, self._values, self._schema, units or {})
            if not refitter.only_widens(self._schema):  # some values may not fit the new columns
                schema = with_rest(schema)
                refitter = Refitter(schema, self._values, self._schema, units or {})
            self._rows.rewrite(refitter.fitted, schema)
            self._rest.update(refitter.rest)
        self._schema = schema

    def _with_decimals(self, schema: TableSchema, held: Iterable[pa.StructArray]) -> TableSchema:
        """Returns the schema with decimals where rows of JSON have whole numbers that a double cannot hold."""
        if readers_of(schema.columns):
            return schema
        for rows in held:
            needed = decimals_needed(rows, pa.struct(list(arrow_schema(schema))))
            if needed is not None:
                schema = extended(schema, needed, siblings=False, types=self._types)
        return schema

    def _learn_rest(self, request: LearnRest) -> SeenFile:
        for rows in rows_of_file(request.content):
            objects = [document for document in rest_of(rows) if isinstance(document, dict)]
            for document in objects:
                self._merged_rest.update(paths_of(document))
            self._change_schema(self._values.learn(objects, self._schema))
        return SeenFile()

    def renewed_contents(self) -> tuple[list[bytes], Mapping[str, int]]:
        """Returns the files that `renew` has rewritten, and the change in the number of values in `rest`."""
        changes = dict(self._merged_rest)
        self._merged_rest.clear()
        return [file.content for file in self._merged.finish(self._merge_schema)], changes

    def renew(self, request: RenewFile) -> SeenFile:
        has_rest = request.with_rest and any(map(rest_of, rows_of_file(request.content)))
        if ids_of_file(request.content) <= column_ids(self._schema.columns) and not has_rest:
            return SeenFile()
        schema = self._with_decimals(self._schema, rows_of_file(request.content))
        if schema is not self._schema:
            self._change_schema(schema)
            return SeenFile(is_outgrown=True)
        self._merge_schema = schema
        refitter = self.refitter(TableSchema(tuple(request.columns), request.last_id), request.kinds)
        for rows in rows_of_file(request.content):
            self._merged.add(refitter.fitted(rows), schema)
        self._merged_rest.update(refitter.rest)
        return SeenFile(is_current=False)

    def _finish(self) -> Files:
        schema = self.settled_schema()
        self.size = self._incomplete_rows = 0
        self._finished_rows = self._table_rows
        invalid = self._invalid.finish(INVALID_RECORDS)
        return self._describe_files(schema, self._files.finish(schema), invalid, self._rest)

    def _merge(self, merged: MergeFile) -> TakenRecords:
        """Adds a file's rows to the merged file. Older files lack the columns that were added later."""
        self._merge_schema = TableSchema(tuple(merged.columns), merged.last_id)
        for rows in rows_of_file(merged.content):
            for partition, end in merged.ends:
                kafka = rows.field(KAFKA)
                is_lost = compute.and_(
                    compute.equal(kafka.field("partition"), partition),
                    compute.greater_equal(kafka.field("offset"), end),
                )
                rows = rows.filter(compute.invert(is_lost))
            if len(rows):
                self._merged.add(rows, self._merge_schema)
        return TakenRecords(0, -1, 0)

    def _compact(self, request: CompactFile) -> TakenRecords:
        self._merge_schema = TableSchema(tuple(request.columns), request.last_id)
        for rows in self._scans.deletes.compact(request):
            self._merged.add(rows, self._merge_schema)
        return TakenRecords(0, -1, 0)

    def _fill_unchanged(self, request: FillUnchanged) -> TakenRecords:
        self._merge_schema = self._schema
        for rows in self._scans.deletes.fill_unchanged(request.path, request.content):
            self._merged.add(rows, self._merge_schema)
        return TakenRecords(0, -1, 0)

    def _finish_deletes(self, request: FinishDeletes) -> Message:
        self._finished = self._scans.deletes.finish(only_new=request.only_new)
        counts = self._scans.deletes.counts()
        self._scans.forget_deletes()
        return replace(counts, files=[file.description for file in self._finished])

    def _erase(self, request: EraseRows) -> SeenFile:
        if not request.rows and not self._tombstones.erase_rows_of(request.content):
            return SeenFile()
        self._merge_schema = TableSchema(tuple(request.columns), request.last_id)
        listed = {(partition, offset) for partition, offset in request.rows}
        kept = partial(without_rows, listed) if listed else self._tombstones.kept
        for rows in map(kept, rows_of_file(request.content)):
            if len(rows):
                self._merged.add(rows, self._merge_schema)
        return SeenFile(is_current=False)

    def _describe_files(
        self, schema: TableSchema, rows: list[WrittenFile], invalid: list[WrittenFile], rest: Counter[str]
    ) -> Files:
        self._finished = [*rows, *invalid]
        changes = {name: count for name, count in rest.items() if count}
        rest.clear()
        return Files(
            schema.columns,
            schema.last_id,
            [file.description for file in rows],
            [file.description for file in invalid],
            changes,
            self.kinds.stored(),
        )


def _store_or_return(content: bytes, path: str) -> bytes:
    """Writes a file to `path`, or returns its content if that fails, so that the broker retries and reports it."""
    if path:
        with suppress(OSError):
            write_atomic(path, content)
            return b""
    return content


def _kafka_column(partition: int, records: RecordColumns, values: dict[int, bytes | None]) -> pa.StructArray:
    count = len(records)
    times = [item * _MICROSECONDS if 0 <= item < _MAX_TIMESTAMP_MS else None for item in records.timestamps]
    plain: list[bytes | None] = [None] * count
    for at, value in values.items():
        plain[at] = value
    columns = {
        "partition": [partition] * count,
        "offset": records.offsets,
        "timestamp": times,
        "key": records.keys,
        "tombstone": [item is None for item in records.values],
        "value": plain,
    }
    arrays = {name: pa.array(item, _KAFKA_TYPE.field(name).type) for name, item in columns.items()}
    arrays["headers"] = _headers(records)
    return pa.StructArray.from_arrays([arrays[item.name] for item in _KAFKA_TYPE], fields=list(_KAFKA_TYPE))


def _with_events(kafka: pa.StructArray, events: Mapping[int, ChangeEvent]) -> pa.StructArray:
    """Adds the capture times and source tables of change events.

    A delete event becomes a tombstone, and a truncate event becomes a tombstone without a key.
    """
    times: list[int | None] = [None] * len(kafka)
    sources: list[str | None] = [None] * len(kafka)
    deletes = np.zeros(len(kafka), np.bool_)
    truncates = deletes.copy()
    for at, event in events.items():
        times[at] = event.captured_us
        sources[at] = event.source
        deletes[at] = event.operation is not RowOperation.UPSERT
        truncates[at] = event.operation is RowOperation.TRUNCATE
    columns = dict(zip(kafka.type.names, kafka.flatten(), strict=True))
    columns["tombstone"] = compute.or_(columns["tombstone"], deletes)
    columns["key"] = compute.if_else(truncates, None, columns["key"])
    added = {CAPTURED: pa.array(times, columns["timestamp"].type), SOURCE: pa.array(sources, pa.string())}
    fields = [*kafka.type, *(pa.field(name, array.type) for name, array in added.items())]
    return pa.StructArray.from_arrays([*columns.values(), *added.values()], fields=fields)


def _with_writer_schemas(kafka: pa.StructArray, writers: Mapping[int, str]) -> pa.StructArray:
    if not writers:
        return kafka
    return _with_field(kafka, SCHEMA, pa.array(map(writers.get, range(len(kafka))), pa.string()))


def _with_field(kafka: pa.StructArray, name: str, values: pa.Array) -> pa.StructArray:
    return pa.StructArray.from_arrays([*kafka.flatten(), values], fields=[*kafka.type, pa.field(name, values.type)])


def _headers(records: RecordColumns) -> pa.ListArray:
    kind = _KAFKA_TYPE.field("headers").type
    counts = np.zeros(len(records) + 1, np.int32)
    counts[1:][list(records.headers)] = list(map(len, records.headers.values()))
    all_headers = [header for at in sorted(records.headers) for header in records.headers[at]]
    names = [name if name.isascii() else _readable(name) for name, _ in all_headers]
    parts = [pa.array(names, pa.string()), pa.array([value for _, value in all_headers], pa.binary())]
    items = pa.StructArray.from_arrays(parts, fields=list(kind.value_type))
    return pa.ListArray.from_arrays(pa.array(counts.cumsum(dtype=np.int32)), items, type=kind)


def _readable(name: str) -> str:
    """Replaces the invalid bytes in names that are not UTF-8."""
    return name.encode(errors="surrogateescape").decode(errors="replace")


def _with_columns(kafka: pa.StructArray, columns: dict[str, pa.Array]) -> pa.StructArray:
    fields = [
        pa.field(KAFKA, kafka.type, nullable=False),
        *(pa.field(name, array.type) for name, array in columns.items()),
    ]
    return pa.StructArray.from_arrays([kafka, *columns.values()], fields=fields)
