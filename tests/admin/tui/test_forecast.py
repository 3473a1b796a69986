"""The forecast's screen, from an answer that has the shape its API promises."""

from __future__ import annotations

from typing import Any, cast

from msgspec import convert

from sprawl.admin.tui.view import ClusterAccess
from sprawl.admin.tui.views.balancer import ForecastView
from tests.admin.tui.pilot import texts


class Answer:
    def __init__(self, found: dict[str, Any]) -> None:
        self.found = found

    async def get(self, path: str, answer: type) -> Any:
        return convert(self.found, answer)


async def test_each_partition_is_shown_with_what_it_will_carry() -> None:
    hot = {
        "topic": "orders",
        "partition": 3,
        "now": 1000,
        "bytes_in": 400.0,
        "bytes_out": 600.0,
        "requests_in": 4.0,
        "requests_out": None,
        "lag": 17,
        "cpu": 0.125,
        "median": [1500, 2000, 4000],
        "upper": [2, 3, 9000],
    }
    answer = {
        "at": 1_766_000_000_000,
        "why": None,
        "foreseen_by": "model",
        "minutes": [5, 15, 30],
        "errors": {"model": 0.12},
        "partitions": [hot],
    }
    found = await ForecastView().fetch(cast("ClusterAccess", Answer(answer)))
    assert texts(found.rows[0])[:8] == ["orders-3", "12.5%", "17", "1 KB/s", "1.5 KB/s", "2 KB/s", "4 KB/s", "9 KB/s"]
    assert [note.text for note in found.notes] == ["LightGBM model", "model 12%"]


async def test_forecast_view_is_empty_before_first_forecast() -> None:
    answer: dict[str, Any] = {"at": None, "why": "", "foreseen_by": None, "minutes": [], "errors": {}, "partitions": []}
    found = await ForecastView().fetch(cast("ClusterAccess", Answer(answer)))
    assert found.rows == ()
    assert "none yet" in found.notes[0].text
