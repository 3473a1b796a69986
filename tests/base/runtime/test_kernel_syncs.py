"""Syncs in the kernel's threads."""

from __future__ import annotations

import asyncio
import errno
import gc
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from sprawl.base.runtime.real import RealRuntime, run
from sprawl.base.runtime.real.kernel_syncs import KernelSyncs, _open_queue, _Queue

linux = pytest.mark.skipif(_open_queue() is None, reason="the kernel refuses")


@pytest.fixture
def runtime() -> Iterator[RealRuntime]:
    made = RealRuntime()
    yield made
    made.close()


@pytest.fixture
def fd(tmp_path: Path) -> Iterator[int]:
    opened = os.open(tmp_path / "log", os.O_RDWR | os.O_CREAT)
    yield opened
    os.close(opened)


@linux
def test_more_syncs_than_the_kernel_takes_at_once_all_end(runtime: RealRuntime, tmp_path: Path) -> None:
    async def scenario() -> None:
        files = [runtime.files.open(str(tmp_path / str(number)), create=True) for number in range(300)]
        for file in files:
            file.append([b"hello"])
        syncs = [file.sync() for file in files]
        for file in files:
            file.close()  # a sync under way goes on
        assert await asyncio.gather(*syncs) == [None] * 300

    run(scenario())


@linux
def test_error_of_the_disk_reaches_the_caller(fd: int, monkeypatch: pytest.MonkeyPatch) -> None:
    take = _Queue.take
    monkeypatch.setattr(_Queue, "take", lambda queue: (take(queue)[0], errno.EIO))

    async def scenario() -> None:
        syncs = KernelSyncs()
        sync = syncs.start(fd)
        assert sync is not None
        with pytest.raises(OSError, match="Input/output error") as caught:
            await sync
        assert caught.value.errno == errno.EIO
        syncs.close()

    run(scenario())


@linux
def test_close_waits_for_syncs_under_way(fd: int) -> None:
    async def scenario() -> None:
        syncs = KernelSyncs()
        under_way = [syncs.start(fd) for _ in range(10)]
        cancelled = under_way.pop()
        assert cancelled is not None
        cancelled.cancel()
        syncs.close()
        assert all(sync is not None and sync.done() for sync in under_way)
        assert syncs.start(fd) is None

    run(scenario())


@linux
def test_close_after_the_loop_has_ended(fd: int) -> None:
    syncs = KernelSyncs()

    async def scenario() -> None:
        assert syncs.start(fd) is not None

    run(scenario())
    syncs.close()


@pytest.mark.long
@linux
def test_forgotten_runtimes_keep_no_queues(tmp_path: Path) -> None:
    """All processes of a machine share about 1024 of them."""

    async def scenario() -> None:
        file = RealRuntime().files.open(str(tmp_path / "log"), create=True)
        file.append([b"hello"])
        await file.sync()

    def queues() -> int:
        gc.collect()
        return Path("/proc/self/maps").read_text().count("[aio]")

    before = queues()
    run(scenario())
    assert queues() <= before


@linux
def test_kernel_refuses_what_cannot_be_synced() -> None:
    async def scenario() -> None:
        syncs = KernelSyncs()
        reader, writer = os.pipe()
        assert syncs.start(writer) is None
        os.close(reader)
        os.close(writer)
        syncs.close()

    run(scenario())
