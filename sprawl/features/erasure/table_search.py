"""Searches all data files of a topic's table, also those of older snapshots and those that no snapshot names."""

from __future__ import annotations

from typing import Final

import msgspec

from sprawl.base.runtime import Runtime
from sprawl.cluster.metadata.image import TopicImage
from sprawl.features.erasure.findings import KeyFindings, SearchedFile
from sprawl.features.tables.conversion import RowKeys
from sprawl.features.tables.iceberg.topic_table import Lake
from sprawl_protocol.errors import ProtocolError

_FUNCTION: Final = "sprawl.features.tables.converter.row_keys:RowKeyReader"
_BYTES: Final = 1024 * 1024 * 1024


async def search_table(findings: KeyFindings, runtime: Runtime, lake: Lake, topic: TopicImage) -> None:
    """Raises `StoreError`, `OSError`."""
    table = await lake.find(topic.name, topic.id)
    if table is None:
        return
    worker = await runtime.start_worker(_FUNCTION, _BYTES)

    async def search(name: str) -> None:
        keys = msgspec.msgpack.decode(await worker.ask(await lake.store.get(name)), type=RowKeys)
        for partition, batches in keys.batches.items():
            await findings.search_batches(SearchedFile("table", partition, name), batches)
        if keys.problem:
            raise ProtocolError(keys.problem)

    try:
        await findings.search_each(table.rows.stored_files, search)
        await findings.search_each(table.invalid.stored_files, search)
    finally:
        await worker.stop()
