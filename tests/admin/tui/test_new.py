"""Topics, partitions and records that are made on the screens, and plans that are refused before they are shown."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from textual.widgets import Input

from sprawl.admin.client_settings import Profiles, profiles_file, save
from sprawl.admin.tui.dialogs import FormDialog, PlanDialog, Question
from sprawl.records.schemas.settings import registry_settings
from sprawl.testing import Cluster
from tests.admin.tui.pilot import Hands, screens
from tests.records.schemas.loopback_registry import loopback_registry


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(1, in_memory=True) as running:
        running.create_topic("orders", partitions=3)
        yield running


async def fill(hands: Hands, pressed: str, /, **answers: str) -> None:
    """Opens a form, and gives these answers."""
    await hands.press(pressed)
    await hands.until(lambda: isinstance(hands.app.screen, FormDialog), "the form is open")
    await refill(hands, **answers)


async def refill(hands: Hands, **answers: str) -> None:
    form = hands.app.screen
    assert isinstance(form, FormDialog)
    await hands.until(lambda: len(form.query(Input)) == len(form.entries), "its lines are there")
    lines = dict(zip((each.name.replace(" ", "_") for each in form.entries), form.query(Input), strict=True))
    for name, answer in answers.items():
        lines[name].value = answer
    await hands.press("enter")


async def plan(hands: Hands) -> PlanDialog:
    await hands.until(lambda: isinstance(hands.app.screen, PlanDialog), "the plan is shown")
    assert isinstance(hands.app.screen, PlanDialog)
    return hands.app.screen


@pytest.mark.long
async def test_a_topic_is_made_gets_partitions_and_a_record(cluster: Cluster) -> None:
    async with screens(cluster.bootstrap_servers, first="topics") as hands:
        await hands.until(lambda: "orders" in hands.keys, "topics are listed")
        await fill(hands, "N", name="mails", partitions="none")
        await hands.until(lambda: getattr(hands.app.screen, "problem", ""), "the form comes back with the reason")
        await refill(hands, partitions="2", settings="retention.ms=60000")
        agree = await plan(hands)
        assert agree.plan.command == "topic create mails --partitions 2 --set retention.ms=60000"
        assert agree.plan.lines[0] == "Partitions: 2, replication factor: 1"
        await hands.press("y")
        await hands.until(lambda: "mails" in hands.keys, "it is there")

        hands.screen.listing.go(hands.keys.index("mails"))
        await hands.press("A")
        await hands.until(lambda: isinstance(hands.app.screen, Question), "it asks how many")
        await hands.press("end", "backspace", "5", "enter")
        assert (await plan(hands)).plan.lines[0].startswith("2 → 5 partitions")
        await hands.press("y")
        await hands.until(lambda: hands.screen.listing.current.cells[1] == 5, ("they are there"))  # type: ignore[union-attr]

        await fill(hands, "P", key="k", value="a b", headers="source=shell 'note=x y'", partition="4")
        written = "topic produce mails --key k --value 'a b' --header source=shell --header 'note=x y' --partition 4"
        assert (await plan(hands)).plan.command == written
        await hands.press("y")
        await hands.until(lambda: hands.screen.listing.current.cells[3] == 1, ("it is counted"))  # type: ignore[union-attr]
        await hands.press("m")
        await hands.until(lambda: hands.keys == ["mails-4@0"], "it can be read")


@pytest.mark.long
async def test_invalid_change_shows_error_instead_of_plan(cluster: Cluster) -> None:
    async with screens(cluster.bootstrap_servers, first="topics") as hands:
        await hands.until(lambda: "orders" in hands.keys, "topics are listed")
        hands.screen.listing.go(hands.keys.index("orders"))
        for key, answers, words in (
            ("N", {"name": "orders"}, "TOPIC_ALREADY_EXISTS"),
            ("N", {"name": "other", "settings": "retention.ms=soon"}, "retention.ms"),
            ("P", {"value": "x", "partition": "3"}, "orders has no partition 3. The highest is 2"),
            ("P", {}, "Enter a key or a value"),
        ):
            await fill(hands, key, **answers)
            await hands.until(lambda: getattr(hands.app.screen, "problem", ""), "the form comes back")
            assert words in hands.app.screen.problem  # type: ignore[attr-defined]
            await hands.press("escape")
        await hands.press("X")
        await hands.until(lambda: isinstance(hands.app.screen, Question), "it names what it deletes")
        assert "Type orders to delete" in hands.text
        await hands.press("escape")
        await hands.say("brokers")
        await hands.until(lambda: hands.keys == ["1"], "brokers are listed")
        for key, words in (
            ("D", "but only 0 active brokers remain without broker 1"),
            ("R", "Broker 1 is not drained"),
        ):
            await hands.press(key)
            await hands.until(lambda words=words: words in hands.notifications, words)  # type: ignore[misc]
        await hands.say("partitions orders")
        await hands.until(lambda: "orders-0" in hands.keys, "partitions are listed")
        await hands.press("E")
        await hands.until(lambda: "already leads" in hands.notifications, "there is nothing to elect")


@pytest.mark.long
async def test_the_screens_change_to_another_cluster_also_from_one_that_is_gone(
    cluster: Cluster, refused_address: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    found = {"here": {"bootstrap.servers": cluster.bootstrap_servers}, "gone": {"bootstrap.servers": refused_address}}
    save(profiles_file(), Profiles("here", found))
    async with screens(refused_address, first="topics") as hands:
        await hands.say("profile")
        await hands.until(lambda: hands.keys == ["gone", "here"], "profiles are listed without a cluster")
        hands.screen.listing.go(1)
        await hands.press("enter")
        await hands.until(lambda: "● Healthy" in hands.text, "it is the pulse of the other cluster")
        assert hands.text.startswith(" Sprawl here ")
        await hands.say("profile nowhere")
        await hands.until(
            lambda: "profile nowhere does not exist; available: gone, here" in hands.notifications, "it is said"
        )
        await hands.say("profile gone")
        await hands.until(lambda: "no broker could be reached" in hands.text, "it changes by command")


async def test_internal_topics_come_last_and_only_present_records_count(cluster: Cluster) -> None:
    async with screens(cluster.bootstrap_servers, first="topics") as hands:
        await hands.until(lambda: "orders" in hands.keys, "topics are listed")
        await hands.app.connection.ask(lambda access: access.session.coordinator("any"))
        await hands.until(lambda: "__consumer_offsets" in hands.keys, "there is an internal topic")
        for _ in range(3):
            assert hands.keys[-1].startswith("__")
            assert not hands.keys[0].startswith("__")
            await hands.press("greater_than_sign")


@pytest.mark.long
async def test_records_are_shown_and_written_by_schema(cluster: Cluster) -> None:
    cluster.create_topic("typed", partitions=1)
    order = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}
    answers = {
        "/schemas/ids/3": {"schema": json.dumps(order)},
        "/subjects/typed-value/versions/latest": {"schema": json.dumps(order), "id": 3, "version": 1},
    }
    with loopback_registry(answers) as address:
        registry = registry_settings({"schema.registry.url": address})
        async with screens(cluster.bootstrap_servers, first="messages typed", registry=registry) as hands:
            await hands.until(lambda: hands.screen.is_loaded, "the topic is read")
            await fill(hands, "P", value='{"id": "x"}', value_schema="topic")
            await hands.until(lambda: getattr(hands.app.screen, "problem", ""), "it does not match")
            await refill(hands, value='{"id": 5}')
            assert (
                await plan(hands)
            ).plan.command == """topic produce typed --value '{"id": 5}' --value-schema topic"""
            await hands.press("y")
            await hands.until(lambda: hands.keys == ["typed-0@0"], "it is there")
            assert hands.screen.listing.shown[0].cells[4] == '{"id":5}'
            await fill(hands, "P", value="plain", value_schema="")
            await plan(hands)
            await hands.press("y")
            await hands.until(lambda: len(hands.keys) == 2, "it is there, too")
            await hands.shows("typed-0@1 is not decoded: it has no schema reference")
            hands.screen.listing.go(0)
            await hands.press("enter")
            await hands.until(lambda: hands.screen.view.name == "message" and hands.screen.is_loaded, "it is opened")
            await hands.shows("Value schema  3")
            assert hands.screen.content.body == ("{", '  "id": 5', "}")
