"""The web console in a browser, against a mock cluster of any size."""

from __future__ import annotations

import json
import re
import threading
import time
from collections.abc import Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, Any
from urllib.parse import quote
from uuid import UUID

import msgspec
import pytest
from msgspec import to_builtins

from compat_tests.console import HOSTILE
from sprawl.base.contract.alerts import Alert
from sprawl.base.contract.cures import Cure, CuredPartition, CurePlan
from sprawl.base.contract.events import ClusterEvent
from sprawl.base.contract.verdicts import GroupMemberChange, MemberChangeKind, VerdictKind
from sprawl.operations.cluster.loads import load_row
from sprawl.operations.disks import Disk
from sprawl.operations.doctor.checks import diagnose
from sprawl.operations.doctor.facts import Facts
from sprawl.operations.doctor.incidents import incidents_of
from sprawl.operations.layout import Placed
from tests.node.alerts.staged import FULL_DISK, holding, verdict_of
from tools.console.pretended_cluster import PretendedCluster, served

pytestmark = pytest.mark.needs("browser")

if TYPE_CHECKING:
    from tools.console.browser import Browser

VIEWS = {
    "": "Throughput",
    "topics": "orders.placed",
    "topics/orders.placed": "981442",
    "topics/orders.placed/partitions": "Leader",
    "topics/orders.placed/sql?query=FROM+orders": "all 981,442 records",
    "sql?query=FROM+orders.placed": "all 981,442 records",
    "topics/orders.placed/clients": "shop-7",
    "topics/orders.placed/settings": "retention.ms",
    "brokers": "alive 4/4",
    "storage": "Oldest → newest",
    "brokers/1": "cleanup.policy",
    "schemas": "orders.placed-value",
    "schemas/orders.placed-value": "Changes",
    "connectors": "orders-to-search",
    "connectors/orders-to-search": "search:9200 refused",
    "groups": "orders-reader",
    "groups/orders-reader": "Lag over time",
    "groups/shipments-mailer": "dlq.mails",
    "groups/orders-reader/members": "billing-0",
    "groups/orders-reader/rebalances": "done",
    "links": "1 topic stopped",
    "links/old": "at the source",
    "balancer": "Busiest partitions",
    "events": "leaders-moved",
    "acls": "User:billing",
    "acls/users": "SCRAM-SHA-256",
    "acls/quotas": "throttled for 6 min",
    "alerts": "No other issues",
}
"""Words by view, which it shows once it is complete."""


@pytest.fixture(scope="module")
def pretended() -> Iterator[tuple[str, PretendedCluster]]:
    cluster = PretendedCluster(now_ms=int(time.time() * 1000))
    with served(cluster) as url:
        yield url, cluster


@pytest.mark.parametrize(("width", "dark"), [(390, True), (1280, False)])
def test_every_view_fits_the_window_width(
    page: Browser, pretended: tuple[str, PretendedCluster], width: int, dark: bool
) -> None:
    page.resize(width, 844, dark=dark)
    try:
        page.open(f"{pretended[0]}/console/")
        page.problems()
        for view, words in VIEWS.items():
            page.go(f"#/{quote(view, safe='/?=+')}")
            page.shows(words)
            assert page.run("return document.documentElement.scrollWidth") <= width, view
            assert page.problems() == [], view
        background = page.run("return getComputedStyle(document.body).backgroundColor")
        assert (sum(map(int, re.findall(r"\d+", background))) < 150) is dark
    finally:
        page.resize(1280, 860)


def test_narrow_window_shows_record_keys(page: Browser, pretended: tuple[str, PretendedCluster]) -> None:
    page.resize(390, 844)
    try:
        page.open(f"{pretended[0]}/console/#/topics/orders.placed")
        assert page.find(".record .key", "customer-").is_displayed()
    finally:
        page.resize(1280, 860)


def test_topic_shows_its_tiers_and_the_dht_ranking(page: Browser, pretended: tuple[str, PretendedCluster]) -> None:
    page.open(f"{pretended[0]}/console/#/topics/orders.placed/partitions")
    page.shows("1 › 2 › 3 › 4 › 5")
    page.find(".tiers[aria-label$=' in memory'] .memory")


def test_a_long_topic_name_pushes_no_column_out_of_view(page: Browser) -> None:
    cluster = PretendedCluster()
    cluster.topics[0]["name"] = "a-long-name." * 20
    with served(cluster) as url:
        page.open(f"{url}/console/#/topics")
        page.shows("a-long-name.")
        assert page.run("const box = document.querySelector('.scroll'); return box.scrollWidth - box.clientWidth") == 0


def test_overview_shows_the_predicted_hotspot_with_chart_and_forecast_accuracy(page: Browser) -> None:
    with served(PretendedCluster()) as url:
        page.open(f"{url}/console/#/")
        page.shows("clicks.placed-3 is predicted to be hot in about 10 min (85% probability)")
        page.shows("7 predicted, 5 missed, 4 false")
        page.find("[aria-label^='Traffic of clicks.placed-3'] canvas")
        page.shows("Detected by")


def test_balancer_view_does_not_report_unmeasured_load_as_balanced(page: Browser) -> None:
    cluster = PretendedCluster()
    state = {**cluster.ask("/v1/balancer"), "plan": None, "worst": None, "held": ""}
    cluster.answers["/v1/balancer"] = lambda: state
    with served(cluster) as url:
        page.open(f"{url}/console/#/balancer")
        page.shows("Load is not measured yet")
        unmeasured = page.text()

        state["worst"] = 0.1
        page.open(f"{url}/console/#/balancer")
        praise = "Nothing needs to move"
        page.shows(praise)
        assert praise not in unmeasured
        page.shows("predicted to stay so", "utilization at the last check")

        state["foreseen_by"] = "now"
        page.open(f"{url}/console/#/balancer")
        page.shows(praise, "There is no forecast yet")
        assert "predicted to stay so" not in page.text()


def test_console_escapes_html_and_direction_marks_in_names(page: Browser) -> None:
    cluster, name = PretendedCluster(), f"{HOSTILE}/\u202e?#"
    cluster.answers["/v1/groups"] = lambda: [{"id": name, "state": "Stable", "type": "classic", "protocol_type": "x"}]
    with served(cluster) as url:
        page.open(f"{url}/console/#/groups")
        page.problems()
        page.click("td a", "onerror")
        page.shows(f"{HOSTILE}/‹U+202E›?#", "Lag over time")
        assert page.run("return document.querySelectorAll('main img, main script').length") == 0
        page.click("button", "Delete")
        page.fill("dialog input", "something else")
        assert page.run("return document.querySelector('dialog .primary').disabled")
        assert (page.problems(), cluster.changes) == ([], [])


def test_balancer_plan_is_applied_only_after_confirmation(page: Browser) -> None:
    cluster = PretendedCluster()
    with served(cluster) as url:
        page.open(f"{url}/console/#/balancer")
        page.click("button", "Apply the plan")
        page.shows("Apply the plan?", "order=approve")
        assert cluster.changes == []
        page.click("dialog .primary")
        page.find("body:not(:has(dialog))")
        assert cluster.changes == [("POST", "/v1/balancer/approve", {"plan": "p1"})]


def test_brokers_are_grouped_by_host(page: Browser) -> None:
    cluster = PretendedCluster()
    rows = [row | {"machine": f"<b>{row['id'] // 3}", "rack": "a"} for row in cluster.ask("/v1/brokers")]
    rows[0] |= {"state": "fenced"}
    cluster.answers["/v1/brokers"] = lambda: rows
    with served(cluster) as url:
        page.open(f"{url}/console/#/brokers")
        page.shows("Host <b>0", "rack a, 1 of 2 brokers online", "Host <b>1", "3 of 3 brokers online")


def test_console_shows_each_problem_with_its_fix(page: Browser) -> None:
    """A lost broker, a full disk, a lagging group, a partition without a leader, and a wrong setting. The texts are
    those of the doctor and of the alerts."""
    cluster = PretendedCluster()
    lone = Placed("orders.placed", UUID(int=1), 0, -1, 1, (4,), (4,), internal=False)
    growing = verdict_of(
        VerdictKind.TOO_SLOW, cause="group billing is 90 s behind in orders.placed", step="add consumers"
    )
    values = {
        "cluster.leaderless()": [lone],
        "cluster.lost()": (4,),
        "cluster.too_few_replicas()": {"orders.placed": (3, 2)},
        **FULL_DISK,
        "health.warnings()": [growing],
    }
    names = ("PartitionsLeaderless", "BrokerLost", "DiskFull", "TooFewReplicas", "LagGrowing")
    firing = [
        msgspec.structs.replace(alert, node=2, for_seconds=70.0)
        for name in names
        for alert in holding(f"Sprawl{name}", values)
    ]
    cluster.answers["/v1/alerts"] = lambda of="node": msgspec.to_builtins(firing)
    facts = Facts(
        alerts=firing,
        active=(1, 2),
        fenced=(4,),
        placed=(lone, replace(lone, partition=1, leader=1, replicas=(1, 2), in_sync=(1, 2), topic="stock.placed")),
        controller=1,
        voters=(),
        skew_ms=0,
        disks={2: (Disk("/data", 100, 0, False, ()),)},
        lags={"billing": 200_000},
        settings={"stock.placed": {"min.insync.replicas": "2"}},
    )
    found = msgspec.to_builtins(incidents_of(diagnose(facts), [ClusterEvent(kind="fenced", broker=4, time=1)]))
    incidents: list[Any] = []
    cluster.answers["/v1/incidents"] = lambda checks="all": incidents
    brokers_now, health = cluster.ask("/v1/brokers"), cluster.ask("/v1/cluster")
    brokers_now[3] |= {"state": "fenced"}
    cluster.answers["/v1/brokers"] = lambda: brokers_now
    cluster.answers["/v1/cluster"] = lambda: health
    with served(cluster) as url:
        page.open(f"{url}/console/")
        page.shows("Broker 4 is offline", "Start broker 4.")
        health["leaderless_partitions"] = 1
        page.shows("1 partition is offline", "Start broker 4.")
        incidents += found
        page.open(f"{url}/console/")
        for incident in found:
            page.shows(incident["headline"], incident["message"][1:30], incident["command"] or "")
        page.shows("Since 1970", "related alerts: SprawlBrokerLost, SprawlPartitionsLeaderless")
        page.click("a", "Alerts")
        page.shows("SprawlDiskFull on broker 2, for 70 s", "Fix: add consumers")
        for alert in msgspec.convert(msgspec.to_builtins(firing), list[Alert]):
            page.shows(alert.headline, alert.evidence[:30])
        page.click(".finding a", "Explanation and steps")
        page.shows("A broker is down", "Restart the broker with the same data directory")
        page.click("#help-a-broker-is-down", "A broker is down")
        page.shows("SprawlDiskFull", "The disk is full")
        page.click("a", "Alerts")
        page.click(".finding a", "stock.placed")
        page.shows("retention.ms", "3 days")
        page.press("gt")
        page.shows("clicks.archived")
        page.press("?")
        page.shows("Search in this view")


def test_identical_alerts_of_several_brokers_are_merged(page: Browser) -> None:
    cluster = PretendedCluster()
    [alert] = msgspec.to_builtins(list(holding("SprawlDiskFull", FULL_DISK)))
    cluster.answers["/v1/alerts"] = lambda of="node": [alert | {"node": node} for node in (3, 1)]
    with served(cluster) as url:
        page.open(f"{url}/console/#/alerts")
        page.shows(f"{alert['local_problem']} on brokers 1, 3")
        assert page.text().count("Fix:") == 1
        page.shows("No other issues")


@pytest.mark.parametrize(("choice", "subject"), [(None, "invoices"), ("jobs", "jobs"), ("All subjects", "")])
def test_silence_covers_the_subject_that_its_form_shows(page: Browser, choice: str | None, subject: str) -> None:
    cluster = PretendedCluster()
    [alert] = msgspec.to_builtins(list(holding("SprawlDiskFull", FULL_DISK)))
    cluster.answers["/v1/alerts"] = lambda of="node": [alert | {"subject": name} for name in ("invoices", "jobs")]
    with served(cluster) as url:
        page.open(f"{url}/console/#/alerts")
        page.click("button", "Silence")
        page.shows("action=silence-alert")
        if choice:
            page.find("dialog select").send_keys(choice)
        assert page.run("return document.querySelector('dialog select').value") == subject
        page.click("dialog button:enabled", "Silence it")
        page.lacks("Silence it")
        assert cluster.changes[-1][1:] == (
            "/v1/alerts/silence",
            {"name": alert["name"], "subject": subject, "minutes": 60},
        )


def test_lag_help_is_linked_and_its_tables_are_not_clipped(page: Browser) -> None:
    with served(PretendedCluster()) as url:
        page.resize(1440, 900)
        page.open(f"{url}/console/#/help/a-consumer-is-behind")
        page.click(".manual p a", "My consumer is behind")
        page.shows("Skip a poison pill", "next step")
        assert page.run("return location.hash") == "#/help/my-consumer-is-behind"
        boxes = "[...document.querySelectorAll('.manual .scroll, .manual td')]"
        cut = f"{boxes}.filter((box) => box.scrollWidth > box.clientWidth)"
        assert page.run(f"return {cut}.map((box) => box.textContent)") == []


def test_topic_dialogs_warn_about_unconsumed_records(page: Browser) -> None:
    cluster = PretendedCluster()
    message = "group billing has not read 990 records of orders.placed"
    cluster.posts["/v1/plans"] = lambda **_: {"effects": [], "warnings": [message], "details": []}
    with served(cluster) as url:
        page.open(f"{url}/console/#/topics/orders.placed/settings")
        for button in ("[aria-label='Change retention.ms']", "button.danger"):
            page.click(button)
            page.shows(message)
            page.click("dialog button", "Cancel")
            page.lacks(message)


def test_offset_reset_is_previewed_before_it_is_applied(page: Browser) -> None:
    cluster = PretendedCluster()
    group = cluster.ask("/v1/groups/orders-reader")
    cluster.answers["/v1/groups/{id}"] = lambda id: group
    asked: list[Any] = []

    def seek(id: str, **given: Any) -> Any:
        asked.append(given)
        row = {"topic": "orders.placed", "committed_offset": 500, "new_offset": 100, "lag": 900}
        return [{**row, "partition": each} for each in range(2)]

    cluster.posts["/v1/groups/{id}/seek"] = seek
    with served(cluster) as url:
        page.open(f"{url}/console/#/groups/orders-reader")
        page.click("button", "Reset offsets")
        page.shows("to=earliest", "live=True")
        page.find("dialog .primary:enabled")
        page.click("dialog .primary")
        page.find("body:not(:has(dialog))")
        assert asked == [{"to": "earliest", "live": True}]


def test_paused_group_lists_members_that_still_own_partitions(page: Browser) -> None:
    cluster = PretendedCluster()
    status = {"pause": None, "holders": [{"id": "m", "client_id": "billing-7", "host": "/10.0.3.17"}]}

    def pause(id: str, **body: Any) -> Any:
        status["pause"] = {"user": "User:ada", "reason": f"<b>{body['seconds']}</b>", "until": None}
        return status

    cluster.answers["/v1/groups/{id}/pause"] = lambda id: status
    cluster.posts["/v1/groups/{id}/pause"] = pause
    with served(cluster) as url:
        page.open(f"{url}/console/#/groups/orders-reader")
        page.click("button", "Pause")
        page.click("dialog .primary")
        page.shows(
            "by User:ada until a resume (<b>1800</b>)",
            "Members that still have partitions: billing-7@10.0.3.17",
            "Resume",
        )


def test_unhealthiest_group_is_listed_first_and_its_fix_can_be_applied(page: Browser) -> None:
    cluster = PretendedCluster()
    name = cluster.ask("/v1/groups")[4]["id"]
    crash = GroupMemberChange(MemberChangeKind.TIMED_OUT, cluster.now - 600_000, "billing-7", "10.0.3.17")
    cure = Cure("resume", "orders.placed")
    worst = verdict_of(VerdictKind.STALLED_PARTITION, group=name, cures=(cure,), last_departure=crash)
    verdicts = [*cluster.ask("/v1/verdicts"), to_builtins(worst)]
    lags = cluster.ask(f"/v1/groups/{name}/lag")
    moves = [CuredPartition(cure.topic, 1, 7, 184_000)]
    obstacles = [None, None, "stop its consumers"]
    bodies: list[Any] = []

    def plan(id: str, **body: Any) -> Any:
        bodies.append(body)
        return to_builtins(CurePlan("move the group", ["skipped: 9 offsets"], moves, obstacles.pop()))

    cluster.answers["/v1/verdicts"] = lambda group="": [row for row in verdicts if group in ("", row["group"])]
    cluster.answers["/v1/groups/{id}/member-changes"] = lambda id: [to_builtins(crash)]
    cluster.answers["/v1/groups/{id}/lag"] = lambda id: lags
    cluster.posts["/v1/groups/{id}/cures"] = plan
    with served(cluster) as url:
        page.open(f"{url}/console/#/groups")
        page.click("tbody tr:first-child a", name)
        page.shows(
            "billing-7 on 10.0.3.17, stopped sending heartbeats", "1 crashed or timed out", "billing-0@10.0.3.10"
        )
        page.find("a[href='#/topics/orders.placed?partition=1&offset=184000']")
        badge, text = page.find(".verdict .badge").rect, page.find(".verdict p").rect
        assert badge["y"] + badge["height"] <= text["y"]
        page.click("button", "Resume at the oldest record")
        page.shows("skipped: 9 offsets", "stop its consumers")
        page.find("dialog .primary:disabled")
        page.click("dialog button", "Cancel")
        page.click("button", "Resume at the oldest record")
        page.click("dialog .primary:enabled")
        page.shows("has made no progress yet in 1 partition")
        lags[1]["committed_offset"] += 1
        page.shows("The group is making progress again")
        assert [body.get("plan") for body in bodies] == [True, True, None]
        assert page.problems() == []


def test_navigation_still_works_after_a_view_fails(page: Browser) -> None:
    cluster = PretendedCluster()
    cluster.answers["/v1/brokers"] = lambda: None
    with served(cluster) as url:
        page.open(f"{url}/console/#/brokers")
        page.shows("This view has failed")
        page.click("a", "Topics")
        page.shows("clicks.archived")


def test_console_reports_unreachable_node_and_reconnects(page: Browser) -> None:
    cluster = PretendedCluster()
    with served(cluster) as url:
        page.open(f"{url}/console/#/brokers")
        page.shows("kafka-1.example.com")
    page.shows("Not up to date since", "broker 1 is not responding", "kafka-1.example.com")


def test_console_retries_lists_that_failed_to_load(page: Browser) -> None:
    cluster, failed = PretendedCluster(), set()

    def failing_once(path: str) -> None:
        answer = cluster.answers[path]

        def first_no_then_yes(**given: str) -> Any:
            if path not in failed:
                failed.add(path)
                raise RuntimeError("this is to be shown")
            return answer(**given)

        cluster.answers[path] = first_no_then_yes

    failing_once("/v1/topic-activity")
    failing_once("/v1/topics/{name}/partitions")
    with served(cluster) as url:
        page.open(f"{url}/console/#/topics")
        page.shows("clicks.archived")
        page.open(f"{url}/console/#/topics/clicks.archived/partitions")
        page.find("[role=alert]")
        page.shows("120,000")
    assert len(failed) == 2


def test_search_finds_a_subject_beyond_the_first_thousand(page: Browser) -> None:
    cluster = PretendedCluster()
    [schema] = cluster.answers["/v1/schema-registry/schemas"]()
    subjects = [{**schema, "subject": f"orders-{at:04}-value"} for at in range(1200)]

    def listed(subjectPrefix: str = "", **_: str) -> Any:  # noqa: N803 - a parameter of the registry
        return [each for each in subjects if each["subject"].startswith(subjectPrefix)][:1000]

    cluster.answers["/v1/schema-registry/schemas"] = listed
    with served(cluster) as url:
        page.open(f"{url}/console/#/schemas")
        page.shows("there are more")
        page.fill("input[type=search]", "orders-1199")
        page.shows("orders-1199-value")


def test_changing_subject_compatibility_requires_confirmation(page: Browser) -> None:
    cluster = PretendedCluster()
    [schema] = cluster.ask("/v1/schema-registry/schemas")
    with served(cluster) as url:
        page.open(f"{url}/console/#/schemas/{quote(schema['subject'])}")
        page.click("button:enabled", "backward: change")
        page.find("dialog select").send_keys("n")
        page.shows("a version that consumers cannot read")
        assert cluster.changes == []
        page.click("dialog .primary:enabled")
        page.find("body:not(:has(dialog))")
    assert [body for _, _, body in cluster.changes] == [{"compatibility": "NONE"}]


def test_topic_view_shows_schema_validation_failures(page: Browser) -> None:
    cluster = PretendedCluster()
    name = cluster.ask("/v1/topics")[0]["name"]
    client = {"node": 1, "client_id": "<b>shop", "principal": "User:ann", "host": "192.0.2.7"}
    refusal = {**client, "subject": "orders-value", "reason": "value: it has no schema ID", "records": 7, "latest": 0}
    cluster.answers["/v1/topics/{name}/refusals"] = lambda name: {"validates": True, "refusals": [refusal]}
    with served(cluster) as url:
        page.open(f"{url}/console/#/topics/{quote(name)}/clients")
        page.shows("Rejected by schema validation", "<b>shop", "orders-value, value: it has no schema ID")


def test_a_new_version_keeps_the_references_of_the_schema(page: Browser) -> None:
    cluster = PretendedCluster()
    [schema] = cluster.ask("/v1/schema-registry/schemas")
    references = [{"name": "shop.Money", "subject": "money", "version": 3}]
    known = {**schema, "subject": ":.staging:orders-value", "references": references}
    cluster.answers["/v1/schema-registry/subjects/{name}/versions/{version}"] = lambda name, version: known
    cluster.posts["/v1/schema-registry/subjects/{name}"] = lambda name, **_: None  # no version equals the new one
    cluster.posts["/v1/schema-registry/compatibility/subjects/{name}/versions"] = lambda name, **_: {
        "is_compatible": True
    }
    with served(cluster) as url:
        page.open(f"{url}/console/#/schemas/{quote(known['subject'])}")
        page.find("a[href='#/schemas/%3A.staging%3Amoney']")
        page.click("button", "Add a version")
        page.click("dialog .primary:enabled")
        page.find("body:not(:has(dialog))")
    assert [body["references"] for _, _, body in cluster.changes] == [references]


def test_resending_a_message_preserves_multiline_null_and_binary_headers(page: Browser) -> None:
    cluster = PretendedCluster()
    found = cluster.ask("/v1/topics/orders.placed/search")
    headers = [
        {"name": "why", "value": "two\nlines"},
        {"name": "none", "value": None},
        {"name": "trace", "value": {"base64": "/wAB"}},
        {"name": "spaces", "value": " a "},
    ]
    found |= {"records": [{**found["records"][0], "headers": headers}], "finished": True}
    cluster.answers["/v1/topics/{name}/search"] = lambda name: found
    with served(cluster) as url:
        page.open(f"{url}/console/#/topics/orders.placed")
        page.click("button.record")
        for change in ("", "\nnew: 1"):
            page.click("button", "Edit and send again")
            page.find("dialog .fields textarea").send_keys(change)
            page.click("dialog .primary")
            page.find("body:not(:has(dialog))")
    sent = [body["records"][0]["headers"] for _, _, body in cluster.changes if not body.get("validate_only")]
    assert sent == [headers, [*headers, {"name": "new", "value": "1"}]]


def test_a_new_message_has_a_form_with_the_fields_of_its_schema(page: Browser) -> None:
    cluster = PretendedCluster()
    field = {"kind": "text", "optional": True, "choices": [], "note": "", "start": None}
    messages = [
        {"name": f"shop.{name}", "fields": [{**field, "name": each}]}
        for name, each in (("Money", "currency"), ("Order", "customer"))
    ]
    messages[1]["fields"] += [{**field, "name": "to", "kind": "json", "fields": [{**field, "name": "town"}]}]
    schema = {"part": "value", "schema": "7", "format": "PROTOBUF", "fields": messages[0]["fields"]}
    cluster.answers["/v1/topics/{name}/schemas"] = lambda name: [{**schema, "messages": messages}]
    with served(cluster) as url:
        page.open(f"{url}/console/#/topics/orders.placed")
        page.click("button", "Send a message")
        page.find("dialog [aria-label=currency]")
        page.find("dialog [aria-label='Message type']").send_keys("shop.Order")
        page.fill("dialog [aria-label=customer]", "ada")
        page.click("dialog button", "Add to")
        page.fill("dialog [aria-label=town]", "Ulm")
        page.click("dialog .primary")
        page.find("body:not(:has(dialog))")
    [sent] = [body["records"][0]["value"] for _, _, body in cluster.changes if not body.get("validate_only")]
    assert (sent["schema"], json.loads(sent["text"])) == ("7#shop.Order", {"customer": "ada", "to": {"town": "Ulm"}})


def test_resent_message_is_reencoded_only_if_edited(page: Browser) -> None:
    cluster = PretendedCluster()
    found = cluster.ask("/v1/topics/orders.placed/search")
    stored = {"base64": "AAAAAAfiAQ=="}
    decoded = {"value": {"json": '{"people": 12345678901234567}', "schema": "7"}}
    found |= {"records": [{**found["records"][0], "value": stored, "decoded": decoded}], "finished": True}
    cluster.answers["/v1/topics/{name}/search"] = lambda name: found
    sent: list[Any] = []
    cluster.posts["/v1/topics/{name}/records"] = lambda name, records, validate_only=False: (
        validate_only or sent.append(records[0]["value"]) or []
    )
    with served(cluster) as url:
        page.open(f"{url}/console/#/topics/orders.placed")
        page.click("button.record")
        for change in ("", "8"):
            page.click("button", "Edit and send again")
            page.find("dialog [aria-label=people]").send_keys(change)
            page.click("dialog .primary")
            page.find("body:not(:has(dialog))")
    assert sent == [stored, {"schema": "7", "text": '{\n  "people": 123456789012345678\n}'}]


def test_search_reports_skipped_messages(page: Browser) -> None:
    cluster = PretendedCluster()
    example = cluster.ask("/v1/topics/orders.placed/search")
    huge = {"partition": 2, "offset": 7, "cause": "too_large", "problem": "it is <b>large"}

    def search(name: str, order: str, **_: Any) -> Any:
        return {**example, "records": [], "finished": True, "held_back": [0], "left_out": [huge] * (order == "newest")}

    cluster.posts["/v1/topics/{name}/search"] = search
    with served(cluster) as url:
        page.open(f"{url}/console/#/topics/orders.placed")
        page.shows("1 message could not be read", "offset 7: it is <b>large", "after an open transaction")


def test_live_messages_begin_again_at_the_newest_when_producers_are_faster_than_the_page(page: Browser) -> None:
    cluster = PretendedCluster()
    example = cluster.ask("/v1/topics/orders.placed/search")
    ends = [1]

    def search(name: str, order: str, positions: Any = (), **_: Any) -> Any:
        end = ends[-1]
        start = positions[0]["offset"] if positions else end
        offset, following, left = (start - 1,) * 3 if order == "newest" else (start, start + 1, end - start - 1)
        records = [{**example["records"][0], "partition": 0, "offset": offset}] if offset < end else []
        ends.append(5000)  # many messages arrive after the first answer
        places = {
            "positions": [{"partition": 0, "offset": min(following, end)}],
            "ends": [{"partition": 0, "offset": end}],
        }
        return {**example, **places, "records": records, "finished": left <= 0, "left": max(left, 0)}

    cluster.posts["/v1/topics/{name}/search"] = search
    with served(cluster) as url:
        page.open(f"{url}/console/#/topics/orders.placed")
        page.click("button", "Live: off")
        page.shows("0 · 4,999", "began again at the newest")
        page.click("button", "Show more")
        page.find(".record", "0 · 4,950")
        assert page.run("return document.querySelectorAll('.record').length") <= 51


def test_console_reports_healthy_cluster_only_after_all_requests_finished(page: Browser) -> None:
    cluster, known = PretendedCluster(), threading.Event()
    alerts = cluster.answers["/v1/alerts"]

    def late(**given: str) -> Any:
        assert known.is_set(), "not known yet"
        return alerts(**given)

    cluster.answers["/v1/alerts"] = late
    with served(cluster) as url:
        page.open(f"{url}/console/")
        page.shows("The state of the cluster is unknown", "kafka-1.example.com")
        assert "Healthy" not in page.text()
        known.set()
        page.shows("Healthy")


def test_console_renders_only_visible_rows_of_ten_thousand_partitions(page: Browser) -> None:
    cluster = PretendedCluster(topics=4000, partitions=1)
    cluster.topics[0]["partitions"] = 6001
    with served(cluster) as url:
        page.open(f"{url}/console/")
        page.shows("10,000")
        page.go("#/topics/orders.placed/partitions")
        page.shows("Partition", "184,000")
        page.run("window.scrollTo(0, document.body.scrollHeight)")
        page.find("td", "6000")
        page.shows("6,0", "184,")
        assert page.run("return document.querySelectorAll('tr').length") < 100
        page.go("#/topics")
        page.find("td", "clicks.archived")
        page.run("window.scrollTo(0, document.body.scrollHeight)")
        page.shows("400 topics and more")
        page.run("window.scrollTo(0, 0)")
        page.click("th button", "Topic")
        page.find("th[aria-sort=ascending]", "Topic")
        page.click("th button", "Last record")
        page.find("th[aria-sort=descending]", "Last record")
        assert page.run("return document.querySelectorAll('tr').length") < 100
        page.press("/")
        page.fill("[data-search]", "stock.audit.8")
        page.shows("stock.audit.87", "9 topics")


def test_load_view_lists_expensive_clients_and_unresponsive_brokers(page: Browser) -> None:
    cluster = PretendedCluster()
    known, *_ = cluster.ask("/v1/load")
    known["clients"][0]["client_id"] = HOSTILE
    cluster.answers["/v1/load"] = lambda: [known, to_builtins(load_row(2, "does not respond"))]
    with served(cluster) as url:
        page.open(f"{url}/console/#/brokers")
        page.shows("46%", "7.4 ms", HOSTILE, "1.2 KB", "Broker 2 does not respond")
        assert page.run("return document.querySelectorAll('main img, main script').length") == 0
