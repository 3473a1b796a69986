"""Alerts told to a receiver over HTTP."""

from __future__ import annotations

import asyncio
import base64
import json
from typing import Any

import pytest

from sprawl.base.reporting import webhook
from sprawl.base.reporting.alerts import AlertState
from sprawl.base.reporting.http import HttpPage, HttpRequest
from sprawl.base.reporting.status_server import StatusServer
from sprawl.base.reporting.webhook import Webhook
from sprawl.base.runtime.real import RealRuntime
from tests.node.alerts.staged import alert_of

ALERT = alert_of("SprawlDiskFilling", text="disk full in 1.5 days")


class Receiver:
    """Answers with the statuses given, then with 200."""

    def __init__(self, *statuses: int) -> None:
        self.statuses = list(statuses)
        self.got: list[HttpRequest] = []
        self.news = asyncio.Event()

    def serves(self, path: str) -> bool:
        return True

    async def answer(self, request: HttpRequest) -> HttpPage:
        self.got.append(request)
        self.news.set()
        return HttpPage(self.statuses.pop(0) if self.statuses else 200, "text/plain", b"")


async def told(receiver: Receiver, count: int) -> list[dict[str, Any]]:
    runtime = RealRuntime()
    server = StatusServer(runtime, {}, receiver)
    port = await server.start("127.0.0.1", 0)
    hook = Webhook(f"http://ann:p%40ss@127.0.0.1:{port}/alerts?key=1", "rack-1/1", runtime)
    running = asyncio.create_task(hook.run())
    try:
        hook.notify([AlertState(ALERT, 90.0, firing=True)], 100.0, 1_700_000_000_000)
        hook.notify([], 110.0, 1_700_000_010_000)
        hook.notify([AlertState(ALERT, 90.0, firing=False)], 120.0, 1_700_000_020_000)
        async with asyncio.timeout(60):
            while len(receiver.got) < count:
                receiver.news.clear()
                await receiver.news.wait()
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
        await server.stop()
    return [json.loads(each.body) for each in receiver.got]


async def test_webhook_sends_firing_and_resolved_alerts_in_alertmanager_format() -> None:
    receiver = Receiver()
    fired, over = await told(receiver, 2)
    assert (receiver.got[0].method, receiver.got[0].path, receiver.got[0].query) == ("POST", "/alerts", "key=1")
    assert receiver.got[0].headers["authorization"] == f"Basic {base64.b64encode(b'ann:p@ss').decode()}"
    assert receiver.got[0].headers["user-agent"].startswith("sprawl/"), "firewalls refuse requests without one"
    assert fired["status"] == "firing"
    assert fired["groupKey"] == over["groupKey"]
    assert fired["commonLabels"] == {
        "alertname": "SprawlDiskFilling",
        "severity": "warning",
        "instance": "rack-1/1",
        "subject": "node",
    }
    assert fired["alerts"][0].pop("fingerprint") == over["alerts"][0]["fingerprint"]
    assert fired["alerts"] == [
        {
            "status": "firing",
            "labels": {
                "alertname": "SprawlDiskFilling",
                "severity": "warning",
                "instance": "rack-1/1",
                "subject": "node",
            },
            "annotations": {"summary": "disk full in 1.5 days"},
            "startsAt": "2023-11-14T22:13:10.000Z",
            "endsAt": "0001-01-01T00:00:00Z",
            "generatorURL": "",
        }
    ]
    assert over["status"] == "resolved"
    assert over["alerts"][0]["annotations"]["summary"].startswith("SprawlDiskFilling ended after ")


async def test_webhook_resends_alert_after_error_response(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(webhook, "_PAUSE", 0.01)
    first, again, over = await told(Receiver(503), 3)
    assert first == again
    assert over["status"] == "resolved"


async def test_log_names_a_time_out_of_the_receiver(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    post, problems = webhook.post, [TimeoutError()]

    async def slow(*request: Any) -> None:
        if problems:
            raise problems.pop()
        await post(*request)

    monkeypatch.setattr(webhook, "_PAUSE", 0.0)
    monkeypatch.setattr(webhook, "post", slow)
    await told(Receiver(), 2)
    assert caplog.messages == ["alert webhook 127.0.0.1: request failed, retrying in 0 s: TimeoutError()"]


async def test_an_alert_outlasts_a_long_failure_of_its_receiver(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(webhook, "_PAUSE", 0.0)
    *_, last, over = await told(Receiver(*[503] * 9), 11)
    assert (last["status"], over["status"]) == ("firing", "resolved")


async def test_a_message_that_is_refused_does_not_hold_up_the_next(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(webhook, "_PAUSE", 0.0)
    *refused, over = await told(Receiver(*[400] * 5), 6)
    assert [each["status"] for each in refused] == ["firing"] * 5
    assert over["status"] == "resolved"


@pytest.mark.parametrize("url", ["", "ftp://host/", "http://", "somewhere"])
async def test_invalid_webhook_url_is_refused(url: str) -> None:
    with pytest.raises(ValueError, match="not an http or https URL"):
        Webhook(url, "1", RealRuntime())
