"""Telemetry of clients (KIP-714): GetTelemetrySubscriptions (71) and PushTelemetry (72).

Every client may use them. The subscriptions decide which metrics clients push (`sprawl.broker.client_metrics`).
"""

from __future__ import annotations

from typing import Final

from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.client_metrics.client_instance import PushAttempt
from sprawl.broker.client_metrics.service import ClientTelemetry, TelemetryConnection
from sprawl.broker.handlers.api import Access, ApiHandlers, api
from sprawl_protocol.api import ApiKey
from sprawl_protocol.compression import Codec
from sprawl_protocol.messages import (
    GetTelemetrySubscriptionsRequest,
    GetTelemetrySubscriptionsResponse,
    PushTelemetryRequest,
    PushTelemetryResponse,
)

_COMPRESSION: Final = [int(codec) for codec in (Codec.ZSTD, Codec.LZ4, Codec.GZIP, Codec.SNAPPY)]
"""Accepted codecs. A client takes the first codec that it supports."""


class TelemetryHandlers(ApiHandlers):
    def __init__(self, telemetry: ClientTelemetry) -> None:
        self._telemetry = telemetry

    @api(ApiKey.GET_TELEMETRY_SUBSCRIPTIONS, access=Access.EVERYONE)
    def get_subscriptions(
        self, context: RequestContext, request: GetTelemetrySubscriptionsRequest
    ) -> GetTelemetrySubscriptionsResponse:
        instance = self._telemetry.ask(request.client_instance_id, _connection_of(context))
        return GetTelemetrySubscriptionsResponse(
            client_instance_id=instance.id,
            subscription_id=instance.requested.subscription_id,
            accepted_compression_types=_COMPRESSION,
            push_interval_ms=instance.requested.interval_ms,
            telemetry_max_bytes=self._telemetry.max_bytes,
            delta_temporality=True,
            requested_metrics=list(instance.requested.prefixes),
        )

    @api(ApiKey.PUSH_TELEMETRY, access=Access.EVERYONE)
    async def push(self, context: RequestContext, request: PushTelemetryRequest) -> PushTelemetryResponse:
        attempt = PushAttempt(
            request.subscription_id, request.terminating, request.compression_type, len(request.metrics)
        )
        await self._telemetry.push(request.client_instance_id, _connection_of(context), attempt, request.metrics)
        return PushTelemetryResponse()


def _connection_of(context: RequestContext) -> TelemetryConnection:
    attributes = {
        "client_id": context.client_id,
        "client_software_name": context.software_name,
        "client_software_version": context.software_version,
        "client_source_address": context.client_host,
        "client_source_port": str(context.connection.client_port),
        "principal": str(context.principal),
    }
    return TelemetryConnection(context.connection_id, context.when_closed, attributes)
