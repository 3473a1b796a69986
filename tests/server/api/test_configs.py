"""Settings over HTTP."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from sprawl.server.api.configs import ConfigRoutes
from sprawl_protocol.messages import (
    AlterConfigsResourceResponse,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
)


async def test_settings_of_a_stopped_broker_can_be_changed() -> None:
    """So no request may go to that broker."""
    asked = []

    async def ask(message: IncrementalAlterConfigsRequest, _: Any, broker: int | None = None) -> Any:
        asked.append((message.resources[0].resource_name, broker))
        result = AlterConfigsResourceResponse(resource_name="3")
        return IncrementalAlterConfigsResponse(responses=[result])

    cluster: Any = SimpleNamespace(of=lambda _: SimpleNamespace(ask=ask))
    (alter,) = (each.do for each in ConfigRoutes(cluster).operations() if each.id == "alterBrokerConfigs")
    call: Any = SimpleNamespace(caller=None)
    await alter(call, broker=3, body={"sprawl.weight": "0"})
    assert asked == [("3", None)]
