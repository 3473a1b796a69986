"""Tracks the addresses of other brokers from several sources, preferring the most recent.

The sources are the metadata image, saved addresses, the voters record and other brokers. Addresses are only hints,
because a broker authenticates on each connection.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from sprawl.cluster.metadata.image import BrokerImage
from sprawl.cluster.metadata.voters import LISTENER, Address

HOST_LABEL: Final = "SPRAWL-HOST"
"""A pseudo-listener whose host field holds the broker's host label, because Kafka's registration record has no field
for it."""
WEIGHT_LABEL: Final = "SPRAWL-WEIGHT"
"""A pseudo-listener for the broker's static `sprawl.weight`."""
START_LABEL: Final = "SPRAWL-START"
"""A pseudo-listener for the command that starts the broker."""
HTTP_LABEL: Final = "SPRAWL-HTTP"
"""A pseudo-listener for the URL of the broker's HTTP listener."""
_TLS_PROTOCOLS: Final = (1, 3)
"""The values of `ListenerImage.security_protocol` for SSL and SASL_SSL."""
_MAX_REPORTED_ADDRESSES: Final = 4
Source = Callable[[int], Address | None]


def peer_address(broker: BrokerImage) -> Address | None:
    """Returns the address that other nodes use to reach a broker."""
    listeners = [listener for listener in broker.listeners if listener.name == LISTENER] or broker.listeners[:1]
    return Address(listeners[0].host, listeners[0].port) if listeners else None


def listener_uses_tls(brokers: Iterable[BrokerImage], address: Address) -> bool | None:
    """Returns whether the inter-broker listener at this address uses TLS, or None if no broker has registered it."""
    for broker in brokers:
        for listener in broker.listeners:
            if listener.name == LISTENER and (listener.host, listener.port) == (address.host, address.port):
                return listener.security_protocol in _TLS_PROTOCOLS
    return None


def host_label(broker: BrokerImage) -> str:
    """Returns a broker's host label, which defaults to the host of its inter-broker address."""
    for listener in broker.listeners:
        if listener.name == HOST_LABEL:
            return listener.host
    address = peer_address(broker)
    return "" if address is None else address.host


def static_weight(broker: BrokerImage) -> float | None:
    """Returns the weight that the broker was started with; None if it reports none."""
    return next((float(listener.host) for listener in broker.listeners if listener.name == WEIGHT_LABEL), None)


def start_command(broker: BrokerImage) -> str:
    """Returns the command that starts the broker again; empty if it reports none."""
    return next((listener.host for listener in broker.listeners if listener.name == START_LABEL), "")


def http_url(broker: BrokerImage) -> str:
    """Returns the URL of the broker's HTTP listener; empty if it reports none."""
    return next((label.host for label in broker.listeners if label.name == HTTP_LABEL), "")


class AddressBook:
    def __init__(self, me: int, seeds: Iterable[Address] = ()) -> None:
        self._me = me
        self.sources: list[Source] = []
        """Address lookups in order of precedence."""
        self.reported: dict[int, list[Address]] = {}
        """Addresses that other nodes have reported, the latest first."""
        self._verified: dict[int, tuple[Address, Address | None]] = {}
        """The address at which a node proved its identity, and the address that the sources gave at that time."""
        self.seeds = tuple(seeds)
        """Addresses of brokers whose IDs are unknown."""

    def learn(self, node_id: int, address: Address) -> None:
        """Records an address that another broker reported, as a fallback for the other sources."""
        if node_id != self._me and address.host and 0 < address.port < 1 << 16:
            newest_first = list(dict.fromkeys([address, *self.reported.get(node_id, ())]))
            self.reported[node_id] = newest_first[:_MAX_REPORTED_ADDRESSES]

    def mark_verified(self, node_id: int, address: Address) -> None:
        """Records the address at which a broker authenticated, or from which it leads the quorum.

        It overrides every source until that source changes, so that brokers find each other at new addresses.
        """
        if node_id != self._me:
            self._verified[node_id] = (address, self._from_sources(node_id))

    def of(self, node_id: int) -> Address | None:
        recorded = self._from_sources(node_id)
        verified, recorded_when_verified = self._verified.get(node_id, (None, None))
        if verified is not None and recorded == recorded_when_verified:
            return verified
        return recorded or next(iter(self.reported.get(node_id, ())), None)

    def all_of(self, node_id: int) -> list[Address]:
        """Returns each known address of a node: the one in use, and then the newest first."""
        known = [self.of(node_id), *self.reported.get(node_id, ()), *(source(node_id) for source in self.sources)]
        return list(dict.fromkeys(filter(None, known)))

    def _from_sources(self, node_id: int) -> Address | None:
        for source in self.sources:
            address = source(node_id)
            if address is not None:
                return address
        return None
