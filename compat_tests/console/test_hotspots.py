"""The console's table and heat map of hotspots."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from tools.console.pretended_cluster import PretendedCluster, served

pytestmark = pytest.mark.needs("browser")

if TYPE_CHECKING:
    from tools.console.browser import Browser


def test_heat_map_continues_into_the_forecast_and_keys_stay_text(page: Browser) -> None:
    cluster = PretendedCluster()
    answer = cluster.ask("/v1/hotspots")
    answer["hotspots"][1]["cause"]["keys"] = [{"key": "<b>tenant</b>", "share": 0.7}, {"key": None, "share": 0.2}]
    answer["ended"] = [{"topic": "jobs", "partition": 4, "due": answer["at"], "why": "passed"}]
    cluster.answers["/v1/hotspots"] = lambda: answer
    with served(cluster) as url:
        page.open(f"{url}/console/#/")
        page.shows("<b>tenant</b>", "(hidden) 20%", "shop-7", "the predicted time has passed")
        cells = page.run(
            "return [...document.querySelector('.heat div').children].map((i) => [i.className, +i.style.opacity])"
        )
        assert [kind for kind, _ in cells] == ["measured"] * 36 + ["expected"] * 6
        assert cells[39][1] == 1 > cells[35][1]
        page.click(".heat button", "orders.placed-1")
        page.shows("Reassigning or adding partitions does not help with a single hot key")
        page.find("[aria-label^='Traffic of orders.placed-1'] canvas")
        assert page.problems() == []


def test_heat_map_of_a_new_broker_starts_where_its_data_starts(page: Browser) -> None:
    cluster = PretendedCluster()
    answer = cluster.ask("/v1/hotspots")
    for row in answer["heat"]:
        row["course"]["actual"][:33] = [None] * 33
    cluster.answers["/v1/hotspots"] = lambda: answer
    with served(cluster) as url:
        page.open(f"{url}/console/#/")
        page.find(".heat i")
        cells = page.run("return [...document.querySelector('.heat div').children].map((i) => i.className)")
        assert cells == ["measured"] * 3 + ["expected"] * 6
