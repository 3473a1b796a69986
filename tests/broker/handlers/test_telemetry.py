"""GetTelemetrySubscriptions and PushTelemetry, asked through bytes."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from uuid import UUID

import pytest

from sprawl.base.runtime.real import RealRuntime
from sprawl.base.security.access import ANONYMOUS
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.client_metrics.service import ClientPush, ClientTelemetry
from sprawl.broker.handlers.telemetry import TelemetryHandlers
from sprawl_protocol.api import ApiKey
from sprawl_protocol.compression import Codec, compress
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    GetTelemetrySubscriptionsRequest,
    GetTelemetrySubscriptionsResponse,
    PushTelemetryRequest,
)
from tests.api_errors import raises_code
from tests.broker.client_metrics.payloads import gauge, payload

NO_ID = UUID(int=0)
METRICS = payload(gauge("lag", 3))
SMALL = {"all": {"metrics": "*", "interval.ms": "100"}}


@dataclass
class Receiver:
    got: list[ClientPush] = field(default_factory=list)

    def receive(self, push: ClientPush) -> None:
        self.got.append(push)


class World:
    """A node without a network, and one connection of a client."""

    def __init__(self, configs: dict[str, dict[str, str]] | None = None) -> None:
        self.configs = configs or {}
        self.receiver = Receiver()
        self.telemetry = ClientTelemetry(RealRuntime(), 1000, lambda: self.configs)
        self.telemetry.add_receiver(self.receiver)
        self.handlers = TelemetryHandlers(self.telemetry)
        self.context = RequestContext(0, "app", "10.0.0.7", ANONYMOUS, "PLAINTEXT", 1, "librdkafka", "2.6")

    def get(self, instance_id: UUID = NO_ID) -> GetTelemetrySubscriptionsResponse:
        request = GetTelemetrySubscriptionsRequest(client_instance_id=instance_id)
        return self.handlers.get_subscriptions(self.context, request)

    async def push(
        self, told: GetTelemetrySubscriptionsResponse, codec: int = 0, data: bytes = METRICS, *, last: bool = False
    ) -> ErrorCode:
        request = PushTelemetryRequest(
            client_instance_id=told.client_instance_id,
            subscription_id=told.subscription_id,
            terminating=last,
            compression_type=codec,
            metrics=data,
        )
        parsed = PushTelemetryRequest.parse(request.encode(0), 0)
        try:
            return ErrorCode((await self.handlers.push(self.context, parsed)).error_code)
        except ApiError as refusal:
            return refusal.code


JAVA = "apache-kafka-java 4.4.0"


def test_telemetry_is_announced_only_if_metrics_have_a_receiver() -> None:
    served = [ApiKey.FETCH, ApiKey.GET_TELEMETRY_SUBSCRIPTIONS, ApiKey.PUSH_TELEMETRY]
    telemetry = ClientTelemetry(RealRuntime(), 1000, dict)
    assert list(telemetry.announced(served, JAVA)) == [ApiKey.FETCH]
    telemetry.add_receiver(Receiver())
    assert list(telemetry.announced(served, JAVA)) == served


def test_telemetry_is_announced_to_librdkafka_only_if_there_is_a_subscription() -> None:
    served = [ApiKey.FETCH, ApiKey.GET_TELEMETRY_SUBSCRIPTIONS, ApiKey.PUSH_TELEMETRY]
    subscriptions: dict[str, dict[str, str]] = {}
    telemetry = ClientTelemetry(RealRuntime(), 1000, lambda: subscriptions)
    telemetry.add_receiver(Receiver())
    python = "confluent-kafka-python 2.6.1-librdkafka-2.6.1"
    assert list(telemetry.announced(served, python)) == [ApiKey.FETCH], "it prints a line if it sees them"
    subscriptions = {"lag": {"metrics": "*"}}
    assert list(telemetry.announced(served, python)) == served


def test_no_metrics_are_requested_without_a_subscription() -> None:
    told = World().get()
    assert (told.error_code, told.requested_metrics, told.push_interval_ms) == (0, [], 300_000)
    assert told.client_instance_id != NO_ID
    assert (told.telemetry_max_bytes, told.delta_temporality) == (1000, True)


@pytest.mark.parametrize("codec", list(Codec))
async def test_pushed_metrics_reach_the_receiver_in_every_compression(codec: Codec) -> None:
    world = World(SMALL)
    assert await world.push(world.get(), codec, bytes(compress(codec, METRICS))) == 0
    (push,) = world.receiver.got
    assert [each.name for each in push.metrics.metrics] == ["lag"]
    assert (push.client["client_id"], push.client["client_software_name"]) == ("app", "librdkafka")


@pytest.mark.parametrize(
    ("codec", "data"),
    [(0, b"no metrics"), (Codec.GZIP, METRICS)],
    ids=["damaged", "not compressed"],
)
async def test_a_payload_that_cannot_be_read_is_an_invalid_record(codec: int, data: bytes) -> None:
    world = World(SMALL)
    assert await world.push(world.get(), codec, data) == ErrorCode.INVALID_RECORD
    assert not world.receiver.got


async def test_a_push_needs_a_client_instance_id() -> None:
    told = GetTelemetrySubscriptionsResponse()
    assert await World().push(told) == ErrorCode.INVALID_REQUEST


async def test_push_after_a_subscription_change_returns_unknown_subscription_id() -> None:
    world = World({"all": {"metrics": "one."}})
    told = world.get()
    assert await world.push(told) == 0
    world.configs = {"all": {"metrics": "two."}}
    assert await world.push(told) == ErrorCode.UNKNOWN_SUBSCRIPTION_ID
    told = world.get(told.client_instance_id)
    assert told.requested_metrics == ["two."]
    assert await world.push(told) == 0


def test_a_client_instance_lives_as_long_as_its_connection() -> None:
    world = World()
    first = world.get()
    with raises_code(ErrorCode.THROTTLING_QUOTA_EXCEEDED):
        world.get(first.client_instance_id)
    for _ in range(3):
        world.get()
    assert world.telemetry.instances == 1, "a connection has one instance"
    closed: list[Callable[[], None]] = world.context.connection.at_close or []
    assert len(closed) == 1
    closed[0]()
    assert world.telemetry.instances == 0
    assert world.get(first.client_instance_id).error_code == 0
