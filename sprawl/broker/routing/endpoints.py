"""Chooses the broker addresses that a client is given. Each listener has its own routing mode.

With `sprawl.routing=direct`, as in Kafka, a client gets the addresses that brokers advertise for its listener, and
cannot reach brokers that lack that listener. With `any`, all brokers have one address: the one that this broker
advertises, or else the one through which the client connected. Any broker behind that address responds for all.

With `any`, most clients see a single broker, because several (librdkafka up to 2.0, kafkajs) keep one broker per
address, and would search for the others forever. The visible broker is the registered one with the lowest ID, whether
or not it is online, so its ID is stable across leader changes. Tunnels and the HTTP API show all brokers and the real
leaders.

Java clients track brokers by ID, and their tools query individual brokers. They therefore get all brokers with the same
address, while Metadata still reports one leader. DescribeCluster and DescribeTopicPartitions refer only to listed
brokers.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping
from dataclasses import dataclass
from typing import Final

from sprawl.base.wire.dispatch import RequestContext
from sprawl.base.wire.pacing import JAVA_SOFTWARE
from sprawl.broker.routing.isolation import Isolation
from sprawl.cluster.metadata.image import BrokerImage, MetadataImage

_OWN_SOFTWARE: Final = "sprawl"


@dataclass(frozen=True, slots=True)
class AdvertisedAddress:
    host: str
    port: int


@dataclass(frozen=True, slots=True)
class Routes:
    reachable: Mapping[int, AdvertisedAddress]
    """The reachable brokers with their true ids."""
    shown: Mapping[int, AdvertisedAddress]
    """The brokers in the response to the client. These are the fenced ones if all are fenced, as in a
    cluster's stop."""
    representative: int | None
    """Id of the broker that represents all others, with `sprawl.routing=any`."""

    def shown_as(self, broker: int) -> int | None:
        """Returns the id that the client sees for a broker; None if the broker is not reachable."""
        if broker not in self.reachable:
            return None
        return broker if self.representative is None else self.representative

    def rack_of(self, shown: int, image: MetadataImage) -> str | None:
        """Returns None if one broker represents all, because its address leads to every rack."""
        broker = image.brokers.get(shown)
        return None if broker is None or self.representative is not None else broker.rack


class Endpoints:
    def __init__(
        self,
        image: Callable[[], MetadataImage],
        *,
        any_node_listeners: Container[str] = (),
        advertised: Mapping[str, AdvertisedAddress] | None = None,
    ) -> None:
        """Takes endpoints from the image, except on `any_node_listeners`, which use this broker's `advertised` ones."""
        self.isolation = Isolation()
        self._image = image
        self._any_node_listeners = any_node_listeners
        self._advertised = advertised or {}

    def of(self, broker: BrokerImage, client: RequestContext) -> AdvertisedAddress | None:
        """Returns None if the client cannot reach the broker."""
        if client.listener in self._any_node_listeners:
            return self._advertised.get(client.listener) or AdvertisedAddress(*client.local_address)
        for listener in broker.listeners:
            if listener.name == client.listener:
                return AdvertisedAddress(listener.host, listener.port)
        return None

    def routes(self, client: RequestContext) -> Routes:
        """Returns the brokers that the client needs in order to reach partitions and groups."""
        brokers = self._image().brokers
        addresses = {id_: at for id_, broker in brokers.items() if (at := self.of(broker, client)) is not None}
        reachable = {id_: at for id_, at in addresses.items() if not brokers[id_].fenced}
        # librdkafka forgets each broker that the list lacks. After an empty list, it may never connect again.
        listed = reachable or addresses
        sees_all = client.connection.sees_all_brokers
        if client.listener not in self._any_node_listeners or sees_all or not listed:
            return Routes(reachable, listed, None)
        representative = min(brokers)
        shown = {representative: next(iter(listed.values()))}
        return Routes(reachable, shown | reachable if client.software_name == JAVA_SOFTWARE else shown, representative)

    def only_broker(self, client: RequestContext) -> int | None:
        """Returns the one broker that descriptions may name; None if the client can ask each broker."""
        return None if client.software_name in (JAVA_SOFTWARE, _OWN_SOFTWARE) else self.routes(client).representative

    def find(self, client: RequestContext, broker: int) -> tuple[int, AdvertisedAddress] | None:
        """Returns the id and address of a broker as the client sees them; None if the broker is not reachable."""
        routes = self.routes(client)
        shown = routes.shown_as(broker)
        return None if shown is None else (shown, routes.shown[shown])
