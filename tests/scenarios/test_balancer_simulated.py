"""The controller of a simulated cluster predicts overload of a node and moves leaders in time. Its successor can
show, judge and undo the moves."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any
from unittest.mock import AsyncMock

import numpy as np
import pytest
from msgspec import to_builtins

from sprawl.base.contract.loads import ForwardedClient, ForwardedTraffic, NodeLoad
from sprawl.base.security.access import ANONYMOUS
from sprawl.cluster.calls.node_calls import CallUser
from sprawl.cluster.metadata.image import CLUSTER_WIDE, ConfigKind, MetadataImage
from sprawl.intelligence.balancer.moves import Goal
from sprawl.intelligence.balancer.projection import ForecastQuantiles, Outlook
from sprawl.intelligence.feature import IntelligenceFeature
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse,
    CreatableReplicaAssignment,
    CreatableTopic,
    CreateTopicsRequest,
    CreateTopicsResponse,
    ReassignablePartition,
    ReassignableTopic,
)
from tests.scenarios.healing_events import events
from tests.scenarios.operating import Operator
from tests.simulated_cluster import run_cluster
from tools.simulate.cluster import SimulatedCluster, SimulatedMember, services_of
from tools.simulate.planting import Mutant, planted
from tools.simulated_runtime import Simulation

TOPIC = "orders"
PARTITIONS = 6
QUICK = {"sprawl.balancer.interval.ms": "2000", "leader.imbalance.check.interval.seconds": "3"}


def foreseen(image: MetadataImage, now: float, soon: float) -> Outlook:
    """Each partition of the topic needs so much of a core, now and from in five minutes on; others nothing."""
    keys = [(topic.id, each.index) for topic in image.topics.values() for each in topic.partitions]
    ours = np.array([image.topics_by_id[topic].name == TOPIC for topic, _ in keys], float)
    median = np.stack([ours * soon] * 3)
    return Outlook(
        0, tuple(keys), {Goal.CPU: ours * now}, {Goal.CPU: ForecastQuantiles(median, median * 1.02)}, "baseline"
    )


class Story:
    def __init__(self, cluster: SimulatedCluster) -> None:
        self.cluster = cluster
        self.load = (0.1, 0.1)

    async def begin(self, world: Simulation) -> None:
        """All partitions are led by node 1."""
        self.cluster.start()
        self.operator = Operator(world, self.cluster)
        assignments = [
            CreatableReplicaAssignment(partition_index=each, broker_ids=[1, 2, 3]) for each in range(PARTITIONS)
        ]
        topic = CreatableTopic(name=TOPIC, num_partitions=-1, replication_factor=-1, assignments=assignments)
        for member in self.cluster.members.values():
            await self.foresees(member)
        while True:
            answer = await self.operator.ask(CreateTopicsRequest(topics=[topic]), CreateTopicsResponse)
            if answer.topics[0].error_code in (0, ErrorCode.TOPIC_ALREADY_EXISTS):
                break
            await asyncio.sleep(0.1)

    async def foresees(self, member: SimulatedMember) -> None:
        while member.node is None or member.node.services is None:
            await asyncio.sleep(0.01)
        services = member.node.services
        services.feature(IntelligenceFeature).balancer.outlook = lambda: foreseen(services.image(), *self.load)

    async def unpin(self) -> None:
        """The explicit assignment has pinned the topic."""
        await self.leaders()
        assert (await self.order("pin-topic", topic=TOPIC, pinned=False))["pinned"] == []

    async def leaders(self) -> list[int]:
        while len(found := (await self.operator.topic()).partitions) < PARTITIONS:
            await asyncio.sleep(0.1)  # the node that was asked has not heard of the topic yet
        found.sort(key=lambda each: each.partition_index)
        return [each.leader_id for each in found]

    async def until_led_by(self, holds: Callable[[list[int]], bool]) -> list[int]:
        while not holds(found := await self.leaders()):
            await asyncio.sleep(0.2)
        return found

    @property
    def controller(self) -> SimulatedMember:
        return next(
            each for each in self.cluster.up if each.node and each.node.services and each.node.services.quorum.leading
        )

    async def order(self, order: str, **given: Any) -> Any:
        """Sends an order through a node that is not the controller."""
        other = next(each for each in self.cluster.up if each is not self.controller)
        calls = services_of(other).metadata.calls
        call = calls.served.get(order) or calls.served[f"balancer {order}"]
        query = call.parse_query(given)
        return to_builtins(await other.machine.run(calls.ask_controller(call, query, CallUser(ANONYMOUS))))


def run_story(story: Callable[[Story], Coroutine[Any, Any, None]], **settings: str) -> None:
    overrides = {name.replace("_", "."): value for name, value in settings.items()}

    async def scenario(cluster: SimulatedCluster) -> None:
        one = Story(cluster)
        await one.begin(cluster.world)
        await story(one)
        assert not any(member.endings for member in one.cluster.members.values())

    run_cluster(scenario, 3, QUICK | overrides, seed=7, limit=240, start=False)


def test_leaders_move_before_the_peak_and_stay_where_they_went() -> None:
    async def story(one: Story) -> None:
        one.load = (0.1, 0.3)
        led = await one.until_led_by(lambda found: found.count(1) == 2)
        await asyncio.sleep(4)
        assert await one.leaders() == led, "the preferred leaders have not returned"
        (first, *_) = await events(one.operator, "balance")
        assert "in 5 minutes" in first["reason"]
        assert first["foreseen"]["without"] > 1 > max(first["foreseen"]["source"], first["foreseen"]["target"])

    run_story(story, sprawl_balancer_mode="auto")


def test_mode_advise_proposes_and_waits_for_approval() -> None:
    async def story(one: Story) -> None:
        one.load = (0.1, 0.3)
        while not (state := await one.order("state"))["plan"]:
            await asyncio.sleep(0.5)
        assert state["mode"] == "advise"
        await asyncio.sleep(5)
        assert set(await one.leaders()) == {1}
        (told,) = await events(one.operator, "balance-plan")
        assert told["subject"] == f"plan {state['plan']['id']}", "told once"
        done = await one.order("approve", plan=state["plan"]["id"])
        assert [each["what"] for each in done["moves"]] == ["leader"] * 4
        after = await one.order("state")
        assert (after["worst"], "being measured" in after["held"]) == (None, True), "no figures from before the moves"
        await one.until_led_by(lambda found: found.count(1) == 2)  # the node that is asked hears of it a little later
        try:
            await one.order("approve", plan=state["plan"]["id"])
        except ApiError as refusal:
            assert refusal.code is ErrorCode.NO_REASSIGNMENT_IN_PROGRESS
        else:
            raise AssertionError("a plan is approved once")

    run_story(story, sprawl_balancer_mode="advise")


def test_another_controller_remembers_and_can_take_back() -> None:
    async def story(one: Story) -> None:
        one.load = (0.1, 0.3)
        await one.until_led_by(lambda found: found.count(1) <= 3)
        await one.order("pause", paused=True)
        while len(await one.operator.voters()) < 3:
            await asyncio.sleep(0.1)
        moved = await one.order("history", limit=100)
        old = one.controller
        old.kill()
        one.operator.names.remove(old.name)
        while not any(each is not old for each in one.cluster.up if each.node and each.node.services.quorum.leading):  # type: ignore[union-attr]
            await asyncio.sleep(0.1)
        old.start()
        await one.foresees(old)
        known = await one.order("history", limit=100)
        assert [(each["id"], each["reason"]) for each in known] == [(each["id"], each["reason"]) for each in moved]
        assert (await one.order("state"))["paused"]
        while any(len(each.isr_nodes) < 3 for each in (await one.operator.topic()).partitions):
            await asyncio.sleep(0.1)  # whoever is not in sync cannot lead again
        last = [each for each in moved if each["id"].startswith(moved[-1]["id"].partition("-")[0])]
        undone = await one.order("undo")
        assert [each["undoes"] for each in undone["moves"]] == [each["id"] for each in reversed(last)]
        returned = [each["partition"] for each in last]
        await one.until_led_by(lambda found: {found[each] for each in returned} == {1})
        await asyncio.sleep(5)
        assert {(await one.leaders())[each] for each in returned} == {1}, "it is paused"

    run_story(story, sprawl_balancer_mode="auto")


def overload_node_1(one: Story, latency_ms: Callable[[int], float]) -> None:
    """Makes broker 1 report an overload, and all brokers a latency that depends on the leaders left on broker 1."""
    one.load = (0.25, 0.25)
    for member in one.cluster.members.values():
        assert member.node is not None
        services = member.node.services
        assert services is not None

        full = 1.2 if services.quorum.node_id == 1 else 0.8

        async def load(*_: object, image: Callable[[], MetadataImage] = services.image, full: float = full) -> NodeLoad:
            led = sum(each.leader == 1 for each in image().topics[TOPIC].partitions)
            return NodeLoad(full=full, wait_ms=0.0, produce_p50_ms=latency_ms(led), records_per_second=100.0)

        async def no_recent_outlook() -> None: ...

        services.metadata.calls._methods["load"] = load
        services.feature(IntelligenceFeature).balancer._recent_outlook = no_recent_outlook


async def begin_reports(one: Story) -> None:
    """The balancer watches the nodes once they have had traffic, and so have a topic for their reports."""
    monitor = services_of(one.controller).feature(IntelligenceFeature).load_monitor
    assert monitor is not None
    while len(one.controller.node.services.image().brokers) < 3:
        await asyncio.sleep(0.1)
    await one.controller.machine.run(monitor._topic.make())


@pytest.mark.long
def test_no_further_leader_leaves_a_broker_while_it_forwards_much_of_its_traffic() -> None:
    async def story(one: Story) -> None:
        client = ForwardedClient(client_id="checkout", host="10.0.0.5", batches_per_second=50)
        load = NodeLoad(batches_per_second=100, forwarded=ForwardedTraffic(batches_per_second=50, clients=[client]))
        one.cluster.members[1].node.services.metadata.calls._methods["load"] = AsyncMock(return_value=load)
        await begin_reports(one)
        await asyncio.sleep(2)

        one.load = (0.1, 0.3)
        await asyncio.sleep(15)
        assert set(await one.leaders()) == {1}
        assert "'checkout' at 10.0.0.5" in str(await one.order("state"))

        load.forwarded = ForwardedTraffic(batches_per_second=0, clients=[])
        await one.until_led_by(lambda found: found.count(1) == 2)

    run_story(story, sprawl_balancer_mode="auto")


@pytest.mark.long
def test_present_overload_starts_a_plan_within_a_minute_and_moves_that_help_stay() -> None:
    async def story(one: Story) -> None:
        await begin_reports(one)
        began = asyncio.get_running_loop().time()
        overload_node_1(one, lambda led: 20.0 * led)
        led = await one.until_led_by(lambda found: found.count(1) == 2)
        assert asyncio.get_running_loop().time() - began < 30
        evaluated_at = (await one.order("state"))["looked_at"]
        await asyncio.sleep(35)
        assert (await one.order("state"))["looked_at"] == evaluated_at, "evaluated while the plan was being checked"
        await asyncio.sleep(25)
        assert (await one.order("state"))["looked_at"] > evaluated_at
        (check,) = await events(one.operator, "balance-check")
        assert (check["harmed"], check["before_ms"], check["after_ms"]) == (False, 120, 40)
        assert await one.leaders() == led

    run_story(story, sprawl_balancer_mode="auto", sprawl_balancer_interval_ms="300000")


@pytest.mark.long
@pytest.mark.parametrize("mode", ["auto", "leaders"])
def test_moves_that_harm_clients_are_reverted_and_not_tried_again(mode: str) -> None:
    async def story(one: Story) -> None:
        await one.unpin()
        await begin_reports(one)
        overload_node_1(one, lambda led: 46.0 if led == PARTITIONS else 70.0)
        await one.until_led_by(lambda found: found.count(1) == 2)
        await asyncio.sleep(150)
        assert set(await one.leaders()) == {1}, "the harmful plan is still in effect"
        moves = await one.order("history", limit=100)
        assert [bool(each["undoes"]) for each in moves] == [False] * 4 + [True] * 4
        assert moves[-1]["reason"].startswith("reverted: estimated latency was 46 ms before the plan and 70 ms after")
        held = (await one.order("state"))["held"]
        assert "automatic moves from broker 1 are suspended" in held
        assert "no move would relieve" in held

    run_story(story, sprawl_balancer_mode=mode, sprawl_balancer_interval_ms="300000")


@pytest.mark.long
def test_undo_lasts_in_mode_leaders_and_the_status_explains_why() -> None:
    async def story(one: Story) -> None:
        await one.unpin()
        await begin_reports(one)
        overload_node_1(one, lambda led: 20.0 * led)
        one.load = (0.17, 0.17)
        await one.until_led_by(lambda leaders: set(leaders) != {1})
        await one.order("undo")
        held = (await one.order("state"))["held"]
        await asyncio.sleep(75)
        assert set(await one.leaders()) == {1}, "other partitions have moved"
        assert "automatic moves from broker 1 are suspended for 15 min" in held

    run_story(story, sprawl_balancer_mode="leaders", sprawl_balancer_interval_ms="300000")


@pytest.mark.parametrize("auto_rebalance", ["true", "false"])
def test_overload_restores_preferred_leaders_unless_their_election_is_disabled(auto_rebalance: str) -> None:
    async def story(one: Story) -> None:
        await one.leaders()
        await reassign_by_hand(one, {2: [2, 3, 1], 3: [2, 1, 3], 4: [3, 1, 2], 5: [3, 2, 1]})
        await one.unpin()
        await asyncio.sleep(5)
        assert set(await one.leaders()) == {1}, "without an overload, the regular election is early enough"
        one.load = (0.25, 0.25)
        await asyncio.sleep(10)
        moves = await one.order("history", limit=100)
        if auto_rebalance == "true":
            assert not moves, "replicas were reordered"
            assert await one.leaders() == [1, 1, 2, 2, 3, 3]
        else:
            assert len(moves) == 4

    run_story(
        story,
        sprawl_balancer_mode="leaders",
        auto_leader_rebalance_enable=auto_rebalance,
        leader_imbalance_check_interval_seconds="300",
    )


async def reassign_by_hand(one: Story, replicas: dict[int, list[int]]) -> None:
    partitions = [ReassignablePartition(partition_index=index, replicas=ids) for index, ids in replicas.items()]
    request = AlterPartitionReassignmentsRequest(topics=[ReassignableTopic(name=TOPIC, partitions=partitions)])
    response = await one.operator.ask(request, AlterPartitionReassignmentsResponse)
    assert not any(partition.error_code for partition in response.responses[0].partitions)


def test_manually_assigned_leaders_wait_for_approval_until_the_topic_is_unpinned() -> None:
    async def story(one: Story) -> None:
        one.load = (0.1, 0.3)
        await asyncio.sleep(10)
        assert set(await one.leaders()) == {1}, "a pinned topic has moved"
        state = await one.order("state")
        assert (state["pinned"], len(state["plan"]["moves"])) == ([TOPIC], 4)
        await one.unpin()
        await one.until_led_by(lambda leaders: leaders.count(1) == 2)

    run_story(story, sprawl_balancer_mode="leaders")


def test_replica_copies_wait_for_approval_in_mode_leaders() -> None:
    async def story(one: Story) -> None:
        await one.leaders()
        await reassign_by_hand(one, {index: [1] for index in range(PARTITIONS)})
        await one.unpin()
        one.load = (0.2, 0.2)
        await asyncio.sleep(10)
        assert await one.order("history", limit=100) == [], "a replica was copied without approval"
        plan = (await one.order("state"))["plan"]
        assert [move["what"] for move in plan["moves"]] == ["replica"]
        await one.order("approve", plan=plan["id"])
        await one.until_led_by(lambda leaders: set(leaders) != {1})

    run_story(story, sprawl_balancer_mode="leaders")


@pytest.mark.long
def test_revert_does_not_override_a_later_manual_reassignment() -> None:
    async def story(one: Story) -> None:
        await one.unpin()
        await begin_reports(one)
        overload_node_1(one, lambda led: 46.0 if led == PARTITIONS else 70.0)
        leaders = await one.until_led_by(lambda leaders: leaders.count(1) == 2)
        await reassign_by_hand(one, {leaders.index(2): [2, 3, 1]})
        await asyncio.sleep(100)
        (check,) = await events(one.operator, "balance-check")
        assert check["harmed"]
        assert await one.leaders() == leaders, "a pinned topic has moved"

    run_story(story, sprawl_balancer_mode="leaders", sprawl_balancer_interval_ms="300000")


def test_new_forecast_starts_a_plan_before_the_next_interval() -> None:
    async def story(one: Story) -> None:
        await one.unpin()
        await begin_reports(one)
        await asyncio.sleep(12)
        one.load = (0.1, 0.3)
        await asyncio.sleep(12)
        assert set(await one.leaders()) == {1}
        forecast = object()
        one.controller.node.services.feature(IntelligenceFeature).balancer._forecast = lambda: forecast
        await asyncio.sleep(12)
        assert (await one.leaders()).count(1) == 2

    run_story(story, sprawl_balancer_mode="leaders", sprawl_balancer_interval_ms="300000")


@pytest.mark.parametrize(("setting", "value"), [("paused", "true"), ("mode", "advise")])
def test_operator_stops_a_plan_that_is_still_being_computed(setting: str, value: str) -> None:
    async def story(one: Story) -> None:
        await one.unpin()
        balancer = one.controller.node.services.feature(IntelligenceFeature).balancer

        async def change_during_evaluation() -> None:
            one.load = (0.1, 0.3)
            await balancer._controller.set_config(ConfigKind.BROKER, CLUSTER_WIDE, f"sprawl.balancer.{setting}", value)

        balancer._refresh_outlook = change_during_evaluation
        await asyncio.sleep(10)
        assert set(await one.leaders()) == {1}, "the outdated mode was applied"
        assert len((await one.order("state"))["plan"]["moves"]) == 4

    run_story(story, sprawl_balancer_mode="leaders")


SERVICE = "sprawl.intelligence.balancer.service:BalancerService"
BALANCER = "sprawl.intelligence.balancer.balancer:Balancer"


@pytest.mark.long
@pytest.mark.parametrize(
    ("bug", "check", "symptom"),
    [
        (
            Mutant(
                "assignment-not-pinned",
                "sprawl.cluster.controller.topic_changes:create_topic",
                "pin_records(image, topic_id)",
                "[]",
            ),
            test_manually_assigned_leaders_wait_for_approval_until_the_topic_is_unpinned,
            "a pinned topic has moved",
        ),
        (
            Mutant("copies-without-approval", f"{BALANCER}.polling", ", leaders_only=True", ""),
            test_replica_copies_wait_for_approval_in_mode_leaders,
            "copied without approval",
        ),
        (
            Mutant("revert-ignores-pins", f"{SERVICE}._handle_plan_effect", "self._unpinned(", "list("),
            test_revert_does_not_override_a_later_manual_reassignment,
            "a pinned topic has moved",
        ),
        (
            Mutant("harm-not-reverted", f"{SERVICE}._handle_plan_effect", "is_own_plan or ", ""),
            lambda: test_moves_that_harm_clients_are_reverted_and_not_tried_again("leaders"),
            "still in effect",
        ),
        (
            Mutant("undo-not-suspended", f"{BALANCER}.suspensions", "if move.undoes and", "if False and"),
            test_undo_lasts_in_mode_leaders_and_the_status_explains_why,
            "other partitions have moved",
        ),
        (
            Mutant("preferred-leaders-ignored", f"{BALANCER}.polling", "survey.awaits_preferred_leaders", "False"),
            lambda: test_overload_restores_preferred_leaders_unless_their_election_is_disabled("true"),
            "replicas were reordered",
        ),
        (
            Mutant("evaluates-during-check", f"{SERVICE}._sample", " and not self._is_measuring()", ""),
            test_present_overload_starts_a_plan_within_a_minute_and_moves_that_help_stay,
            "evaluated while the plan was being checked",
        ),
        (
            Mutant("mode-change-ignored", f"{SERVICE}._step", " or self.mode is not mode", ""),
            lambda: test_operator_stops_a_plan_that_is_still_being_computed("mode", "advise"),
            "outdated mode",
        ),
    ],
    ids=lambda value: getattr(value, "name", ""),
)
def test_planted_bugs_are_found(bug: Mutant, check: Callable[[], None], symptom: str) -> None:
    with planted(bug), pytest.raises(AssertionError, match=symptom):
        check()
