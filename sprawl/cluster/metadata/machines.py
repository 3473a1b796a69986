"""Finds the host of a broker, and counts the brokers that fail together with a host or a rack."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from typing import NamedTuple

from sprawl.cluster.metadata.addresses import host_label
from sprawl.cluster.metadata.image import BrokerImage, MetadataImage


class BrokerMachine(NamedTuple):
    """A broker's rack and host. Hosts with the same name in different racks are distinct. The default rack is ""."""

    rack: str
    name: str


def machine_of(broker: BrokerImage) -> BrokerMachine:
    return BrokerMachine(broker.rack or "", host_label(broker))


def neighbours(image: MetadataImage, broker_id: int) -> frozenset[int]:
    """Returns the other brokers on the machine of a broker."""
    broker = image.brokers.get(broker_id)
    if broker is None:
        return frozenset()
    machine = machine_of(broker)
    return frozenset(other.id for other in image.brokers.values() if machine_of(other) == machine) - {broker_id}


def crowding(machines: Collection[BrokerMachine]) -> tuple[list[int], list[int]]:
    """Counts voters or replicas by rack, then by machine, the fullest first. `machines` has an entry for each of them.

    Among sets of one size, the set with the smaller result is spread better.
    """
    racks = Counter(machine.rack for machine in machines)
    return sorted(racks.values(), reverse=True), sorted(Counter(machines).values(), reverse=True)


def machine_key(broker_id: int) -> str:
    """Returns the name under which DescribeConfigs for all brokers reports a broker's machine, if asked by
    that name."""
    return f"sprawl.host.{broker_id}"
