"""Looks at the topics of a source."""

from __future__ import annotations

import asyncio
import gc
from contextlib import suppress
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from sprawl.base.runtime.real import RealRuntime
from sprawl.base.wire.client import UnsupportedError
from sprawl.cluster.metadata.link_settings import LinkSettings
from sprawl.cluster.metadata.mirrors import LINK
from sprawl.features.links.source import SourceCluster
from sprawl.features.links.survey import survey
from sprawl.features.links.watcher import LinkWatcher
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    DescribeConfigsRequest,
    DescribeConfigsResourceResult,
    DescribeConfigsResponse,
    DescribeConfigsResult,
    MetadataRequest,
    MetadataResponse,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from tests.features.links.following_cluster import ORDERS, SETTINGS, Cluster


class Broker:
    """Answers like a source with one topic."""

    connected = True

    def __init__(self) -> None:
        self.cleanup = "delete"
        self.target: str | None = None

    def version_for(self, request: Any) -> int:
        if request not in (MetadataRequest, DescribeConfigsRequest):
            raise UnsupportedError("not offered")
        return 12 if request is MetadataRequest else 4

    async def request_bytes(self, request: Any, version: int, timeout: float) -> memoryview:
        if isinstance(request, MetadataRequest):
            parts = [MetadataResponsePartition(partition_index=at, leader_epoch=4) for at in (0, 1)]
            topic = MetadataResponseTopic(name="orders", topic_id=ORDERS.id, partitions=parts)
            return written(MetadataResponse(cluster_id="there", topics=[topic]), version)
        told = DescribeConfigsResourceResult(name="cleanup.policy", value=self.cleanup, config_source=1)
        delay = DescribeConfigsResourceResult(name="sprawl.deliver.to", value=self.target, config_source=1)
        results = [
            DescribeConfigsResult(resource_name=each.resource_name, configs=[told, delay]) for each in request.resources
        ]
        return written(DescribeConfigsResponse(results=results), version)


def written(answer: Any, version: int) -> memoryview:
    return memoryview(answer.encode(version))


async def test_a_look_without_news_proposes_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster, broker, decisions = Cluster(), Broker(), 0
    source = SourceCluster("old", LinkSettings.of(SETTINGS), RealRuntime())

    async def client(*_: Any) -> Any:
        return broker

    def commit(decide: Any) -> asyncio.Future[None]:
        nonlocal decisions
        decisions += 1
        cluster.change(decide)
        done = asyncio.get_running_loop().create_future()
        done.set_result(None)
        return done

    monkeypatch.setattr(source, "_client", client)
    monkeypatch.setattr("sprawl.features.links.watcher._POLL_SECONDS", 0.001)
    controller: Any = SimpleNamespace(commit=commit, context=lambda: None)
    watcher = LinkWatcher("old", source, controller, lambda: cluster.image, RealRuntime().clock)
    running = asyncio.create_task(watcher.run())

    async def polls() -> int:
        """Waits for some looks, and returns the number of decisions in the last ones."""
        for _ in range(2):
            before, until = decisions, watcher._polls + 4
            while watcher._polls < until:
                await asyncio.sleep(0.001)
        return decisions - before

    async with asyncio.timeout(30):
        assert await polls() == 0
        assert cluster.settings() == {"cleanup.policy": "delete", LINK: "old"}
        broker.cleanup = "compact"
        assert await polls() == 0
        assert cluster.settings()["cleanup.policy"] == "compact"
    running.cancel()


@pytest.mark.long
async def test_a_controller_that_resigns_leaves_no_errors_for_the_log(caplog: pytest.LogCaptureFixture) -> None:
    def commit(_: Any) -> asyncio.Future[None]:
        done = asyncio.get_running_loop().create_future()
        done.set_exception(ApiError(ErrorCode.NOT_CONTROLLER, "resigned"))
        return done

    controller: Any = SimpleNamespace(commit=commit)
    source = SourceCluster("old", LinkSettings.of(SETTINGS), RealRuntime())
    watcher = LinkWatcher("old", source, controller, lambda: Cluster().image, RealRuntime().clock)
    with suppress(ApiError):
        await watcher._follow([ORDERS, ORDERS])
    gc.collect()
    # The garbage of earlier tests may be logged too.
    assert not [message for message in caplog.messages if "never retrieved" in message and "resigned" in message]


@pytest.mark.parametrize(("target", "followed"), [(None, "1 topic "), ("invoices", "0 topics")])
async def test_the_plan_of_a_link_leaves_out_delay_topics(
    monkeypatch: pytest.MonkeyPatch, target: str | None, followed: str
) -> None:
    broker, source = Broker(), SourceCluster("old", LinkSettings.of(SETTINGS), RealRuntime())
    broker.target = target
    monkeypatch.setattr(source, "_client", AsyncMock(return_value=broker))
    config = SimpleNamespace(log_diskless_enable=True, has_authorizer=True, endpoints=(), http_listeners=())
    context: Any = SimpleNamespace(image=Cluster().image, broker=config)
    plan = await survey(context, AsyncMock(), "old", source)
    assert plan.summary.startswith(followed)
    assert ("delivers them to invoices" in plan.topics[0].problem) == bool(target)
