"""Every view of the console says how old its data is, while brokers hang or are slow, and what its user may not see."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

import pytest

from compat_tests.console.real_cluster import GUEST, LOGIN_BROKER, ConsoleCluster, settle, visit
from tools.harness.waiting import until

pytestmark = [pytest.mark.needs("browser"), pytest.mark.timeout(900)]

if TYPE_CHECKING:
    from tools.console.browser import Browser

SHOWN_AS_HEALTHY = """
    const probe = document.body.appendChild(document.createElement("i"));
    probe.style.color = "var(--good)";
    const green = getComputedStyle(probe).color;
    probe.remove();
    const states = [...document.querySelectorAll("main .badge, main .banner, main .fact dd")];
    return states.filter((state) => getComputedStyle(state).color === green).map((state) => state.innerText);
"""
HOLD_RESPONSES = """
    const [fetch, setTimeout] = [window.fetch, window.setTimeout];
    const ofFrame = ["../v1/session", "../v1/brokers", "../v1/alerts?of=cluster"];
    window.held = [];
    window.setTimeout = (work, ms, ...rest) => setTimeout(work, ms === 5000 ? 100 : ms, ...rest);
    window.fetch = (url, options) => ofFrame.includes(url) || !options ? fetch(url, options)
        : new Promise((done) => held.push(done)).then(() => fetch(url, options));
    window.release = () => {
        Object.assign(window, { fetch, setTimeout });
        held.forEach((done) => done());
    };
"""
"""Delays the requests of a view until `release()`, and shortens the five seconds after which they are overdue."""


@contextmanager
def hung(real: ConsoleCluster, broker: int) -> Iterator[None]:
    real.brokers.node(broker).freeze()
    try:
        yield
    finally:
        real.brokers.node(broker).thaw()


def recover(page: Browser, real: ConsoleCluster) -> None:
    """Waits until the page, without a reload, shows three brokers online."""
    visit(page, "#/")
    page.find("main:not(.outdated) .fact", "3 of 3")
    until("the replicas are in sync", lambda: not real.get("/v1/cluster")["under_replicated_partitions"])


def test_the_tour_finds_views_behind_tabs_and_lists(views: list[str]) -> None:
    assert {"#/topics/orders/settings", "#/topics/orders.later/due", "#/groups/packers/waiting"} <= set(views)
    assert {"#/acls/quotas", "#/brokers/1", "#/links/old", "#/connectors/to%20search"} <= set(views)


def test_a_slow_response_marks_the_view_until_it_arrives(page: Browser, real: ConsoleCluster, views: list[str]) -> None:
    page.open(real.url())
    for view in views:
        page.run(HOLD_RESPONSES)
        visit(page, view)
        if not view.startswith("#/help"):
            page.find("main.outdated .freshness")
            assert page.run(SHOWN_AS_HEALTHY) == [], view
        page.run("release()")
        settle(page)
        assert "This view has failed" not in page.text(), view


def test_a_user_without_permissions_is_told_so(page: Browser, real: ConsoleCluster, views: list[str]) -> None:
    page.open(real.url(broker=LOGIN_BROKER))
    page.fill("input[name=user]", GUEST)
    page.fill("input[name=password]", GUEST)
    page.click("form button")
    try:
        page.shows(f"User:{GUEST}")
        for view in views:
            visit(page, view)
            settle(page)
            if not view.startswith("#/help"):
                until(f"{view} names the permission", lambda: "permi" in page.text().lower())
            assert not any(words in page.text() for words in ("not loaded", "Healthy", "This view has failed")), view
    finally:
        page.forget_logins()


def test_nothing_is_healthy_while_the_serving_broker_hangs(
    page: Browser, real: ConsoleCluster, views: list[str]
) -> None:
    page.open(real.url())
    for view in ("#/topics", "#/brokers", "#/"):
        visit(page, view)
        settle(page)
    with hung(real, 1):
        page.shows("Not up to date since", "broker 1 is not responding", "The state of the cluster is unknown")
        page.find(f".freshness a[href='{real.url(broker=2)}']")
        for view in views:
            visit(page, view)
            page.find(".freshness", "broker 1 is not responding")
            assert page.run(SHOWN_AS_HEALTHY) == [], view
    recover(page, real)


def test_views_name_other_brokers_that_hang(page: Browser, real: ConsoleCluster, views: list[str]) -> None:
    page.open(real.url())
    settle(page)
    with hung(real, 2):
        page.find(".banner.bad", "Broker 2 is offline")
        for view in views:
            visit(page, view)
            page.find("main:is(.outdated, :not(:has(.loading)))")
            page.lacks("broker 1 is not responding")

        real.ask("POST", "/v1/topics", {"name": "spread", "partitions": 16, "replicas": 2})
        real.produce("spread", [{"value": "v", "partition": partition} for partition in range(16)])
        with hung(real, 3):
            visit(page, "#/")
            page.find(".banner.bad", "Broker 2 is offline. Broker 3 is not responding.")
            page.find(".banner.bad", "cannot elect leaders")

            visit(page, "#/topics/spread")
            page.shows("Incomplete: without the messages of partition", "whose leader is not responding")
            page.click("button", "Live: off")
    page.find("[aria-label=Messages] li:nth-child(16):last-child")
    page.lacks("Incomplete")
    recover(page, real)
