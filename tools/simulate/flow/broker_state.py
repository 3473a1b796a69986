"""Reads the queues and budgets that a simulated broker does not expose, without changing them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass
from unittest.mock import patch

from sprawl.base.wire.connection import Connection
from sprawl.base.wire.dispatch import Handler
from sprawl.base.wire.memory import RequestMemory
from sprawl.broker.any_node.pieces import PieceWindows
from sprawl.broker.any_node.relay import NodeRelays
from sprawl.node.services import Services
from sprawl.node.wiring.records_feature import RecordsFeature
from sprawl_protocol.api import ApiKey
from sprawl_protocol.framing import api_key_of
from tools.simulate.cluster import SimulatedCluster, SimulatedMember, services_of


@dataclass(frozen=True, slots=True)
class OpenRequest:
    """A request that a broker has read but not answered. It holds no buffer, which would prevent the buffer's reuse."""

    connection_id: int
    correlation_id: int
    api_key: int
    size: int
    client_host: str


def running_brokers(clusters: Iterable[SimulatedCluster]) -> Iterator[tuple[SimulatedMember, Services]]:
    """Yields the brokers that have built their services and are not stopping, whether or not they are ready."""
    for cluster in clusters:
        for member in cluster.up:
            if member.node is not None and member.node.services is not None and not member.node.failure:
                yield member, services_of(member)


def open_requests(broker: Services) -> Iterator[OpenRequest]:
    for listener in broker.listeners._listeners:
        for connection in listener._connections:
            yield from _open_requests_of(connection)


def _open_requests_of(connection: Connection) -> Iterator[OpenRequest]:
    pipeline = connection._pipeline
    started = [(pending.correlation_id, pending.served.api_key, pending.size) for pending in pipeline.in_flight]
    queued = [(int.from_bytes(frame[4:8], "big"), api_key_of(frame), len(frame)) for frame in pipeline.received]

    for correlation_id, api_key, size in started + queued:
        yield OpenRequest(connection.id, correlation_id, api_key, size, connection.client_host)


def request_memory(broker: Services) -> RequestMemory:
    """Returns the budget that all listeners share."""
    return broker.listeners._listeners[0]._memory


def relay_queues(broker: Services) -> list[NodeRelays | PieceWindows]:
    """Returns the relays and their windows. The broker must have started inside `tracked_relays`."""
    former_leader = broker.records.former_leader
    after_moves = [] if former_leader is None else [former_leader._relays, former_leader._bulk_relays]
    return _tracked_queues(broker.records) + after_moves


def tracked_relays() -> AbstractContextManager[object]:
    """Records the relays of each broker that starts, because only its request handlers reference them."""
    build_routes = RecordsFeature.any_node_routes

    def build_and_track(feature: RecordsFeature, forwarder: object) -> Mapping[ApiKey, Handler]:
        routes = build_routes(feature, forwarder)
        produce = routes[ApiKey.PRODUCE].__self__
        fetch = routes[ApiKey.FETCH].__self__.relays
        queues = [produce._relays, produce._bulk_relays, fetch.news, fetch.pieces, fetch.windows]
        _tracked_queues(feature).extend(queues)
        return routes

    return patch.object(RecordsFeature, "any_node_routes", build_and_track)


def _tracked_queues(feature: RecordsFeature) -> list[NodeRelays | PieceWindows]:
    return vars(feature).setdefault("tracked_relay_queues", [])
