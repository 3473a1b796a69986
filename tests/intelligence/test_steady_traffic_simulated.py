"""An hour of steady traffic on modeled brokers, from their noisy reports through the cost model to the moves."""

from __future__ import annotations

from dataclasses import replace

import numpy as np
import pytest

from sprawl.base.config.balance import BalancerMode
from sprawl.intelligence.balancer.balancer import Balancer
from sprawl.intelligence.balancer.move_history import BalancerMove, MoveHistory
from sprawl.intelligence.load.meter import Span
from sprawl.intelligence.load.present import CurrentLoad
from sprawl.intelligence.load.report import pack, parse
from tests.cluster.controller.placed import TOPIC, at, placed
from tests.intelligence.balancer_inputs import cluster
from tests.intelligence.sample_traffic import MINUTE, NODES, traffic
from tests.intelligence.surveys import of
from tools.forecast.measured_nodes import MeasuredNodes, PartitionKinds, reported
from tools.simulate.planting import Mutant, planted

BATCH_BYTES = 400_000
EVEN = [1, 2, 3] * 4
POLICY = "sprawl.intelligence.balancer.policy"


def steady_hour(leaders: list[int], batches: list[float], seed: int) -> tuple[list[BalancerMove], np.ndarray]:
    """Plans once a minute, as during an overload. Returns the automatic moves, and the brokers' final work."""
    rng, leaders = np.random.default_rng(seed), list(leaders)
    present, balancer = CurrentLoad(), Balancer(300, MoveHistory())
    kinds = PartitionKinds(np.full(len(leaders), BATCH_BYTES), np.ones(len(leaders)), np.ones(len(leaders)))
    for minute in range(MINUTE, MINUTE + 60):
        replicas = [[leader, *(broker for broker in NODES if broker != leader)] for leader in leaders]
        image = placed(*[at(brokers, brokers[0], brokers) for brokers in replicas])
        image = replace(image, brokers={broker: image.brokers[broker] for broker in NODES})
        rates = np.array(batches) * rng.normal(1, 0.03, len(batches))
        work = MeasuredNodes(cluster((np.array(replicas) - 1).tolist()), kinds).work(rates)
        for broker, load in zip(NODES, reported(work, rng), strict=True):
            led = {(TOPIC, i): traffic(rate, BATCH_BYTES) for i, rate in enumerate(rates) if leaders[i] == broker}
            present.take(parse(pack(broker, minute, Span(60, 60 * load, led))))
        now_ms = (minute + 1) * 60_000
        survey = of(image, present.outlook(now_ms, image))
        proposal = balancer.poll(now_ms, survey, BalancerMode.LEADERS, step=minute % 5 == 0)
        for move in proposal.moves if proposal.is_automatic else ():
            balancer.move_history.add(move)
            leaders[move.partition] = move.target
    return list(balancer.move_history), work


STEADY = {
    "healthy": (EVEN, [4.0] * 12),
    "healthy with one leader": ([3] * 12, [2.0] * 12),
    "all nearly full": (EVEN, [5.6] * 12),
    "all overloaded": (EVEN, [6.6] * 12),
    "all overloaded unevenly": (EVEN, [4.5, 4.5, 10.5] * 4),
    "others nearly full": ([3] * 6, [17.0] * 6),
    "one oversized partition": ([3, 3, 3, 1, 2], [56.0, 1.5, 1.5, 0.2, 0.2]),
}


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize("name", STEADY)
def test_steady_traffic_causes_no_move(name: str, seed: int) -> None:
    moves, work = steady_hour(*STEADY[name], seed)
    assert not name.startswith("all overloaded") or work.min() > 1
    assert moves == []


def test_overloaded_leader_is_relieved_in_the_first_minutes_and_as_predicted() -> None:
    moves, work = steady_hour([3] * 12, [4.4] * 12, seed=0)
    assert max(move.time_ms for move in moves) <= (MINUTE + 3) * 60_000
    assert work.max() < 0.9
    last = moves[-1]
    assert (last.forecast.source, last.forecast.target) == pytest.approx(work[[2, last.target - 1]], abs=0.2)


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "bug"),
    [
        (
            "others nearly full",
            Mutant(
                "overloads-target", f"{POLICY}:_PlanDraft.is_worthwhile", "~projection.overloads_target(moves)", "True"
            ),
        ),
        (
            "one oversized partition",
            Mutant("tiny-gain", f"{POLICY}:BalancingPolicy._unrelieved", "_MIN_PLAN_RELIEF", "0"),
        ),
        (
            "healthy with one leader",
            Mutant("evens-out", f"{POLICY}:BalancingPolicy.planning", "and not leaders_only ", ""),
        ),
    ],
    ids=lambda value: getattr(value, "name", ""),
)
def test_planted_bugs_are_found(name: str, bug: Mutant) -> None:
    with planted(bug):
        assert steady_hour(*STEADY[name], seed=0)[0]
