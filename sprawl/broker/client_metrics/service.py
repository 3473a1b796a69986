"""Handles clients' telemetry requests, and passes their metrics to receivers.

Clients start requesting subscriptions as soon as ApiVersions lists the telemetry APIs.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Final, Protocol
from uuid import UUID

from sprawl.base.reporting.logs import LogLimiter
from sprawl.base.runtime import Runtime
from sprawl.broker.client_metrics.client_instance import (
    ClientAttributes,
    ClientInstance,
    PushAttempt,
    Subscription,
    read_subscriptions,
    requested_metrics,
)
from sprawl.broker.client_metrics.otlp import PushedMetrics, read_metrics
from sprawl_protocol.api import ApiKey
from sprawl_protocol.compression import Codec, TooLargeError, decompress
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.identifiers import new_uuid, text_of
from sprawl_protocol.primitives import Buffer

log: Final = logging.getLogger(__name__)

_APIS: Final = frozenset({ApiKey.GET_TELEMETRY_SUBSCRIPTIONS, ApiKey.PUSH_TELEMETRY})
_RESERVED_IDS: Final = frozenset({UUID(int=0), UUID(int=1)})


@dataclass(frozen=True, slots=True)
class ClientPush:
    """The metrics of one push, and the client that sent them."""

    instance_id: UUID
    client: ClientAttributes
    interval_ms: int
    metrics: PushedMetrics


class MetricsReceiver(Protocol):
    def receive(self, push: ClientPush) -> None:
        """Accepts the metrics, or counts them as dropped. Must not block."""
        ...


@dataclass(frozen=True, slots=True)
class TelemetryConnection:
    """The connection that a request comes through."""

    id: int
    when_closed: Callable[[Callable[[], None]], None]
    attributes: ClientAttributes
    """The client's attributes, except its instance ID."""


class ClientTelemetry:
    def __init__(
        self, runtime: Runtime, max_bytes: int, configs: Callable[[], Mapping[str, Mapping[str, str]]]
    ) -> None:
        """Reads the subscriptions' settings from `configs`, which must return a new object after each change."""
        self.max_bytes = max_bytes
        self._runtime = runtime
        self._configs = configs
        self._read_configs: Mapping[str, Mapping[str, str]] = {}
        self._subscriptions: tuple[Subscription, ...] = ()
        self._instances: dict[UUID, tuple[ClientInstance, tuple[Subscription, ...]]] = {}
        """Client instances with the subscriptions that their requested metrics come from."""
        self._by_connection: dict[int, UUID] = {}
        """The latest instance of each connection. Older ones are dropped, so the connection count bounds the
        instances."""
        self._receivers: list[MetricsReceiver] = []
        self._complaints = LogLimiter()

    def add_receiver(self, receiver: MetricsReceiver) -> None:
        self._receivers.append(receiver)

    def announced(self, served: Iterable[ApiKey], software: str) -> Iterable[ApiKey]:
        """Leaves out the APIs of telemetry as long as the node has no receiver.

        librdkafka sees them only if there is a subscription, because it prints a line about telemetry at each start. It
        asks again with its next connection. Java clients would ask only once.
        """
        offered = bool(self._receivers) and ("rdkafka" not in software or bool(self._present_subscriptions()))
        return served if offered else [key for key in served if key not in _APIS]

    @property
    def instances(self) -> int:
        return len(self._instances)

    def ask(self, instance_id: UUID, connection: TelemetryConnection) -> ClientInstance:
        """Returns the client instance with its requested metrics. Makes an id for a new one. Raises `ApiError`."""
        if instance_id == UUID(int=0):
            instance_id = new_uuid(self._runtime.token_bytes, self._instances)
        instance = self._instance(instance_id, connection)
        instance.ask(self._runtime.clock.monotonic())
        return instance

    async def push(
        self, instance_id: UUID, connection: TelemetryConnection, attempt: PushAttempt, payload: Buffer
    ) -> None:
        """Validates and decodes a telemetry push, and passes it to the receivers. Raises `ApiError`."""
        if instance_id in _RESERVED_IDS:
            raise ApiError(
                ErrorCode.INVALID_REQUEST,
                f"{instance_id} is not a valid client instance ID; request one with GetTelemetrySubscriptions.",
            )
        instance = self._instance(instance_id, connection)
        instance.push(attempt, self.max_bytes, self._runtime.clock.monotonic())
        if not payload:
            return
        packed, codec = bytes(payload), Codec(attempt.codec)
        try:
            metrics = await self._runtime.in_thread(
                lambda: read_metrics(bytes(decompress(codec, packed, self.max_bytes)))
            )
        except ProtocolError as problem:
            raise self._refused(instance, problem) from None
        push = ClientPush(instance_id, instance.attributes, instance.requested.interval_ms, metrics)
        for receiver in self._receivers:
            receiver.receive(push)

    def _refused(self, instance: ClientInstance, problem: ProtocolError) -> ApiError:
        """Returns the error for an unreadable push, and logs the reason.

        A client never pushes again after INVALID_RECORD, so a push that is merely too large gets another code.
        """
        too_large = isinstance(problem, TooLargeError)
        if self._complaints.due("large push" if too_large else "invalid push", self._runtime.clock.monotonic()):
            log.warning(
                "telemetry of client %r rejected, %s: %s",
                instance.attributes["client_id"],
                "raise telemetry.max.bytes or subscribe to fewer metrics"
                if too_large
                else "the client stops sending it",
                problem,
            )
        if too_large:
            return ApiError(ErrorCode.TELEMETRY_TOO_LARGE, f"Too many metrics were pushed: {problem}")
        return ApiError(ErrorCode.INVALID_RECORD, f"The pushed metrics cannot be read: {problem}")

    def _instance(self, instance_id: UUID, connection: TelemetryConnection) -> ClientInstance:
        """Returns the instance, which is a new one after a change of subscriptions, as in Kafka."""
        subscriptions = self._present_subscriptions()
        known = self._instances.get(instance_id)
        if known is not None and known[1] is subscriptions:
            return known[0]
        if known is None:
            attributes: ClientAttributes = {"client_instance_id": text_of(instance_id), **connection.attributes}
        else:
            attributes = known[0].attributes
        requested = requested_metrics(subscriptions, instance_id, attributes)
        instance = ClientInstance(instance_id, attributes, requested)
        self._instances[instance_id] = instance, subscriptions
        before = self._by_connection.get(connection.id)
        if before is None:
            connection.when_closed(lambda: self._forget(connection.id))
        elif before != instance_id:
            self._instances.pop(before, None)
        self._by_connection[connection.id] = instance_id
        return instance

    def _forget(self, connection_id: int) -> None:
        self._instances.pop(self._by_connection.pop(connection_id), None)

    def _present_subscriptions(self) -> tuple[Subscription, ...]:
        configs = self._configs()
        if configs is not self._read_configs:
            if configs != self._read_configs:
                self._subscriptions = read_subscriptions(configs)
            self._read_configs = configs
        return self._subscriptions
