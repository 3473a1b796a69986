"""Searches all data files of a topic's table, including those of older snapshots and unreferenced ones."""

from __future__ import annotations

from functools import partial
from typing import Final

import msgspec

from sprawl.base.objects.contract import OldVersion
from sprawl.base.objects.store import ObjectStore
from sprawl.base.runtime import Runtime
from sprawl.cluster.metadata.image import TopicImage
from sprawl.features.erasure.findings import KeyFindings, SearchedFile
from sprawl.features.erasure.old_versions import search_versions
from sprawl.features.tables.conversion import RowKeys
from sprawl.features.tables.iceberg.topic_table import Lake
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
