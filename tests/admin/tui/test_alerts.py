"""Alerts are shown with the worst first, and silenced by a key."""

from __future__ import annotations

from unittest.mock import AsyncMock

import pytest

from sprawl.admin.tui.cells import Tone
from sprawl.admin.tui.view import ClusterAccess
from sprawl.admin.tui.views.alerts import AlertsView
from sprawl.base.contract.alerts import Alert
from sprawl.base.contract.fields import with_fields
from sprawl.operations.errors import ClusterRefusedError
from sprawl_protocol.messages import DescribeClusterBroker, DescribeClusterResponse
from tests.node.alerts.staged import alert_of

ALERT = alert_of("SprawlDiskFull")


def access(alerts: list[Alert] | None, *, silent: tuple[int, ...] = (), fenced=()) -> ClusterAccess:
    brokers = [DescribeClusterBroker(broker_id=node, is_fenced=node in fenced) for node in (1, 2, 3)]
    session = AsyncMock()
    session.alerts.return_value, session.silent.return_value = alerts, list(silent)
    session.ask.return_value = DescribeClusterResponse(brokers=brokers)
    return ClusterAccess(session)


async def test_brokers_whose_alerts_are_missing_are_named() -> None:
    (note,) = (await AlertsView().fetch(access([], silent=(2,), fenced=(3,)))).notes
    assert "no alerts from brokers 2, 3" in note.text
    assert (await AlertsView().fetch(access([]))).notes == ()
    assert (await AlertsView().fetch(access([], silent=(2,)))).summary.text == "? alerts incomplete"
    assert (await AlertsView().fetch(access([ALERT], fenced=(3,)))).summary.text.endswith("≥ 1 critical")


async def test_identical_alerts_from_several_brokers_share_a_row() -> None:
    (row,) = (
        await AlertsView().fetch(access([with_fields(ALERT, node=node, brokers=(node,)) for node in (1, 3)]))
    ).rows
    assert "1,3" in row.cells


async def test_an_alert_can_be_silenced() -> None:
    view = AlertsView()
    found = await view.fetch(access([ALERT, alert_of(ALERT.kind, silenced_until=1)]))
    assert [row.tone for row in found.rows] == [Tone.PLAIN, Tone.FAINT]
    (silence,) = view.changes()
    plan = await silence.plan(access([]), found.rows[0], "60")
    assert plan.command == "alert silence SprawlDiskFull --subject node --minutes 60"
    with pytest.raises(ValueError, match="minutes"):
        await silence.plan(access([]), found.rows[0], "an hour")


async def test_a_cluster_without_http_says_how_to_get_alerts() -> None:
    with pytest.raises(ClusterRefusedError, match="start the brokers with --http"):
        await AlertsView().fetch(access(None))
