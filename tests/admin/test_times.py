"""Times as people type them, and as records have them."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Any

import pytest
from click.testing import CliRunner

from sprawl.admin import cli
from sprawl.admin.commands import group
from sprawl.admin.times import local, typed_ms, utc
from sprawl.operations.errors import USAGE


@pytest.fixture
def berlin(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setenv("TZ", "CET-1")  # known without files of time zones
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("2026-01-31T12:00:00.123Z", 1_769_860_800_123),
        ("2026-01-31 13:00", 1_769_860_800_000),
        ("1970-01-01", 0),
    ],
)
@pytest.mark.usefixtures("berlin")
def test_a_time_is_local_unless_it_names_a_zone(text: str, expected: int) -> None:
    assert typed_ms(text) == expected


@pytest.mark.parametrize(
    ("ms", "expected"), [(None, "-"), (-1, "-"), (0, "1970-01-01T00:00:00+00:00"), (1_769_860_800_123_456, "9999")]
)
def test_any_time_of_a_record_is_shown(ms: int | None, expected: str) -> None:
    assert utc(ms).startswith(expected)
    assert ms is None or local(ms)


@pytest.mark.parametrize(
    ("text", "code"), [("2026-01-31T12:00:00.000", 0), ("2026-01-31 12:00", 0), ("2026-01-31", 0), ("soon", USAGE)]
)
def test_a_group_is_moved_to_a_time_as_kafka_spells_it(monkeypatch: pytest.MonkeyPatch, text: str, code: int) -> None:
    def run(*_: object, once: bool) -> list[dict[str, Any]]:
        return []

    monkeypatch.setattr(group, "run", run)
    done = CliRunner().invoke(cli.app, ["group", "seek", "billing", "-b", "a:1", "--to-datetime", text])
    assert done.exit_code == code, done.output
