"""Handles hotspot queries on the active controller, by joining the forecast with the brokers' current load."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from operator import is_not
from typing import TYPE_CHECKING, Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.contract.balancer import RowLimit
from sprawl.base.contract.calls import NoQuery
from sprawl.base.contract.diagnosis import brokers_named
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.hotspots import (
    MAX_HOTSPOTS,
    BusyBroker,
    ClusterHotspots,
    CourseOfPartition,
    EndedWarning,
    Hotspot,
    LoadMeasure,
)
from sprawl.base.contract.loads import LOAD, NodeLoad
from sprawl.base.reporting.load_causes import load_diagnosis, load_summary
from sprawl.base.reporting.node_load import RELIEVED
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.late_imports import import_in_thread
from sprawl.base.security.access import CLUSTER, Authorizer, Operation, Requester, check_access
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.intelligence.balancer.orders import BalancerRequests
from sprawl.intelligence.hotspots import hotspot_texts as texts
from sprawl.intelligence.hotspots.hotspot_loads import with_loads
from sprawl.intelligence.load_monitor import LoadMonitor

if TYPE_CHECKING:
    from sprawl.intelligence.balancer.projection import Outlook
    from sprawl.intelligence.forecast.messages import HotspotFindings, TrafficForecast

_HEAT_ROWS: Final = 12
_RECENT_MOVES: Final = RowLimit(20)


class HotspotQueries:
    def __init__(
        self,
        monitor: LoadMonitor | None,
        balancer: BalancerRequests,
        calls: NodeCalls,
        image: Callable[[], MetadataImage],
        config: Callable[[], BrokerConfig],
        runtime: Runtime,
        authorizer: Authorizer,
    ) -> None:
        self._monitor = monitor
        self._balancer = balancer
        self._calls = calls
        self._image = image
        self._config = config
        self._runtime = runtime
        self._authorizer = authorizer
        self._ranking: tuple[tuple[object, ...], list[Hotspot]] | None = None
        """The last result of `ranked`, with its arguments."""

    async def hotspots(self, requester: Requester, _: NoQuery) -> ClusterHotspots:
        """Returns the cluster's ranked hotspots and busy brokers. Raises `ApiError`, `ClientError`."""
        check_access(self._authorizer, requester, Operation.DESCRIBE, CLUSTER)
        monitor, loads = self._monitor, await self._calls.ask(LOAD, NoQuery())
        outlook, forecast = (None, None) if monitor is None else (monitor.outlook(), monitor.latest())
        findings = None if forecast is None else forecast.findings
        courses = {} if findings is None else {(row.key, row.course.measure): row.course for row in findings.courses}
        known = {node: load for node, load in loads.by_node.items() if load is not None}
        ranking = await self._ranked(outlook, forecast)
        ranking = with_loads(ranking, known, self._image(), courses, self._runtime.clock.wall_ms())
        response = ClusterHotspots(
            texts.DISABLED,
            hotspots=await self._described(requester, ranking[:MAX_HOTSPOTS]) if ranking else [],
            note=self._config().sprawl_forecast_note,
            unlisted=len(ranking[MAX_HOTSPOTS:]),
            brokers=_busy_brokers(known),
            silent_brokers=loads.silent,
        )
        if forecast is not None and findings is not None:
            response.at = forecast.at_ms
            _add_findings(response, findings, self._image())
        elif monitor is not None:
            problem = "" if monitor.forecasting is None else monitor.forecasting.problem
            response.summary = texts.no_forecast(monitor.traffic.busy_minutes, problem)
        is_measured = all(load is not None and load.full is not None for load in loads.by_node.values())
        response.summary = _summary(response, is_measured=is_measured)
        return response

    async def _ranked(self, outlook: Outlook | None, forecast: TrafficForecast | None) -> list[Hotspot]:
        if outlook is None and forecast is None:
            return []
        inputs = outlook, forecast, self._image()
        if self._ranking is None or any(map(is_not, inputs, self._ranking[0], strict=False)):
            await import_in_thread(self._runtime.in_thread, "sprawl.intelligence.hotspots.hotspot_ranking")
            from sprawl.intelligence.hotspots.hotspot_ranking import ranked  # imports NumPy

            network_bytes = self._config().sprawl_capacity_network_bytes
            self._ranking = inputs, await self._runtime.in_thread(lambda: ranked(*inputs, network_bytes))
        return self._ranking[1]

    async def _described(self, requester: Requester, hotspots: Sequence[Hotspot]) -> list[Hotspot]:
        now_ms, is_single_broker = self._runtime.clock.wall_ms(), len(self._image().brokers) == 1
        balancer = None if is_single_broker else await self._balancer.state(requester, NoQuery())
        past_moves = [] if is_single_broker else await self._balancer.history(requester, _RECENT_MOVES)
        described = []
        for hotspot in hotspots:
            proposal = texts.proposal(hotspot, balancer, past_moves, now_ms)
            text = f"{texts.hotspot_line(hotspot, now_ms)}; {proposal}"
            described.append(with_fields(hotspot, proposal=proposal, text=text))
        return described


def _busy_brokers(loads: Mapping[int, NodeLoad]) -> list[BusyBroker]:
    busy = (
        BusyBroker(node, load.full, load_summary(node, load), load.attribution, load_diagnosis(node, load))
        for node, load in loads.items()
        if load.full is not None and load.full >= RELIEVED
    )
    return sorted(busy, key=lambda broker: -broker.load)


def _summary(response: ClusterHotspots, *, is_measured: bool) -> str:
    """Returns the summary line. It reports that no hotspot is predicted only if no broker is busy or unresponsive."""
    parts = [hotspot.text for hotspot in response.hotspots[:1]]
    if response.brokers and not (response.hotspots and response.hotspots[0].fills_leader):
        parts.append(response.brokers[0].diagnosis.cause)
    if response.silent_brokers:
        parts.append(f"hotspots may be missing, because {brokers_named(response.silent_brokers)} did not respond")
    if not parts and response.at is None and is_measured:
        parts.append("all online brokers have spare capacity")
    if not parts or response.at is None:
        parts.append(response.summary)
    return "; ".join(parts)


def _add_findings(response: ClusterHotspots, findings: HotspotFindings, image: MetadataImage) -> None:
    """Adds the forecaster's findings, except for deleted and internal topics."""
    topics = image.topics_by_id
    courses = [
        CourseOfPartition(topic.name, tracked.key[1], tracked.course)
        for tracked in findings.courses
        if tracked.course.measure is LoadMeasure.BYTES and (topic := topics.get(tracked.key[0])) and not topic.internal
    ]
    ranks = {hotspot.name: rank for rank, hotspot in enumerate(response.hotspots)}
    response.busiest = courses[0] if courses else None
    response.summary = texts.none_predicted((response.busiest or findings.courses[0]).course.source)
    response.record = findings.record
    response.heat = sorted(courses, key=lambda row: ranks.get(row.name, MAX_HOTSPOTS))[:_HEAT_ROWS]
    response.ended = [
        EndedWarning(topic.name, partition, due, "passed" if due < ended_ms else "withdrawn")
        for (topic_id, partition), due, ended_ms in findings.ended
        if (topic := topics.get(topic_id)) and not topic.internal
    ]
