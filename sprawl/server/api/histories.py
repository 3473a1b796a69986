"""Serves recent traffic and lag for charts. It queries all brokers, because each has only its own share."""

from __future__ import annotations

from typing import Annotated, Final

from sprawl.base.contract.calls import NoQuery
from sprawl.base.contract.fields import Spec
from sprawl.base.contract.groups import LAG_HISTORY, LAGS, LagPoint, OneGroup, TotalLag
from sprawl.base.contract.loads import ClusterTraffic, TrafficPoint, TrafficQuery
from sprawl.operations.http.declarations import ApiCall, HttpRoutes, route

POINTS: Final = 60


class HistoryRoutes(HttpRoutes):
    @route("GET", "/v1/traffic")
    async def describe_traffic(
        self,
        call: ApiCall,
        topic: Annotated[str, "Only traffic of this topic. Default: all traffic.", Spec(maximum=249)] = "",
        minutes: Annotated[int, "Time range of the history.", Spec(5, 1440)] = 60,
    ) -> ClusterTraffic:
        """Recent traffic of clients, in steps of equal length."""
        step = minutes * 60_000 // POINTS
        sums = self._cluster.services.monitoring.traffic_sums
        end = sums.sampled_until()
        times = [end - step * ago for ago in range(POINTS, -1, -1)]
        steps, missing = await sums.rates(TrafficQuery(topic or None, times), call.caller)
        if topic:
            sums.mark_shown(topic)
        points = [
            TrafficPoint(time, *(round(rate * 1000, 1) for rate in rates or ()))
            for time, rates in zip(times[1:], steps, strict=True)
        ]
        return ClusterTraffic(points, missing)

    @route("GET", "/v1/lags")
    async def list_lags(self, call: ApiCall) -> list[TotalLag]:
        """Latest measured lag of all monitored groups. A broker with very many one-off groups omits most of them."""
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
