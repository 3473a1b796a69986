"""Sends the key columns of a table's files to the converter, without reading their other columns from the store."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from sprawl.features.tables.conversion import (
    AskConverter,
    DataFile,
    FindKeyRanges,
    KeyRanges,
    KeyScan,
    KnownSchema,
    PartitionEnds,
    ResolveKeys,
    ScanKeys,
    TakenRecords,
)
from sprawl.features.tables.iceberg.lake_table import LakeTable
from sprawl.features.tables.table_columns import OFFSET_ID, PARTITION_ID
from sprawl.features.tables.writer.known_schemas import known_schema
from sprawl.records.schemas.compiled import CompiledSchemas
from sprawl.records.schemas.framing import RecordPart
from sprawl.records.schemas.topic_subjects import TopicPart
from sprawl.tiers.objects.errors import NotFound

_SMALL_BYTES: Final = 256 * 1024
"""A file of this size is read with one request."""
_TRAILER_BYTES: Final = 8
"""Parquet ends with the length of its footer, and four magic bytes."""


class KeyScanner:
    """Reads the keys of a table's files through the converter.

    All methods raise `StoreError`, and `OSError` if the converter's process has exited.
    """

    def __init__(self, ask: AskConverter, topic: str, schemas: CompiledSchemas | None) -> None:
        self._ask = ask
        self._subject = TopicPart(topic, RecordPart.KEY)
        self._schemas = schemas
        self._observed: dict[str, set[str]] = {}
        """Paths of the files whose key schemas the converter has, by table."""

    def reset(self) -> None:
        """Discards the state that a `BeginTable` invalidates. Call it after each one."""
        self._observed.clear()

    async def prepare(self, table: LakeTable, files: Iterable[DataFile]) -> None:
        """Gives the converter the schemas of all keys, so that it can compare them. Raises `RegistryError`."""
        by_path = {file.path: file for file in files}
        for path in sorted(by_path.keys() - self._observed.get(table.location, ())):
            await self.scan(table, by_path[path], KeyScan.SCHEMAS)
        self._observed[table.location] = set(by_path)

        schema = None
        while missing := (await self._ask(ResolveKeys(schema), TakenRecords)).missing:
            if self._schemas is None:
                schema = KnownSchema(missing[0], is_unknown=True)
            else:
                schema = await known_schema(self._schemas, missing[0], self._subject)

    async def scan(self, table: LakeTable, file: DataFile, purpose: KeyScan) -> None:
        await self._ask(await self._read(table, file, purpose), TakenRecords)

    async def partition_ends(self, table: LakeTable, file: DataFile) -> Iterable[tuple[int, int]]:
        """Returns partitions, and the offsets after their last rows in a file."""
        partitions = range(file.lower[PARTITION_ID], file.upper[PARTITION_ID] + 1)
        bounds = [(partition, file.upper[OFFSET_ID] + 1) for partition in partitions]
        if len(bounds) == 1:
            return bounds
        try:
            return (await self._ask(await self._read(table, file, KeyScan.ENDS), PartitionEnds)).ends
        except NotFound:  # the bucket's lifecycle rule may have expired it first
            return bounds

    async def _read(self, table: LakeTable, file: DataFile, purpose: KeyScan) -> ScanKeys:
        if file.size <= _SMALL_BYTES:
            return ScanKeys(purpose, file.path, [(0, file.size)], await table.read(file))
        trailer = await table.read_range(file, file.size - _TRAILER_BYTES, file.size)
        footer_start = max(file.size - _TRAILER_BYTES - int.from_bytes(trailer[:4], "little"), 0)
        footer = await table.read_range(file, footer_start, file.size)
        ranges = (await self._ask(FindKeyRanges(footer), KeyRanges)).ranges

        content = bytearray()
        for start, end in ranges:
            content += await table.read_range(file, start, end)
        content += footer
        return ScanKeys(purpose, file.path, [*ranges, (footer_start, file.size)], content)
