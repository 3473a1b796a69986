"""Answers of a source."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from sprawl.base.runtime.real import RealRuntime
from sprawl.features.links.fetcher import MirrorEvents, MirrorFetcher, MirrorPartition, whole_batches
from sprawl.features.links.rate import LinkRate
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    FetchableTopicResponse,
    FetchResponse,
    ListOffsetsPartitionResponse,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopicResponse,
    PartitionData,
)
from sprawl_protocol.records import Record, build_batch, stamp
from tests.broker.partitions.building import partition, send
from tests.storage.conftest import TOPIC_ID, offsets


@pytest.mark.parametrize("missing", [1, 50, 60])
def test_an_incomplete_last_batch_is_left_for_the_next_fetch(missing: int) -> None:
    """Kafka cuts its answers at the size that was asked for."""
    batch = bytes(build_batch([Record(0, 1_000, None, b"x")]))
    answer = memoryview(3 * batch)
    assert whole_batches(answer) == answer
    assert whole_batches(answer[:-missing]) == 2 * batch
    assert not whole_batches(answer[:missing])


class Source:
    """Has a log that begins at offset 7, with one record."""

    def __init__(self) -> None:
        self.asked: list[int] = []
        batch = build_batch([Record(0, 1_000, None, b"x")])
        stamp(batch, 0, 7, 3)
        self._batch = bytes(batch)

    async def ask(self, request: Any, expect: Any, broker: int, **_: Any) -> Any:
        await asyncio.sleep(0)
        if isinstance(request, ListOffsetsRequest):
            latest = request.topics[0].partitions[0].timestamp == -1
            told = ListOffsetsPartitionResponse(offset=8 if latest else 7)
            return ListOffsetsResponse(
                topics=[ListOffsetsTopicResponse(name=request.topics[0].name, partitions=[told])]
            )
        if not request.topics:
            return FetchResponse(session_id=3)
        self.asked.append(request.topics[0].partitions[0].fetch_offset)
        if self.asked[-1] < 7:
            data = PartitionData(error_code=int(ErrorCode.OFFSET_OUT_OF_RANGE))
        else:
            data = PartitionData(high_watermark=8, records=self._batch if self.asked[-1] == 7 else b"")
        return FetchResponse(session_id=3, responses=[FetchableTopicResponse(topic_id=TOPIC_ID, partitions=[data])])


async def test_records_that_were_deleted_before_they_were_copied_are_a_gap_with_an_event(tmp_path: Path) -> None:
    notes: list[tuple[str, str, str]] = []

    async def nothing(*_: Any) -> None: ...

    events = MirrorEvents(
        lambda key: None, nothing, nothing, lambda *note: notes.append(note), lambda topic: False, nothing, nothing
    )
    async with partition(tmp_path) as found:
        send(found)
        found.log.config = replace(found.log.config, sprawl_link="old")
        source: Any = Source()
        fetcher = MirrorFetcher(source, 1, events, RealRuntime().clock, LinkRate(-1))
        fetcher.follow((TOPIC_ID, 0), MirrorPartition(found, source_epoch=1))
        running = asyncio.create_task(fetcher.run())
        async with asyncio.timeout(30):
            while found.log.log_end_offset < 8:
                await asyncio.sleep(0.01)
        running.cancel()
        assert await offsets(found.log) == [0, 7]
    assert [(kind, reason.partition(" are ")[0]) for kind, _, reason in notes] == [("mirror-gap", "offsets 1 to 6")]


async def test_a_partition_whose_leader_is_sought_is_behind(tmp_path: Path) -> None:
    located = asyncio.Event()

    async def nothing(*_: Any) -> None: ...

    class Moved(Source):
        async def ask(self, request: Any, expect: Any, broker: int, **_: Any) -> Any:
            await asyncio.sleep(0)
            data = PartitionData(error_code=int(ErrorCode.NOT_LEADER_OR_FOLLOWER))
            return FetchResponse(session_id=3, responses=[FetchableTopicResponse(topic_id=TOPIC_ID, partitions=[data])])

    events = MirrorEvents(
        lambda key: located.set(), nothing, nothing, lambda *note: None, lambda topic: False, nothing, nothing
    )
    async with partition(tmp_path) as found:
        found.log.config = replace(found.log.config, sprawl_link="old")
        source: Any = Moved()
        mirror = MirrorPartition(found, source_epoch=1, source_end=found.log.log_end_offset)
        assert mirror.seconds_behind(5.0) == 0
        fetcher = MirrorFetcher(source, 1, events, RealRuntime().clock, LinkRate(-1))
        fetcher.follow((TOPIC_ID, 0), mirror)
        running = asyncio.create_task(fetcher.run())
        async with asyncio.timeout(30):
            await located.wait()
        await asyncio.sleep(0.01)
        running.cancel()
    assert mirror.problem == "the source returned NOT_LEADER_OR_FOLLOWER"
    mirror.seconds_behind(5.0)
    assert mirror.seconds_behind(7.0) == 2


async def test_a_silent_source_holds_up_no_change_of_a_partition(tmp_path: Path) -> None:
    """All changes of the metadata on this node wait for the lock."""
    asked = asyncio.Event()

    async def nothing(*_: Any) -> None: ...

    class Silent(Source):
        async def ask(self, request: Any, expect: Any, broker: int, **_: Any) -> Any:
            if isinstance(request, ListOffsetsRequest):
                asked.set()
                await asyncio.Event().wait()
            return await super().ask(request, expect, broker)

    events = MirrorEvents(lambda key: None, nothing, nothing, lambda *note: None, lambda topic: False, nothing, nothing)
    async with partition(tmp_path) as found:
        found.log.config = replace(found.log.config, sprawl_link="old")
        source: Any = Silent()
        fetcher = MirrorFetcher(source, 1, events, RealRuntime().clock, LinkRate(-1))
        fetcher.follow((TOPIC_ID, 0), MirrorPartition(found, source_epoch=1))
        running = asyncio.create_task(fetcher.run())
        async with asyncio.timeout(30):
            await asked.wait()
        assert not found.replica.lock.locked()
        running.cancel()


async def test_partitions_of_an_answer_share_turns(tmp_path):
    """Each has less than a turn may take, and all together have several times as much."""
    batch = build_batch([Record(0, 1_000, None, bytes(30_000))])
    stamp(batch, 0, 0, 3)

    async def nothing(*_): ...

    class Busy:
        async def ask(self, request, expect, broker, **_):
            if request.session_id:
                await asyncio.Event().wait()
            answers = [PartitionData(partition_index=index, high_watermark=1, records=batch) for index in range(6)]
            return FetchResponse(
                session_id=3, responses=[FetchableTopicResponse(topic_id=TOPIC_ID, partitions=answers)]
            )

    events = MirrorEvents(lambda key: None, nothing, nothing, lambda *note: None, lambda topic: False, nothing, nothing)
    fetcher = MirrorFetcher(Busy(), 1, events, RealRuntime().clock, LinkRate(-1))
    async with AsyncExitStack() as stack, asyncio.timeout(30):
        mirrors = [await stack.enter_async_context(partition(tmp_path / str(index))) for index in range(6)]
        for index, mirror in enumerate(mirrors):
            mirror.log.config = replace(mirror.log.config, sprawl_link="old")
            fetcher.follow((TOPIC_ID, index), MirrorPartition(mirror, source_epoch=3))
        stack.callback(asyncio.create_task(fetcher.run()).cancel)
        copied = {0}
        while max(copied) < 6:
            await asyncio.sleep(0)
            copied.add(sum(mirror.log.log_end_offset for mirror in mirrors))
    assert copied == {0, 2, 5, 6}
