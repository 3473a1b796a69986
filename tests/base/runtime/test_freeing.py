"""The event loop never drops the last reference to a large file."""

from __future__ import annotations

import asyncio
import os
import threading
from pathlib import Path

import pytest

from sprawl.base.runtime.real import RealRuntime
from sprawl.base.runtime.real.freeing import MAX_INLINE_BYTES
from tools.harness.waiting import eventually


@pytest.fixture
def segment(tmp_path: Path) -> Path:
    path = tmp_path / "segment"
    path.write_bytes(bytes(MAX_INLINE_BYTES + 1))
    return path


@pytest.fixture
def freeing_threads(segment: Path, monkeypatch: pytest.MonkeyPatch) -> list[threading.Thread]:
    """The threads that have closed the segment after its deletion."""
    threads = []
    original = segment.stat()
    close = os.close

    def watched_close(descriptor: int) -> None:
        status = os.fstat(descriptor)
        close(descriptor)
        if os.path.samestat(status, original) and not status.st_nlink:
            threads.append(threading.current_thread())

    monkeypatch.setattr(os, "close", watched_close)
    return threads


@pytest.mark.parametrize("last_step", ["close", "release", "remove", "replace"])
async def test_large_file_is_freed_in_a_thread(
    segment: Path, freeing_threads: list[threading.Thread], last_step: str
) -> None:
    runtime = RealRuntime()
    file = runtime.files.open(str(segment))
    match last_step:
        case "close":
            await asyncio.to_thread(segment.unlink)
            file.close()
        case "release":
            file.hold()
            file.close()
            await asyncio.to_thread(segment.unlink)
            file.release()
        case "remove":
            file.close()
            runtime.files.remove(str(segment))
        case "replace":
            file.close()
            segment.with_name("new").touch()
            runtime.files.rename(str(segment.with_name("new")), str(segment))

    (thread,) = await eventually(lambda: freeing_threads, seconds=30, pause=0.001)
    runtime.close()
    assert thread is not threading.current_thread()


async def test_file_is_freed_after_the_runtime_has_closed(
    segment: Path, freeing_threads: list[threading.Thread]
) -> None:
    runtime = RealRuntime()
    file = runtime.files.open(str(segment))
    runtime.close()
    await asyncio.to_thread(segment.unlink)
    file.close()
    assert len(freeing_threads) == 1
