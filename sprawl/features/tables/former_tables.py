"""Finds the tables that a cluster wrote before a recovery or restore, and that its metadata no longer lists.

They are never deleted automatically, because they may hold the last copy of lost records.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Container
from typing import Final

from sprawl.base.runtime import Runtime
from sprawl.features.tables.iceberg.table_store import TableStore, location
from sprawl.features.tables.iceberg.topic_table import TOPIC_ID, Lake
from sprawl.tiers.objects.deletion import without_history

_ROOT: Final = "topics/"


async def former_tables(
    store: TableStore, url: str, runtime: Runtime, topic_ids: Container[str], recovered_ms: int
) -> dict[str, str]:
    """Returns the locations of the tables that belong to none of the current `topic_ids`, by name.

    Raises `StoreError`.
    """
    lake = Lake(store, location(url), runtime, confirm=without_history)
    locations = {}
    async for name in table_names(store):
        table = lake.table(_ROOT + name)
        version = await table.newest()
        if version is None or version.content["properties"].get(TOPIC_ID) in topic_ids:
            continue
        if version.content["last-updated-ms"] < recovered_ms:
            locations[name] = table.location
    return locations


async def table_names(store: TableStore) -> AsyncIterator[str]:
    """Returns the names of the stored tables, by listing one object of each. Raises `StoreError`."""
    after = None
    while True:
        page = await store.list(_ROOT, after=after, limit=1)
        if page.objects:
            name, slash, _ = page.objects[0].key.removeprefix(_ROOT).partition("/")
            yield name
            # "~" sorts after every character of a key, so this skips the table in either listing order.
            after = f"{_ROOT}{name}/~" if slash else page.objects[0].key
        elif (after := page.after) is None:
            return
