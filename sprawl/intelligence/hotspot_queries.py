"""Answers the question for hotspots on the active controller: joins the forecast with the balancer's view of it."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from sprawl.config.broker import BrokerConfig
from sprawl.contract.balancer import RowLimit
from sprawl.contract.calls import NoQuery
from sprawl.contract.hotspots import ClusterHotspots, CourseOfPartition, Hotspot, NodePeak
from sprawl.controller.brokers import setting_of
from sprawl.intelligence import hotspot_texts as texts
from sprawl.intelligence.balancer.moves import Goal
from sprawl.intelligence.balancer.orders import Orders
from sprawl.intelligence.balancer.service import CAPACITY
from sprawl.intelligence.load_monitor import LoadMonitor
from sprawl.metadata.image import BrokerImage, MetadataImage
from sprawl.runtime import Runtime
from sprawl.security.access import CLUSTER, Authorizer, Operation, Requester, check_access

if TYPE_CHECKING:
    from sprawl.intelligence.balancer.projection import Outlook
    from sprawl.intelligence.balancer.survey import ClusterSurvey
    from sprawl.intelligence.forecast.messages import HotspotFindings

_MOVES: Final = RowLimit(20)


class HotspotQueries:
    def __init__(
        self,
        monitor: LoadMonitor | None,
        orders: Orders,
        image: Callable[[], MetadataImage],
        config: Callable[[], BrokerConfig],
        runtime: Runtime,
        authorizer: Authorizer,
    ) -> None:
        self._monitor = monitor
        self._orders = orders
        self._image = image
        self._config = config
        self._runtime = runtime
        self._authorizer = authorizer
        self._peaks: tuple[Outlook, MetadataImage, Mapping[int, NodePeak]] | None = None
        """The last result of `expected_peaks`, behind its arguments."""

    async def hotspots(self, requester: Requester, _: NoQuery) -> ClusterHotspots:
        """Raises `ApiError`, `ClientError`."""
        check_access(self._authorizer, requester, Operation.DESCRIBE, CLUSTER)
        monitor = self._monitor
        if monitor is None:
            return ClusterHotspots(texts.DISABLED)
        expected, note = monitor.latest(), self._config().sprawl_forecast_note
        if expected is None or expected.findings is None:
            problem = "" if monitor.forecasting is None else monitor.forecasting.problem
            return ClusterHotspots(texts.no_forecast(monitor.traffic.busy_minutes, problem), note=note)
        findings = expected.findings
        hotspots = await self._described(requester, findings, monitor.outlook()) if findings.hotspots else []
        (topic_id, partition), course = findings.busiest.key, findings.busiest.course
        topic = self._image().topics_by_id.get(topic_id)
        return ClusterHotspots(
            hotspots[0].text if hotspots else texts.calm(course.source),
            expected.at_ms,
            hotspots,
            None if topic is None else CourseOfPartition(topic.name, partition, course),
            findings.record,
            note,
        )

    async def _described(
        self, requester: Requester, findings: HotspotFindings, outlook: Outlook | None
    ) -> list[Hotspot]:
        image, now_ms = self._image(), self._runtime.clock.wall_ms()
        peaks = {} if outlook is None else await self._expected_peaks(outlook, image)
        is_alone = len(image.brokers) == 1
        balancer = None if is_alone else await self._orders.state(requester, NoQuery())
        made = [] if is_alone else await self._orders.history(requester, _MOVES)
        hotspots = []
        for noted in findings.hotspots:
            partition = image.partition(*noted.key)
            if partition is None or noted.rise is None:
                continue
            topic, leader = image.topics_by_id[noted.key[0]].name, partition.leader
            name, peak = f"{topic}-{partition.index}", peaks.get(leader) or NodePeak()
            proposal = texts.proposal(name, leader, peak, balancer, made, now_ms)
            text = f"{texts.hotspot_line(name, noted.course, noted.rise, now_ms)}; {proposal}"
            hotspots.append(Hotspot(topic, partition.index, noted.course, noted.rise, leader, peak, proposal, text))
        return hotspots

    async def _expected_peaks(self, outlook: Outlook, image: MetadataImage) -> Mapping[int, NodePeak]:
        if self._peaks is None or self._peaks[0] is not outlook or self._peaks[1] is not image:
            network_bytes = self._config().sprawl_capacity_network_bytes
            peaks = await self._runtime.in_thread(lambda: expected_peaks(outlook, image, network_bytes))
            self._peaks = outlook, image, peaks
        return self._peaks[2]


def expected_peaks(outlook: Outlook, image: MetadataImage, network_bytes: int) -> dict[int, NodePeak]:
    """Returns the highest load of each live node, at present or by the forecast's medians, as the balancer sees it.

    `network_bytes` is the capacity of nodes without a setting in the image. The fullness of a node is unknown if one
    of its partitions will have far more traffic than any node had.
    """
    from sprawl.intelligence.balancer.survey import NodeFacts, survey  # with NumPy, as an outlook

    def facts(broker: BrokerImage) -> NodeFacts:
        return NodeFacts(True, str(broker.id), 1, setting_of(image, broker.id, CAPACITY, network_bytes), str(broker.id))

    present = survey(image, outlook, {}, facts)
    full, network = _peaks(present, Goal.CPU), _peaks(present, Goal.NETWORK)
    if outlook.costs is not None:
        _, rows = (outlook.expected[Goal.CPU].median >= outlook.costs.factor * outlook.costs.reach).nonzero()
        capped = (image.partition(*outlook.partitions[row]) for row in rows.tolist())
        beyond = {node for partition in capped if partition is not None for node in partition.replicas}
        full = {node: peak for node, peak in full.items() if node not in beyond}
    return {node: NodePeak(full.get(node), network.get(node)) for node in present.nodes}


def _peaks(present: ClusterSurvey, goal: Goal) -> dict[int, float]:
    resource = present.resources.get(goal)
    if resource is None:
        return {}
    horizons = [
        replace(present, resources={goal: replace(resource, load=load)}).used(goal)
        for load in (resource.load, *resource.expected.median)
    ]
    return {node: round(max(used[node] for used in horizons), 2) for node in horizons[0]}
