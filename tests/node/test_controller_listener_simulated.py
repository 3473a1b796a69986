"""A listener out of `controller.listener.names`: serves what Kafka's controllers serve, and nothing else."""

from __future__ import annotations

import logging
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.wire.client import ConnectionLostError, KafkaClient, UnsupportedError
from sprawl.node.node import BrokerNode
from sprawl.server.features import INSTALLED_FEATURES
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    ApiVersionsRequest,
    ApiVersionsResponse,
    DescribeClusterRequest,
    DescribeClusterResponse,
    MetadataRequest,
    MetadataResponse,
)
from tools.simulated_runtime import SimulatedRuntime, Simulation

CONFIG = {
    "controller.listener.names": "CONTROLLER",
    "log.dirs": "/data",
    "sprawl.insecure": "true",
    "sprawl.forecast.enable": "false",
}


async def started(runtime: SimulatedRuntime, listeners: str) -> BrokerNode:
    node = BrokerNode(BrokerConfig.of({"listeners": listeners, **CONFIG}), runtime, INSTALLED_FEATURES)
    await node.start()
    return node


async def ask_controller(runtime: SimulatedRuntime) -> None:
    node = await started(runtime, "PLAINTEXT://broker:9092,CONTROLLER://broker:9093")
    client = await KafkaClient(runtime).connect("broker", 9093)

    announced = await client.request(
        ApiVersionsRequest(client_software_name="a", client_software_version="1"), expect=ApiVersionsResponse
    )
    keys = {each.api_key for each in announced.api_keys}
    assert {ApiKey.DESCRIBE_QUORUM, ApiKey.UPDATE_FEATURES, ApiKey.INCREMENTAL_ALTER_CONFIGS} < keys
    assert not {ApiKey.METADATA, ApiKey.PRODUCE, ApiKey.FETCH, ApiKey.LIST_GROUPS} & keys

    described = await client.request(DescribeClusterRequest(endpoint_type=2), expect=DescribeClusterResponse)
    assert [(each.host, each.port) for each in described.brokers] == [("broker", 9093)]
    described = await client.request(DescribeClusterRequest(endpoint_type=1), expect=DescribeClusterResponse)
    assert described.error_code == ErrorCode.MISMATCHED_ENDPOINT_TYPE

    other = await KafkaClient(runtime).connect("broker", 9092)
    described = await other.request(DescribeClusterRequest(endpoint_type=2), expect=DescribeClusterResponse)
    assert described.error_code == ErrorCode.MISMATCHED_ENDPOINT_TYPE
    await other.close()

    with pytest.raises(UnsupportedError):
        await client.request(MetadataRequest(), expect=MetadataResponse)
    with pytest.raises(ConnectionLostError):
        await client.request(MetadataRequest(), 12, expect=MetadataResponse)
    await client.close()
    await node.stop()


async def start_without_port(runtime: SimulatedRuntime) -> None:
    node = await started(runtime, "PLAINTEXT://broker:9092,CONTROLLER://broker:9092")
    client = await KafkaClient(runtime).connect("broker", 9092)
    metadata = await client.request(MetadataRequest(), expect=MetadataResponse)
    assert [each.port for each in metadata.brokers] == [9092]
    await client.close()
    await node.stop()


def play(story: Callable[[SimulatedRuntime], Coroutine[Any, Any, None]]) -> None:
    async def on_broker() -> None:
        broker = world.node("broker")
        await broker.run(story(broker.runtime))

    with Simulation(1, strict=False) as world:
        world.run(on_broker())


def test_controller_listener_serves_the_apis_of_controllers_only() -> None:
    play(ask_controller)


def test_node_starts_if_the_port_of_its_controller_listener_is_taken(caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.WARNING):
        play(start_without_port)
    assert "controller listener CONTROLLER was not opened: " in caplog.text
