"""Checks the console's message columns, topic marks, uncut reasons and partition counts in a browser."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

from tools.console.pretended_cluster import PretendedCluster, served

pytestmark = pytest.mark.needs("browser")

if TYPE_CHECKING:
    from tools.console.browser import Browser

MARKUP = "<img src=x onerror=alert(1)>"
REASON = "broker 1 is expected to reach 91% of its network, " * 6 + "and this is the end"
CUT_CELLS = """return [...document.querySelectorAll('td, .scroll')]
    .filter((cell) => cell.scrollWidth > cell.clientWidth + 1).map((cell) => cell.innerText)"""


@pytest.fixture
def cluster() -> PretendedCluster:
    return PretendedCluster()


@pytest.fixture
def console(cluster: PretendedCluster) -> Iterator[str]:
    with served(cluster) as url:
        yield f"{url}/console/#"


def texts(page: Browser, selector: str) -> list[str]:
    script = "return [...document.querySelectorAll(arguments[0])].map((element) => element.textContent)"
    return list(page.run(script, selector))


def test_message_view_shows_selected_fields_as_columns_and_collapses_json(
    page: Browser, cluster: PretendedCluster, console: str
) -> None:
    search = cluster.ask("/v1/topics/orders.placed/search")
    order = json.dumps({"id": 2**64, MARKUP: MARKUP, "items": [{"article": "tea"}, {"article": "milk"}]})
    search["records"] = [{**search["records"][0], "value": order}, {**search["records"][1], "value": "no JSON"}]
    cluster.answers["/v1/topics/{name}/search"] = lambda name: {**search, "finished": True}
    page.open(f"{console}/topics/orders.placed")
    page.shows("no JSON")
    page.click("button", "Columns")
    for field in ("value.id", "onerror", "value.items.article"):
        page.click("dialog label", field)
    page.click("dialog button", "Done")
    for view in (page.run("return location.href"), f"{console}/topics/orders.placed"):  # as a link, and remembered
        page.open(view)
        page.shows("no JSON")
        assert texts(page, ".cell") == [str(2**64), MARKUP, "tea, milk"]
    assert page.run("return document.querySelectorAll('main img').length") == 0
    page.click("button", "Columns")
    page.click("dialog button", "Show whole values")
    page.click("dialog button", "Done")
    page.find(".records:not(:has(.cell))")
    page.click(".record")
    page.click(".fold", "[")
    page.find(".content", '"items": [ 2 items ]')
    page.click(".fold", "2 items")
    page.find(".content", '"article": "milk"')
    assert page.problems() == []


def test_a_topic_shows_its_kind_and_is_created_with_a_retention(
    page: Browser, cluster: PretendedCluster, console: str
) -> None:
    schema = {"part": "value", "subject": "orders.placed-value", "format": "AVRO"}
    cluster.answers["/v1/topics/{name}/schemas"] = lambda name: [schema]
    page.open(f"{console}/topics/orders.placed/settings")
    page.find(".summary", "protectedvalidated")
    page.find(".summary", " MB")
    page.find(".summary a", "3 days")
    page.find(".summary a[href='#/schemas/orders.placed-value']", "Avro")
    page.find("[aria-label='Changed settings']", "retention.ms")
    page.go("#/topics")
    page.find("tr:has([href='#/topics/customers.placed'])", "compacted")
    page.click("button", "Create a topic")
    page.fill("dialog input", "orders.placed")
    page.find("dialog [name=policy]").send_keys("Compact,")
    page.fill("dialog [name=age]", "1.5 d")
    page.click("dialog .primary")
    page.find(".summary")
    configs = {"cleanup.policy": "compact,delete", "retention.ms": "129600000"}
    assert cluster.changes == [("POST", "/v1/topics", {"name": "orders.placed", "configs": configs})]


@pytest.mark.parametrize("width", [390, 1440])
def test_reason_texts_are_never_truncated(page: Browser, cluster: PretendedCluster, console: str, width: int) -> None:
    event = {**cluster.ask("/v1/events")[0], "reason": REASON}
    cluster.answers["/v1/events"] = lambda limit: [event] * 150
    page.resize(width, 844)
    try:
        for view, words in (("links/old", "was deleted at the source"), ("events", REASON)):
            page.open(f"{console}/{view}")
            page.shows(words)
            assert page.run(CUT_CELLS) == [], view
        page.click("button", "Show more")
        page.find("tbody tr:nth-child(150)")
    finally:
        page.resize(1280, 860)


def test_overview_labels_internal_partitions_and_latency_lower_bounds(
    page: Browser, cluster: PretendedCluster, console: str
) -> None:
    counts = {"partitions": 8, "internal_partitions": 5, "under_replicated_partitions": 5}
    health, [load, *_] = cluster.ask("/v1/cluster") | counts, cluster.ask("/v1/load")
    cluster.answers["/v1/cluster"] = lambda: health
    cluster.answers["/v1/load"] = lambda: [{**load, "full": 1.2, "produce_p99_ms": 96.0}]
    page.open(f"{console}/")
    page.shows("3 + 5 internal", "5 of 8", "≥ 96 ms", "Clients see higher latencies")


def test_a_long_name_hides_no_badge_of_its_topic(page: Browser, cluster: PretendedCluster, console: str) -> None:
    cluster.topics[0] |= {"name": "payments.reminders.scheduled.for.later", "marks": ["delayed"]}
    page.open(f"{console}/topics")
    badge = page.find("td .badge", "delayed")
    cell = page.find("td:has(.mark)", "delayed")
    assert badge.rect["x"] + badge.rect["width"] <= cell.rect["x"] + cell.rect["width"]


def test_wording_of_a_group_without_a_diagnosis(page: Browser, cluster: PretendedCluster, console: str) -> None:
    cluster.answers["/v1/verdicts"] = lambda group="": []
    page.open(f"{console}/groups/sprawl-table-orders.placed")
    page.find("p:has(a[href='#/topics/orders.placed'])", "writes the table")
    page.go("#/groups/billing")
    page.shows("No diagnosis yet: the coordinator has not seen the group read a topic.")


def test_a_connector_with_a_failed_task_is_not_green_and_is_not_added_again(page: Browser, console: str) -> None:
    page.open(f"{console}/connectors")
    assert "warn" in str(page.find("td .badge", "running").get_attribute("class"))
    page.click("button", "Add a connector")
    page.fill("dialog input", "orders-to-search-2")
    page.find("dialog .primary:enabled")
    page.fill("dialog input", "orders-to-search")
    page.find("dialog .primary:disabled")


def test_a_critical_incident_of_a_slow_check_comes_first(
    page: Browser, cluster: PretendedCluster, console: str
) -> None:
    def incident(check: str, level: str) -> dict[str, object]:
        return {"check": check, "kind": check, "level": level, "headline": check, "effects": [], "docs": ""}

    quick, slow = [incident("alerts", "warning")], [incident("disk", "critical")]
    cluster.answers["/v1/incidents"] = lambda checks="all": quick if checks == "quick" else slow + quick
    page.open(f"{console}/")
    page.find(".finding", "disk")
    assert texts(page, ".finding > .badge") == ["critical", "warning"]
