"""Detects brokers that reach the controller but not each other, and decides on their partitions. It does no I/O.

Heartbeats reveal neither a partition between two brokers nor a network that drops large packets, although both stop
replication, transactions, share groups and forwarding. Brokers therefore report the peers that do not respond. If both
brokers of such a pair keep sending heartbeats, one of them is marked as cut off:

- It leads a partition only if no other replica can, so that all leaders and coordinators reach each other.
- A leader that reaches fewer than min.insync.replicas replicas is replaced by one that reaches enough, even if that
  one is cut off.
- A follower leaves the ISR of a leader that it cannot reach.

The state is not stored in the metadata. A new controller detects it again from the reports.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Set
from dataclasses import dataclass, field
from itertools import chain, islice
from typing import Final

from sprawl.cluster.controller.leadership import LeadershipRules, RulesOf, all_partitions, is_active, partition_change
from sprawl.cluster.metadata.image import MetadataImage, PartitionImage, TopicImage
from sprawl.cluster.metadata.records import NO_LEADER, MetadataRecord, PartitionChangeRecord

CUT_SECONDS: Final = 3.0
"""Time for which both brokers must send heartbeats without reaching each other. A probe needs less time to reach a
broker that has restarted or resumed after a pause."""
_REPORT_TTL_SECONDS: Final = 5.0
"""Time for which a report counts. A broker reports after each probe."""
Pair = frozenset[int]


@dataclass(frozen=True, slots=True)
class NetworkCuts:
    pairs: frozenset[Pair] = frozenset()
    cut_off: frozenset[int] = frozenset()
    """The brokers that give up their leaderships: at least one of each pair."""

    def separates(self, first: int, second: int) -> bool:
        return frozenset((first, second)) in self.pairs

    def others(self, broker: int) -> list[int]:
        """Returns the brokers from which a broker is partitioned."""
        return sorted(other for pair in self.pairs if broker in pair for other in pair - {broker})


@dataclass(frozen=True, slots=True)
class CutEvidence:
    """What else is known about the brokers at the ends of a cut."""

    demoted: Set[int] = frozenset()
    stalled_seconds: Mapping[int, int] = field(default_factory=dict)
    """The recent stalls on all links of each broker."""
    hosts: Mapping[int, str] = field(default_factory=dict)


class NetworkCutDetector:
    """Detects network partitions from the brokers' reports. Times are in seconds."""

    def __init__(self, heartbeat_timeout: float) -> None:
        """Starts with no reports.

        After `heartbeat_timeout` seconds, a silent broker counts as possibly dead or paused rather than partitioned.
        """
        self._heartbeat_timeout = heartbeat_timeout
        self._reports: dict[int, tuple[float, tuple[int, ...]]] = {}
        self._suspected_at: dict[Pair, float] = {}
        self._cut_off: frozenset[int] = frozenset()

    @property
    def has_reports(self) -> bool:
        return bool(self._reports)

    def report(self, broker: int, unreachable: Iterable[int], now: float) -> None:
        self._reports[broker] = now, tuple(unreachable)

    def detect(
        self, last_heartbeats: Mapping[int, float], controller: int, now: float, evidence: CutEvidence
    ) -> NetworkCuts:
        """Derives the current network partitions from the brokers' reports.

        `last_heartbeats` has the time of each broker's last heartbeat.
        """
        self._reports = {key: report for key, report in self._reports.items() if now - report[0] <= _REPORT_TTL_SECONDS}
        alive = {broker for broker, at in last_heartbeats.items() if now - at <= self._heartbeat_timeout}
        reported = (frozenset((broker, other)) for broker, (_, others) in self._reports.items() for other in others)
        self._suspected_at = {pair: self._suspected_at.get(pair, now) for pair in reported if pair <= alive}
        pairs = frozenset(
            pair
            for pair, since in self._suspected_at.items()
            if min(last_heartbeats[broker] for broker in pair) >= since + CUT_SECONDS
        )
        self._cut_off = self._choose_cut_off(pairs, controller, evidence)
        return NetworkCuts(pairs, self._cut_off)

    def _choose_cut_off(self, pairs: Set[Pair], controller: int, evidence: CutEvidence) -> frozenset[int]:
        """Selects the broker to cut off in each pair.

        Prefers a demoted broker, then the one that is separated from the most hosts, and from the most brokers. Among
        equals, it keeps its earlier choice, prefers the one whose other links have stalled, and spares the controller.
        """
        suspicions = Counter(chain.from_iterable(self._suspected_at))
        host_pairs = {frozenset(evidence.hosts.get(broker) for broker in pair) for pair in self._suspected_at}
        host_suspicions = Counter(chain.from_iterable(host_pairs))

        def rank(broker: int) -> tuple[int, ...]:
            return (
                broker in evidence.demoted,
                host_suspicions[evidence.hosts.get(broker)],
                suspicions[broker],
                broker in self._cut_off,
                evidence.stalled_seconds.get(broker, 0),
                broker != controller,
                broker,
            )

        cut_off: set[int] = set()
        while remaining := [pair for pair in pairs if pair.isdisjoint(cut_off)]:
            cut_off.add(max(chain.from_iterable(remaining), key=rank))
        return frozenset(cut_off)


def cut_off_changes(image: MetadataImage, cuts: NetworkCuts, rules_of: RulesOf, maximum: int) -> list[MetadataRecord]:
    """Returns at most `maximum` changes of leaders and ISRs. The rest follows with the next call."""
    changes = (
        _new_leader(image, topic, partition, cuts, rules_of(topic))
        or _without_cut_followers(image, topic, partition, cuts, rules_of(topic))
        for topic, partition in all_partitions(image)
        if not cuts.cut_off.isdisjoint(partition.replicas)
    )
    return list(islice(filter(None, changes), maximum))


def _new_leader(
    image: MetadataImage, topic: TopicImage, partition: PartitionImage, cuts: NetworkCuts, rules: LeadershipRules
) -> PartitionChangeRecord | None:
    if partition.leader == NO_LEADER:
        return None
    active = is_active(image)

    def handicap(broker: int) -> tuple[bool, bool]:
        reached = sum(active(replica) and not cuts.separates(broker, replica) for replica in partition.replicas)
        cannot_commit = rules.diskless_hosts is None and reached < rules.min_isr(partition.replicas)
        return cannot_commit, broker in cuts.cut_off

    def may_lead(broker: int) -> bool:
        return active(broker) and handicap(broker) < handicap(partition.leader)

    def rank(broker: int) -> tuple[bool, ...]:
        """Ranks leader candidates. A follower that cannot reach the leader lacks the newest acks=1 records."""
        return *handicap(broker), cuts.separates(partition.leader, broker), broker in rules.slow

    in_sync = [replica for replica in partition.replicas if replica in partition.isr and may_lead(replica)]
    if in_sync:
        return PartitionChangeRecord(partition_id=partition.index, topic_id=topic.id, leader=min(in_sync, key=rank))
    if any(may_lead(replica) and replica not in partition.offline for replica in partition.eligible_leader_replicas):
        return partition_change(topic, partition, rules, may_lead, unclean=False)
    return None


def _without_cut_followers(
    image: MetadataImage, topic: TopicImage, partition: PartitionImage, cuts: NetworkCuts, rules: LeadershipRules
) -> PartitionChangeRecord | None:
    reachable = [member for member in partition.isr if not cuts.separates(partition.leader, member)]
    if len(reachable) == len(partition.isr) or rules.diskless_hosts is not None:
        return None
    return partition_change(topic, partition, rules, is_active(image), isr=reachable)
