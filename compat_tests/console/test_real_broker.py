"""The web console in a browser, against a real broker that requires authentication."""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any
from urllib.request import Request, urlopen

import pytest

from compat_tests import brokers
from compat_tests.console import HOSTILE
from sprawl.testing import Cluster
from tools.console.pretended_cluster import PretendedCluster
from tools.harness.ports import leased_port
from tools.harness.sprawl_server import SprawlServer

pytestmark = pytest.mark.needs("browser")

if TYPE_CHECKING:
    from tools.console.browser import Browser

PASSWORD = "admin-secret"
GUEST = "guest-secret"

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
    page.open(f"{node}/console/")
    page.run("localStorage.clear()")  # other tests leave their SQL history
    log_in(page, node, "guest", "wrong")
    page.shows("wrong user name or password")
    log_in(page, node, "guest", GUEST)
    page.shows("User:guest on broker 1")
    page.go("#/topics")
    page.shows("No visible topics")
    page.go("#/topics/secret-plans")
    page.shows("Permission denied", "User:guest is not authorized to describe topic 'secret-plans'")
    assert page.run("return document.cookie + JSON.stringify([localStorage, sessionStorage])") == "[{},{}]"
    page.click("button", "Log out")
    page.shows("Log in to Sprawl")


def test_topic_is_created_produced_to_and_deleted_in_the_console(page: Browser, node: str, ask: Ask) -> None:
    log_in(page, node, "admin", PASSWORD)
    page.shows("Healthy", "User:admin on broker 1")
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
    page.shows("Delete topic web-orders?", "1 partition with 2 records", "undeleting web-orders undoes")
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
    page.shows("User:admin on broker 1")
    page.go("#/topics/mails.later/due")
    page.shows("Delivers to", "delayed", "1 record is waiting")
    page.click("button", "Deliver now")
    page.find("dialog .plan", "1 record")
    page.click("dialog button", "Deliver")
    page.shows("No waiting records")
    page.go("#/topics/mails")
    page.shows("tomorrow")


def test_dead_letter_shows_its_original_record_and_can_be_redriven(page: Browser, node: str, ask: Ask) -> None:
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
    page.shows("User:admin on broker 1")
    page.problems()  # the login began with a refusal
    page.go("#/topics/dlq.bills")
    page.shows("bills-0@0: <img")
    page.click("button.record")
    page.shows("payer could not process", "5 deliveries", "unpaid", "t-17")
    page.click("button", "Redrive dead letters")
    page.click("dialog button", "Redrive")
    page.shows("1 of 1 dead letter redriven")
    assert [record["value"] for record in ask("GET", "/v1/topics/bills/partitions/0/records")["records"]] == [
        "unpaid"
    ] * 2
    assert page.problems() == []


def test_dialogs_show_the_plans_for_acls_quotas_and_deleted_topics(page: Browser, node: str, ask: Ask) -> None:
    acl = {"resource_type": "topic", "resource": "planned", "pattern": "literal", "host": "*"}
    ask("POST", "/v1/acls", {**acl, "principal": "User:planner", "operation": "read", "permission": "allow"})
    ask("POST", "/v1/topics", {"name": "planned"})
    ask("POST", "/v1/topics/planned/records", {"records": [{"value": "restored value"}]})
    ask("DELETE", "/v1/topics/planned")
    log_in(page, node, "admin", PASSWORD)
    page.shows("User:admin on broker 1")

    def click_in_row(text: str) -> None:
        page.find("td button:enabled")
        page.run("arguments[0].querySelector('button').click()", page.find("tr", text))

    page.go("#/acls")
    click_in_row("User:planner")
    page.find("dialog .plan li", "User:planner")
    page.click("dialog .primary")
    page.lacks("User:planner")

    page.go("#/acls/quotas")
    page.click("button:enabled", "Set a quota")
    page.fill("dialog input", "planner")
    page.fill("dialog [placeholder='no limit']", "5 KB")
    page.find("dialog .plan", "5,000")
    page.click("dialog .primary")
    page.find("td", "user=planner")
    ask("POST", "/v1/quotas", {"entity": {"user": "planner"}, "limits": {"producer_byte_rate": None}})

    page.go("#/deleted-topics")
    page.shows("Time left")
    click_in_row("planned")
    page.find("dialog .plan", "1 partition")
    page.click("dialog .primary:enabled")
    page.shows("restored value")


def test_users_are_added_and_deleted(page: Browser, node: str, ask: Ask) -> None:
    log_in(page, node, "admin", PASSWORD)
    page.shows("User:admin on broker 1")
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
    ask("POST", "/v1/acls", {**rule, "principal": "User:analyst", "operation": "read", "permission": "allow"})
    log_in(page, node, "admin", PASSWORD)
    page.shows("User:admin on broker 1")
    page.problems()
    for view, words in (
        ("brokers/1", "authorizer.class.name"),
        ("topics/clicks/partitions", "Leader"),
        ("topics/clicks/settings", "retention.ms"),
        ("groups", "All types"),
        ("balancer", "Last checked"),
        ("events", "Events"),
        ("acls", "User:analyst"),
        ("alerts", "What to do"),
        ("", "Throughput"),
    ):
        page.go(f"#/{view}")
        page.shows(words)
        page.lacks("Loading")
        assert page.run("return [...document.querySelectorAll('[role=alert]')].map(each => each.innerText)") == [], view
        assert page.problems() == [], view


def test_mock_cluster_responses_match_the_openapi_schema(ask: Ask) -> None:
    from jsonschema import Draft202012Validator  # type: ignore[import-untyped]

    document, cluster = ask("GET", "/v1/openapi.json"), PretendedCluster()
    examples = {"name": "orders.placed", "id": "1"}
    problems = []
    for pattern in (each for each in cluster.answers if not each.startswith("/v1/schema-registry/")):
        path = re.sub(r"{(\w+)}", lambda part: examples[part[1]], pattern)
        [declared] = [each for each in document["paths"] if _shape(each) == _shape(pattern)]
        operation = document["paths"][declared]["post" if path.endswith("/search") else "get"]
        schema = operation["responses"]["200"]["content"]["application/json"]["schema"]
        validator = Draft202012Validator({**schema, "components": document["components"]})
        problems += [f"{path} {error.json_path}: {error.message}" for error in validator.iter_errors(cluster.ask(path))]
    assert not problems, "\n".join(problems)


def test_message_is_found_by_field_edited_and_resent(page: Browser, node: str, ask: Ask) -> None:
    """All that a new user needs: a search, a click on a value, a link, and a form."""
    kept = {"retention.ms": "-1"}  # the orders are from 2001
    ask("POST", "/v1/topics", {"name": "shop-orders", "partitions": 3, "configs": kept})
    names = ("ada", "eve", "bob")
    orders = [
        {"value": {"json": {"customer": names[at % 3], "total": at}}, "timestamp": 10**12 + at} for at in range(90)
    ]
    ask("POST", "/v1/topics/shop-orders/records", {"records": orders})
    log_in(page, node, "admin", PASSWORD)
    page.shows("User:admin on broker 1")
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
    page.shows("No messages from this position")


def test_sql_editor_completes_field_names_and_shares_queries_as_links(page: Browser, node: str, ask: Ask) -> None:
    ask("POST", "/v1/topics", {"name": "tea-orders"})
    orders = [{"value": {"json": {"customer": {"name": name}, "total": 4}}} for name in ("ada", "eve", "ada")]
    ask("POST", "/v1/topics/tea-orders/records", {"records": orders})
    log_in(page, node, "admin", PASSWORD)
    page.shows("User:admin on broker 1")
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


def test_sql_page_shows_columns_and_warnings_and_can_stop_a_query(page: Browser, node: str, ask: Ask) -> None:
    ask("POST", "/v1/topics", {"name": "tea-prices"})
    values = [{"json": {"id": 1234567890123457, "price": 4}}, "no JSON"]
    ask("POST", "/v1/topics/tea-prices/records", {"records": [{"key": "Björn", "value": value} for value in values]})
    log_in(page, node, "admin", PASSWORD)
    page.shows("User:admin on broker 1")
    page.problems()
    page.click(".menu a", "SQL")
    page.click(".query-topics button", "tea-prices")
    page.fill("textarea", "SELECT ")
    page.click(".query-topics li button", "id")
    page.find("textarea").send_keys(" FROM tea-prices")
    page.find(".editor .keyword", "FROM")
    page.click("button", "Run")
    page.shows("The result would be incomplete")
    assert ["status of 422" in problem for problem in page.problems()] == [True]
    page.find("select[aria-label=Coverage]").send_keys("A")
    assert page.find(".stale", "all columns are NULL").location["y"] < page.find("td", "1234567890123457").location["y"]
    for _ in range(3):  # more than run at a time
        page.fill("textarea", "SELECT count(*) FROM range(10000000000) a, range(10000000000) b")
        page.click("button", "Run")
        page.shows("Running the query")
        page.click("button", "Stop")
        page.shows("The query was stopped")
    page.run("location.hash = '#/sql?query=SELECT+7+AS+pasted'")
    page.find("th", "pasted")
    page.go("#/topics/tea-prices")
    page.fill("input[type=search]", "Björn")
    page.click("button", "Only the key")
    page.find("[aria-label='Newest message'] li", "no JSON")
    assert page.problems() == []


def test_link_view_guides_a_migration_from_mirroring_to_promotion(page: Browser, node: str, ask: Ask) -> None:
    bound = "group.min.session.timeout.ms"  # `link verify` compares it
    with Cluster(settings={bound: brokers.SETTINGS[bound]}) as source:
        source.create_topic("moving")
        log_in(page, node, "admin", PASSWORD)
        page.shows("User:admin on broker 1")
        page.go("#/links")
        page.click("button", "Mirror a cluster")
        for index, text in enumerate((source.bootstrap_servers, "moving", "old"), 1):
            page.fill(f"dialog label:nth-of-type({index}) input", text)
        page.find("dialog button.primary:disabled")
        page.click("dialog button:enabled", "Show the plan")
        page.find("dialog .plan li", "moving")
        page.click("dialog button.primary:enabled")
        page.shows("Followed clusters")
        page.go("#/links/old")
        for words, verb in (("To move producers", "Forward writes"), ("Promote the topics", "Promote")):
            page.shows(words)
            page.click(".panel button.primary", verb)
            page.click("dialog button.primary:enabled", verb)
        page.shows("Delete the link once", "Promoted, and written back")
        page.click("button", "Verify")
        page.shows("Compared 1 topic", "No blocking issues")
        ask("DELETE", "/v1/links/old")


def test_next_user_can_type_at_once_and_sees_no_queries_of_the_last(page: Browser, node: str) -> None:
    log_in(page, node, "admin", PASSWORD)
    page.shows("User:admin on broker 1")
    page.go("#/sql?query=SELECT+'card-4111'")
    page.find("select.earlier option", "card-4111")
    page.go("#/sql")
    page.click("button", "Log out")
    page.find("input[name=user]:focus")
    page.fill("input[name=user]", "guest")
    page.fill("input[name=password]", GUEST)
    page.click("form button")
    page.shows("User:guest on broker 1")
    page.go("#/sql?query=SELECT+'mine'")
    page.find("select.earlier option", "mine")
    assert "card-4111" not in page.find("select.earlier").text


def test_topic_offers_no_empty_examples_and_links_to_its_retention(page: Browser, node: str, ask: Ask) -> None:
    ask("POST", "/v1/topics", {"name": "notes"})
    ask("POST", "/v1/topics/notes/records", {"records": [{"value": "plain words"}]})
    log_in(page, node, "admin", PASSWORD)
    page.shows("User:admin on broker 1")
    page.go("#/topics/notes")
    page.shows("plain words")
    assert "For example" not in page.text()
    page.click("dd a", "7 days")
    page.shows("retention.ms", "retention.bytes")
    assert "compression.type" not in page.text()


def test_deleting_a_referenced_subject_explains_the_rejection(page: Browser, node: str, ask: Ask) -> None:
    address = {"type": "record", "name": "Address", "fields": []}
    parcel = {"type": "record", "name": "Parcel", "fields": [{"name": "to", "type": "Address"}]}
    references = [{"name": "Address", "subject": "address", "version": 1}]
    ask("POST", "/subjects/address/versions", {"schema": json.dumps(address)})
    ask("POST", "/subjects/parcel/versions", {"schema": json.dumps(parcel), "references": references})
    log_in(page, node, "admin", PASSWORD)
    page.shows("User:admin on broker 1")
    page.go("#/schemas/address")
    page.click("button", "Delete")
    page.fill("dialog input", "address")
    page.click("dialog button", "Delete subject")
    page.shows("Other schemas use version 1 of this subject")
