"""Fetchers of a link."""

from __future__ import annotations

import asyncio
import logging
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from sprawl.links.follower import FollowerServices, LinkFollower
from sprawl.links.settings import LinkSettings
from sprawl.runtime.real import RealRuntime
from sprawl_protocol.messages import (
    FetchableTopicResponse,
    FetchResponse,
    MetadataResponse,
    MetadataResponsePartition,
    MetadataResponseTopic,
    PartitionData,
)
from sprawl_protocol.records import Record, build_batch
from tests.partitions.test_partition import partition
from tests.storage.conftest import TOPIC_ID


async def test_a_fetcher_that_breaks_is_replaced(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    tries = 0

    async def ask(request: Any, *_: Any, **__: Any) -> FetchResponse:
        nonlocal tries
        tries += 1
        await asyncio.sleep(0)
        if tries == 1:
            raise KeyError("a bug")
        if not request.topics:
            return FetchResponse(session_id=3)
        data = PartitionData(high_watermark=1, records=bytes(build_batch([Record(0, 1_000, None, b"x")])))
        return FetchResponse(session_id=3, responses=[FetchableTopicResponse(topic_id=TOPIC_ID, partitions=[data])])

    async def metadata(topics: Any) -> MetadataResponse:
        at = [MetadataResponsePartition(partition_index=0, leader_id=1, leader_epoch=0)]
        return MetadataResponse(topics=[MetadataResponseTopic(topic_id=TOPIC_ID, partitions=at)])

    async def nothing(*_: Any) -> None: ...

    source: Any = SimpleNamespace(settings=LinkSettings(), ask=ask, metadata=metadata)
    services = FollowerServices(RealRuntime().clock, nothing, nothing, lambda *_: None, lambda _: False, nothing)
    async with partition(tmp_path) as found:
        found.log.config = replace(found.log.config, sprawl_link="old")
        follower = LinkFollower(source, services)
        running = asyncio.create_task(follower.run())
        follower.follow((TOPIC_ID, 0), found)
        async with asyncio.timeout(30):
            while not found.log.log_end_offset:
                await asyncio.sleep(0.01)
        running.cancel()
    assert [each.levelno for each in caplog.records if each.name == "sprawl.links.follower"] == [logging.CRITICAL]
