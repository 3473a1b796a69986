"""The first screen names the brokers that are away, and the doctor's screen shows whole findings."""

from __future__ import annotations

from uuid import UUID

import pytest

from sprawl.admin.operations.layout import Placed
from sprawl.admin.tui.listing import Row, Tone, header
from sprawl.admin.tui.view import OneRowView
from sprawl.admin.tui.views.pulse import health_note
from sprawl.testing import Cluster
from sprawl_protocol.messages import DescribeClusterBroker
from tests.admin.tui.pilot import screens

ORDERS = Placed("orders", UUID(int=1), 0, 1, 0, (1, 2), (1, 2))


@pytest.mark.parametrize(
    ("listed", "fenced", "silent", "start"),
    [
        ((1, 2, 3), (3,), (), "broker 3 is down; brokers 2 of 3"),  # it has no replicas
        ((1, 2, 3), (), (2,), "no answer from broker 2; brokers 2 of 3"),
        ((1, 2, 3), (3,), (3,), "broker 3 is down; brokers 2 of 3"),
        ((1,), (), (), "broker 2 is down; brokers 1 of 2"),  # an older Kafka lists no fenced brokers
    ],
)
def test_wording_of_brokers_that_are_away(listed, fenced, silent, start) -> None:
    brokers = [DescribeClusterBroker(broker_id=node, is_fenced=node in fenced) for node in listed]
    note = health_note([ORDERS], 1, brokers, silent)
    assert note.text.startswith(start)
    assert note.tone is Tone.BAD


@pytest.mark.long
async def test_a_dead_broker_is_named_and_its_finding_is_whole() -> None:
    async with Cluster(3, in_memory=True) as cluster:
        cluster.node(3).stop()
        async with screens(cluster.bootstrap_servers) as hands:
            await hands.until(lambda: "broker 3 is down" in hands.text("#notes"), "the first screen names it")
            await hands.say("doctor")
            await hands.until(lambda: hands.keys and hands.keys[0].startswith("brokers"), "the doctor has found it")
            finding = str(hands.screen.listing.shown[0].cells[-1])
            assert "start broker 3" in finding
            assert "".join(finding.split()) in "".join("".join(hands.drawn).split())


async def test_a_row_that_is_higher_than_the_screen_can_be_read_to_its_end() -> None:
    lines = [f"line-{number}" for number in range(30)]
    async with Cluster(1, in_memory=True) as cluster, screens(cluster.bootstrap_servers) as hands:
        hands.app.show(OneRowView("long", header("A", "B"), Row("", ("\n".join(lines), "next")), ""))
        await hands.until(lambda: hands.keys == ["a", "b"], "the row is shown")
        seen = set()
        while hands.screen.listing.cursor == 0:
            seen.update(word for line in hands.drawn for word in line.split())
            await hands.press("down")
        assert seen >= set(lines)
        assert hands.drawn[-1].split() == ["b", "next"]
