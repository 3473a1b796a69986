"""Shows recent traffic and lag over HTTP, for charts. All nodes are asked, because each knows its own part."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from sprawl.api.declarations import ApiCall, HttpRoutes, Parameter, route
from sprawl.api.shapes import array, integer, nullable, number, obj, text
from sprawl.handlers.local_queries import LAG_HISTORY, LAGS, TRAFFIC

POINTS: Final = 60
_DELAY_MS: Final = 10_000
"""Nodes take samples this often."""
TRAFFIC_POINT = obj(
    {
        "time": integer("End of the step, in milliseconds since 1970."),
        "bytes_in": nullable("number", "Bytes from producers per second; null: unknown."),
        "bytes_out": nullable("number", "Bytes to consumers per second; null: unknown."),
        "records_in": nullable("number", "Records from producers per second; null: unknown."),
    }
)
CLUSTER_TRAFFIC = obj(
    {
        "points": array(TRAFFIC_POINT),
        "missing": array(integer(), "Active nodes that did not answer: their traffic is not in it."),
    }
)
GROUP_LAG = obj(
    {
        "group": text(),
        "records": integer("Records that the group has not read, over all partitions whose lag is known."),
        "seconds": nullable("number", "Age of the oldest of them; null: the group has not begun, so it is unknown."),
        "unknown_partitions": integer("Partitions that are not in it, because their leaders did not answer."),
    }
)
LAG_POINT = obj(
    {"time": integer("Milliseconds since 1970."), "records": integer(), "seconds": number()},
)
_MINUTES: Final = Parameter("minutes", integer(minimum=5, maximum=1440), "Time that the points cover.", 60)
_TOPIC: Final = Parameter("topic", text(maxLength=249), "Only traffic of this topic. Default: all traffic.", "")


class HistoryRoutes(HttpRoutes):
    @route("GET", "/v1/traffic", CLUSTER_TRAFFIC, query=(_TOPIC, _MINUTES))
    async def describe_traffic(self, call: ApiCall) -> dict[str, Any]:
        """Recent traffic of clients, in steps of equal length."""
        step = call.query["minutes"] * 60_000 // POINTS
        end = (self._cluster.runtime.clock.wall_ms() - _DELAY_MS) // _DELAY_MS * _DELAY_MS
        times = [end - step * ago for ago in range(POINTS, -1, -1)]
        wanted = call.query["topic"] or None
        answers, missing = await self._cluster.every_node(call.caller, TRAFFIC, topic=wanted, times=times)
        points = []
        for step_number, time in enumerate(times[1:]):
            known = [answer[step_number] for answer in answers if answer[step_number] is not None]
            bytes_in, bytes_out, records_in = _sums(known)
            points.append({"time": time, "bytes_in": bytes_in, "bytes_out": bytes_out, "records_in": records_in})
        return {"points": points, "missing": missing}

    @route("GET", "/v1/lags", array(GROUP_LAG))
    async def list_lags(self, call: ApiCall) -> list[dict[str, Any]]:
        """Latest measured lag of all groups."""
        answers, silent = await self._cluster.every_node(call.caller, LAGS, with_unknown=True)
        call.silent.update(silent)
        lags = {group: measured for answer in answers for group, *measured in answer}
        return [
            {
                "group": group,
                "records": records,
                "seconds": None if seconds is None else round(seconds, 3),
                "unknown_partitions": sum(unknown),  # an older node does not tell
            }
            for group, (records, seconds, *unknown) in sorted(lags.items())
        ]

    @route("GET", "/v1/groups/{group}/lag/history", array(LAG_POINT))
    async def list_past_lags(self, call: ApiCall) -> list[dict[str, Any]]:
        """Lag of a group over time, since its coordinator took over. Empty for a group without offsets."""
        history = await self._cluster.coordinator(call.caller, call.path["group"], LAG_HISTORY)
        return [{"time": int(at), "records": records, "seconds": round(seconds, 3)} for at, records, seconds in history]


def _sums(known: Sequence[Sequence[float]]) -> Sequence[float | None]:
    return [round(sum(column) * 1000, 1) for column in zip(*known, strict=True)] if known else (None, None, None)
