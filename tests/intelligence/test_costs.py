"""The balancer, the alerts and the advice start from what nodes report. The figures are those of real nodes."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace

import numpy as np
import pytest

from sprawl.base.contract.loads import LoadAttribution, LoadCause, LoadCauseKind, LoadLimit, NodeLoad
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.intelligence.balancer.balancer import Balancer, Proposal
from sprawl.intelligence.balancer.move_history import CHECKED, MoveHistory
from sprawl.intelligence.balancer.moves import Goal, HoldReason
from sprawl.intelligence.balancer.projection import Outlook
from sprawl.intelligence.balancer.survey import ClusterSurvey
from sprawl.intelligence.forecast.messages import TrafficForecast
from sprawl.intelligence.load.costs import CostModel, NodeMinute
from sprawl.intelligence.load.meter import PartitionTraffic, Span
from sprawl.intelligence.load.picture import ClusterLoad
from sprawl.intelligence.load.present import CurrentLoad, with_forecast
from sprawl.intelligence.load.report import pack, parse
from sprawl.intelligence.metrics import expected_core_shares
from sprawl.intelligence.scaling.advice import ScalingAdvisor, ScalingRules, demand_of
from sprawl_protocol.records import Record, build_batch
from tests.cluster.controller.placed import TOPIC, at, placed
from tests.intelligence.balancer_inputs import events
from tests.intelligence.sample_traffic import MINUTE, NODES, traffic
from tests.intelligence.surveys import of


def three_nodes(partitions: int) -> MetadataImage:
    """Node 3 leads all partitions."""
    image = placed(*[at([3, 1, 2], 3, [3, 1, 2])] * partitions)
    return replace(image, brokers={node: image.brokers[node] for node in NODES})


HOT = three_nodes(6)


def reported(*minutes: tuple[Sequence[float], PartitionTraffic], image: MetadataImage = HOT) -> Outlook:
    """Each minute has the fullness of the three nodes, and the traffic of each partition."""
    present = CurrentLoad()
    for minute, (fullness, carried) in enumerate(minutes, MINUTE):
        for node, full in zip(NODES, fullness, strict=True):
            led = {(TOPIC, each.index): carried for each in image.topics["t"].partitions if each.leader == node}
            present.take(parse(pack(node, minute, Span(60, 60 * full, led))))
        outlook = present.outlook((minute + 1) * 60_000, image)
    assert outlook is not None
    return outlook


def forecast(now: Outlook, growth: float, batch_size_growth: float = 1.0) -> Outlook:
    assert now.traffic is not None

    def expected(rates: np.ndarray) -> TrafficForecast:
        return TrafficForecast(
            0, now.partitions, np.stack([rates * growth] * 3), np.stack([rates * growth] * 3), "model"
        )

    batches = expected((now.traffic[2] + now.traffic[3]) / batch_size_growth)
    return with_forecast(now, replace(expected(now.load[Goal.NETWORK]), batches=batches))


def planned(
    outlook: Outlook, image: MetadataImage = HOT, move_history: MoveHistory | None = None, at_ms: int = 0
) -> Proposal:
    return Balancer(300, move_history or MoveHistory()).poll(at_ms, of(image, outlook))


def leader_ahead(outlook: Outlook, image: MetadataImage) -> tuple[float, float]:
    """Returns how full node 3 is in five minutes, by the medians and by the upper values of its partitions."""
    surveyed = of(image, outlook)
    cpu = surveyed.resources[Goal.CPU]
    median, upper = (replace(cpu, load=loads[0]) for loads in (cpu.expected.median, cpu.expected.upper))
    return cpu.to_reported_load(median.used(surveyed.cluster))[2], cpu.to_reported_load(upper.used(surveyed.cluster))[2]


SMALL_BATCHES = ([0.71, 0.63, 1.08], traffic(33, 90))
LARGE_BATCHES = ([0.73, 0.71, 2.0], traffic(8, 400_000))
MANY_READERS = ([0.33, 0.29, 1.09], traffic(5, 270, readers=36))


@pytest.mark.parametrize("minute", [SMALL_BATCHES, LARGE_BATCHES, MANY_READERS, ([0.5, 0.0, 0.03], traffic(0.1, 90))])
def test_balancer_takes_each_node_as_full_as_it_reports(minute: tuple[list[float], PartitionTraffic]) -> None:
    assert list(of(HOT, reported(minute)).used(Goal.CPU).values()) == pytest.approx(minute[0], abs=0.001)


@pytest.mark.parametrize(("usual", "last", "taken"), [(0.8, 0.84, 0.805), (0.6, 0.8, 0.8), (0.95, 1.0, 1.0)])
def test_one_report_counts_whole_only_if_it_surprises_or_is_an_overload(
    usual: float, last: float, taken: float
) -> None:
    steady = traffic(8, 400_000)
    outlook = reported(*[([0.5, 0.5, usual], steady)] * 12, ([0.5, 0.5, last], steady))
    assert of(HOT, outlook).used(Goal.CPU)[3] == pytest.approx(taken, abs=0.005)


def test_prices_are_learned_from_history() -> None:
    rng, model = np.random.default_rng(1), CostModel()
    prices = np.array([3e-9, 0.5e-9, 600e-6, 300e-6, 1.5e-9, 700e-6])
    maximum = np.array([50e6, 200e6, 200, 600, 100e6, 200])
    for _ in range(300):
        carried = rng.random(6) * maximum
        model.learn(1, NodeMinute(carried, 0.08 + float(carried @ prices) + rng.normal(0, 0.01)))
    fit = model.fit({})
    unseen = maximum * [1, 0, 0, 1, 0, 0]
    assert fit.nodes[1].fixed + fit.nodes[1].factor * unseen @ fit.prices == pytest.approx(0.41, abs=0.04)
    assert fit.prices[3] == pytest.approx(300e-6, rel=0.2), "twice the usual price"


def test_minutes_in_which_a_node_fell_behind_do_not_lower_the_prices() -> None:
    calm, peak = ([0.04, 0.04, 0.32], traffic(1, 270, readers=36)), ([0.15, 0.15, 2.0], traffic(6, 270, readers=36))
    outlook = forecast(reported(*[peak] * 20, *[calm] * 40), 6)
    assert outlook.expected[Goal.CPU].median[0].sum() == pytest.approx(1.8, abs=0.2)


def test_slower_node_gets_its_own_factor() -> None:
    calm, busy = ([0.12, 0.07, 0.11], traffic(1, 400_000)), ([0.8, 0.4, 0.7], traffic(8, 400_000))
    costs = reported(*[calm, busy] * 15).costs
    assert costs is not None
    assert costs.nodes[1].factor > 1.6 * costs.nodes[2].factor


def test_extra_work_of_the_controller_does_not_raise_its_prices() -> None:
    costs = reported(([0.30, 0.23, 1.9], MANY_READERS[1])).costs
    assert costs is not None
    assert costs.nodes[1].factor == pytest.approx(costs.nodes[2].factor, abs=0.05)


def test_small_batches_stay_on_their_leader_and_the_fix_comes_from_the_attribution() -> None:
    cause = LoadCause(kind=LoadCauseKind.SMALL_BATCHES, cause="", step="set linger.ms=20")
    attribution = LoadAttribution(
        limit=LoadLimit.CPU, topics=[], partitions=[], clients=[], replication=0, unattributed=0, causes=[cause]
    )
    survey = of(HOT, reported(SMALL_BATCHES), loads={3: NodeLoad(full=1.08, attribution=attribution)})
    proposal = Balancer(300, MoveHistory()).poll(0, survey)
    assert (proposal.moves, proposal.held) == ((), HoldReason.NO_HELP)
    assert proposal.remedy == demand_of(survey).remedy == "set linger.ms=20"


def with_batching(minute: tuple[list[float], PartitionTraffic], records_per_batch: float) -> ClusterSurvey:
    load = NodeLoad(batches_per_second=1.0, records_per_second=records_per_batch)
    return of(HOT, reported(minute), loads={3: load})


@pytest.mark.parametrize(("minute", "measured"), [(LARGE_BATCHES, 0.72), (MANY_READERS, 0.6)])
def test_leaders_move_for_bytes_and_readers_with_an_accurate_prediction(
    minute: tuple[list[float], PartitionTraffic], measured: float
) -> None:
    moves = Balancer(300, MoveHistory()).poll(0, with_batching(minute, 1.0)).moves
    assert {move.target for move in moves} == {1, 2}
    assert all(move.forecast.target == pytest.approx(measured, abs=0.2) for move in moves)


SHARED_ROUNDS = ([0.48, 0.42, 1.15], traffic(11, 54_000, readers=4)._replace(requests_out=60 * 11 * 4))
"""With two of these leaders on each broker, all three were at 89 to 106%, and latency was no better."""


def test_saturated_leader_keeps_partitions_that_would_fill_other_brokers_with_fetch_rounds() -> None:
    assert Balancer(300, MoveHistory()).poll(0, with_batching(SHARED_ROUNDS, 13.0)).held is HoldReason.NO_HELP


def test_recommended_brokers_include_the_cost_of_additional_rounds() -> None:
    single, combined = (demand_of(with_batching(MANY_READERS, records)).uses["cpu"].now for records in (1.0, 1.5))
    assert combined == pytest.approx(1.5 * single, rel=0.05)


@pytest.mark.parametrize("batch_size_growth", [1.0, 1.5])
def test_larger_batches_at_a_predicted_peak_count_as_shared_rounds(batch_size_growth: float) -> None:
    outlook = forecast(reported(([0.1, 0.1, 0.5], traffic(2, 270, readers=36))), 4, batch_size_growth)
    single_records = NodeLoad(batches_per_second=12.0, records_per_second=12.0)
    cpu = of(HOT, outlook, loads={3: single_records}).resources[Goal.CPU]
    assert cpu.round_growth == pytest.approx([batch_size_growth] * 6, rel=0.05)


def test_partition_that_is_too_large_for_any_broker_stays() -> None:
    image = three_nodes(1)
    assert planned(reported(([0.8, 0.8, 1.3], traffic(48, 400_000)), image=image), image).held is HoldReason.NO_HELP


def test_plan_that_has_harmed_clients_is_not_tried_with_other_partitions_by_the_next_controller() -> None:
    outlook, move_history = reported(LARGE_BATCHES), MoveHistory()
    proposal = planned(outlook)
    for move in proposal.moves:
        move_history.add(move)
    told = [*events(move_history), {"kind": CHECKED, "plan": proposal.id, "harmed": True}]
    day_ms = 86_400_000
    assert planned(outlook, move_history=move_history, at_ms=day_ms).moves
    assert planned(outlook, move_history=MoveHistory(told), at_ms=day_ms).held is HoldReason.NO_HELP
    assert planned(outlook, move_history=MoveHistory(told), at_ms=8 * day_ms).moves


def test_calm_forecast_hides_no_present_overload() -> None:
    outlook = forecast(reported(LARGE_BATCHES), 0.2)
    assert leader_ahead(outlook, HOT) == pytest.approx((2.0, 2.0))
    assert planned(outlook).moves[0].forecast.minutes == 0
    assert demand_of(of(HOT, outlook)).uses["cpu"].soon > 2.4


def test_fixed_work_is_not_multiplied_with_the_traffic() -> None:
    image = three_nodes(1)
    calm, job = ([0.02] * 3, traffic(2, 1000)), ([0.08, 0.08, 0.12], traffic(100, 1000))
    median, _ = leader_ahead(forecast(reported(*[job] * 15, *[calm] * 30, image=image), 50), image)
    assert median == pytest.approx(0.12, abs=0.03)


def test_traffic_far_beyond_the_past_gives_a_range_and_no_alert() -> None:
    image = three_nodes(1)
    outlook = forecast(reported(([0.03, 0.03, 0.04], traffic(10, 1000)), image=image), 200)
    median, upper = leader_ahead(outlook, image)
    assert median < 0.2 < 1 < upper
    assert expected_core_shares(outlook, image)["t", 0] < 0.2
    sizing = ScalingAdvisor()
    *_, advice = [sizing.poll(300.0 * poll, demand_of(of(image, outlook)), ScalingRules()) for poll in range(3)]
    assert advice is not None
    assert advice.nodes == 3
    assert re.match(r"3 to \d+ brokers are needed: predicted traffic far exceeds", advice.reason)


def test_new_controller_learns_the_costs_of_a_peak_hours_ago() -> None:
    image, collected = three_nodes(1), ClusterLoad()
    now_ms = (MINUTE + 600) * 60_000
    for minute, full, batches in ((MINUTE, 0.6, 500), (MINUTE + 599, 0.02, 2)):
        report = pack(3, minute, Span(60, 60 * full, {(TOPIC, 0): traffic(batches, 1000)}))
        records = [Record(0, minute * 60_000, None, report, [])]
        collected.take(bytes(build_batch(records)), now_ms)
    for minute in (MINUTE + 598, MINUTE + 597):
        collected.prepare().take(parse(pack(3, minute, Span(60, 1.2, {(TOPIC, 0): traffic(2, 1000)}))))
    outlook = collected.outlook(now_ms, image)
    assert outlook is not None
    assert leader_ahead(forecast(outlook, 250), image)[0] == pytest.approx(0.6, abs=0.03)
