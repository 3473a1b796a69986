"""Alerts are shown with the worst first, and silenced by a key."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

import pytest

from sprawl.admin.operations.errors import ClusterRefusedError
from sprawl.admin.tui.listing import Tone
from sprawl.admin.tui.view import ClusterAccess
from sprawl.admin.tui.views.alerts import AlertsView
from sprawl.base.contract.alerts import Alert
from sprawl_protocol.messages import DescribeClusterBroker, DescribeClusterResponse
from tests.node.alerts.staged import alert_of

ALERT = alert_of("SprawlDiskFull")


def access(alerts: list[Alert] | None, *, silent: tuple[int, ...] = (), fenced=()) -> ClusterAccess:
    async def firing() -> Any:
        return alerts

    async def ask(*_):
        brokers = [DescribeClusterBroker(broker_id=node, is_fenced=node in fenced) for node in (1, 2, 3)]
        return DescribeClusterResponse(brokers=brokers)

    async def without_answer(_: list[int]) -> list[int]:
        return list(silent)

    session = SimpleNamespace(alerts=firing, ask=ask, silent=without_answer)
    return cast("ClusterAccess", SimpleNamespace(session=session))


async def test_a_broker_whose_alerts_are_missing_is_named() -> None:
    found = await AlertsView().look(access([], silent=(2,)))
    assert [note.text for note in found.notes] == ["without the alerts of broker 2, which does not answer"]
    (note,) = (await AlertsView().look(access([], silent=(2,), fenced=(3,)))).notes
    assert note.text == "without the alerts of broker 2, which does not answer, and of broker 3, which is fenced"
    assert (await AlertsView().look(access([]))).notes == ()


async def test_an_alert_can_be_silenced() -> None:
    view = AlertsView()
    found = await view.look(access([ALERT, alert_of(ALERT.kind, silenced_until=1)]))
    assert [row.tone for row in found.rows] == [Tone.BAD, Tone.FAINT]
    (silence,) = view.changes()
    plan = await silence.plan(access([]), found.rows[0], "60")
    assert plan.command == "alert silence SprawlDiskFull --subject node --minutes 60"
    with pytest.raises(ValueError, match="minutes"):
        await silence.plan(access([]), found.rows[0], "an hour")


async def test_a_cluster_without_http_says_how_to_get_alerts() -> None:
    with pytest.raises(ClusterRefusedError, match="start them with --http"):
        await AlertsView().look(access(None))
