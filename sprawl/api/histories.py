"""Shows recent traffic and lag over HTTP, for charts. All nodes are asked, because each knows its own part."""

from __future__ import annotations

from typing import Annotated, Final

from sprawl.api.declarations import ApiCall, HttpRoutes, route
from sprawl.contract.calls import NoQuery
from sprawl.contract.fields import Spec
from sprawl.contract.groups import LAG_HISTORY, LAGS, LagPoint, OneGroup, TotalLag
from sprawl.contract.loads import TRAFFIC, ClusterTraffic, TrafficPoint, TrafficQuery

POINTS: Final = 60
_DELAY_MS: Final = 10_000
"""Nodes take samples this often."""


class HistoryRoutes(HttpRoutes):
    @route("GET", "/v1/traffic")
    async def describe_traffic(
        self,
        call: ApiCall,
        topic: Annotated[str, "Only traffic of this topic. Default: all traffic.", Spec(maximum=249)] = "",
        minutes: Annotated[int, "Time that the points cover.", Spec(5, 1440)] = 60,
    ) -> ClusterTraffic:
        """Recent traffic of clients, in steps of equal length."""
        step = minutes * 60_000 // POINTS
        end = (self._cluster.runtime.clock.wall_ms() - _DELAY_MS) // _DELAY_MS * _DELAY_MS
        times = [end - step * ago for ago in range(POINTS, -1, -1)]
        answers = await self._cluster.calls.ask(TRAFFIC, TrafficQuery(topic or None, times), call.caller)
        points = []
        for number, time in enumerate(times[1:]):
            known = [rates for answer in answers.by_node.values() if (rates := answer[number]) is not None]
            points.append(TrafficPoint(time, *(round(sum(column) * 1000, 1) for column in zip(*known, strict=True))))
        return ClusterTraffic(points, sorted(self._cluster.services.image().brokers.keys() - answers.by_node.keys()))

    @route("GET", "/v1/lags")
    async def list_lags(self, call: ApiCall) -> list[TotalLag]:
        """Latest measured lag of all groups."""
        answers = await self._cluster.calls.ask(LAGS, NoQuery(), call.caller)
        call.silent.update(answers.silent)
        lags = {lag.group: lag for lag in answers.rows()}
        return [
            TotalLag(group, lag.records, None if lag.seconds is None else round(lag.seconds, 3), lag.unknown_partitions)
            for group, lag in sorted(lags.items())
        ]

    @route("GET", "/v1/groups/{group}/lag/history")
    async def list_past_lags(self, call: ApiCall, group: str) -> list[LagPoint]:
        """Lag of a group over time, since its coordinator took over. Empty for a group without offsets."""
        history = await self._cluster.ask_coordinator(LAG_HISTORY, OneGroup(group), call.caller)
        return [LagPoint(int(time), records, round(seconds, 3)) for time, records, seconds in history]
