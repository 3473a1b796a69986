"""Warnings of hotspots: which partition, when and why, and an honest record of them."""

from __future__ import annotations

import numpy as np
import pytest
from msgspec import convert

from sprawl.base.contract.balancer import BalancerState, MoveRow, WaitingPlan
from sprawl.base.contract.hotspots import (
    Hotspot,
    HotspotReason,
    HotspotRecord,
    HotspotSource,
    LoadMeasure,
    LoadRise,
    NodePeak,
)
from sprawl.intelligence.forecast import hotspots
from sprawl.intelligence.forecast.courses import EndedWarnings
from sprawl.intelligence.forecast.grid import Grid
from sprawl.intelligence.forecast.hotspots import WarningLedger
from sprawl.intelligence.forecast.messages import HotspotFindings, TrafficForecast
from sprawl.intelligence.hotspots import hotspot_texts as texts
from sprawl.intelligence.hotspots.hotspot_loads import steady_traffic
from sprawl.intelligence.hotspots.hotspot_ranking import expected_peaks, ranked, skewed_partitions
from sprawl.intelligence.load.meter import PartitionTraffic, Span
from sprawl.intelligence.load.present import CurrentLoad, with_forecast
from sprawl.intelligence.load.report import pack, parse
from tests.intelligence.forecasting import BEGIN, DAY, TOPIC, Load, begun, predict, report, report_load
from tests.intelligence.load_reports import image

GRID = Grid()
STEP = 300_000
NOON = BEGIN + DAY + DAY // 2


def lunch(minute: int, partition: int) -> float:
    return 900_000.0 if partition == 2 and 0 <= (minute - NOON) % DAY < 60 else 50_000.0 + 100 * partition


@pytest.mark.long
def test_daily_peak_is_announced_with_its_time_and_reason_and_then_counted() -> None:
    forecaster = begun()
    report_load(forecaster, range(NOON - 2 * DAY - 120, NOON - 45, 5), 5, lunch)
    seen: dict[int, HotspotFindings] = {}
    for ahead in range(40, -10, -5):
        report_load(forecaster, range(NOON - ahead - 5, NOON - ahead, 5), 5, lunch)
        expected = predict(forecaster, NOON - ahead)
        assert expected is not None and expected.findings is not None
        seen[ahead] = expected.findings
    assert seen[40].hotspots == []
    for ahead in (25, 20, 15, 10, 5, 0):
        (warned,) = seen[ahead].hotspots
        assert warned.rise is not None
        assert (warned.key, warned.course.measure) == ((TOPIC, 2), LoadMeasure.BYTES)
        assert (warned.rise.at, warned.rise.reason) == (NOON * 60_000, HotspotReason.YESTERDAY)
        assert warned.rise.peak == pytest.approx(900_000, rel=0.1)
    (hot,) = seen[-5].hotspots
    assert hot.rise is not None and hot.rise.chance is None
    assert seen[-5].record == HotspotRecord((NOON - 40) * 60_000, foreseen=1)
    step = hot.course.times.index(NOON * 60_000)
    assert hot.course.actual[step] == pytest.approx(900_000, rel=0.01)
    assert hot.course.said[step] == pytest.approx(900_000, rel=0.1)
    assert sum(said is not None for said in hot.course.said) == 7, "only forecasts that were really made"


@pytest.mark.long
def test_steady_noise_gets_no_warning() -> None:
    noise = np.random.default_rng(1).normal(1, 0.08, (60, 6))
    forecaster = begun()
    for step in range(60):
        minute = BEGIN + 5 * step
        report_load(
            forecaster, range(minute, minute + 5, 5), 6, lambda at, index: 1e5 * noise[(at - BEGIN) // 5, index]
        )
        expected = predict(forecaster, minute + 5)
    assert expected is not None and expected.findings is not None
    record = expected.findings.record
    assert (record.foreseen, record.false, record.open) == (0, 0, 0)


def test_only_a_rise_among_the_busiest_and_above_the_least_load_is_hot() -> None:
    past = np.tile(np.array([[100.0], [10.0], [10.0], [10.0], [10.0]]), 13)
    past[1, -1] = 50
    assert not hotspots.hot_now(past, GRID).any()
    past[1, -1] = 150
    assert hotspots.hot_now(past, GRID).tolist() == [False, True, False, False, False]
    assert not hotspots.hot_now(past, GRID, minimum=200).any()


def test_the_busiest_partition_can_get_a_warning_too() -> None:
    past = np.tile(np.array([[100.0], [10.0]]), 13)
    median = np.array([[100.0, 10.0], *[[300.0, 10.0]] * 5])
    chance = hotspots.chance_soon(hotspots.chances(past, median, 1.1 * median, GRID))
    np.testing.assert_allclose(chance, [0.9, 0.0], atol=0.01)


@pytest.mark.parametrize(
    ("period", "reason"),
    [(GRID.hour, HotspotReason.HOURLY), (GRID.day, HotspotReason.YESTERDAY), (GRID.week, HotspotReason.LAST_WEEK)],
)
def test_reason_names_the_period_of_a_job(period: int, reason: HotspotReason) -> None:
    week = np.where((np.arange(GRID.history) - GRID.history - 1) % period < 2, 500.0, 10.0)
    assert hotspots.onset(week, np.array([0.0, 0.9, 0.9, 0.0, 0.0, 0.0]), GRID) == (2, reason)


def test_ledger_counts_missed_hotspots_once_and_warnings_that_fail() -> None:
    ledger = WarningLedger(0)
    ledger.step(0, {"hot before the start"}, {"wrong", "right"})
    ledger.step(STEP, {"surprise", "hot before the start"}, {"wrong"})
    ledger.step(2 * STEP, {"right"}, {"surprise"})
    ledger.step(3 * STEP, {"surprise", "right"}, set())
    assert ledger.record == HotspotRecord(0, foreseen=1, missed=1, false=0, open=1)
    ledger.step(9 * STEP, set(), set())
    assert ledger.record == HotspotRecord(0, foreseen=1, missed=1, false=1, open=0)


@pytest.mark.parametrize(("growth", "full"), [(3, pytest.approx(0.57, abs=0.05)), (100, None)])
def test_peak_of_a_node_follows_its_measured_costs_as_far_as_they_reach(growth: int, full: object) -> None:
    present, now = CurrentLoad(), (BEGIN + 1) * 60_000
    present.take(parse(pack(1, BEGIN, Span(60, 12.0, {(TOPIC, 0): PartitionTraffic(6_000_000, 0, 12_000, 0)}))))
    outlook = present.outlook(now, image(1))
    assert outlook is not None
    size, batches = (np.full((3, 1), growth * rate) for rate in (100_000.0, 200.0))
    keys = outlook.partitions
    expected = TrafficForecast(
        now, keys, size, size, "model", batches=TrafficForecast(now, keys, batches, batches, "model")
    )
    peak = expected_peaks(with_forecast(outlook, expected), image(1), 1_000_000)[1]
    assert (peak.full, peak.network) == (full, growth / 10)


def test_wording_of_proposals() -> None:
    fields = {"id": "m", "time": 0, "topic": "orders", "partition": 2, "what": "leader", "from": 1, "to": 3}
    rest = {"goal": "cpu", "reason": "", "minutes": 15, "foreseen": None, "came": None, "undoes": None}
    move, calm = convert(fields | rest, MoveRow), BalancerState("advise", False, 1)
    planning = BalancerState("advise", False, 1, plan=WaitingPlan("p", [move]))

    def proposal(leader: int, peak: NodePeak, balancer: BalancerState | None, now_ms: int = 0) -> str:
        hotspot = Hotspot("orders", 2, *steady_traffic(LoadMeasure.BYTES, 1e6, 0, None), leader, peak, "", "")
        return texts.proposal(hotspot, balancer, [move], now_ms)

    assert "proposed: move the leader of orders-2 from broker 1 to 3" in proposal(1, NodePeak(1), planning)
    assert "has moved the leader of orders-2" in proposal(3, NodePeak(0.5), calm)
    assert proposal(3, NodePeak(0.5), calm, 3_600_000) == "the peak load of broker 3 is predicted at 50%"
    assert "no other broker" in proposal(1, NodePeak(0.1, 1.2), None, 3_600_000)
    assert proposal(1, NodePeak(), calm, 3_600_000).endswith("unknown; no move is proposed yet")


def ranking(load: Load, steps: int, partitions: int, network_bytes: int = 0) -> list[Hotspot]:
    """Returns the hotspots of one node after so many steps."""
    forecaster, present, now = begun(), CurrentLoad(), BEGIN + 5 * steps
    report_load(forecaster, range(BEGIN - 5, now, 5), partitions, load)
    expected, cluster = predict(forecaster, now), image(*[1] * partitions)
    present.take(parse(report(1, now - 1, {index: load(now - 5, index) for index in range(partitions)})))
    return ranked(present.outlook(now * 60_000, cluster), expected, cluster, network_bytes)


def test_growth_of_twenty_minutes_is_continued_ranked_by_harm_and_told_as_a_time() -> None:
    def load(minute: int, partition: int) -> float:
        return 3000 + (minute - BEGIN + 10) * {1: 600, 8: 5000}.get(partition, 0)

    large, small = ranking(load, 4, 10, network_bytes=1_000_000)
    assert (large.partition, small.partition) == (8, 1)
    assert large.course.source is HotspotSource.SHIPPED
    assert large.course.ahead[-1].median == pytest.approx(load(BEGIN + 45, 8), rel=0.3)
    minutes = (1_000_000 - sum(load(BEGIN + 15, partition) for partition in range(10))) / 5600
    assert large.leader_peak.full_at is not None
    assert large.leader_peak.full_at / 60_000 - BEGIN - 20 == pytest.approx(minutes, rel=0.25)


@pytest.mark.long
def test_short_jobs_are_named_in_each_step_of_the_half_hour() -> None:
    jobs = ranking(lambda minute, index: 1e5 if (minute - BEGIN) % 90 == 5 * index else 5e3, 72, 10, 200_000)
    assert {job.partition: (job.rise.at, job.peak_at) for job in jobs} == {
        index: ((BEGIN + 360 + 5 * index) * 60_000,) * 2 for index in range(6)
    }
    assert jobs[0].leader_peak.full_at is None


@pytest.mark.parametrize(
    ("rates", "hot"),
    [([50, 55, 45], []), ([900], []), ([9, 0, 0], []), ([90, 10], [0]), ([5, 450, 5, 450], [1, 3])],
)
def test_partitions_far_above_their_topic_are_hot(rates: list[float], hot: list[int]) -> None:
    by_key = {(TOPIC, index): rate for index, rate in enumerate(rates)}
    assert [index for (_, index), _ in skewed_partitions(by_key, minimum=10)] == hot


def test_warning_that_ends_without_its_hotspot_is_kept_for_half_an_hour() -> None:
    warning = LoadRise(at=3 * STEP, chance=0.8, reason=HotspotReason.RISING, usual=1, peak=2)
    hot = LoadRise(at=0, chance=None, reason=None, usual=1, peak=2)
    warnings, right, wrong = EndedWarnings(), (TOPIC, 0), (TOPIC, 1)
    assert warnings.step(0, {right: warning, wrong: warning}) == []
    assert warnings.step(STEP, {right: hot}) == warnings.step(6 * STEP, {}) == [(wrong, 3 * STEP, STEP)]
    assert warnings.step(7 * STEP, {}) == []
