"""The screens against a real node: they show what there is, lead on, and change only what was agreed to."""

from __future__ import annotations

from collections.abc import Iterator
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from sprawl.admin import cli
from sprawl.admin.tui.dialogs import FormDialog, PlanDialog, Question
from sprawl.admin.tui.listing import Row, header
from sprawl.admin.tui.view import View, ViewContent
from sprawl.admin.tui.views.alerts import diagnosis_notes
from sprawl.base.contract.diagnosis import Level
from sprawl.operations.errors import USAGE
from sprawl.operations.groups.seeking import seek
from sprawl.operations.records.record_lines import RecordLine
from sprawl.operations.records.record_writing import Writer
from sprawl.testing import Cluster
from sprawl_protocol.compression import Codec
from tests.admin.tui.pilot import Hands, screens


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with Cluster(1, in_memory=True) as running:
        running.create_topic("orders", partitions=3)
        running.create_topic("clicks", partitions=1)
        yield running


async def produce(hands: Hands, topic: str, *values: str) -> None:
    lines = [RecordLine(None, value.encode(), partition=0) for value in values]
    await hands.app.connection.ask(lambda access: Writer(access.session, topic, Codec.NONE).write(lines))


async def commit(hands: Hands, group: str, offset: int) -> None:
    await hands.app.connection.ask(lambda access: seek(access.session, group, {("orders", 0): offset}))


async def test_first_screen_shows_cluster_health_and_hot_partitions(cluster: Cluster) -> None:
    async with screens(cluster.bootstrap_servers) as hands:
        await hands.until(lambda: "● Healthy" in hands.text and "No records" in hands.text, "the cluster is idle")
        await produce(hands, "clicks", *map(str, range(50)))
        await hands.until(lambda: "clicks-0" in hands.text, "a partition that grows is hot")


async def test_from_topics_to_partitions_and_back(cluster: Cluster) -> None:
    async with screens(cluster.bootstrap_servers, first="topics") as hands:
        await hands.until(lambda: "orders" in hands.keys, "topics are listed")
        await hands.press("slash")
        await hands.type("ord")
        await hands.press("enter")
        assert hands.keys == ["orders"]
        await hands.press("enter")
        await hands.until(lambda: hands.keys == ["orders-0", "orders-1", "orders-2"], "enter leads to partitions")
        await hands.shows("sprawl-admin partition list orders")
        await hands.press("escape")
        assert hands.screen.view.name == "topics"
        await hands.press("escape")
        assert len(hands.keys) > 1, "the filter goes first"


@pytest.mark.long
async def test_commands_are_completed_and_wrong_ones_said(cluster: Cluster) -> None:
    async with screens(cluster.bootstrap_servers) as hands:
        await hands.press("colon", "b", "r", "tab", "enter")
        await hands.until(lambda: hands.keys == ["1"], "brokers are listed")
        await hands.say("nonsense")
        await hands.shows("Unknown screen 'nonsense'")
        await hands.press("escape")
        assert hands.screen.view.name == "brokers"


@pytest.mark.long
async def test_screens_that_name_the_same_command_keep_apart_what_they_show(cluster: Cluster) -> None:
    async with screens(cluster.bootstrap_servers) as hands:
        for name in ("brokers", "ring", "topics", "tiers", "brokers"):
            await hands.say(name)
            await hands.until(lambda name=name: hands.screen.view.name == name and hands.screen.is_loaded, name)  # type: ignore[misc]
            assert all(len(row.cells) == len(hands.screen.view.columns) for row in hands.screen.listing.shown)


@pytest.mark.long
async def test_a_group_is_moved_after_its_plan_was_agreed_to(cluster: Cluster) -> None:
    async with screens(cluster.bootstrap_servers) as hands:
        await produce(hands, "orders", "a", "b", "c")
        await commit(hands, "billing", 0)
        await hands.say("group billing")
        await hands.until(lambda: "orders-0" in hands.keys, "its partitions are listed")
        assert hands.screen.listing.shown[0].cells[4] == 3, "three records behind"
        for answer, lag in (("n", 3), ("y", 0)):
            await hands.press("O")
            await hands.until(lambda: isinstance(hands.app.screen, Question), "it asks where to")
            await hands.press("end", *["backspace"] * 5)
            await hands.type("latest")
            await hands.press("enter")
            await hands.until(lambda: isinstance(hands.app.screen, PlanDialog), "the plan is shown")
            assert isinstance(hands.app.screen, PlanDialog)
            assert hands.app.screen.plan.content.details == ["orders-0: 0 → 3, lag 0"]
            await hands.press(answer)
            await hands.until(lambda lag=lag: hands.screen.listing.shown[0].cells[4] == lag, f"{answer}: lag {lag}")  # type: ignore[misc]


async def test_messages_come_in_are_opened_and_written_again(cluster: Cluster) -> None:
    async with screens(cluster.bootstrap_servers, first="messages clicks") as hands:
        await hands.until(lambda: hands.screen.is_loaded, "the topic is read")
        await produce(hands, "clicks", '{"page": "start"}')
        await hands.until(lambda: "start" in str(hands.screen.listing.current), "what comes is shown, at the end")
        (before, *_) = [int(hands.keys[-1].partition("@")[2])]
        await hands.press("enter")
        await hands.until(lambda: '  "page": "start"' in hands.text, "as JSON")
        await hands.press("P")
        await hands.until(lambda: isinstance(hands.app.screen, Question), "it asks into which topic")
        await hands.press("enter")
        await hands.until(lambda: isinstance(hands.app.screen, PlanDialog), "the plan is shown")
        await hands.press("y")
        await hands.until(lambda: hands.app.screen is hands.app.frame, "it is done")
        await hands.press("escape")
        await hands.until(lambda: hands.keys[-1] == f"clicks-0@{before + 1}", "it is there once more")
        await hands.press("o")
        await hands.until(lambda: isinstance(hands.app.screen, Question), "it asks from where")
        await hands.type(str(before + 1))
        await hands.press("enter")
        await hands.until(lambda: hands.keys == [f"clicks-0@{before + 1}"], "only what is from there on")


@pytest.mark.long
async def test_dead_letters_go_back_after_a_dry_run(cluster: Cluster) -> None:
    cluster.create_topic("dlq", partitions=1)
    cluster.create_topic("mails", partitions=1)
    async with screens(cluster.bootstrap_servers, first="letters dlq") as hands:
        await hands.until(lambda: hands.screen.is_loaded, "the topic is read")
        headers = (("__connect.errors.topic", b"mails"), ("__connect.errors.exception.message", b"no number"))
        place = (("__connect.errors.partition", b"0"), ("__connect.errors.offset", b"5"))
        lines = [RecordLine(None, value, headers + place, partition=0) for value in (b"a", b"b")]
        await hands.app.connection.ask(lambda access: Writer(access.session, "dlq", Codec.NONE).write(lines))
        await hands.press("r")
        await hands.until(lambda: len(hands.keys) == 2, "both are listed")
        assert hands.screen.listing.shown[0].cells[2] == "mails-0@5"
        hands.screen.listing.go(0)
        await hands.press("R")
        await hands.until(lambda: isinstance(hands.app.screen, Question), "it asks which")
        await hands.press("enter")
        await hands.until(lambda: isinstance(hands.app.screen, PlanDialog), "the plan is shown")
        assert isinstance(hands.app.screen, PlanDialog)
        assert hands.app.screen.plan.command == "topic redrive dlq 0@0 --yes"
        await hands.press("y")
        await hands.until(lambda: hands.app.screen is hands.app.frame, "it is done")
        await hands.say("messages mails")
        await hands.until(lambda: hands.keys == ["mails-0@0"], "the one under the cursor is there again")


@pytest.mark.long
async def test_a_setting_is_changed_once_the_broker_has_checked_it(cluster: Cluster) -> None:
    async with screens(cluster.bootstrap_servers, first="configs orders") as hands:
        await hands.until(lambda: hands.screen.is_loaded, "the settings are there")
        await hands.press("a")
        await hands.until(lambda: "retention.ms" in hands.keys, "all of them")
        hands.screen.listing.go(hands.keys.index("retention.ms"))
        for value, agreed in (("soon", False), ("60000", True)):
            await hands.press("S")
            await hands.until(lambda: isinstance(hands.app.screen, FormDialog), "it asks for the value")
            await hands.press("end", *["backspace"] * 12)
            await hands.type(value)
            await hands.press("enter")
            if agreed:
                await hands.until(lambda: isinstance(hands.app.screen, PlanDialog), "the plan is shown")
                await hands.press("y")
            else:
                await hands.shows("INVALID_CONFIG")
                await hands.press("escape")
        await hands.until(lambda: hands.screen.listing.current.cells[1] == "60000", "it is changed")  # type: ignore[union-attr]


async def test_readonly_hides_what_changes_anything(cluster: Cluster) -> None:
    async with screens(cluster.bootstrap_servers, first="topics", readonly=True) as hands:
        await hands.until(lambda: "orders" in hands.keys, "topics are listed")
        assert "N new" not in hands.text
        await hands.press("X")
        assert hands.app.screen is hands.app.frame, "the key does nothing"


def test_without_a_terminal_there_are_no_screens(refused_address: str) -> None:
    done = CliRunner().invoke(cli.app, [])
    assert done.exit_code == USAGE
    assert "needs a terminal" in done.stderr
    assert CliRunner().invoke(cli.app, ["--readonly", "-b", refused_address]).exit_code == USAGE
    assert "Usage" in CliRunner().invoke(cli.app, ["--help"]).stdout


@pytest.mark.long
async def test_a_small_window_sets_a_first_config_and_shows_a_long_fix(cluster: Cluster) -> None:
    texts = {
        "title_line": "Lag",
        "headline": "Lag",
        "evidence": "why " * 400,
        "step": "how " * 180,
        "command": "cure-it",
    }

    class DiagnosedView(View):
        name = command = "diagnosed"
        columns = header("PARTITION")

        def local_content(self) -> ViewContent:
            notes = diagnosis_notes(SimpleNamespace(level=Level.WARNING, **texts))
            return ViewContent(tuple(Row(str(index), (index,)) for index in range(30)), tuple(notes))

    async with screens(cluster.bootstrap_servers, first="configs group unconfigured") as hands:
        await hands.until(lambda: hands.screen.is_loaded, "the settings are there")
        assert not hands.keys
        await hands.press("S")
        await hands.until(lambda: isinstance(hands.app.screen, FormDialog), "it asks for a name and a value")
        await hands.press("escape")

        hands.app.frame.show(DiagnosedView())
        await hands.shows("cure-it")
