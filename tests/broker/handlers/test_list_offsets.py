"""ListOffsets on a new leader (KIP-207), on a follower, and with special timestamps."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any, cast

import pytest

from sprawl.base.security.access import AllowAll
from sprawl.broker.handlers.log_offsets import LogOffsetHandlers
from sprawl.broker.partitions.partition import Partition
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from tests.broker.handlers.wired import call_handler
from tests.broker.partitions.building import image, partition, send

EARLIEST, LATEST, LARGEST_TIME = -2, -1, -3
WRITTEN_AT = 1_000


class Routing:
    def __init__(self, led: Partition) -> None:
        self._led = led
        self.open_partitions = self

    def of_topic(self, *_: object) -> dict[int, Partition]:
        return {0: self._led}

    async def find_once_open(self, *_: object) -> Partition:
        return self._led

    def replica(self, *_: object) -> Partition:
        return self._led


async def told(led: Partition, timestamp: int, version: int = 9, replica_id: int = -1) -> tuple[ErrorCode, int]:
    handlers = LogOffsetHandlers(cast(Any, Routing(led)), AllowAll())
    wanted = ListOffsetsPartition(partition_index=0, timestamp=timestamp)
    request = ListOffsetsRequest(replica_id=replica_id, topics=[ListOffsetsTopic(name="orders", partitions=[wanted])])
    answer = (await call_handler(handlers.list_offsets, request, version)).topics[0].partitions[0]
    return ErrorCode(answer.error_code), answer.offset


@pytest.mark.parametrize("timestamp", [LATEST, LARGEST_TIME, WRITTEN_AT, WRITTEN_AT + 1])
async def test_new_leader_returns_no_latest_offset_before_high_watermark_is_known(
    tmp_path: Path, timestamp: int
) -> None:
    async with partition(tmp_path, (1, 2), (1, 2)) as led:
        send(led)
        await led.replica.until_durable()
        led.lead(image(5, (1, 2), (1, 2)))
        assert (await told(led, timestamp))[0] is ErrorCode.OFFSET_NOT_AVAILABLE
        if timestamp != LARGEST_TIME:  # which needs version 7
            assert (await told(led, timestamp, version=4))[0] is ErrorCode.LEADER_NOT_AVAILABLE
        assert await told(led, EARLIEST) == (ErrorCode.NONE, 0)
        led.replica.fetched_by(2, 5, 1)
        assert (await told(led, timestamp))[0] is ErrorCode.NONE


async def test_new_leader_serves_timestamp_lookups_below_the_high_watermark(tmp_path: Path) -> None:
    async with partition(tmp_path, (1, 2), (1, 2)) as led:
        for _ in range(2):
            send(led)
        await led.replica.until_durable()
        led.replica.fetched_by(2, 5, 1)
        led.lead(image(5, (1, 2), (1, 2)))
        assert await told(led, WRITTEN_AT) == (ErrorCode.NONE, 0)


@pytest.mark.parametrize(("timestamp", "since"), [(-3, 7), (-4, 8), (-5, 9), (-6, 11)])
async def test_special_timestamp_requires_its_minimum_api_version(tmp_path: Path, timestamp: int, since: int) -> None:
    async with partition(tmp_path) as led:
        assert await told(led, timestamp, since - 1) == (ErrorCode.UNSUPPORTED_VERSION, -1)
        assert (await told(led, timestamp, since))[0] is ErrorCode.NONE
        assert await told(led, -7, since) == (ErrorCode.UNSUPPORTED_VERSION, -1)


async def test_debugging_replica_id_returns_the_log_end_of_any_replica(tmp_path: Path) -> None:
    async with partition(tmp_path, (1, 2), (1, 2)) as replica:
        send(replica)
        await replica.replica.until_durable()
        assert await told(replica, LATEST) == (ErrorCode.NONE, 0)
        assert await told(replica, LATEST, replica_id=-2) == (ErrorCode.NONE, 1)

        replica.follow(image(5, (1, 2), (1, 2), leader=2))
        assert await told(replica, LATEST) == (ErrorCode.NOT_LEADER_OR_FOLLOWER, -1)
        assert await told(replica, LATEST, replica_id=-2) == (ErrorCode.NONE, 1)
        assert await told(replica, WRITTEN_AT, replica_id=-2) == (ErrorCode.NONE, 0)


async def test_other_tasks_run_while_the_offsets_of_many_partitions_are_found(tmp_path: Path) -> None:
    async with partition(tmp_path, (1,), (1,)) as led:
        handlers = LogOffsetHandlers(cast(Any, Routing(led)), AllowAll())
        topics = [
            ListOffsetsTopic(name=f"topic-{number}", partitions=[ListOffsetsPartition(partition_index=0, timestamp=-1)])
            for number in range(1000)
        ]
        asked = asyncio.create_task(call_handler(handlers.list_offsets, ListOffsetsRequest(topics=topics), 9))
        turns = 0
        while not asked.done():
            await asyncio.sleep(0)
            turns += 1
        assert len(asked.result().topics) == 1000
        assert turns >= 4, "or all clients wait until the last partition is answered"
