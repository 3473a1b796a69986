"""Alerts about predicted load and unusual traffic."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from sprawl.base.contract.diagnosis import WHOLE_CLUSTER, Level, Subject
from sprawl.base.reporting.alerts import ActiveCondition
from sprawl.node.alerts.rule import AlertKind, Conditions

if TYPE_CHECKING:
    from sprawl.intelligence.feature import IntelligenceFeature

_HOT_PARTITION_CORE: Final = 0.7


@AlertKind(
    "SprawlPartitionHot",
    Level.WARNING,
    after=300,
    expr=f"max by (topic, partition) (sprawl_partition_foreseen_core_ratio) > {_HOT_PARTITION_CORE}",
    summary="partition $partition of $topic needs most of its leader's core: give the topic more partitions",
)
def partition_hot(feature: IntelligenceFeature) -> Conditions:
    """One partition needs most of a core, or will need it within half an hour. A leader has only one core, so moving
    the partition does not help. Add partitions:

    ```sh
    sprawl-admin topic alter orders --partitions 12
    ```

    After the change, a key may belong to another partition, so consumers may read its old and new records out of
    order. If most records have the same key, more partitions do not help: use more specific keys.
    """
    for (topic, index), share in feature.hottest_partitions().items():
        if share > _HOT_PARTITION_CORE:
            cause = f"partition {index} of {topic} alone is expected to need {share:.0%} of its leader's core"
            yield ActiveCondition(Subject.partition(topic, index), share, cause, "give the topic more partitions")


@AlertKind(
    "SprawlSizeAdvised",
    Level.WARNING,
    after=60,
    expr="max(sprawl_recommended_nodes) > max(kafka_controller_kafkacontroller_activebrokercount)",
    summary="the cluster needs $value nodes: the event scale-advice has the reason",
)
def size_advised(feature: IntelligenceFeature) -> Conditions:
    """The expected load needs more nodes. Nothing is wrong yet. The alert has the recommended number and the reason;
    [the balancer](balancer.md#how-many-nodes) explains the calculation. [Add a node](how-to/three-nodes.md)."""
    scaling = feature.scaling
    if (advice := scaling.advice) is not None and scaling.nodes < advice.nodes:
        cause = f"{advice.nodes} nodes are advised, {scaling.nodes} exist: {advice.reason}"
        yield ActiveCondition(WHOLE_CLUSTER, advice.nodes, cause)


@AlertKind(
    "SprawlTrafficDropped",
    Level.WARNING,
    expr='sprawl_topic_traffic_dropped{level="warning"} > 0',
    summary="topic $topic gets far fewer records than usual: check its producers",
    wording="{cause}; {step}",
)
def traffic_dropped(feature: IntelligenceFeature) -> Conditions:
    """A topic with `sprawl.traffic.drop.level=warning` gets [far fewer records](monitoring.md#traffic-has-dropped) than
    usual. Check its producers: the console lists them under the topic's clients."""
    for drop in feature.traffic_drops.current:
        if drop.level is Level.WARNING:
            yield ActiveCondition(Subject.topic(drop.topic), drop.records_per_second, drop.cause, drop.step)
