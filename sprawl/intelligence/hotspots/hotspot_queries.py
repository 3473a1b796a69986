"""Handles hotspot queries on the active controller, by joining the forecast with the balancer's assessment."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from operator import is_not
from typing import TYPE_CHECKING, Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.contract.balancer import RowLimit
from sprawl.base.contract.calls import NoQuery
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.hotspots import (
    MAX_HOTSPOTS,
    ClusterHotspots,
    CourseOfPartition,
    EndedWarning,
    Hotspot,
    LoadMeasure,
)
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.late_imports import import_in_thread
from sprawl.base.security.access import CLUSTER, Authorizer, Operation, Requester, check_access
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.intelligence.balancer.orders import Orders
from sprawl.intelligence.hotspots import hotspot_texts as texts
from sprawl.intelligence.load_monitor import LoadMonitor

if TYPE_CHECKING:
    from sprawl.intelligence.balancer.projection import Outlook
    from sprawl.intelligence.forecast.messages import Expectation, HotspotFindings

_HEAT_ROWS: Final = 12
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
        self._ranking: tuple[tuple[object, ...], list[Hotspot]] | None = None
        """The last result of `ranked`, behind its arguments."""

    async def hotspots(self, requester: Requester, _: NoQuery) -> ClusterHotspots:
        """Raises `ApiError`, `ClientError`."""
        check_access(self._authorizer, requester, Operation.DESCRIBE, CLUSTER)
        monitor = self._monitor
        if monitor is None:
            return ClusterHotspots(texts.DISABLED)
        expected = monitor.latest()
        ranking = await self._ranked(monitor.outlook(), expected)
        problem = "" if monitor.forecasting is None else monitor.forecasting.problem
        answer = ClusterHotspots(
            texts.no_forecast(monitor.traffic.busy_minutes, problem),
            hotspots=await self._described(requester, ranking[:MAX_HOTSPOTS]) if ranking else [],
            note=self._config().sprawl_forecast_note,
            unlisted=len(ranking[MAX_HOTSPOTS:]),
        )
        if expected is not None and expected.findings is not None:
            answer.at = expected.at_ms
            _add_findings(answer, expected.findings, self._image())
        if answer.hotspots:
            answer.summary = answer.hotspots[0].text + ("" if answer.at else f"; {answer.summary}")
        return answer

    async def _ranked(self, outlook: Outlook | None, expected: Expectation | None) -> list[Hotspot]:
        if outlook is None and expected is None:
            return []
        facts = outlook, expected, self._image()
        if self._ranking is None or any(map(is_not, facts, self._ranking[0])):
            await import_in_thread(self._runtime.in_thread, "sprawl.intelligence.hotspots.hotspot_ranking")
            from sprawl.intelligence.hotspots.hotspot_ranking import ranked  # with NumPy, as an outlook

            network_bytes = self._config().sprawl_capacity_network_bytes
            self._ranking = facts, await self._runtime.in_thread(lambda: ranked(*facts, network_bytes))
        return self._ranking[1]

    async def _described(self, requester: Requester, hotspots: Sequence[Hotspot]) -> list[Hotspot]:
        now_ms, is_alone = self._runtime.clock.wall_ms(), len(self._image().brokers) == 1
        balancer = None if is_alone else await self._orders.state(requester, NoQuery())
        made = [] if is_alone else await self._orders.history(requester, _MOVES)
        described = []
        for hotspot in hotspots:
            proposal = texts.proposal(hotspot.name, hotspot.leader, hotspot.leader_peak, balancer, made, now_ms)
            text = f"{texts.hotspot_line(hotspot, now_ms)}; {proposal}"
            described.append(with_fields(hotspot, proposal=proposal, text=text))
        return described


def _add_findings(answer: ClusterHotspots, findings: HotspotFindings, image: MetadataImage) -> None:
    """Leaves out deleted and internal topics."""
    topics = image.topics_by_id
    courses = [
        CourseOfPartition(topic.name, recorded.key[1], recorded.course)
        for recorded in findings.courses
        if recorded.course.measure is LoadMeasure.BYTES
        and (topic := topics.get(recorded.key[0]))
        and not topic.internal
    ]
    places = {hotspot.name: place for place, hotspot in enumerate(answer.hotspots)}
    answer.busiest = courses[0] if courses else None
    answer.summary = texts.calm((answer.busiest or findings.courses[0]).course.source)
    answer.record = findings.record
    answer.heat = sorted(courses, key=lambda row: places.get(row.name, MAX_HOTSPOTS))[:_HEAT_ROWS]
    answer.ended = [
        EndedWarning(topic.name, partition, due, "passed" if due < ended_ms else "withdrawn")
        for (topic_id, partition), due, ended_ms in findings.ended
        if (topic := topics.get(topic_id)) and not topic.internal
    ]
