"""Metrics of the cluster and its metadata quorum, from one broker's view.

Only the active controller reports cluster-wide values, so that sums over all brokers are correct.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from sprawl.base.config.listeners import address
from sprawl.base.reporting.metrics import Registry, Rows
from sprawl.cluster.metadata.image import MetadataImage, PartitionImage
from sprawl.cluster.metadata.own_settings import topics_that_set
from sprawl.cluster.raft.quorum import MetadataQuorum

CURRENT_MS: Final = 10_000
"""A voter that caught up longer ago than this does not count as a spare."""


class _ImageFindings(NamedTuple):
    image: MetadataImage
    leaderless: list[PartitionImage]
    too_few_replicas: dict[str, tuple[int, int]]


class ClusterMetrics:
    def __init__(self, registry: Registry, quorum: MetadataQuorum, now_ms: Callable[[], int]) -> None:
        self._quorum = quorum
        self._found: _ImageFindings | None = None
        self._now_ms = now_ms
        controller = "kafka_controller_kafkacontroller_"
        registry.gauge(
            f"{controller}activecontrollercount",
            "1 on the active controller, otherwise 0.",
            lambda: int(quorum.leading),
        )
        for name, text, count in (
            ("offlinepartitionscount", "Partitions without a leader.", lambda _: len(self.leaderless())),
            ("globaltopiccount", "Topics.", lambda image: len(image.topics)),
            ("globalpartitioncount", "Partitions.", lambda image: image.partition_count),
            ("activebrokercount", "Active brokers.", lambda image: len(_active(image))),
            ("fencedbrokercount", "Fenced brokers.", lambda image: len(image.brokers) - len(_active(image))),
            ("preferredreplicaimbalancecount", "Partitions not led by their preferred replica.", _imbalanced),
        ):
            text = f"{text} (On the controller; 0 elsewhere.)"
            registry.gauge(f"{controller}{name}", text, self._by_controller(count))
        registry.gauge(
            "sprawl_topics_with_too_few_replicas",
            "Topics with fewer replicas than their min.insync.replicas. (On the controller; 0 elsewhere.)",
            lambda: len(self.too_few_replicas()),
        )
        registry.gauge(
            "sprawl_moves_under_way", "Partitions being reassigned. (On the controller.)", self._by_controller(moving)
        )
        registry.table("kafka_brokers", "Active brokers.", (), self._rows(_brokers))
        registry.table("kafka_broker_info", "1 for each active broker.", ("id", "address"), self._rows(_broker_info))
        registry.table("kafka_topic_partitions", "Partitions of a topic.", ("topic",), self._rows(_topic_partitions))
        registry.gauge("sprawl_quorum_voters", "Voters of the metadata quorum.", lambda: len(self._quorum.voters))
        registry.gauge(
            "sprawl_quorum_margin", "Voters that can fail before the quorum loses its majority.", self.margin
        )
        registry.gauge(
            "sprawl_quorum_commit_delay_seconds",
            "Age of the oldest uncommitted metadata change. (On the controller; 0 elsewhere.)",
            lambda: quorum.commit_delay,
        )
        raft = "kafka_server_raftmetrics_"
        registry.gauge(f"{raft}current_epoch", "The quorum's epoch.", lambda: quorum.epoch)
        registry.gauge(
            f"{raft}current_leader", "Node ID of the quorum leader, or -1 if unknown.", lambda: quorum.leader_id
        )
        registry.gauge(
            f"{raft}high_watermark", "End offset of the committed metadata.", lambda: quorum.describe().high_watermark
        )
        registry.gauge(f"{raft}log_end_offset", "Offset of the next metadata record.", self._end_offset)
        registry.table(
            f"{raft}current_state",
            "Always 1, with the broker's quorum role as a label.",
            ("current_state",),
            self._state,
        )

    def margin(self) -> int | None:
        """Returns the number of voters that may fail before the quorum has no majority. None if this node does not lead
        it."""
        if not self._quorum.leading:
            return None
        voters = self._quorum.describe().voters
        current = sum(self._now_ms() - voter.last_caught_up_ms <= CURRENT_MS for voter in voters)
        return current - (len(voters) // 2 + 1)

    def leaderless(self) -> list[PartitionImage]:
        """Returns the partitions without a leader on the controller, and none on other nodes."""
        return self._findings().leaderless if self._quorum.leading else []

    def lost(self) -> tuple[int, ...]:
        """Returns the brokers without a session on the controller, and none on other nodes."""
        brokers = self._quorum.image.brokers.values() if self._quorum.leading else ()
        return tuple(sorted(broker.id for broker in brokers if broker.fenced))

    def too_few_replicas(self) -> dict[str, tuple[int, int]]:
        """Returns the topics whose own `min.insync.replicas` is higher than their number of replicas, with both."""
        return self._findings().too_few_replicas if self._quorum.leading else {}

    def _findings(self) -> _ImageFindings:
        """Searches each image once, because an idle controller would search the same topics at each poll."""
        image = self._quorum.image
        if self._found is None or self._found.image is not image:
            self._found = _ImageFindings(image, _leaderless(image), _too_few_replicas(image))
        return self._found

    def _end_offset(self) -> int:
        described = self._quorum.describe()
        mine = (voter.log_end_offset for voter in described.voters if voter.node_id == self._quorum.node_id)
        return next(mine, described.high_watermark)

    def _state(self) -> Rows:
        voter = self._quorum.node_id in self._quorum.voters.ids
        yield ("leader" if self._quorum.leading else "follower" if voter else "observer",), 1

    def _by_controller(self, count: Callable[[MetadataImage], float]) -> Callable[[], float]:
        return lambda: count(self._quorum.image) if self._quorum.leading else 0

    def _rows(self, rows: Callable[[MetadataImage], Rows]) -> Callable[[], Rows]:
        return lambda: rows(self._quorum.image) if self._quorum.leading else []


def _partitions(image: MetadataImage) -> Iterator[PartitionImage]:
    return (partition for topic in image.topics.values() for partition in topic.partitions)


def _leaderless(image: MetadataImage) -> list[PartitionImage]:
    return [each for each in _partitions(image) if each.leader < 0]


def _too_few_replicas(image: MetadataImage) -> dict[str, tuple[int, int]]:
    found: dict[str, tuple[int, int]] = {}
    for topic, own in topics_that_set(image, "min.insync.replicas"):
        minimum = own.min_insync_replicas or 1
        width = min((len(partition.replicas) for partition in topic.partitions), default=minimum)
        if minimum > width:
            found[topic.name] = minimum, width
    return found


def moving(image: MetadataImage) -> int:
    return sum(bool(each.adding_replicas or each.removing_replicas) for each in _partitions(image))


def _imbalanced(image: MetadataImage) -> int:
    return sum(each.replicas[:1] != (each.leader,) for each in _partitions(image))


def _active(image: MetadataImage) -> list[int]:
    return [broker.id for broker in image.brokers.values() if broker.active]


def _brokers(image: MetadataImage) -> Rows:
    return [((), len(_active(image)))]


def _broker_info(image: MetadataImage) -> Rows:
    return [
        ((str(broker.id), address(broker.host, broker.port)), 1) for broker in image.brokers.values() if broker.active
    ]


def _topic_partitions(image: MetadataImage) -> Rows:
    return (((topic.name,), len(topic.partitions)) for topic in image.topics.values())
