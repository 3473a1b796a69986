"""Fetchers of a link."""

from __future__ import annotations

import asyncio
import logging
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from sprawl.base.runtime.real import RealRuntime
from sprawl.cluster.metadata.link_settings import LinkSettings
from sprawl.features.links.follower import FollowerServices, LinkFollower
from sprawl_protocol.messages import (
    FetchableTopicResponse,
    FetchResponse,
    MetadataResponse,
    MetadataResponsePartition,
    MetadataResponseTopic,
    PartitionData,
)
from sprawl_protocol.records import Record, build_batch
from tests.broker.partitions.building import partition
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
    services = FollowerServices(
        RealRuntime().clock, nothing, nothing, lambda *_: None, lambda _: False, nothing, nothing
    )
    async with partition(tmp_path) as found:
        found.log.config = replace(found.log.config, sprawl_link="old")
        follower = LinkFollower(source, services)
        running = asyncio.create_task(follower.run())
        follower.follow((TOPIC_ID, 0), found)
        async with asyncio.timeout(30):
            while not found.log.log_end_offset:
                await asyncio.sleep(0.01)
        running.cancel()
    assert [each.levelno for each in caplog.records if each.name == "sprawl.features.links.follower"] == [
        logging.CRITICAL
    ]


async def test_a_returned_partition_is_located_without_a_pause(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its producers wait until the leader at the source is known."""
    asked: asyncio.Queue[None] = asyncio.Queue()

    async def metadata(topics: Any) -> MetadataResponse:
        asked.put_nowait(None)
        return MetadataResponse()

    monkeypatch.setattr("sprawl.features.links.follower._LOOKUP_INTERVAL_SECONDS", 3600)
    source: Any = SimpleNamespace(settings=LinkSettings(), metadata=metadata)
    services: Any = Mock(clock=RealRuntime().clock)
    async with partition(tmp_path) as found, asyncio.timeout(30):
        follower = LinkFollower(source, services)
        running = asyncio.create_task(follower.run())
        for index in (0, 1):
            follower.follow((TOPIC_ID, index), found)
            await asked.get()
        running.cancel()
