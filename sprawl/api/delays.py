"""Tells over HTTP when the records of a delay topic are due, and has them delivered at once."""

from __future__ import annotations

from asyncio.tasks import sleep
from collections import Counter
from typing import Any, Final

from sprawl.api.declarations import ApiCall, HttpRoutes, Parameter, route
from sprawl.api.problems import Problem
from sprawl.api.shapes import array, integer, nullable, obj, text
from sprawl.config.delays import DELIVER_TO, DUE, target_of
from sprawl.quorum.image import ConfigKind

_SECONDS: Final = 9.0
"""Three such waits fit into the time that commands give a request."""
_PAUSE: Final = 0.25
_HOURS: Final = Parameter("limit", integer(minimum=1, maximum=1000), "Number of hours that have records.", 100)
DUE_RECORDS = obj(
    {
        "target": text("Topic that gets the records."),
        "records": integer("Records that wait, without those of the partitions in `problems` that are not counted."),
        "hours": array(
            obj({"from": integer("Start of the hour: milliseconds since 1970."), "records": integer()}),
            "The first hours in which records are due.",
        ),
        "later": integer("Records that are due after these hours."),
        "late_seconds": nullable("number", "Longest wait of a record that is due; null: unknown."),
        "problems": array(
            obj({"partition": integer(), "problem": text()}), "Partitions that are not counted, or keep due records."
        ),
    }
)


class DelayRoutes(HttpRoutes):
    @route("GET", "/v1/topics/{topic}/due", DUE_RECORDS, query=(_HOURS,), problems=(404, 409))
    async def describe_due(self, call: ApiCall) -> dict[str, Any]:
        """Waiting records of a delay topic, by the hour in which they are due."""
        return await self._due(call, call.query["limit"], now=False)

    @route("POST", "/v1/topics/{topic}/due", DUE_RECORDS, problems=(404, 409))
    async def deliver_now(self, call: ApiCall) -> dict[str, Any]:
        """Deliver all waiting records of a delay topic at once. Returns what was waiting."""
        return await self._due(call, _HOURS.default, now=True)

    async def _due(self, call: ApiCall, most: int, *, now: bool) -> dict[str, Any]:
        name, cluster = call.path["topic"], self._cluster
        count = len(cluster.visible.one(call.caller, name).topic.partitions)
        target = target_of(cluster.services.image().config(ConfigKind.TOPIC, name))
        if not target:
            raise Problem(409, f"{name} is no delay topic: it has no setting {DELIVER_TO}")
        until = cluster.runtime.clock.monotonic() + _SECONDS
        while True:  # a new topic or a new leader needs a moment
            partitions, silent = await self._ask(call, most, now=False)
            counted = sum(row["records"] is not None for row in partitions.values())
            if counted == count or silent or cluster.runtime.clock.monotonic() >= until:
                break
            await sleep(_PAUSE)
        if now:
            partitions, silent = await self._ask(call, most, now=True)
        call.silent.update(silent)
        return {"target": target, **summed(partitions, count, most)}

    async def _ask(self, call: ApiCall, most: int, *, now: bool) -> tuple[dict[int, dict[str, Any]], list[int]]:
        """Returns what the leaders tell, by partition, and the nodes that did not answer. Raises `ApiError`."""
        fields = {"topic": call.path["topic"], "most": most, "now": now}
        answers, silent = await self._cluster.every_node(call.caller, DUE, timeout=_SECONDS, **fields)
        return {row["id"]: row for some in answers for row in some}, silent


def summed(partitions: dict[int, dict[str, Any]], count: int, most: int) -> dict[str, Any]:
    """Joins what leaders have told about partitions. The topic has `count` of them."""
    hours = Counter[int]()
    problems = []
    counted = [row for row in partitions.values() if row["records"] is not None]
    for row in counted:
        hours.update(dict(row["hours"]))
    for index in range(count):
        row = partitions.get(index, {"problem": "its leader does not answer", "records": None})
        if row["records"] is None:
            problems.append({"partition": index, "problem": f"not counted: {row['problem'] or 'still being read'}"})
        elif problem := row["problem"] or row.get("refused"):  # older nodes postpone no records
            problems.append({"partition": index, "problem": problem})
    first = sorted(hours.items())[:most]
    records = sum(row["records"] for row in counted)
    late = [row["late_seconds"] for row in partitions.values() if row["late_seconds"] is not None]
    return {
        "records": records,
        "hours": [{"from": hour, "records": number} for hour, number in first],
        "later": records - sum(number for _, number in first),
        "late_seconds": max(late) if len(late) == count or any(late) else None,
        "problems": problems,
    }
