"""The frame and the overview against real brokers: tabs, layout, themes, permissions, and untrusted text."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from rich.cells import cell_len
from textual.events import Key

from sprawl.admin.tui.cells import Styled
from sprawl.admin.tui.health import ClusterHealth, fetch_health
from sprawl.admin.tui.names import NAMES, TABS, view_of
from sprawl.admin.tui.palette import theme_name
from sprawl.admin.tui.view import ClusterAccess
from sprawl.node.alerts.catalog import CORE_RULES
from sprawl.operations.groups.seeking import seek
from sprawl.operations.records.record_lines import RecordLine
from sprawl.operations.records.record_writing import Writer
from sprawl.testing import Cluster
from sprawl_protocol.compression import Codec
from tests.admin.tui.pilot import Hands, screens
from tools.harness.sprawl_server import SprawlServer

UNTRUSTED = "[b]x[/i][@click=app.quit]漢字🙂\x1b[2J\u202e"
ESCAPED = r"[b]x[/i][@click=app.quit]漢字🙂\x1b[2J\u202e"


@pytest.fixture
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    bucket: Path = tmp_path_factory.mktemp("bucket")
    settings = {"remote.log.storage.system.enable": "true", "sprawl.tier.url": bucket.as_uri()}
    with Cluster(1, settings, console=True) as running:
        running.create_topic("orders", partitions=2, config={"remote.storage.enable": "true"})
        yield running


async def produce(hands: Hands, topic: str, *lines: RecordLine) -> None:
    await hands.app.connection.ask(lambda access: Writer(access.session, topic, Codec.NONE).write(lines))


async def until_intact(hands: Hands) -> None:
    """Waits until every line has the window's width, and the right border is unbroken.

    A pane that collapses loses its border one frame before it gets its new height.
    """

    def is_intact() -> bool:
        lines = hands.lines
        widths = {cell_len(line) for line in lines}
        return widths == {hands.app.size.width} and all(line[-1] in "╮│╯─" for line in lines[2:-1])

    await hands.until(is_intact, "the frame is intact")
    assert hands.text.replace("\n", "").isprintable()
    assert hands.lines[-1].startswith(" ? help")


@pytest.mark.long
async def test_overview_answers_the_four_questions_at_every_size(cluster: Cluster) -> None:
    async with screens(cluster.bootstrap_servers) as hands:
        await produce(hands, "orders", *[RecordLine(None, b"x", partition=0)] * 72)
        await hands.app.connection.ask(lambda access: seek(access.session, "billing", {("orders", 0): 0}))
        for size, boxes in (((80, 24), 3), ((120, 36), 6), ((200, 50), 6)):
            await hands.pilot.resize_terminal(*size)
            await hands.shows("1/1 brokers", "Throughput", "Hotspots", "billing", "72", "backup current")
            await hands.until(lambda boxes=boxes: hands.text.count("╭") == boxes, f"{boxes} panes are expanded")
            await until_intact(hands)


@pytest.mark.long
async def test_header_and_alerts_pane_change_together(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    polls = []

    async def sees_an_alert_first(access: ClusterAccess) -> ClusterHealth:
        polls.append(replace(await fetch_health(access), alerts=Styled("1 warning")))
        return polls[-1]

    async with screens(cluster.bootstrap_servers, (120, 36)) as hands:
        await hands.until(lambda: hands.text.count("no alerts") == 2, "the header and the pane are loaded")
        monkeypatch.setattr("sprawl.admin.tui.screen.fetch_health", sees_an_alert_first)
        await hands.until(lambda: len(polls) > 1 or "1 warning" in hands.text, "the header has polled")
        assert "1 warning" not in hands.text
        monkeypatch.setattr("sprawl.admin.tui.views.overview.fetch_health", sees_an_alert_first)
        await hands.until(lambda: "1 warning" in hands.text, "the pane has polled")
        assert hands.text.count("1 warning") == 2


@pytest.mark.long
async def test_tabs_and_every_screen_keep_the_frame(cluster: Cluster) -> None:
    async with screens(cluster.bootstrap_servers, (120, 36)) as hands:
        opened = []
        for number in range(1, len(TABS) + 1):
            await hands.press(str(number))
            opened.append(hands.screen.view.name)
        assert opened == ["pulse", "topics", "groups", "brokers", "hotspots", "storage", "alerts", "acls"]
        await hands.press("right_square_bracket")
        assert hands.screen.view.name == "users"
        await hands.pilot.click("#Brokers")
        assert hands.screen.view.name == "brokers"
        for name in (name for name, screen in NAMES.items() if not screen.needs_argument):
            hands.app.frame.go_to(view_of(name))
            await hands.until(lambda: hands.screen.is_loaded, f"{name} is loaded")
            await hands.pilot.pause()
            assert not hands.screen.problem, name
            await until_intact(hands)


@pytest.mark.long
async def test_details_follow_the_cursor_and_show_dht_ranking_and_tiers(cluster: Cluster) -> None:
    async with screens(cluster.bootstrap_servers, (120, 36), first="partitions orders") as hands:
        await produce(hands, "orders", RecordLine(None, b"x", partition=1))
        await hands.shows("─ orders-0 ", "DHT ranking  broker 1")
        await hands.press("j")
        await hands.shows("─ orders-1 ", "DHT RANK")
        await hands.press("tab", "enter")
        await hands.shows("Segments of orders-1", "disk (active)")
        await hands.press("6")
        await hands.shows("█" * 12, "█ memory", "Backup")


@pytest.mark.long
async def test_markup_control_and_wide_characters_stay_text(cluster: Cluster) -> None:
    cluster.create_topic("odd")
    value = json.dumps(
        {"[red]名前": "[/]" + "界" * 200, **{f"field-{number}": number for number in range(60)}}, ensure_ascii=False
    )
    async with screens(cluster.bootstrap_servers, (120, 36), first="messages odd") as hands:
        header = (UNTRUSTED, b"[/]")
        await produce(hands, "odd", RecordLine("[b]漢字[/i]".encode(), value.encode(), (header,)))
        await hands.shows("[b]漢字[/i]", ESCAPED, '"[red]名前": "[/]界界')
        await until_intact(hands)
        await hands.press("enter", "G")
        await hands.shows('"field-59": 59')

        await hands.app.connection.ask(lambda access: seek(access.session, UNTRUSTED, {("odd", 0): 0}))
        await hands.press("3", "slash", *"[b]", "enter", "r")
        await hands.until(lambda: hands.text.count(ESCAPED) >= 2, "the row and the detail's title show the name")
        await until_intact(hands)
        await hands.press("X")
        await hands.shows(f"Delete group {ESCAPED}?")
        await hands.press("y")
        await hands.until(lambda: ESCAPED in hands.notifications, "the result names the group")


@pytest.mark.long
async def test_twenty_alerts_take_one_line_each_and_leave_the_rest_visible(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sprawl.node.collectors.watch.POLL_SECONDS", 0.5)
    rule = CORE_RULES["SprawlTooFewReplicas"]
    monkeypatch.setitem(CORE_RULES, rule.kind.name, replace(rule, kind=replace(rule.kind, after=0)))
    async with Cluster(1, in_memory=True, console=True) as cluster:
        for number in range(20):
            cluster.create_topic(f"shop.orders.{number}", config={"min.insync.replicas": "2"})
        async with screens(cluster.bootstrap_servers) as hands:
            await hands.shows("▲ Warning", "20 warnings", "Throughput", "shop.orders.")
            await until_intact(hands)
            await hands.press("enter")
            await hands.shows("min.insync.replicas", "Fix", "SprawlTooFewReplicas on broker 1")


async def test_panes_that_need_the_http_api_give_up_their_space() -> None:
    async with Cluster(1, in_memory=True) as cluster, screens(cluster.bootstrap_servers, (120, 36)) as hands:
        await hands.shows("no alerts API", "Create a topic", "Busiest partitions", "Consumer lag", "1 of 1 online")
        await hands.until(lambda: "Storage tiers" not in hands.text, "the storage pane is hidden")
        await hands.pilot.pause()
        await until_intact(hands)
        await hands.press("6")
        assert hands.screen.view.name == "tiers"


@pytest.mark.long
async def test_user_who_may_not_read_alerts_never_sees_healthy(tmp_path: Path) -> None:
    authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    with SprawlServer(tmp_path, settings={"authorizer.class.name": authorizer, "super.users": "User:root"}) as server:
        async with screens(server.bootstrap) as hands:
            await hands.shows("? Unknown", "alerts unavailable", "Storage tiers ─ ? permission denied", "1 of 1 online")
            await until_intact(hands)


async def test_keys_that_arrive_in_one_burst_reach_the_right_prompt(cluster: Cluster) -> None:
    async with screens(cluster.bootstrap_servers) as hands:
        for key in ("colon", *"topics", "enter", "slash", *"ord", "enter"):
            hands.app.post_message(Key(key, key if len(key) == 1 else None))
        await hands.until(lambda: (hands.screen.view.name, hands.screen.listing.words) == ("topics", "ord"), "filtered")


async def test_no_color_uses_no_colors_and_still_marks_the_cursor(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NO_COLOR", "1")
    async with screens(cluster.bootstrap_servers, first="topics") as hands:
        await hands.shows("▌", "orders", "● ok")
        styles = {segment.style for strip in hands.app.screen._compositor.render_strips() for segment in strip}
        assert all(
            color is None or color.is_default for style in styles if style for color in (style.color, style.bgcolor)
        )
        assert any(style.reverse for style in styles if style)


def test_theme_follows_the_option_then_the_environment() -> None:
    assert theme_name(None, {"COLORFGBG": "0;15"}) == theme_name("light", {}) != theme_name(None, {})
    assert theme_name(None, {"TEXTUAL_THEME": "nord"}) == "nord"
    assert theme_name("gruvbox", {"TEXTUAL_THEME": "nord"}) == "gruvbox"
    with pytest.raises(ValueError, match="Choose one of: dark, light"):
        theme_name("pink", {})
