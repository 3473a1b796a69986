"""The console draws axes, durations, folds and differences so that people can read them."""

from __future__ import annotations

import json

import pytest

from sprawl.base.runtime.durations import duration_text, exact_duration_text
from tests.server.console.scripts import computed

pytestmark = pytest.mark.needs("node")


@pytest.mark.parametrize(
    ("low", "high", "fractions", "marks"),
    [
        (None, None, False, [0, 1]),
        (0, 1, False, [0, 1, 2]),
        (40, 5900, False, [0, 2000, 4000, 6000]),
        (-3, 4, False, [-4, -2, 0, 2, 4, 6]),
        (0.1, 0.35, True, [0, 0.1, 0.2, 0.3, 0.4]),
    ],
)
def test_marks_of_an_axis_are_round_and_differ(low, high, fractions, marks):
    assert computed("valueMarks(...value)", [low, high, fractions], "chart.mjs") == marks


@pytest.mark.parametrize(("lists", "first"), [([[None, None, 0], [None, 5, None]], 1), ([[None], [None]], 0)])
def test_chart_starts_at_the_first_value_of_any_line(lists, first):
    assert computed("firstMeasured(value)", lists, "chart.mjs") == first


def test_the_console_and_the_node_write_a_duration_alike():
    seconds = [0, 45, 119, 120, 7199, 20_850, 172_800, 10**9]
    texts = ["0 s", "45 s", "119 s", "2 minutes", "120 minutes", "6 hours", "2 days", "11,574 days"]
    assert [computed("duration(value)", number, "text.mjs") for number in seconds] == texts
    assert [duration_text(number) for number in seconds] == texts


def test_a_configured_duration_is_never_rounded():
    texts = {3: "3 ms", 90_000: "1.5 minutes", 216_000_000: "2.5 days", 86_400_000: "1 day", 3_600_001: "3,600,001 ms"}
    assert {ms: computed("exactDuration(value)", ms, "text.mjs") for ms in texts} == texts
    assert {ms: exact_duration_text(ms) for ms in texts} == texts


def test_only_times_that_are_compared_with_the_timestamp_get_the_browsers_zone(monkeypatch):
    monkeypatch.setenv("TZ", "Europe/Berlin")
    others = """ && value.timestamp > "2026-01-31" && key == 'timestamp > "2026-01-31"' && timestamp < "2026-02-30\""""
    typed = """timestamp >= "2026-01-31T12:00" && '2026-07-01' > timestamp"""
    sent = """timestamp >= "2026-01-31T11:00:00.000Z" && "2026-06-30T22:00:00.000Z" > timestamp"""
    assert computed("withUtcTimes(value)", typed + others, "search.mjs") == sent + others


def test_only_long_parts_of_a_long_message_begin_folded():
    message = json.dumps({"empty": [], "to": {"town": "{,["}, "items": list(range(50))})
    folds = computed("foldsOf(module.pieces(value))", message, "json.mjs")
    assert [(fold["size"], fold["isLong"]) for _, fold in folds] == [(1, False), (50, True), (3, False)]


def test_a_change_of_a_schema_comes_without_far_lines():
    lines = [[" ", "same"]] * 30 + [["+", "new"]] + [[" ", "same"]] * 2
    assert computed("aroundChanges(value)", lines, "views/schemas.mjs") == [["…", 26], *lines[26:]]


def test_an_unknown_age_of_the_backup_is_no_figure():
    backup = {"age_seconds": 300, "oldest": "orders-0", "overdue": False, "topics_without_backup": ["payments"]}
    tone, figure, explanation = computed("backupAge(value)", backup, "views/overview.mjs")
    assert (tone, figure, explanation.endswith("Not in the backup: payments.")) == ("", "5 minutes", True)
    unknown = backup | {"age_seconds": None, "unknown": "broker 2 has not reported its backup status"}
    assert computed("backupAge(value)", unknown, "views/overview.mjs")[:2] == ["warn", "unknown"]
