"""Checks that each row which a table had before a repair is still in that table after all sweeps."""

from __future__ import annotations

from sprawl.base.runtime import Runtime
from sprawl.features.tables.former_tables import table_names
from sprawl.features.tables.iceberg.topic_table import Lake
from sprawl.tiers.objects.deletion import without_history
from sprawl.tiers.objects.store import ObjectStore
from tools.history.ledger import HistoryError
from tools.simulate.objects import Bucket, InMemory
from tools.simulate.tables import rows_of


class TableJudge:
    def __init__(self, bucket: Bucket, runtime: Runtime) -> None:
        self._bucket = bucket
        self._runtime = runtime
        self._before: set[tuple[str, bytes]] = set()

    async def note_rows(self) -> None:
        self._before.update(await self.rows())

    async def check(self) -> None:
        """Checks that no recorded row is missing. Raises `HistoryError`."""
        if destroyed := self._before - set(await self.rows()):
            raise HistoryError(f"tables had {len(destroyed)} rows that are destroyed: {min(destroyed)!r}")

    async def rows(self) -> list[tuple[str, bytes]]:
        """Returns the name of the table and the value of each row."""
        if not self._bucket.objects:
            return []
        store = ObjectStore(InMemory(self._bucket, self._runtime), self._runtime)
        lake = Lake(store, "memory", self._runtime, confirm=without_history)
        return [
            (name, row["kafka"]["value"])
            async for name in table_names(store)
            for row in await rows_of(lake.table(f"topics/{name}"), store)
        ]
