"""HTTP routes that report when the records of a delay topic are due, and deliver them immediately."""

from __future__ import annotations

from asyncio.tasks import sleep
from collections import Counter
from collections.abc import Mapping
from typing import Annotated, Final

from sprawl.base.config.delays import DELIVER_TO
from sprawl.base.contract.deliveries import DUE, DueHour, DuePartition, DueProblem, DueQuery, DueRecords
from sprawl.base.contract.fields import Spec
from sprawl.base.contract.plans import ActionPlan
from sprawl.broker.quotas.long_requests import WorkKind
from sprawl.cluster.metadata.own_settings import topic_settings
from sprawl.operations.http.declarations import ApiCall, HttpRoutes, LongRunning, route
from sprawl.operations.http.problems import Problem
from sprawl.operations.plans.topics import delivery_plan

_CALL_TIMEOUT_SECONDS: Final = 9.0
"""Three of these timeouts must fit into the request timeout of commands."""
_POLL_SECONDS: Final = 0.25
_HOURS: Final = 100


class DelayRoutes(HttpRoutes):
    @route("GET", "/v1/topics/{topic}/due", problems=(404, 409), long=LongRunning(WorkKind.REPORT))
    async def describe_due(
        self,
        call: ApiCall,
        topic: str,
        limit: Annotated[
            int, "Number of hours to list, counting only hours in which records are due.", Spec(1, 1000)
        ] = _HOURS,
    ) -> DueRecords:
        """Waiting records of a delay topic, by the hour in which they are due."""
        return await self._due(call, topic, limit, now=False)

    @route("GET", "/v1/topics/{topic}/delivery-plan", problems=(404, 409), long=LongRunning(WorkKind.REPORT))
    async def plan_delivery(self, call: ApiCall, topic: str) -> ActionPlan:
        """What delivering all waiting records immediately would do."""
        return delivery_plan(await self.describe_due(call, topic))

    @route("POST", "/v1/topics/{topic}/due", problems=(404, 409))
    async def deliver_now(self, call: ApiCall, topic: str) -> DueRecords:
        """Deliver all waiting records of a delay topic immediately. Returns what was pending."""
        return await self._due(call, topic, _HOURS, now=True)

    async def _due(self, call: ApiCall, topic: str, maximum: int, *, now: bool) -> DueRecords:
        cluster = self._cluster
        count = len(cluster.visible.one(call.caller, topic).topic.partitions)
        target = topic_settings(cluster.services.image(), topic).delivers_to
        if not target:
            raise Problem(409, f"{topic} is not a delay topic: it has no setting {DELIVER_TO}")
        until = cluster.runtime.clock.monotonic() + _CALL_TIMEOUT_SECONDS
        while True:  # a new topic or a new leader needs a moment
            answers = await cluster.calls.ask(DUE, DueQuery(topic, maximum, now=False), call.caller)
            counted = {partition.id for partition in answers.rows() if partition.records is not None}
            if len(counted) == count or answers.silent or cluster.runtime.clock.monotonic() >= until:
                break
            await sleep(_POLL_SECONDS)
        if now:
            answers = await cluster.calls.ask(DUE, DueQuery(topic, maximum, now=True), call.caller)
        call.silent.update(answers.silent)
        return combine_responses(target, {partition.id: partition for partition in answers.rows()}, count, maximum)


def combine_responses(target: str, partitions: Mapping[int, DuePartition], count: int, maximum: int) -> DueRecords:
    """Combines the leaders' responses. The topic has `count` partitions."""
    hours = Counter[int]()
    records = 0
    problems = []
    for index in range(count):
        partition = partitions.get(index)
        if partition is None:
            problems.append(DueProblem(index, "not counted: its leader does not respond"))
        elif partition.records is None:
            problems.append(DueProblem(index, f"not counted: {partition.problem or 'still being read'}"))
        else:
            records += partition.records
            hours.update(dict(partition.hours))
            if problem := partition.problem or partition.refused:
                problems.append(DueProblem(index, problem))
    first = [DueHour(start, number) for start, number in sorted(hours.items())[:maximum]]
    late = [partition.late_seconds for partition in partitions.values() if partition.late_seconds is not None]
    latest = max(late) if len(late) == count or any(late) else None
    return DueRecords(target, records, first, records - sum(hour.records for hour in first), latest, problems)
