"""Every form of the console keeps what is typed, and the cluster stores what the screen showed."""

from __future__ import annotations

import csv
import json
import time
from collections.abc import Iterator
from datetime import datetime
from decimal import Decimal
from pathlib import Path
from typing import TYPE_CHECKING, Any
from zoneinfo import ZoneInfo

import pytest

from compat_tests.console.real_cluster import BROWSER_ZONE, ConsoleCluster, settle, visit
from sprawl.server import console
from tools.harness.waiting import until

pytestmark = [pytest.mark.needs("browser"), pytest.mark.timeout(900)]

if TYPE_CHECKING:
    from tools.console.browser import Browser

BACKSPACE, ENTER, END, HOME, DELETE = "\ue003\ue007\ue010\ue011\ue017"
"""WebDriver's codes of these keys."""
BUTTONS = """
    const others = "th *, .hint *, .query-topics *, [aria-pressed], .record, .fold";
    const buttons = [...document.querySelectorAll(`main button:enabled:not(${others})`)];
    return [...new Set(buttons.map((button) => button.textContent))];
"""
UNFOLD = """
    const frame = () => new Promise(requestAnimationFrame);
    const unfold = (details) => new Promise((done) => {
        details.addEventListener("toggle", done);
        details.open = true;
    });
    return Promise.all([...document.querySelectorAll("main > details:not([open])")].map(unfold)).then(frame);
"""
OPEN_DIALOG = """
    [...document.querySelectorAll("main button")].find((button) => button.textContent === arguments[0])?.click();
    const tick = () => new Promise((done) => setTimeout(done, 10));
    return tick().then(async () => {
        while (document.querySelector("dialog:not([open])")) await tick();
        return Boolean(document.querySelector("dialog"));
    });
"""
CLOSE_DIALOG = """
    const hasNumberField = Boolean(document.querySelector("dialog [type=number]"));
    document.querySelector("dialog footer button").click();
    return new Promise((done) => setTimeout(done, 10, hasNumberField));
"""
FIELDS = """
    const inputs = "input:is(:not([type]), [type=text], [type=password])";
    return [...document.querySelectorAll(`dialog form :is(textarea, ${inputs}):enabled`)];
"""
LABELED = """
    const fields = [...document.querySelectorAll("dialog[open] :is(input, select, textarea)")];
    const labelOf = (field) => field.ariaLabel ?? field.closest("label")?.innerText.trim();
    return fields.find((field) => labelOf(field)?.startsWith(arguments[0]));
"""
INTERCEPT = """
    const fetch = window.fetch;
    const respond = (body, status) => Promise.resolve(Response.json(body, { status }));
    window.changes = [];
    window.fetch = (url, options) => {
        if (/(v1.plans|-plan|quotas.plan)([?]|$)/.test(url)) return respond({ effects: [], warnings: [], details: [] });
        if (/compatibility/.test(url)) return respond({ is_compatible: true });
        if (/validate_only/.test(options?.body)) return respond([]);
        const isCheck = options?.method === "POST" && /(search|verify|compare)$|v1.sql|subjects.[^/]*$/.test(url);
        if (!options || options.method === "GET" || isCheck) return fetch(url, options);
        changes.push(`${decodeURIComponent(url)} ${options.body}`);
        return respond({ detail: "intercepted" }, 409);
    };
    window.drawnForms = new Set();
    return import(new URL("vendor/preact.mjs", document.querySelector("[type=module]").src)).then(({ options }) => {
        options.vnode = ({ type }) => {
            if (!/^(Form|Delete)Dialog$/.test(type?.name)) return;
            const caller = new Error().stack.split("\\n").find((frame) => /mjs/.test(frame) && !/vendor/.test(frame));
            if (caller) drawnForms.add(/\\w+[.]mjs:\\d+/.exec(caller)[0]); // none if the form draws itself again
        };
    });
"""
"""Allows every plan, records and rejects every change, and records the file and line of each form that is drawn."""
ENTER_NUMBER = """
    const [field, numbers] = arguments;
    const spellings = ["#", "# s", "# B", '{"n": "#"}', "name: #", "name subject #"];
    return (async () => {
        for (const number of numbers) for (const spelling of spellings) {
            field.value = spelling.replace("#", number);
            field.dispatchEvent(new Event("input"));
            await new Promise((done) => setTimeout(done));
            if (!document.querySelector("dialog .error")) return String(number);
        }
        throw new Error(`no spelling is valid for ${field.outerHTML}`);
    })();
"""
"""Enters the first of the numbers that the field accepts in some spelling, and returns it."""
NOT_IN_THE_TOUR = {
    ("alerts.mjs", "Silence $"): "needs a firing alert",
    ("balancer.mjs", "Apply the plan"): "needs an unbalanced cluster",
    ("balancer.mjs", "Revert"): "needs a completed move",
    ("brokers.mjs", "Raise"): "needs a cluster of an older release",
    ("brokers.mjs", "Remove broker"): "needs a lost broker",
    ("groups.mjs", "Resume the group"): "needs a paused group",
    ("redrive.mjs", "Redrive"): "needs dead letters",
    ("verdicts.mjs", "CURES"): "needs a stuck group",
}
"""Forms that `ConsoleCluster.fill` gives no reason to appear, by file and title. None of them has a text field."""


@pytest.fixture
def page(shared_browser: Browser, real: ConsoleCluster) -> Browser:
    """The console, which stays loaded between the tests."""
    if not shared_browser.run("return location.href").startswith(real.url("")):
        shared_browser.open(real.url())
    return shared_browser


def field(page: Browser, label: str) -> Any:
    return until(f"a field {label!r}", lambda: page.run(LABELED, label))


def enter(page: Browser, texts: dict[str, str]) -> None:
    """Types into the fields with these labels key by key, and checks that each shows its text."""
    for label, text in texts.items():
        element = field(page, label)
        if element.tag_name == "select":
            element.send_keys(text)
        else:
            page.type(element, text)
            assert element.get_property("value") == text, label


def begin(page: Browser, view: str, button: str, selector: str = "main button") -> None:
    visit(page, view)
    page.click(selector, button)


def send(page: Browser) -> None:
    page.click("dialog .primary")
    page.find("body:not(:has(dialog))")


def is_held(page: Browser) -> bool:
    return not page.find("dialog .primary").is_enabled()


def places(page: Browser) -> list[str]:
    return list(page.run("return [...document.querySelectorAll('.record .place')].map((place) => place.textContent)"))


def forms_in_source() -> dict[str, str]:
    """Returns the line that begins each form, by its file and number."""
    return {
        f"{path.name}:{number}": line
        for path in Path(console.__file__).with_name("static").rglob("*.mjs")
        for number, line in enumerate(path.read_text().splitlines(), 1)
        if "${FormDialog}" in line or "${DeleteDialog}" in line
    }


def text_fields(page: Browser) -> Iterator[Any]:
    """Looks up each field anew, because the text of one may hide later ones."""
    for index in range(len(page.run(FIELDS))):
        yield from page.run(FIELDS)[index : index + 1]


def check_invalid_text(page: Browser) -> int:
    """Returns the number of fields that reject the text."""
    invalid = 0
    for element in text_fields(page):
        page.type(element, "0,[")
        assert element.get_property("value") == "0,["
        if element.get_attribute("aria-invalid") == "true":
            invalid += 1
            assert is_held(page)
            element.send_keys(ENTER, BACKSPACE * 3)
    assert page.run("return changes") == []
    return invalid


def check_request(page: Browser) -> None:
    """Fills and sends the open form, and finds the text of each field in the request."""
    if name := page.run("return document.querySelector('dialog label bdi')?.innerText"):  # confirms a deletion
        assert not page.find("dialog input").get_property("spellcheck")
        page.fill("dialog input", name)
        typed = [name]
    else:
        typed = [
            page.run(ENTER_NUMBER, element, [700_100 + at, 710 + at, 2]) for at, element in enumerate(text_fields(page))
        ]
    page.run("document.querySelector('dialog form > p > button')?.click()")  # a plan that is shown on request
    page.click("dialog .primary")
    page.find("dialog [role=alert]:focus", "intercepted")
    [request] = page.run("return changes.splice(0)")
    assert [text for text in typed if text not in request] == [], request


def test_every_form_sends_what_was_typed_and_nothing_invalid(
    page: Browser, real: ConsoleCluster, views: list[str]
) -> None:
    page.run(INTERCEPT)
    invalid = 0
    tried = set()
    try:
        for view in views:
            visit(page, view)
            settle(page)
            page.run(UNFOLD)
            settle(page)
            for button in page.run(BUTTONS):
                place = (*view.split("/")[:3], button)  # tabs share the buttons of their heading
                if place in tried or button in ("Copy", "Show more", "Try again"):
                    continue
                tried.add(place)
                if page.run(OPEN_DIALOG, button):
                    print(f"{view}: {button}")  # identifies the form of a failure
                    has_fields = bool(page.run(FIELDS))
                    invalid += check_invalid_text(page)
                    assert not page.run(CLOSE_DIALOG), "the browser's fields for numbers drop a comma silently"
                    if has_fields:
                        assert page.run(OPEN_DIALOG, button)
                        check_request(page)
                        page.run(CLOSE_DIALOG)
        drawn = page.run("return [...drawnForms]")
    finally:
        page.reset()

    assert invalid >= 10
    missed = [
        place
        for place, line in forms_in_source().items()
        if place not in drawn and not any(place.startswith(file) and title in line for file, title in NOT_IN_THE_TOUR)
    ]
    assert missed == [], "the tour does not reach these forms: extend `ConsoleCluster.fill`"


def test_an_edited_message_is_sent_as_shown(page: Browser, real: ConsoleCluster) -> None:
    real.ask("POST", "/v1/topics", {"name": "edited", "partitions": 1})
    order = {"total": 105, "tags": [], "coupon": None, "note": "two\nlines"}
    real.produce("edited", [{"value": {"json": order}, "headers": [{"name": "long", "value": "x" * 400 + "end"}]}])
    begin(page, "#/topics/edited", "", "button.record")
    page.shows("x" * 400 + "end")
    page.open(page.run("return location.href"))
    page.click("button", "Edit and send again")
    field(page, "total").send_keys(HOME, DELETE, "2")
    field(page, "note").send_keys("!")
    for label, wrong, right in (("tags", "[gift]", '["gift"]'), ("coupon", "SAVE10", '"SAVE10"')):
        enter(page, {label: wrong})
        assert is_held(page)
        enter(page, {label: right})
    field(page, "total").send_keys(END, ",50")
    assert is_held(page)
    field(page, "total").send_keys(BACKSPACE * 3)
    send(page)
    stored = real.get("/v1/topics/edited/partitions/0/records")["records"][-1]["value"]
    assert json.loads(stored) == {"total": 205, "tags": ["gift"], "coupon": "SAVE10", "note": "two\nlines!"}


def test_a_retention_needs_a_unit_and_deletes_only_after_a_confirmation(page: Browser, real: ConsoleCluster) -> None:
    begin(page, "#/topics", "Create a topic")
    enter(page, {"Name": "aging ", "Partitions": "2", "Keep records": "2.5 d", "Size limit": "1.5 GB"})
    send(page)
    page.find(".summary", "2.5 days or 1.5 GB")
    assert real.setting("topics/aging", "retention.bytes")[0] == "1500000000"
    real.produce("aging", [{"value": "old", "timestamp": int(time.time() - 7200) * 1000}] * 7 + [{"value": "new"}])

    begin(page, "#/topics/aging/settings", "", "[aria-label='Change retention.ms']")
    enter(page, {"Value": "3"})
    page.shows("with its unit")
    assert is_held(page)
    enter(page, {"Value": "1h"})
    page.shows("deletes 7 records of aging")
    assert is_held(page)
    field(page, "Delete these records").click()
    send(page)
    page.find(".summary", "1 hour")
    assert real.setting("topics/aging", "retention.ms") == ("3600000", "topic")


def test_a_setting_of_another_broker_is_changed_and_reset_at_each_level(page: Browser, real: ConsoleCluster) -> None:
    name = "message.max.bytes"
    default = real.setting("brokers/2", name)
    visit(page, "#/brokers/2")
    page.fill("[data-search]", name)
    for texts, stored in (
        ({"Change it for": "all", "Value": "2 MiB"}, ("2097152", "cluster")),
        ({"Change it for": "broker", "Value": "3 MB"}, ("3000000", "broker")),
        (None, ("2097152", "cluster")),
        (None, default),
    ):
        page.click(f"[aria-label='Change {name}']")
        if texts:
            enter(page, texts)
        else:
            field(page, "Reset").click()
        page.find(".plan", f"→ {stored[0]}" if stored != default else "→")
        send(page)
        page.find(f"tr:has([title='{name}'])", stored[0])
        assert real.setting("brokers/2", name) == stored


def test_offsets_are_reset_as_shown(page: Browser, real: ConsoleCluster) -> None:
    begin(page, "#/groups/billing", "Reset offsets")
    page.find("dialog option", "orders")
    enter(page, {"Reset to": "an offset", "Topic": "orders", "Partitions": "1"})
    assert is_held(page)
    enter(page, {"Offset": "4", "Partitions": "1,"})
    assert is_held(page)
    enter(page, {"Partitions": "1, 2"})
    send(page)
    assert [row["committed_offset"] for row in real.get("/v1/groups/billing/lag")] == [0, 4, 4]

    page.click("main button", "Reset offsets")
    enter(page, {"Reset to": "some time", "How long ago": "1 d"})
    send(page)
    assert [row["committed_offset"] for row in real.get("/v1/groups/billing/lag")] == [0, 0, 0]


def test_quotas_and_silences_are_changed_and_ended(page: Browser, real: ConsoleCluster) -> None:
    begin(page, "#/acls/quotas", "Change")
    enter(page, {"Consumed bytes": "2.5 MB"})
    send(page)
    page.shows("Consumed bytes: 2.5 MB/s")
    [quota] = real.get("/v1/quotas")
    assert (quota["entity"], quota["producer_byte_rate"]) == ({"user": "CN=Ada,O=Shop"}, 1e6)
    page.click("main button", "Delete")
    send(page)
    page.shows("No quotas")
    page.find("h1:focus")

    begin(page, "#/alerts", "End the silence")
    send(page)
    page.lacks("End the silence")
    assert real.get("/v1/alerts/silences") == []
    real.add_quota_and_silence()  # other tests share this cluster


def test_a_subject_is_trimmed_and_a_known_version_is_not_added_again(page: Browser, real: ConsoleCluster) -> None:
    begin(page, "#/schemas", "Add a schema")
    enter(page, {"Subject": "towns-value ", "Schema": '"string"'})
    page.shows("first version of a new subject")
    send(page)
    assert "towns-value" in real.get("/v1/schema-registry/subjects")
    page.click("main button", "Add a version")
    page.shows("This is version 1 already")
    assert is_held(page)


def test_a_filter_takes_times_as_the_list_shows_them(page: Browser, real: ConsoleCluster) -> None:
    real.ask("POST", "/v1/topics", {"name": "timed", "partitions": 1, "configs": {"retention.ms": "-1"}})
    real.produce("timed", [{"value": "v", "timestamp": (10**9 + second) * 1000} for second in range(5)])
    shown = datetime.fromtimestamp(10**9 + 3, ZoneInfo(BROWSER_ZONE)).strftime("%Y-%m-%d %H:%M:%S")
    visit(page, "#/topics/timed")
    page.shows(shown, BROWSER_ZONE)
    page.fill("[data-search]", f'timestamp >= "{shown}"')
    until("two matches", lambda: places(page) == ["0 · 4", "0 · 3"])
    page.fill("[data-search]", "total > 100")
    page.shows("searched as text", "value.total > 100")
    page.go("#/topics/timed?partition=7")
    page.shows("no such partition")


def test_live_has_each_message_once_after_a_pause(page: Browser, real: ConsoleCluster) -> None:
    real.ask("POST", "/v1/topics", {"name": "followed", "partitions": 1})
    visit(page, "#/topics/followed")
    page.shows("No messages")
    real.produce("followed", [{"value": "v"}] * 915)
    for _ in range(5):
        page.click("button", "Live: o")
    until("all messages", lambda: places(page) == [f"0 · {offset}" for offset in reversed(range(915))])

    real.produce("followed", [{"value": "v"}] * 100)
    page.shows("0 · 1,014")
    page.click("button", "Show more")
    until("the messages that were cut", lambda: places(page)[-16:] == [f"0 · {at}" for at in reversed(range(16))])


def test_a_download_has_all_partitions_and_adds_up(page: Browser, real: ConsoleCluster, tmp_path: Path) -> None:
    real.ask("POST", "/v1/topics", {"name": "wide", "partitions": 101, "replicas": 1})
    real.produce("wide", [{"value": '{"sum": {"total": -12.50}}', "partition": at} for at in range(101)])
    page.download_to(tmp_path)
    begin(page, "#/topics/wide", "Download")
    page.click("dialog label", "CSV")
    page.click("dialog .primary")
    page.shows("Saved 101 messages", "has all messages")
    until("the file is saved", (tmp_path / "wide.csv").exists)
    rows = csv.DictReader((tmp_path / "wide.csv").read_text("utf-8-sig").splitlines())
    assert sum(Decimal(row["value.sum.total"]) for row in rows) == Decimal("-1262.50")


def test_the_order_of_a_query_wins_over_an_earlier_sort(page: Browser, real: ConsoleCluster) -> None:
    query = "#/sql?query=SELECT+range+AS+n,+2*range+AS+twice,+0.5+AS+half+FROM+range(3)+ORDER+BY+n"
    visit(page, query)
    page.click("th button", "twice")
    page.find("tbody tr:first-child", "24")
    page.open(real.url(query))
    page.find("tbody tr:last-child", "24")
    page.click("button", "Chart")
    page.shows("twice by n", "half by n")
    page.click(".series label", "half")
    page.lacks("half by n")


def test_all_dead_letters_of_a_group_are_redriven_once(page: Browser, real: ConsoleCluster) -> None:
    for topic in ("jobs", "dlq.jobs"):
        real.ask("POST", "/v1/topics", {"name": topic, "partitions": 1})
    for group, count in (("other", 2), ("mailer", 60)):
        origin = {"topic": "jobs", "partition": "0", "offset": "0", "group": group}
        headers = [{"name": f"__dlq.errors.{name}", "value": value} for name, value in origin.items()]
        real.produce("dlq.jobs", [{"value": group, "headers": headers}] * count)
    for outcome in ("60 of 60 dead letters redriven", "0 of 0 dead letters redriven"):
        begin(page, "#/topics/dlq.jobs", "Redrive dead letters")
        page.click("dialog .primary")
        page.shows(outcome)
    assert [row["value"] for row in real.get("/v1/topics/jobs/partitions/0/records")["records"]] == ["mailer"] * 60
    page.find("[aria-label=Messages] li:first-child .badge", "redriven")
    assert [real.get(f"/v1/topics/dlq.jobs/redrive?group={name}")["pending"] for name in ("mailer", "other")] == [0, 2]
