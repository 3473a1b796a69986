"""Chooses the replication factor and `min.insync.replicas` of the cluster's internal topics, for `healing.py`.

Internal topics are created on the first write, often while there is only one broker, and get more replicas as brokers
join. A drained broker is emptied even if one of its replicas has no other broker to move to.

With three replicas, two must have a record before it is acknowledged. With fewer, the broker's default applies, so that
one broker may be offline.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from typing import Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.cluster.dht.dht import Candidate, ReplicaMove
from sprawl.cluster.metadata.image import Move as Copying
from sprawl.cluster.metadata.image import TopicImage

OWN_REPLICAS: Final = 3
"""Default replication factor of internal topics."""
_WIDE: Final = 3
_OF_WIDE: Final = "2"


def own_replicas(config: BrokerConfig, topic: str) -> int:
    """Returns the number of replicas that an internal topic gets if there are enough nodes."""
    configured = {
        "__consumer_offsets": config.offsets_topic_replication_factor,
        "__transaction_state": config.transaction_state_log_replication_factor,
        "__share_group_state": config.share_coordinator_state_topic_replication_factor,
    }
    return configured.get(topic, OWN_REPLICAS)


def topics_with_configured_min_isr(config: BrokerConfig) -> frozenset[str]:
    settings = {
        "__transaction_state": "transaction.state.log.min.isr",
        "__share_group_state": "share.coordinator.state.topic.min.isr",
    }
    return frozenset(topic for topic, setting in settings.items() if setting in config.given)


def fit_replicas(
    topics: Iterable[TopicImage], nodes: Sequence[Candidate], active: Collection[int], wanted: Callable[[str], int]
) -> Iterator[ReplicaMove]:
    """Yields the moves that adapt the replicas of internal topics to the nodes.

    `topics` are the internal topics, and `nodes` all nodes that are not gone for good. `wanted` returns the replicas
    that a topic should have, by its name.
    """
    own = list(topics)
    homes = [node for node in nodes if node.weight > 0]
    at_home = {home.id for home in homes}
    held = Counter(node for topic in own for partition in topic.partitions for node in partition.replicas)
    for topic in own:
        for partition in topic.partitions:
            if not partition.replicas or Copying.of(partition).under_way:
                continue
            staying = tuple(node for node in partition.replicas if node in at_home)
            missing = min(wanted(topic.name), len(homes)) - len(partition.replicas)
            if len(partition.replicas) > len(homes) and 0 < len(staying) < len(partition.replicas):
                yield ReplicaMove(topic.id, partition.index, partition.replicas, staying, "fewer brokers than replicas")
            elif missing > 0 and len(partition.isr) == len(partition.replicas):
                present = [node for node in nodes if node.id in partition.replicas]
                coming = best_homes([home for home in homes if home.id in active], present, missing, held)
                if coming:
                    yield ReplicaMove(
                        topic.id,
                        partition.index,
                        partition.replicas,
                        partition.replicas + coming,
                        "more brokers than replicas",
                    )


def min_in_sync(topic: TopicImage, present: str | None, default: int, configured: Collection[str]) -> str | None:
    """Returns the `min.insync.replicas` that an internal topic should have; None for the broker's `default`.

    The value is raised only while every replica is in sync, so that the topic keeps accepting records. A value set by
    an operator stays, also for the `configured` topics, whose value is that of a broker setting.
    """
    if present is not None and (present != _OF_WIDE or topic.name in configured):
        return present
    if any(len(Copying.of(partition).target) < _WIDE for partition in topic.partitions):
        return None
    whole = all(len(partition.isr) == len(partition.replicas) for partition in topic.partitions)
    return _OF_WIDE if present is None and whole and default < int(_OF_WIDE) else present


def best_homes(
    free: Iterable[Candidate], present: Iterable[Candidate], missing: int, held: Counter[int]
) -> tuple[int, ...]:
    """Chooses nodes for `missing` further replicas: on other racks and hosts if possible, then those with the fewest
    replicas. `present` are the nodes that have replicas already."""
    having = list(present)
    coming: list[int] = []
    for _ in range(missing):
        racks, hosts = {holder.rack for holder in having}, {holder.host for holder in having}
        choice = [candidate for candidate in free if candidate not in having]
        if not choice:
            break
        best = min(
            choice,
            key=lambda candidate: (candidate.rack in racks, candidate.host in hosts, held[candidate.id], candidate.id),
        )
        held[best.id] += 1
        having.append(best)
        coming.append(best.id)
    return tuple(coming)
