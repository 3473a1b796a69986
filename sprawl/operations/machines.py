"""Maps brokers to their hosts, and hosts to their brokers."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

from sprawl.base.contract.brokers import BrokerRow, ListedBroker
from sprawl.cluster.metadata.machines import BrokerMachine, machine_key
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.configs import KINDS
from sprawl.operations.errors import DENIED, NOT_FOUND, REFUSED, ClusterRefusedError, must_succeed
from sprawl.operations.listings import list_broker_versions, list_brokers
from sprawl_protocol.messages import DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse


class NoSuchPlaceError(ClusterRefusedError):
    """No broker is on a machine, or in a rack, of that name."""


def machine_names(machines: Mapping[int, BrokerMachine]) -> dict[int, str]:
    """Returns the name of each broker's machine. A name that occurs in several racks gets its rack: `a/host-1`."""
    racks_with = Counter(machine.name for machine in set(machines.values()))
    return {
        broker: f"{machine.rack}/{machine.name}" if racks_with[machine.name] > 1 else machine.name
        for broker, machine in machines.items()
    }


async def machines_of(cluster: ClusterQueries, brokers: Sequence[BrokerRow]) -> dict[int, str]:
    """Returns the machine of each of these rows of `list_brokers`, also of brokers that are down.

    Kafka reports no host labels, so its brokers' addresses are used. Raises `ClusterRefusedError`.
    """
    keys = [machine_key(broker.id) for broker in brokers]
    resource = DescribeConfigsResource(resource_type=KINDS["broker"], resource_name="", configuration_keys=keys)
    (result,) = (await cluster.ask(DescribeConfigsRequest(resources=[resource]), DescribeConfigsResponse)).results
    must_succeed("machines", result)
    labels = {setting.name: setting.value for setting in result.configs}
    return machine_names(
        {
            broker.id: BrokerMachine(broker.rack or "", labels.get(key) or broker.host)
            for broker, key in zip(brokers, keys, strict=True)
        }
    )


async def known_machines(cluster: ClusterQueries, brokers: Sequence[BrokerRow]) -> dict[int, str]:
    """Returns the result of `machines_of`, or nothing if the cluster does not report its hosts to this user."""
    try:
        return await machines_of(cluster, brokers)
    except ClusterRefusedError as refusal:
        if refusal.exit_code not in (DENIED, REFUSED):
            raise
        return {}


async def list_brokers_with_machines(cluster: ClusterQueries) -> list[ListedBroker]:
    """Lists brokers with version and machine. The machine is None if it is not known."""
    rows = await list_broker_versions(cluster)
    machines = await known_machines(cluster, rows)
    for row in rows:
        row.machine = machines.get(row.id)
    return rows


async def brokers_on(cluster: ClusterQueries, machine: str) -> list[int]:
    """Returns the IDs of the brokers on a host. Raises `ClusterRefusedError`."""
    machines = await machines_of(cluster, await list_brokers(cluster, placed=()))
    return sorted(members_of("machine", machine, machines))


def members_of(kind: str, name: str, places: Mapping[int, str]) -> frozenset[int]:
    """Returns the brokers of a machine or rack. `places` has the names by broker. Raises `NoSuchPlaceError`."""
    members = frozenset(broker for broker, place in places.items() if place == name)
    if not members:
        existing = ", ".join(sorted(set(places.values()))) or "none"
        raise NoSuchPlaceError(f"{kind} {name} does not exist; existing: {existing}", NOT_FOUND)
    return members
