"""Finds and erases a key in all data files of a topic's table, including older snapshots and unreferenced files."""

from __future__ import annotations

from functools import partial
from posixpath import basename
from typing import Final

import msgspec

from sprawl.base.config.tables import TableLayout
from sprawl.base.runtime import Runtime
from sprawl.cluster.metadata.image import TopicImage
from sprawl.features.erasure.findings import KeyFindings, KeyForm, SearchedFile
from sprawl.features.erasure.old_versions import search_versions
from sprawl.features.erasure.removal import KeyRemoval
from sprawl.features.tables.conversion import BeginTable, Message, RowKeys, TableMode, TakenRecords, pack, unpack
from sprawl.features.tables.iceberg.topic_table import Lake, TopicTable
from sprawl.features.tables.writer.converter_process import ConverterProcess
from sprawl.features.tables.writer.erasure import RowsByFile, TableErasure
from sprawl.features.tables.writer.key_scanner import KeyScanner
from sprawl.features.tables.writer.upserts import TableUpserts
from sprawl.tiers.objects.contract import OldVersion
from sprawl.tiers.objects.store import ObjectStore
from sprawl_protocol.errors import ProtocolError

_FUNCTION: Final = "sprawl.features.tables.converter.row_keys:RowKeyReader"
_MEMORY_LIMIT_BYTES: Final = 1024 * 1024 * 1024


async def search_table(
    findings: KeyFindings, runtime: Runtime, lake: Lake, topic: TopicImage, *, old_versions: bool
) -> None:
    """Searches either the current files or their old versions. Raises `StoreError`, `OSError`."""
    table = await lake.find(topic.name, topic.id)
    if table is None:
        return
    worker = await runtime.start_worker(_FUNCTION, _MEMORY_LIMIT_BYTES)

    async def search(name: str) -> None:
        keys = msgspec.msgpack.decode(await worker.ask(await lake.store.get(name)), type=RowKeys)
        for partition, batches in keys.batches.items():
            await findings.search_batches(SearchedFile("table", partition, name), batches)
        if keys.problem:
            raise ProtocolError(keys.problem)

    async def has_value(store: ObjectStore, version: OldVersion) -> bool:
        keys = msgspec.msgpack.decode(await worker.ask(await store.get_version(version, 0, version.size)), type=RowKeys)
        if keys.problem:
            raise ProtocolError(keys.problem)
        return any([await findings.count_values(batches) for batches in keys.batches.values()])

    try:
        for files in (table.rows, table.invalid):
            if not old_versions:
                await findings.search_each(files.stored_files, search)
            elif isinstance(lake.store, ObjectStore):
                await search_versions(findings, lake.store, files.data_prefix, bool, partial(has_value, lake.store))
    finally:
        await worker.stop()


async def erase_from_table(removal: KeyRemoval, runtime: Runtime, lake: Lake, topic: TopicImage) -> None:
    """Removes the key's rows. No writer of this broker may run meanwhile. Raises `StoreError`, `OSError`."""
    table = await lake.find(topic.name, topic.id)
    if table is None:
        return
    rows: dict[str, list[tuple[int, int]]] = {}
    found: list[tuple[SearchedFile, dict[int, KeyForm]]] = []
    worker = await runtime.start_worker(_FUNCTION, _MEMORY_LIMIT_BYTES)

    async def search(name: str) -> None:
        keys = msgspec.msgpack.decode(await worker.ask(await lake.store.get(name)), type=RowKeys)
        for partition, batches in keys.batches.items():
            if values := await removal.values_in(partition, batches, keys.offsets[partition]):
                rows.setdefault(basename(name), []).extend((partition, offset) for offset in values)
                found.append((SearchedFile("table", partition, name), values))

    try:
        for files in (table.rows, table.invalid):
            await removal.findings.search_each(files.stored_files, search)
    finally:
        await worker.stop()
    if rows and not await _erase_rows(runtime, topic.name, table, rows):
        removal.findings.record_gap("another writer changed the table during the erasure")
        return
    for file, values in found:
        removal.record(file, values)


async def _erase_rows(runtime: Runtime, topic: str, table: TopicTable, rows: RowsByFile) -> bool:
    converter = ConverterProcess(runtime)

    async def ask[M: Message](message: Message, answer: type[M]) -> M:
        reply = unpack(await converter.ask(topic, *pack(message)))
        assert isinstance(reply, answer), "the converter answers each message in its own way"
        return reply

    try:
        base = await table.settled()
        is_upsert = base.layout is TableLayout.CURRENT_ROWS
        mode = TableMode.UPSERT if is_upsert else TableMode.AUTO
        schema = base.table_schema
        begin = BeginTable(schema.columns, schema.last_id, mode, has_registry=False, kinds=base.kinds)
        await ask(begin, TakenRecords)
        keys = KeyScanner(ask, topic, None)
        erasure = TableErasure(ask, runtime.clock, 0, keys, TableUpserts(ask, keys) if is_upsert else None)
        return await erasure.erase_rows(table, rows)
    finally:
        await converter.stop()
