"""Pushed metrics: a client that sends too many may go on, one that sends garbage may not."""

from __future__ import annotations

from uuid import UUID

import pytest

from sprawl.broker.client_metrics.client_instance import PushAttempt
from sprawl.broker.client_metrics.service import ClientTelemetry, TelemetryConnection
from sprawl_protocol.compression import Codec, compress
from sprawl_protocol.errors import ApiError, ErrorCode
from tools.simulated_runtime import Simulation


@pytest.mark.parametrize(
    ("payload", "code"),
    [(bytes(100_000), ErrorCode.TELEMETRY_TOO_LARGE), (b"\xff" * 20, ErrorCode.INVALID_RECORD)],
)
def test_only_unreadable_metrics_end_the_pushes_of_a_client(payload: bytes, code: ErrorCode) -> None:
    async def story() -> None:
        telemetry = ClientTelemetry(node.runtime, 1000, dict)
        connection = TelemetryConnection(1, lambda _: None, {"client_id": "a"})
        instance = telemetry.ask(UUID(int=0), connection)
        packed = bytes(compress(Codec.GZIP, payload))
        attempt = PushAttempt(instance.requested.subscription_id, False, Codec.GZIP, len(packed))
        with pytest.raises(ApiError) as refused:
            await telemetry.push(instance.id, connection, attempt, packed)
        assert refused.value.code is code

    with Simulation(1) as world:
        node = world.node("a")
        world.run(story(), on=node)
