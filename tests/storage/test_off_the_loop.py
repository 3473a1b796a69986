"""Work for many partitions does not block the event loop, least of all for the disk."""

from __future__ import annotations

import asyncio
import threading
from typing import Any
from uuid import UUID

import pytest

from sprawl.storage import maintenance
from sprawl.storage.files.directories import PartitionDirectory
from tests.storage.conftest import Disk, config


class Watched:
    """Stands in front of the file system and notes which thread waited for the disk."""

    def __init__(self, files: Any) -> None:
        self._files = files
        self.waited: dict[str, set[int]] = {}

    def __getattr__(self, name: str) -> Any:
        def watched(*arguments: Any) -> Any:
            self.waited.setdefault(name, set()).add(threading.get_ident())
            return getattr(self._files, name)(*arguments)

        return watched if name in ("sync_dir", "write_atomic", "remove_tree") else getattr(self._files, name)


async def test_logs_are_made_and_deleted_off_the_loop(disk: Disk) -> None:
    async with disk.manager() as manager:
        manager._files = watched = Watched(disk.runtime.files)  # type: ignore[assignment]
        logs = [await manager.open(UUID(int=7), "orders", index, config()) for index in range(3)]
        await manager.delete(logs[0])
        await manager.quarantine(logs[1])
        stray = PartitionDirectory(UUID(int=7), "orders", 2, logs[2].directory)
        await manager.set_aside(stray)
        assert {"sync_dir", "write_atomic"} <= watched.waited.keys()
        assert threading.get_ident() not in set().union(*watched.waited.values())


async def test_checkpoints_of_logs_with_many_producers_let_others_in_between(
    disk: Disk, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(maintenance, "_YIELD_SECONDS", -1)
    monkeypatch.setattr(maintenance, "_CHEAP_CHECKPOINT_PRODUCERS", -1)
    turns = 0

    async def others() -> None:
        nonlocal turns
        while True:
            turns += 1
            await asyncio.sleep(0)

    async with disk.manager() as manager:
        recorded: list[int] = []
        for index in range(4):
            log = await manager.open(UUID(int=7), "orders", index, config())
            monkeypatch.setattr(type(log.checkpoints), "store", lambda *_, **__: recorded.append(turns))
        beside = asyncio.create_task(others())
        await manager.checkpoint(in_background=True)
        beside.cancel()
        assert len(set(recorded)) == 4, "in no turn more than one"
