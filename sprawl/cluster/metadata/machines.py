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


def colocated_brokers(image: MetadataImage, broker_id: int) -> frozenset[int]:
    """Returns the other brokers on the same host."""
    broker = image.brokers.get(broker_id)
    if broker is None:
        return frozenset()
    machine = machine_of(broker)
    return frozenset(other.id for other in image.brokers.values() if machine_of(other) == machine) - {broker_id}


def failure_domain_counts(machines: Collection[BrokerMachine]) -> tuple[list[int], list[int]]:
    """Counts voters or replicas per rack and per host, in descending order. `machines` has the host of each.

    Among sets of one size, the set with the smaller result is spread better.
    """
    racks = Counter(machine.rack for machine in machines)
    return sorted(racks.values(), reverse=True), sorted(Counter(machines).values(), reverse=True)


def machine_key(broker_id: int) -> str:
    """Returns the key that a cluster-wide DescribeConfigs request must specify to get a broker's host."""
    return f"sprawl.host.{broker_id}"
