"""The simulator's checks of flow control pass on the broker as it is, and fail on stalls, leaks and starvation."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Coroutine
from itertools import islice
from math import inf
from typing import Any

import pytest

from sprawl.base.wire.client import KafkaClient
from sprawl.base.wire.scheduler import FETCH, PRODUCE, WorkScheduler
from sprawl.broker.quotas.long_requests import WorkKind
from sprawl.node.services import Services
from tests.simulated_cluster import run_cluster
from tools.simulate.__main__ import command_of, report
from tools.simulate.catching import caught_by, revealing_world
from tools.simulate.cluster import PORT, SimulatedCluster, services_of
from tools.simulate.flow.broker_state import relay_queues, request_memory, tracked_relays
from tools.simulate.flow.comparison import ClientMeasurement, ClientRole, regressions
from tools.simulate.flow.mechanisms import MECHANISMS
from tools.simulate.flow.progress import ProgressCheck, ProgressError
from tools.simulate.mutants import MUTANTS
from tools.simulate.pairs.users import VERSION, produce_request
from tools.simulate.run import WorldOutcome, compose, simulate
from tools.simulate.world import WorldPlan
from tools.simulated_runtime import Simulation


@pytest.mark.long
@pytest.mark.parametrize("name", MECHANISMS)
def test_mechanism_becomes_active_and_no_client_is_worse_off(name: str) -> None:
    plan = WorldPlan("flow", 10, options={"mechanism": name})
    outcome = simulate(plan)

    assert not outcome.problem, command_of(plan)
    assert outcome.done[MECHANISMS[name].active_event]


@pytest.mark.long
@pytest.mark.parametrize(
    ("story", "workloads", "options"),
    [
        ("faults", ("records", "group", "share-group", "transactions"), {}),
        ("flow", None, {"mechanism": "relay"}),
        ("flow", None, {"mechanism": "read-scheduler"}),
    ],
    ids=["groups", "relays", "cold reads"],
)
def test_clients_make_progress_while_the_scheduler_is_saturated(
    story: str, workloads: tuple[str, ...] | None, options: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    waited = Counter[int]()
    submit = WorkScheduler.submit

    def count_and_submit(scheduler: WorkScheduler, kind: int, *arguments: Any) -> None:
        waited[kind] += 1
        submit(scheduler, kind, *arguments)

    monkeypatch.setattr(WorkScheduler, "submit", count_and_submit)
    for seed in range(10, 18):  # not every world queues a fetch
        plan = WorldPlan(story, seed, 15.0, workloads, options | {"saturated": True})
        assert not simulate(plan).problem, command_of(plan)
        if waited[PRODUCE] and waited[FETCH]:
            break

    assert waited[PRODUCE]
    assert waited[FETCH]


def client_names(plan: WorldPlan) -> list[str]:
    with Simulation(plan.seed) as simulation:
        story, _ = compose(simulation, plan)
    return [client.name for client in story.measurements]


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "trigger", "error"),
    [
        ("immediate-response-deadlocks-window", "rejected", "ProgressError"),
        ("window-is-shared-by-requests", "mixed", "WorseOffError"),
        ("disconnect-leaks-request-memory", "disconnects", "ProgressError"),
    ],
)
def test_planted_bug_is_caught_in_a_world_with_the_client_that_triggers_it(name: str, trigger: str, error: str) -> None:
    (mutant,) = (mutant for mutant in MUTANTS if mutant.name == name)
    seeds = (seed for seed in range(100) if trigger in client_names(revealing_world(mutant, seed)))

    assert caught_by(mutant, islice(seeds, 5)).problem.startswith(error)


def progress_error_after(fault: Callable[[Services], Coroutine[Any, Any, None]]) -> str:
    """Runs `fault` on a single broker, and returns the message of the failed progress check."""

    async def check(cluster: SimulatedCluster) -> None:
        member = cluster.members[1]
        await asyncio.sleep(5)
        await member.machine.run(fault(services_of(member)))

        progress = ProgressCheck(cluster.world, lambda: [cluster])
        progress.start()
        await progress.finish()

    with tracked_relays(), pytest.raises(ProgressError) as raised:
        run_cluster(check, 1, {"sprawl.routing": "any"}, strict=True)
    return str(raised.value)


def test_unanswered_request_fails_the_progress_check() -> None:
    async def stall(broker: Services) -> None:
        client = await KafkaClient(broker.runtime).connect("127.0.0.1", PORT)
        broker.listeners.flow.scheduler.is_open = False
        await client.send(produce_request(("orders", 0), 100), VERSION)
        await asyncio.sleep(1)

    assert "PRODUCE" in progress_error_after(stall)


def test_progress_check_reports_each_mechanism_that_stays_in_use() -> None:
    async def leak(broker: Services) -> None:
        flow = broker.listeners.flow
        flow.window._used += 1
        flow.scheduler.is_open = False
        flow.pacer._last_slot = inf
        broker.records.read_scheduler.begin_producer_wait()
        for _ in range(100):  # each one blocks the volume for a second
            broker.logs.volume.sync_in_background(1 << 30, asyncio.get_running_loop().create_future)
        request_memory(broker).take(1)
        broker.long_requests.slots[WorkKind.SEARCH].enqueue("alice", asyncio.get_running_loop().create_future())
        relay_queues(broker)[-1].of(leader=2).take(1)

    message = progress_error_after(leak)
    assert [name for name in MECHANISMS if f"{name} on n1" not in message] == []


@pytest.mark.parametrize(
    ("role", "latencies", "volume", "is_worse_off"),
    [
        (ClientRole.APPLICATION, [2.09], 100, False),
        (ClientRole.APPLICATION, [2.11], 100, True),
        (ClientRole.APPLICATION, [1.0] * 99 + [9.0], 100, False),
        (ClientRole.APPLICATION, [1.0] * 98 + [9.0] * 2, 100, True),
        (ClientRole.BACKFILL, [9.0], 100, True),
        (ClientRole.IMPORT, [9.0], 75, False),
        (ClientRole.IMPORT, [1.0], 74, True),
    ],
)
def test_exempt_clients_keep_their_throughput_and_others_their_p99(
    role: ClientRole, latencies: list[float], volume: int, is_worse_off: bool
) -> None:
    problems = regressions(
        baseline=[ClientMeasurement("client", role, latencies=[1.0], volume=100, seconds=1.0)],
        candidate=[ClientMeasurement("client", role, latencies=latencies, volume=volume, seconds=1.0)],
        margin_seconds=0.1,
        exempt={ClientRole.IMPORT: 0.75},
    )
    assert any(problems) == is_worse_off


def test_wording_of_the_activity_report() -> None:
    window = MECHANISMS["window"]
    worlds = [[window.compared_event, window.active_event], [window.compared_event], *[[window.active_event]] * 3]
    outcomes = [WorldOutcome(WorldPlan("flow", 1), done=Counter(events)) for events in worlds]

    assert "window: active in 1 of the 2 worlds that compared it, and in 3 others" in report(outcomes, ["flow"])
