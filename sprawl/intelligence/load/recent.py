"""Polls all brokers for their load in the last few seconds, to detect overload before the next minute's report."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from typing import TYPE_CHECKING

from sprawl.base.contract.balancer import RECENT_LOAD
from sprawl.base.contract.calls import NoQuery
from sprawl.base.runtime import Runtime
from sprawl.base.security.access import CLUSTER, Authorizer, Operation, Requester, check_access
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.intelligence.load.report import LoadReport, parse
from sprawl.intelligence.load_monitor import LoadMonitor

if TYPE_CHECKING:
    from sprawl.intelligence.balancer.projection import Outlook

log = logging.getLogger(__name__)


class RecentLoad:
    def __init__(
        self, load_monitor: LoadMonitor | None, calls: NodeCalls, authorizer: Authorizer, runtime: Runtime
    ) -> None:
        self._runtime = runtime
        self._load_monitor = load_monitor
        self._calls = calls
        self._authorizer = authorizer

    async def report(self, requester: Requester, _: NoQuery) -> bytes | None:
        """Returns this broker's recent load report. Raises `ApiError`."""
        check_access(self._authorizer, requester, Operation.CLUSTER_ACTION, CLUSTER)
        return None if self._load_monitor is None else await self._load_monitor.recent_report()

    async def outlook(self) -> Outlook | None:
        """Polls all brokers for their traffic of the last 20 seconds, and returns current and predicted partition
        loads.

        For brokers that do not respond, it uses the latest per-minute report. Raises
        `ApiError`.
        """
        if self._load_monitor is None:
            return None
        answers = await self._calls.ask(RECENT_LOAD, NoQuery())
        reports = await self._runtime.in_thread(lambda: _valid_reports(answers.by_node))
        return await self._load_monitor.outlook_with(reports)


def _valid_reports(encoded: Mapping[int, bytes | None]) -> list[LoadReport]:
    reports = []
    for node, report in encoded.items():
        try:
            reports += [] if report is None else [parse(report)]
        except ValueError as problem:
            log.warning("recent load of broker %d skipped: %s", node, problem)
    return reports
