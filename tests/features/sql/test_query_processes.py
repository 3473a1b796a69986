"""Processes serve several queries, and end when none come, or when one does not answer."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from typing import Any, cast

import pytest

from sprawl.base.runtime import Buffer
from sprawl.base.runtime.real.worker import WorkerProcess
from sprawl.features.sql import query_process, query_processes
from sprawl.features.sql.conversation import Conversation, QueryError
from sprawl.features.sql.memory_share import RESERVED_BYTES
from sprawl.features.sql.messages import Done, MaskFacts, ParsedQuery, ParseQuery, QueryRows, RunQuery, pack
from sprawl.features.sql.query_processes import QueryProcesses

SMALL = 256 << 20


class FakeWorker:
    """Answers at once, or never if it is stuck."""

    def __init__(self) -> None:
        self.is_stuck = False
        self.ended = asyncio.Event()

    async def ask(self, *message: Buffer) -> bytes:
        if self.is_stuck:
            await asyncio.Event().wait()
        return b"".join(pack(Done()))

    def check(self) -> None:
        if self.ended.is_set():
            raise OSError("it was ended")

    async def stop(self) -> None:
        self.ended.set()


class FakeRuntime:
    def __init__(self) -> None:
        self.workers: list[FakeWorker] = []

    async def start_worker(self, function: str, memory_bytes: int, resident_bytes: int) -> FakeWorker:
        self.workers.append(FakeWorker())
        return self.workers[-1]


async def asked(processes: QueryProcesses, seconds: float = 30.0) -> None:
    async with processes.one() as process:
        await process.ask(MaskFacts(), Done, seconds)


async def test_a_process_serves_the_next_query_and_ends_when_none_comes(monkeypatch: pytest.MonkeyPatch) -> None:
    runtime = FakeRuntime()
    processes = QueryProcesses(cast(Any, runtime))
    await asked(processes)
    await asked(processes)
    assert len(runtime.workers) == 1
    monkeypatch.setattr(query_processes, "_IDLE_SECONDS", 0)
    await asked(processes)
    await runtime.workers[0].ended.wait()
    await asked(processes)
    assert len(runtime.workers) == 2
    await processes.stop()


async def test_an_idle_process_that_the_system_has_ended_is_replaced() -> None:
    runtime = FakeRuntime()
    processes = QueryProcesses(cast(Any, runtime))
    await asked(processes)
    runtime.workers[0].ended.set()
    await asked(processes)
    assert len(runtime.workers) == 2
    await processes.stop()


async def test_a_process_without_an_answer_is_ended() -> None:
    runtime = FakeRuntime()
    processes = QueryProcesses(cast(Any, runtime))
    await asked(processes)
    runtime.workers[0].is_stuck = True
    with pytest.raises(QueryError, match="did not respond within 0.01 s"):
        await asked(processes, 0.01)
    assert runtime.workers[0].ended.is_set()
    await asked(processes)
    assert len(runtime.workers) == 2
    await processes.stop()


async def test_a_query_whose_author_has_gone_ends_its_process() -> None:
    runtime = FakeRuntime()
    processes = QueryProcesses(cast(Any, runtime))
    await asked(processes)
    runtime.workers[0].is_stuck = True
    query = asyncio.create_task(asked(processes))
    await asyncio.sleep(0)
    query.cancel()
    await runtime.workers[0].ended.wait()
    await processes.stop()


def in_small_container():
    """Runs in the process of a query."""
    query_process.memory_share = lambda: SMALL
    return query_process.QueryProcess()


@pytest.mark.long
async def test_a_query_cannot_take_more_than_its_share_of_the_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parents[3]), prepend=os.pathsep)
    worker = await WorkerProcess.start(f"{__name__}:in_small_container", SMALL + RESERVED_BYTES, resident_bytes=SMALL)
    process = Conversation(worker, SMALL)
    try:
        await process.ask(ParseQuery("SELECT repeat('x', 5000 + n) FROM range(10000) t(n)"), ParsedQuery)
        assert (await process.ask(RunQuery(30, 10_000, 1 << 20), QueryRows)).is_cut
        await process.ask(ParseQuery("SELECT max(len(repeat('x', 200000 + n))) FROM range(2000) t(n)"), ParsedQuery)
        with pytest.raises(QueryError, match="more than 256 MB of memory"):
            await process.ask(RunQuery(30, 10_000, 1 << 20), QueryRows)
    finally:
        await worker.stop()
