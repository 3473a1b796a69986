"""Decides from an image and the voters whether a set of brokers can stop safely, or gives a reason to wait.

`ReplicaDemand.harm` and `keeps_majority` define the rule. The doctor applies it to what a client can read, and
`StopSafety` to a broker's own image, for the stop hook and the readiness probe. Both therefore work with an older
controller. The controller checks it again before it grants a stop (`stop_grants.py`).

A *host* is a set of brokers that share an address and therefore stop together, such as a machine or a pod.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Generator, Iterable, Mapping, Set
from enum import IntEnum
from typing import Final, NamedTuple

from sprawl.base.contract.diagnosis import counted, some_names
from sprawl.cluster.controller.brokers import RAMP, weight_of
from sprawl.cluster.controller.leadership import RulesOf, all_partitions
from sprawl.cluster.controller.voter_changes import next_voters
from sprawl.cluster.metadata.addresses import host_label, peer_address
from sprawl.cluster.metadata.deleted_topics import deleted_topics
from sprawl.cluster.metadata.image import ConfigKind, MetadataImage, Move, TopicImage
from sprawl.cluster.metadata.voters import ReplicaKey, Voters
from sprawl_protocol.primitives import NO_ID

_LOOPBACK: Final = ("127.0.0.1", "::1", "localhost")
_PARTITIONS_PER_ITERATION: Final = 128
_HOSTS_TO_BLOCK_EVICTIONS: Final = 2
"""Number of hosts that report as unavailable while a growing partition has one copy, so that a disruption budget
forbids all evictions.
"""


class StopHarm(IntEnum):
    NONE = 0
    READ_ONLY = 1
    """Fewer replicas are left than `min.insync.replicas`."""
    OFFLINE = 2


class ReplicaDemand(NamedTuple):
    """The brokers that can serve a partition, and the number of them that writes need."""

    holders: frozenset[int]
    needed: int

    def harm(self, stopped: Set[int]) -> StopHarm:
        remaining = len(self.holders - stopped)
        if remaining >= self.needed:
            return StopHarm.NONE
        return StopHarm.READ_ONLY if remaining else StopHarm.OFFLINE


def keeps_majority(voters: Set[int], stopped: Set[int]) -> bool:
    return 2 * len(voters - stopped) > len(voters)


def hosts_of(image: MetadataImage) -> dict[int, frozenset[int]]:
    """Returns the host of each broker. On the loopback address, only `sprawl.host` tells hosts apart."""
    by_name: dict[str, set[int]] = defaultdict(set)
    for broker in image.brokers.values():
        address = peer_address(broker)
        by_name[host_label(broker) if address is None or address.host in _LOOPBACK else address.host].add(broker.id)
    return {broker: host for host in map(frozenset, by_name.values()) for broker in host}


class ReplicaCensus:
    """Counts the partitions that block a stop, by host."""

    def __init__(self, image: MetadataImage) -> None:
        self.image = image
        self.hosts = hosts_of(image)
        self.active = frozenset(broker.id for broker in image.brokers.values() if broker.active)
        self.replica_counts: Counter[int] = Counter()
        """Replicas by broker."""
        self.max_replication_factor: Counter[int] = Counter()
        """By broker, the highest target replication factor among its user partitions."""
        self.at_risk: Counter[frozenset[int]] = Counter()
        """Partitions that the host's stop harms more than it would with all replicas in sync."""
        self.lacking_redundancy: Counter[frozenset[int]] = Counter()
        """Partitions that the host's stop harms even with all replicas in sync."""
        self.catching_up: Counter[frozenset[int]] = Counter()
        """Partitions that depend on another host until this host has caught up."""
        self.only_copies: Counter[frozenset[int]] = Counter()
        """Partitions that grow to further hosts, and are in sync on this host alone."""
        self.second_copies: Counter[frozenset[int]] = Counter()
        """Partitions that grow beyond two replicas, and are in sync on this host and one other."""
        self._eligible_brokers = [broker for broker in sorted(image.brokers) if weight_of(image, broker) > 0]
        self._joining = [
            broker for broker in self._eligible_brokers if RAMP in image.config(ConfigKind.BROKER, str(broker))
        ]

    def count(
        self, rules_of: RulesOf, wanted_replicas: Callable[[TopicImage], int] | None
    ) -> Generator[None, None, ReplicaCensus]:
        """Counts the partitions, yielding periodically. `wanted_replicas` is None if automatic moves are turned off."""
        for number, (topic, partition) in enumerate(all_partitions(self.image), 1):
            move, rules = Move.of(partition), rules_of(topic)
            replication_factor = 0 if topic.is_own else len(move.target)
            for broker in move.replicas:
                self.replica_counts[broker] += 1
                self.max_replication_factor[broker] = max(self.max_replication_factor[broker], replication_factor)
            if rules.diskless_hosts is None:
                wanted = 0 if wanted_replicas is None else wanted_replicas(topic)
                if wanted > 2 >= len(move.original) and len(holders := self._hosts_among(partition.isr)) == 2:
                    self.second_copies.update(holders)
                if wanted_replicas is not None and (planned := self._planned_replicas(move, wanted)):
                    move = move.to((*move.target, *planned))
                self._count_partition(move, self.active.intersection(partition.isr), rules.min_isr(move.replicas))
            if number % _PARTITIONS_PER_ITERATION == 0:
                yield
        return self

    def _planned_replicas(self, move: Move, wanted: int) -> list[int]:
        """Returns a broker for each host that healing will add to a partition. It moves only a few at a time."""
        missing, candidates = wanted - len(move.target), self._eligible_brokers
        if missing <= 0 and not self._joining:
            return []
        used_hosts = self._hosts_among(move.target)
        if missing <= 0:  # replicas that share a host are spread when another machine joins
            missing, candidates = len(move.target) - len(used_hosts), self._joining
        free = {self.hosts[broker]: broker for broker in candidates if self.hosts[broker] not in used_hosts}
        return list(free.values())[:missing]

    def _hosts_among(self, brokers: Iterable[int]) -> set[frozenset[int]]:
        return {self.hosts.get(broker) or frozenset({broker}) for broker in brokers}

    def _count_partition(self, move: Move, in_sync: frozenset[int], needed: int) -> None:
        holders, target = self._hosts_among(in_sync), self._hosts_among(move.target)
        if len(target) > len(self._hosts_among(move.original)):
            # A host that is down uses up the disruption budget by itself, and its survivors must stay available.
            if len(holders) == 1 and self.active.issuperset(move.original):
                self.only_copies.update(holders)
            if len(target) > 2:  # a stop must not leave one copy again, although writes would go on
                needed = max(needed, 2)
        current, fully_replicated = ReplicaDemand(in_sync, needed), ReplicaDemand(frozenset(move.replicas), needed)
        needed_hosts = set()
        for host in holders:
            if harm := current.harm(host):
                if harm > fully_replicated.harm(host):
                    needed_hosts.add(host)
                else:
                    self.lacking_redundancy[host] += 1
        if not needed_hosts:
            return
        self.at_risk.update(needed_hosts)
        # Added replicas do not count, because all survivors of a lost machine get some, and must stay available.
        lagging_hosts = {
            self.hosts[broker] for broker in move.original if broker not in in_sync and broker in self.hosts
        }
        self.catching_up.update(host for host in lagging_hosts if needed_hosts - {host})


class StopSafety:
    """Decides whether hosts can stop safely.

    Each `obstacle` method returns a reason to wait, or an empty string. Reasons never include topic names, because
    probes are unauthenticated.
    """

    def __init__(self, census: ReplicaCensus, voters: Voters, controller: int, max_voters: int) -> None:
        image = self._image = census.image
        self._census = census
        self._running = {census.hosts[broker] for broker in census.active}
        self._voters = frozenset(voters.ids)
        self._voting = frozenset(
            broker for broker in census.active if ReplicaKey(broker, image.only_directory(broker)) in voters
        )
        """The active voters, excluding any that rejoined with a new disk and so lost its vote."""
        wanted = next_voters(
            voters,
            image.brokers.values(),
            voters.key_of(controller) or ReplicaKey(controller, NO_ID),
            caught_up=lambda _: True,
            gone=lambda _: False,
            limit=max_voters,
        )
        self._voters_will_change = wanted is not None

    def stop_obstacle(self, broker: int) -> str | None:
        """Returns why a stop must wait. It omits harm that waiting cannot prevent, which `unavoidable_harm` reports."""
        host = self._census.hosts[broker]
        if count := self._census.only_copies[host]:
            return (
                f"this host has the only copy of {counted(count, 'partition')}, "
                "until the data is replicated to other hosts"
            )
        if count := self._census.at_risk[host]:
            return (
                f"{counted(count, 'partition')} would become unavailable, because other replicas are offline or lagging"
            )
        if self._majority_depends_on(host):
            return "the quorum would lose its majority, because other voters are offline or still joining"
        return None

    def unavoidable_harm(self, broker: int) -> str:
        host, effects = self._census.hosts[broker], []
        if count := self._census.lacking_redundancy[host]:
            effects.append(
                f"{counted(count, 'partition')} will become unavailable, because other hosts have too few replicas"
            )
        if not keeps_majority(self._voters, host):
            effects.append("the voters on other hosts are not a majority")
        return "; ".join(effects)

    def availability_obstacle(self, broker: int) -> str | None:
        """Returns why a host is not available.

        If all hosts are behind, the oldest counts as available, so that a load balancer still reaches one.
        """
        hosts, running = self._census.hosts, self._running
        reason = self._backlog(hosts[broker])
        if reason and running and all(map(self._backlog, running)):
            oldest = min(running, key=lambda host: max(self._image.brokers[member].epoch for member in host))
            return None if broker in oldest else reason
        return reason

    def departure_obstacle(self, broker: int, departing: Mapping[int, object]) -> str | None:
        """Returns why a host cannot leave yet.

        Hosts with voters leave one at a time, the highest id first, so that each can hand over its votes.
        """
        host = self._census.hosts[broker]
        if count := sum(self._census.replica_counts[member] for member in host):
            return f"draining, replicas left: {count}"
        staying = self._image.brokers.keys() - {*host, *departing}
        if names := [topic.name for topic in deleted_topics(self._image) if topic.depends_on(host, staying)]:
            return (
                f"the host has the last copy of deleted topics ({some_names(names)}): undelete them, or purge them "
                "with `sprawl-admin topic delete --purge`"
            )
        earlier = [other for other in departing if other in self._voters and other > max(host)]
        if earlier:
            return f"voter {max(earlier)} must leave first"
        if self._voters_will_change and host & self._voters and self._voters - self._image.brokers.keys():
            return "a voter that has left is being replaced"
        return self.stop_obstacle(broker)

    def _majority_depends_on(self, host: frozenset[int]) -> bool:
        if host.isdisjoint(self._voting) or keeps_majority(self._voters, host | (self._voters - self._voting)):
            return False
        return self._voters_will_change or keeps_majority(self._voters, host)

    def _backlog(self, host: frozenset[int]) -> str | None:
        """Returns the work that the host must finish before other hosts may stop."""
        if count := self._census.catching_up[host]:
            return f"replicas are catching up in {counted(count, 'partition')}; other hosts must keep running"
        count = self._census.only_copies.total() - self._census.only_copies[host]
        if count and sum(min(other) > min(host) for other in self._running) < _HOSTS_TO_BLOCK_EVICTIONS:
            return (
                f"another host has the only copy of {counted(count, 'partition')}, "
                "and must keep running while replicas are "
                "added"
            )
        lacks_vote = host & (self._voters - self._voting) or (self._voters_will_change and not host & self._voting)
        if lacks_vote and any(map(self._majority_depends_on, set(self._census.hosts.values()) - {host})):
            return "joining the metadata quorum; other hosts must keep running"
        return None
