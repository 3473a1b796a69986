"""A young service that closes cleanly after a failure is told from a tool that has finished."""

from __future__ import annotations

import pytest

from sprawl.base.contract.diagnosis import Level
from sprawl.base.contract.verdicts import VerdictKind
from tests.broker.groups.health.application import HOUR, MINUTE, STEP, Application


def closed(group="billing", client="app", *, commits_at_close=False, speed=1000.0, rate=lambda _: 1) -> Application:
    """Returns a group that has read for five minutes, and has then left with records that had arrived."""
    app = Application(rate)
    app.group, app.client = group, client
    app.change_coordinator()
    member = app.join(speed)
    app.run(5 * MINUTE)
    app.logs[0].readable = app.logs[0].position
    app.commit_every = STEP if commits_at_close else HOUR
    app.run(STEP)
    app.leave(member)
    return app


@pytest.mark.parametrize(
    "service",
    [{}, {"group": "connect-search", "client": "connector-consumer-search-0", "commits_at_close": True}],
)
def test_a_service_that_left_at_a_record_warns_at_its_limit(service: dict) -> None:
    app = closed(**service)
    app.run(10 * MINUTE)
    app.change_coordinator()
    app.run(4 * MINUTE)
    assert not app.troubles
    verdict = app.run(2 * MINUTE)
    assert (verdict.kind, verdict.level, verdict.causes[0].is_guess) == (VerdictKind.STOPPED, Level.WARNING, True)
    assert "offset 300 of orders-0" in verdict.cause


def test_the_warning_outlives_the_record_that_proved_it() -> None:
    app = closed()
    app.run(20 * MINUTE)
    app.logs[0].start = 600
    app.change_coordinator()
    assert app.run(5 * MINUTE).level is Level.WARNING


@pytest.mark.parametrize("tool", [{"commits_at_close": True}, {"speed": 0.2}], ids=["final commit", "never kept up"])
def test_without_evidence_of_a_failure_arriving_records_are_advice(tool: dict) -> None:
    app = closed(**tool)
    assert (app.run(HOUR).kind, app.verdict.level, app.warnings) == (VerdictKind.IDLE, Level.ADVICE, [])


def test_an_idle_group_of_a_quiet_topic_is_ok() -> None:
    app = closed(commits_at_close=True, rate=lambda now: now < 6 * MINUTE)
    assert app.run(HOUR).level is Level.OK


@pytest.mark.parametrize(
    ("group", "client", "has_step"),
    [
        ("console-consumer-4711", "consumer-console-consumer-4711-1", False),
        ("billing", "console-consumer", False),
        ("cache.5f3a9c1e", "app", True),
        ("anonymous.0b9e2f4c-77aa-4f0e-9d55-3c1f0a6b8d21", "app", True),
    ],
)
def test_console_consumers_and_generated_ids_stay_silent(group: str, client: str, has_step: bool) -> None:
    app = closed(group, client)
    assert (app.run(HOUR).step is not None, app.troubles) == (has_step, [])
