"""The web console in a browser: at a real broker that needs logins, and at a pretended cluster of any size."""

from __future__ import annotations

import base64
import json
import re
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, Any
from urllib.parse import quote
from urllib.request import Request, urlopen
from uuid import UUID

import msgspec
import pytest
from msgspec import to_builtins

from compat_tests import brokers
from sprawl.contract.cures import Cure, CuredPartition, CurePlan
from sprawl.contract.events import ClusterEvent
from sprawl.contract.verdicts import GroupMemberChange, MemberChangeKind, VerdictKind
from sprawl.operations.disks import Disk
from sprawl.operations.doctor.checks import diagnose
from sprawl.operations.doctor.facts import Facts
from sprawl.operations.doctor.incidents import incidents_of
from sprawl.operations.layout import Placed
from sprawl.operations.loads import load_row
from sprawl.testing import Cluster
from tests.alerts.staged import holding, verdict_of
from tools.console.pretended_cluster import PretendedCluster, served
from tools.harness.ports import leased_port
from tools.harness.sprawl_server import SprawlServer

pytestmark = pytest.mark.needs("browser")

if TYPE_CHECKING:
    from tools.console.browser import Browser

PASSWORD = "admin-secret"
GUEST = "guest-secret"
HOSTILE = "<img src=x onerror=alert(1)><script>alert(2)</script>"
VIEWS = {
    "": "Throughput",
    "topics": "orders.placed",
    "topics/orders.placed": "981442",
    "topics/orders.placed/partitions": "Leader",
    "topics/orders.placed/sql?query=FROM+orders": "all 981,442 records",
    "sql?query=FROM+orders.placed": "all 981,442 records",
    "topics/orders.placed/clients": "shop-7",
    "topics/orders.placed/settings": "retention.ms",
    "brokers": "controller",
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
    "alerts": "Nothing to do",
}
"""Words by view, which it shows once it is complete."""

Ask = Callable[..., Any]


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The HTTP address of a broker with ACLs, the administrator `admin` and the user `guest`."""
    if brokers.is_kafka():
        pytest.skip("Apache Kafka has no console")
    directory, port = tmp_path_factory.mktemp("console"), leased_port()
    users = directory / "users"
    users.write_text(f"admin:{PASSWORD}\nguest:{GUEST}\n")
    settings = {
        **brokers.SETTINGS,
        "listeners": f"SASL_PLAINTEXT://127.0.0.1:{port}",
        "sasl.enabled.mechanisms": "SCRAM-SHA-256",
        "authorizer.class.name": "StandardAuthorizer",
        "super.users": "User:admin",
        "connection.failed.authentication.delay.ms": "0",
        "sprawl.initial.users.file": str(users),
    }
    with SprawlServer(directory, port=port, settings=settings) as broker:
        yield f"http://127.0.0.1:{broker.http_port}"


@pytest.fixture(scope="module")
def ask(node: str) -> Ask:
    """Sends a request to the HTTP API as `admin`."""

    def send(method: str, path: str, body: Any = None) -> Any:
        login = base64.b64encode(f"admin:{PASSWORD}".encode()).decode()
        headers = {"Authorization": f"Basic {login}", "Content-Type": "application/json"}
        data = None if body is None else json.dumps(body).encode()
        with urlopen(Request(node + path, data, headers, method=method), timeout=60) as answer:
            read = answer.read()
            return json.loads(read) if read else None

    return send


@pytest.fixture(scope="module")
def pretended() -> Iterator[tuple[str, PretendedCluster]]:
    cluster = PretendedCluster(now_ms=int(time.time() * 1000))
    with served(cluster) as url:
        yield url, cluster


def _shape(path: str) -> str:
    return re.sub(r"{\w+}", "{}", path)


def log_in(page: Browser, node: str, user: str, password: str) -> None:
    page.forget_logins()
    page.open(f"{node}/console/")
    page.shows("Log in to Sprawl")
    page.fill("input[name=user]", user)
    page.fill("input[name=password]", password)
    page.click("form button")


def test_a_user_logs_in_and_sees_only_what_acls_allow(page: Browser, node: str, ask: Ask) -> None:
    ask("POST", "/v1/topics", {"name": "secret-plans"})
    log_in(page, node, "guest", "wrong")
    page.shows("wrong user name or password")
    log_in(page, node, "guest", GUEST)
    page.shows("User:guest on node 1")
    page.go("#/topics")
    page.shows("No topics that you may see")
    page.go("#/topics/secret-plans")
    page.shows("Not allowed", "User:guest may not describe topic 'secret-plans'")
    assert page.run("return document.cookie + JSON.stringify([localStorage, sessionStorage])") == "[{},{}]"
    page.click("button", "Log out")
    page.shows("Log in to Sprawl")


def test_a_topic_from_its_making_to_its_end(page: Browser, node: str, ask: Ask) -> None:
    log_in(page, node, "admin", PASSWORD)
    page.shows("The cluster is well", "User:admin on node 1")
    page.problems()
    page.go("#/topics")
    page.click("button", "Create a topic")
    page.fill("dialog input", "web-orders")
    page.click("dialog button", "Create")
    page.shows("web-orders", "No messages")
    page.click("button", "Send a message")
    page.fill("dialog [aria-label=Value]", '{"n": 12345678901234567890}')
    page.click("dialog button", "Send")
    page.shows('{"n": 12345678901234567890}')
    page.click(".record")
    page.shows('"n": 12345678901234567890')

    page.click("button", "Live: off")
    ask("POST", "/v1/topics/web-orders/records", {"records": [{"key": "k", "value": HOSTILE}]})
    page.shows(HOSTILE)
    assert page.run("return document.querySelectorAll('.records img, .records script').length") == 0
    page.fill("[data-search]", "ONERROR")
    page.lacks("12345678901234567890")
    page.shows(HOSTILE)
    page.fill("[data-search]", "nowhere")
    page.shows("No message contains this text")

    page.click("button", "Live: on")
    page.click("button", "Delete")
    page.shows("Delete topic web-orders?", "All 1 partition of web-orders")
    assert page.run("return document.querySelector('dialog .primary').disabled")
    page.fill("dialog input", "web-orders")
    page.click("dialog .primary")
    page.lacks("web-orders")
    assert "web-orders" not in [each["name"] for each in ask("GET", "/v1/topics")]
    assert page.problems() == []


def test_delayed_records_are_shown_and_delivered_at_once(page: Browser, node: str, ask: Ask) -> None:
    ask("POST", "/v1/topics", {"name": "mails"})
    configs = {"sprawl.deliver.to": "mails", "sprawl.deliver.after.ms": "86400000"}
    ask("POST", "/v1/topics", {"name": "mails.later", "configs": configs})
    ask("POST", "/v1/topics/mails.later/records", {"records": [{"value": "tomorrow"}]})
    log_in(page, node, "admin", PASSWORD)
    page.shows("User:admin on node 1")
    page.go("#/topics/mails.later/due")
    page.shows("Delivers to", "delayed", "1 record waits")
    page.click("button", "Deliver now")
    page.click("dialog button", "Deliver")
    page.shows("No record waits")
    page.go("#/topics/mails")
    page.shows("tomorrow")


def test_a_dead_letter_shows_its_original_and_goes_back(page: Browser, node: str, ask: Ask) -> None:
    for name in ("bills", "dlq.bills"):
        ask("POST", "/v1/topics", {"name": name})
    ask(
        "POST",
        "/v1/topics/bills/records",
        {"records": [{"value": "unpaid", "headers": [{"name": "trace", "value": "t-17"}]}]},
    )
    origin = {
        "topic": "bills",
        "partition": "0",
        "offset": "0",
        "group": "payer",
        "delivery.count": "5",
        "message": HOSTILE,
    }
    headers = [{"name": f"__dlq.errors.{name}", "value": value} for name, value in origin.items()]
    ask("POST", "/v1/topics/dlq.bills/records", {"records": [{"value": None, "headers": headers}]})
    log_in(page, node, "admin", PASSWORD)
    page.shows("User:admin on node 1")
    page.problems()  # the login began with a refusal
    page.go("#/topics/dlq.bills")
    page.shows("bills-0@0: <img")
    page.click("button.record")
    page.shows("payer could not process", "5 deliveries", "unpaid", "t-17")
    page.click("button", "Send 1 dead letter back")
    page.click("dialog button", "Send back")
    page.shows("1 of 1 dead letter sent back")
    assert [record["value"] for record in ask("GET", "/v1/topics/bills/partitions/0/records")["records"]] == [
        "unpaid"
    ] * 2
    assert page.problems() == []


def test_users_are_added_and_deleted(page: Browser, node: str, ask: Ask) -> None:
    log_in(page, node, "admin", PASSWORD)
    page.shows("User:admin on node 1")
    page.go("#/acls/users")
    page.click("button", "Add a user")
    page.fill("dialog input", "bob")
    page.fill("dialog [type=password]", "bobs secret")
    page.find("dialog select").send_keys("SCRAM-SHA-256")
    page.click("dialog .primary")
    page.shows("bob")
    ask("POST", "/v1/session", {"user": "bob", "password": "bobs secret"})
    page.click("[aria-label='Delete bob']")
    page.fill("dialog input", "bob")
    page.click("dialog .primary")
    page.lacks("bob")


def test_every_view_works_at_a_real_broker(page: Browser, node: str, ask: Ask) -> None:
    ask("POST", "/v1/topics", {"name": "clicks", "partitions": 2})
    ask("PATCH", "/v1/groups/clicks-reader/configs", {"share.auto.offset.reset": "earliest"})
    rule = {"resource_type": "topic", "resource": "clicks", "pattern": "literal", "host": "*"}
    ask("POST", "/v1/acls", {**rule, "principal": "User:guest", "operation": "read", "permission": "allow"})
    log_in(page, node, "admin", PASSWORD)
    page.shows("User:admin on node 1")
    page.problems()
    for view, words in (
        ("brokers/1", "authorizer.class.name"),
        ("topics/clicks/partitions", "Leader"),
        ("topics/clicks/settings", "retention.ms"),
        ("groups", "No groups yet"),
        ("balancer", "Last checked"),
        ("events", "Events"),
        ("acls", "User:guest"),
        ("alerts", "What to do"),
        ("", "Throughput"),
    ):
        page.go(f"#/{view}")
        page.shows(words)
        page.lacks("Loading")
        assert page.run("return [...document.querySelectorAll('[role=alert]')].map(each => each.innerText)") == [], view
        assert page.problems() == [], view


def test_the_pretended_cluster_answers_as_the_api_says(ask: Ask, pretended: tuple[str, PretendedCluster]) -> None:
    from jsonschema import Draft202012Validator  # type: ignore[import-untyped]

    document, cluster = ask("GET", "/v1/openapi.json"), pretended[1]
    examples = {"name": "orders.placed", "id": "1"}
    for pattern in (each for each in cluster.answers if not each.startswith("/v1/schema-registry/")):
        path = re.sub(r"{(\w+)}", lambda part: examples[part[1]], pattern)
        [declared] = [each for each in document["paths"] if _shape(each) == _shape(pattern)]
        operation = document["paths"][declared]["post" if path.endswith("/search") else "get"]
        schema = operation["responses"]["200"]["content"]["application/json"]["schema"]
        Draft202012Validator({**schema, "components": document["components"]}).validate(cluster.ask(path))


@pytest.mark.parametrize(("width", "dark"), [(390, True), (1280, False)])
def test_every_view_fits(page: Browser, pretended: tuple[str, PretendedCluster], width: int, dark: bool) -> None:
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


def test_a_long_topic_name_pushes_no_column_out_of_view(page: Browser) -> None:
    cluster = PretendedCluster()
    cluster.topics[0]["name"] = "a-long-name." * 20
    with served(cluster) as url:
        page.open(f"{url}/console/#/topics")
        page.shows("a-long-name.")
        assert page.run("const box = document.querySelector('.scroll'); return box.scrollWidth - box.clientWidth") == 0


def test_the_overview_names_the_next_hotspot_with_chart_and_record(page: Browser) -> None:
    with served(PretendedCluster()) as url:
        page.open(f"{url}/console/#/")
        page.shows("clicks.placed-3 gets hot in about 10 min (85% sure)")
        page.shows("7 foreseen, 5 missed, 4 false")
        page.find("[aria-label^='Traffic of clicks.placed-3'] canvas")
        page.shows("Noticed by")


def test_the_balancer_does_not_praise_loads_that_it_does_not_know(page: Browser) -> None:
    cluster = PretendedCluster()
    state = {**cluster.ask("/v1/balancer"), "plan": None, "worst": None, "held": ""}
    cluster.answers["/v1/balancer"] = lambda: state
    with served(cluster) as url:
        page.open(f"{url}/console/#/balancer")
        page.shows("Loads are not known yet")
        assert "spread well" not in page.text()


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


def test_a_plan_is_carried_out_once_it_is_confirmed(page: Browser) -> None:
    cluster = PretendedCluster()
    with served(cluster) as url:
        page.open(f"{url}/console/#/balancer")
        page.click("button", "Carry out the plan")
        page.shows("Carry out the plan?", "2 moves will begin now")
        assert cluster.changes == []
        page.click("dialog .primary")
        page.find("body:not(:has(dialog))")
        assert cluster.changes == [("POST", "/v1/balancer/approve", {"plan": "p1"})]


def test_brokers_that_share_machines_are_grouped_by_them(page: Browser) -> None:
    cluster = PretendedCluster()
    rows = [row | {"machine": f"<b>{row['id'] // 3}", "rack": "a"} for row in cluster.ask("/v1/brokers")]
    rows[0] |= {"state": "fenced", "fenced": True}
    cluster.answers["/v1/brokers"] = lambda: rows
    with served(cluster) as url:
        page.open(f"{url}/console/#/brokers")
        page.shows("Machine <b>0", "rack a, 1 of 2 brokers running", "Machine <b>1", "3 of 3 brokers running")


def test_each_trouble_is_named_with_its_remedy(page: Browser) -> None:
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
        "services.logs.full": True,
        "free_bytes()": 0,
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
    brokers_now[3] |= {"state": "fenced", "fenced": True}
    cluster.answers["/v1/brokers"] = lambda: brokers_now
    cluster.answers["/v1/cluster"] = lambda: health
    with served(cluster) as url:
        page.open(f"{url}/console/")
        page.shows("Broker 4 is down", "Start it again")
        health["leaderless_partitions"] = 1
        page.shows("1 partition has no leader", "Start broker 4.")
        incidents += found
        page.open(f"{url}/console/")
        page.shows("Broker 4 is down since 1970", "it has stopped", "start broker 4 with its data directory")
        page.shows("1 partition without a leader: clients cannot write or read there (orders.placed-0)")
        page.shows("alerts that fire for this: SprawlBrokerLost, SprawlPartitionsLeaderless")
        page.shows("/data", "full: writes are refused", "delete other files")
        page.shows("200,000 records behind", "sprawl-admin group describe billing --members")
        page.shows("min.insync.replicas=2 with 2 replicas", "--set min.insync.replicas=1")
        page.click("a", "Alerts")
        page.shows("Broker 2: the disk is full", "trim topics", "SprawlDiskFull on broker 2, for 70 s")
        page.shows("broker 4 has stopped", "1 partition has no leader", "start broker 4")
        page.shows("group billing is 90 s behind in orders.placed", "add consumers")
        page.shows("min.insync.replicas=3, but 2 replicas: lower it, or add replicas")
        page.click(".finding a", "Explanation and steps")
        page.shows("A node died", "Start the node again with the same data directory")
        page.shows("SprawlDiskFull", "The disk is full, and the node refuses writes")
        page.click("a", "Alerts")
        page.click(".finding a", "stock.placed")
        page.shows("retention.ms", "3 days")
        page.press("gt")
        page.shows("clicks.archived")
        page.press("?")
        page.shows("Search in this view")


def test_the_help_on_lag_is_a_link_away_and_shows_each_column(page: Browser) -> None:
    with served(PretendedCluster()) as url:
        page.resize(1440, 900)
        page.open(f"{url}/console/#/help/a-consumer-is-behind")
        page.click(".manual p a", "My consumer is behind")
        page.shows("Skip a poison pill", "next step")
        assert page.run("return location.hash") == "#/help/my-consumer-is-behind"
        boxes = "[...document.querySelectorAll('.manual .scroll, .manual td')]"
        cut = f"{boxes}.filter((box) => box.scrollWidth > box.clientWidth)"
        assert page.run(f"return {cut}.map((box) => box.textContent)") == []


def test_a_topic_names_its_unread_records_before_a_change(page: Browser) -> None:
    cluster = PretendedCluster()
    message = "group billing has not read 990 records of orders.placed"
    cluster.answers["/v1/topics/{name}/unread"] = lambda name, setting="": [
        {"group": "billing", "records": 990, "message": message}
    ]
    with served(cluster) as url:
        page.open(f"{url}/console/#/topics/orders.placed/settings")
        for button in ("[aria-label='Change retention.ms']", "button.danger"):
            page.click(button)
            page.shows(message)
            page.click("dialog button", "Cancel")
            page.lacks(message)


def test_offsets_are_reset_once_their_consequence_is_shown(page: Browser) -> None:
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
        page.shows("In 2 partitions, the group reads 800 records again.", "The group has 3 members")
        page.click("dialog .primary")
        page.find("body:not(:has(dialog))")
        assert asked == [{"to": "earliest", "live": True, "plan": True}, {"to": "earliest", "live": True}]


def test_a_group_is_paused_and_shows_the_member_that_still_reads(page: Browser) -> None:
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
        page.shows("by User:ada until a resume (<b>1800</b>)", "Still with partitions: billing-7@10.0.3.17", "Resume")


def test_the_worst_group_comes_first_and_is_cured_by_a_plan(page: Browser) -> None:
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
        page.shows("has not moved yet in 1 partition")
        lags[1]["committed_offset"] += 1
        page.shows("The group moves again")
        assert [body.get("plan") for body in bodies] == [True, True, None]
        assert page.problems() == []


def test_a_view_that_fails_leaves_the_menu(page: Browser) -> None:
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
    page.shows("Not up to date: This node does not answer.", "kafka-1.example.com")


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
        page.shows("Not all partitions are here")
        page.shows("120,000")
    assert len(failed) == 2


def test_a_subject_behind_the_first_thousand_is_found(page: Browser) -> None:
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


def test_the_compatibility_of_a_subject_changes_only_after_a_question(page: Browser) -> None:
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


def test_a_topic_shows_why_it_has_refused_records(page: Browser) -> None:
    cluster = PretendedCluster()
    name = cluster.ask("/v1/topics")[0]["name"]
    client = {"node": 1, "client_id": "<b>shop", "principal": "User:ann", "host": "192.0.2.7"}
    refusal = {**client, "subject": "orders-value", "reason": "value: it has no schema id", "records": 7, "latest": 0}
    cluster.answers["/v1/topics/{name}/refusals"] = lambda name: {"validates": True, "refusals": [refusal]}
    with served(cluster) as url:
        page.open(f"{url}/console/#/topics/{quote(name)}/clients")
        page.shows("Refused for their schema", "<b>shop", "orders-value, value: it has no schema id")


def test_a_new_version_keeps_the_references_of_the_schema(page: Browser) -> None:
    cluster = PretendedCluster()
    [schema] = cluster.ask("/v1/schema-registry/schemas")
    references = [{"name": "shop.Money", "subject": "money", "version": 3}]
    known = {**schema, "subject": ":.staging:orders-value", "references": references}
    cluster.answers["/v1/schema-registry/subjects/{name}/versions/{version}"] = lambda name, version: known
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


def test_a_message_is_sent_again_with_headers_that_lines_cannot_show(page: Browser) -> None:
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


def test_an_encoded_message_is_sent_again_as_it_was_or_by_its_schema(page: Browser) -> None:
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


def test_messages_that_a_search_leaves_out_are_named(page: Browser) -> None:
    cluster = PretendedCluster()
    example = cluster.ask("/v1/topics/orders.placed/search")
    huge = {"partition": 2, "offset": 7, "cause": "too_large", "problem": "it is <b>large"}

    def search(name: str, order: str, **_: Any) -> Any:
        return {**example, "records": [], "finished": True, "held_back": [0], "left_out": [huge] * (order == "newest")}

    cluster.posts["/v1/topics/{name}/search"] = search
    with served(cluster) as url:
        page.open(f"{url}/console/#/topics/orders.placed")
        page.shows("1 message could not be read", "offset 7: it is <b>large", "behind an open transaction")


def test_live_messages_stay_up_to_date_when_producers_are_faster_than_the_page(page: Browser) -> None:
    cluster = PretendedCluster()
    example = cluster.ask("/v1/topics/orders.placed/search")
    end = 1

    def search(name: str, order: str, positions: Any = (), **_: Any) -> Any:
        nonlocal end
        first = positions[0]["offset"] if positions else end - 1
        shown = min(first + 1, end)
        records = [{**example["records"][0], "partition": 0, "offset": each} for each in range(first, shown)]
        answer = {"records": records, "finished": shown == end, "left": end - shown if order == "oldest" else 0}
        at = {"partition": 0, "offset": shown}
        found = {**example, **answer, "positions": [at], "ends": [{"partition": 0, "offset": end}]}
        end = 5000  # many messages arrive after the first answer
        return found

    cluster.posts["/v1/topics/{name}/search"] = search
    with served(cluster) as url:
        page.open(f"{url}/console/#/topics/orders.placed")
        page.click("button", "Live: off")
        page.shows("0 · 4,999", "0 · 1", "4,997 messages left out")


def test_an_order_is_found_by_its_customer_and_sent_again(page: Browser, node: str, ask: Ask) -> None:
    """All that a new user needs: a search, a click on a value, a link, and a form."""
    kept = {"retention.ms": "-1"}  # the orders are from 2001
    ask("POST", "/v1/topics", {"name": "shop-orders", "partitions": 3, "configs": kept})
    names = ("ada", "eve", "bob")
    orders = [
        {"value": {"json": {"customer": names[at % 3], "total": at}}, "timestamp": 10**12 + at} for at in range(90)
    ]
    ask("POST", "/v1/topics/shop-orders/records", {"records": orders})
    log_in(page, node, "admin", PASSWORD)
    page.shows("User:admin on node 1")
    page.problems()
    page.go("#/topics/shop-orders")
    page.fill("[data-search]", 'value.customer == "ada" && value.total > 80')
    page.find("[aria-label=Messages]:has(li:nth-child(3):last-child)")
    page.click("button.record", '"total":84')
    page.click("a", "Link to this message")
    page.shows("2001-09-09T01:46:40.084Z")
    page.click(".content button", "84")
    assert page.run("return document.querySelector('[data-search]').value") == "value.total == 84"
    page.find("[aria-label=Messages]:has(li:only-child)")
    page.fill("[data-search]", "value.total == 84 || value.total == 85")
    page.click("button.record", '"total":84')
    page.click(".content button", "ada")
    page.find("[aria-label=Messages]:has(li:only-child)")
    page.click("button.record")
    page.click("button", "Edit and send again")
    page.fill("dialog [aria-label=total]", "85.5")
    page.click("dialog .primary")
    page.shows("Sent: partition")
    page.click("[role=status] a")
    page.shows('"customer": "ada"', '"total": 85.5')
    page.fill("[data-search]", "value.total =")
    page.shows("the filter is not complete")
    page.go("#/topics/shop-orders?partition=0&offset=9000")
    page.shows("No message from there on")


def test_a_query_is_written_with_names_of_the_topic_and_passed_on_as_a_link(page: Browser, node: str, ask: Ask) -> None:
    ask("POST", "/v1/topics", {"name": "tea-orders"})
    orders = [{"value": {"json": {"customer": {"name": name}, "total": 4}}} for name in ("ada", "eve", "ada")]
    ask("POST", "/v1/topics/tea-orders/records", {"records": orders})
    log_in(page, node, "admin", PASSWORD)
    page.shows("User:admin on node 1")
    page.problems()
    page.go("#/topics/tea-orders/sql")
    page.click("button", "By customer.name")
    page.find("td", "ada")
    page.shows("tea-orders: all 3 records since")
    page.click("button", "Chart")
    page.find(".bars li", "eve")
    page.fill("textarea", "SELECT max(tot")
    page.click(".names button", "total")
    page.find("textarea").send_keys(') AS most FROM "tea-orders"')
    page.click("button", "Run")
    page.find("th", "most")
    link = page.run("return location.href")
    page.open(link)
    page.find("th", "most")
    page.fill("textarea", "SELECT x\nFROM tea")
    page.click("button", "Run")
    page.shows("LINE 2: FROM tea")
    page.problems()  # the browser's own line about status 400


def test_the_page_for_sql_has_columns_warnings_and_a_stop(page: Browser, node: str, ask: Ask) -> None:
    ask("POST", "/v1/topics", {"name": "tea-prices"})
    values = [{"json": {"id": 1234567890123457, "price": 4}}, "no JSON"]
    ask("POST", "/v1/topics/tea-prices/records", {"records": [{"key": "Björn", "value": value} for value in values]})
    log_in(page, node, "admin", PASSWORD)
    page.shows("User:admin on node 1")
    page.problems()
    page.click(".menu a", "SQL")
    page.click(".query-topics button", "tea-prices")
    page.fill("textarea", "SELECT ")
    page.click(".query-topics li button", "id")
    page.find("textarea").send_keys(" FROM tea-prices")
    page.find(".editor .keyword", "FROM")
    page.click("button", "Run")
    assert page.find(".stale", "NULL in all columns").location["y"] < page.find("td", "1234567890123457").location["y"]
    for _ in range(3):  # more than run at a time
        page.fill("textarea", "SELECT count(*) FROM range(10000000000) a, range(10000000000) b")
        page.click("button", "Run")
        page.shows("The query runs")
        page.click("button", "Stop")
        page.shows("The query was stopped")
    page.run("location.hash = '#/sql?query=SELECT+7+AS+pasted'")
    page.find("th", "pasted")
    page.go("#/topics/tea-prices")
    page.fill("input[type=search]", "Björn")
    page.click("button", "Only the key")
    page.find("[aria-label='Newest message'] li", "no JSON")
    assert page.problems() == []


def test_console_reports_healthy_cluster_only_after_all_requests_finished(page: Browser) -> None:
    cluster, known = PretendedCluster(), threading.Event()
    alerts = cluster.answers["/v1/alerts"]

    def late(**given: str) -> Any:
        assert known.is_set(), "not known yet"
        return alerts(**given)

    cluster.answers["/v1/alerts"] = late
    with served(cluster) as url:
        page.open(f"{url}/console/")
        page.shows("Alerts are not known yet", "kafka-1.example.com")
        assert "The cluster is well" not in page.text()
        known.set()
        page.shows("The cluster is well")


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


def test_the_buttons_of_a_link_lead_through_a_move(page: Browser, node: str, ask: Ask) -> None:
    bound = "group.min.session.timeout.ms"  # `link verify` compares it
    with Cluster(settings={bound: brokers.SETTINGS[bound]}) as source:
        source.create_topic("moving")
        settings = {"bootstrap.servers": source.bootstrap_servers, "topics.include": "moving"}
        ask("POST", "/v1/links", {"name": "old", "settings": settings, "plan": False})
        log_in(page, node, "admin", PASSWORD)
        page.shows("User:admin on node 1")
        page.go("#/links/old")
        for words, verb in (("To move producers", "Pass writes on"), ("Promote the topics", "Promote")):
            page.shows(words)
            page.click(".panel button.primary", verb)
            page.click("dialog button.primary:enabled", verb)
        page.shows("Delete the link once", "Promoted, and written back")
        page.click("button", "Verify")
        page.shows("Compared 1 topic", "No finding matters")
        ask("DELETE", "/v1/links/old")


def test_the_load_names_costly_clients_and_unknown_brokers(page: Browser) -> None:
    cluster = PretendedCluster()
    known, *_ = cluster.ask("/v1/load")
    known["clients"][0]["client_id"] = HOSTILE
    cluster.answers["/v1/load"] = lambda: [known, to_builtins(load_row(2, "does not answer"))]
    with served(cluster) as url:
        page.open(f"{url}/console/#/brokers")
        page.shows("46%", "7.4 ms", HOSTILE, "1.2 KB", "Broker 2 does not answer")
        assert page.run("return document.querySelectorAll('main img, main script').length") == 0
