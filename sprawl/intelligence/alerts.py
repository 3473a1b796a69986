"""Alerts about predicted load and unusual traffic."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from sprawl.base.contract.diagnosis import WHOLE_CLUSTER, Level, Subject, counted
from sprawl.base.reporting.alerts import ActiveCondition
from sprawl.base.reporting.load_causes import partitions_needed
from sprawl.node.alerts.rule import AlertKind, Conditions

if TYPE_CHECKING:
    from sprawl.intelligence.feature import IntelligenceFeature

_HOT_PARTITION_CORE: Final = 0.7


@AlertKind(
    "SprawlPartitionHot",
    Level.WARNING,
    headline="Partition {name}-{part} is hot",
    after=300,
    expr=f"max by (topic, partition) (sprawl_partition_foreseen_core_ratio) > {_HOT_PARTITION_CORE}",
    summary="Partition $partition of $topic needs most of its leader's core. Spread its records.",
)
def partition_hot(feature: IntelligenceFeature) -> Conditions:
    """One partition needs most of a core, or is predicted to need it within 30 minutes. A broker uses only one core,
    so moving the partition does not help. `sprawl-admin hotspots` shows the cause:

    - **If most records have the same key**, use more specific keys.
    - **If the topic is compacted**, copy it to a new topic with more partitions. Adding partitions would leave old
      values where no tombstone reaches them.
    - **Otherwise**, add partitions. Consumers may then read a key's old and new records out of order.

    ```sh
    sprawl-admin topic alter orders --partitions 12
    ```
    """
    for (topic, index), share in feature.hottest_partitions().items():
        if share > _HOT_PARTITION_CORE:
            cause = f"{topic}-{index} alone needs {share:.0%} of its leader's capacity, now or within 30 minutes"
            step = (
                f"spread its records over {counted(partitions_needed(share), 'partition')}, "
                "after checking for a hot key"
            )
            yield ActiveCondition(Subject.partition(topic, index), share, cause, step, "sprawl-admin hotspots")


@AlertKind(
    "SprawlSizeAdvised",
    Level.WARNING,
    headline="Cluster needs {value:.0f} brokers",
    after=60,
    expr="max(sprawl_recommended_nodes) > max(kafka_controller_kafkacontroller_activebrokercount)"
    " + max(kafka_controller_kafkacontroller_fencedbrokercount)",
    summary="The cluster needs $value brokers. The scale-advice event shows the reason.",
)
def size_advised(feature: IntelligenceFeature) -> Conditions:
    """The predicted load needs more brokers, although nothing is wrong yet. The alert shows the recommended number
    and the reason, and [the balancer](balancer.md#recommended-number-of-brokers) explains the calculation. [Add a
    broker](how-to/three-nodes.md)."""
    scaling = feature.scaling
    if (advice := scaling.advice) is not None and scaling.nodes + scaling.offline_nodes < advice.nodes:
        cause = f"the cluster has {scaling.nodes} brokers; {advice.reason}"
        step = f"add {counted(advice.nodes - scaling.nodes - scaling.offline_nodes, 'broker')}"
        yield ActiveCondition(WHOLE_CLUSTER, advice.nodes, cause, step, headline=advice.headline)


@AlertKind(
    "SprawlTrafficDropped",
    Level.WARNING,
    headline="Traffic of topic {name} has dropped",
    expr='sprawl_topic_traffic_dropped{level="warning"} > 0',
    summary="Topic $topic receives far fewer records than usual. Check its producers.",
)
def traffic_dropped(feature: IntelligenceFeature) -> Conditions:
    """A topic with `sprawl.traffic.drop.level=warning` receives [far fewer
    records](monitoring.md#traffic-has-dropped) than usual. Check its producers, which the console lists under the
    topic's clients."""
    for drop in feature.traffic_drops.current:
        if drop.level is Level.WARNING:
            yield ActiveCondition(Subject.topic(drop.topic), drop.records_per_second, drop.cause, drop.step)
