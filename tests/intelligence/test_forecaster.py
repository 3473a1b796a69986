"""The forecaster answers a node's messages: from reports to what is expected, by baselines, then by trees."""

from __future__ import annotations

import numpy as np
import pytest

from sprawl.intelligence.balancer.moves import Goal
from sprawl.intelligence.forecast import learning as lessons
from sprawl.intelligence.forecast import messages, shipped, trees
from sprawl.intelligence.forecast.forecaster import Forecaster, History
from sprawl.intelligence.forecast.grid import Grid
from sprawl.intelligence.forecast.messages import Begin, Learn, Take
from sprawl.intelligence.load.hottest import hottest
from sprawl.intelligence.load.meter import PartitionTraffic, Span
from sprawl.intelligence.load.present import CurrentLoad, with_forecast
from sprawl.intelligence.load.report import pack, parse
from sprawl_protocol.records import Record, build_batch
from tests.intelligence.forecasting import BEGIN, DAY, TOPIC, begun, predict, report, report_load, shape
from tests.intelligence.load_reports import image


def test_shipped_model_forecasts_from_the_second_step_on() -> None:
    forecaster = begun()
    report_load(forecaster, range(BEGIN - 1, BEGIN + 1), 3)
    assert predict(forecaster, BEGIN + 5) is None
    report_load(forecaster, range(BEGIN + 5, BEGIN + 10, 5), 3)
    found = predict(forecaster, BEGIN + 10)
    assert found is not None
    assert found.partitions == tuple((TOPIC, index) for index in range(3))
    assert (found.by, found.at_ms) == ("model", (BEGIN + 10) * 60_000)
    np.testing.assert_allclose(found.median[0], [shape(BEGIN + 10, index) for index in range(3)], rtol=0.05)
    assert (found.upper >= found.median).all()


@pytest.mark.long
def test_history_that_is_handed_over_late_is_used() -> None:
    def daily_job(minute: int, _: int) -> float:
        return 900_000.0 if DAY // 2 <= minute % DAY < DAY // 2 + 60 else 1000.0

    forecaster, now = begun(), BEGIN + 2 * DAY + DAY // 2 - 10
    newcomer = build_batch([Record(0, 0, None, report(2, now - 1, {1: 1000.0}), [])])
    forecaster(messages.pack(Take(now * 60_000, bytes(newcomer))))
    assert predict(forecaster, now) is None
    old = [Record(0, 0, None, report(1, minute, {0: daily_job(minute, 0)}), []) for minute in range(BEGIN, now, 5)]
    assert forecaster(messages.pack(Take(now * 60_000, bytes(build_batch(old))))) == messages.OUTDATED
    found = predict(forecaster, now)
    assert found is not None
    assert found.partitions == ((TOPIC, 0),)
    np.testing.assert_allclose(found.median[:, 0], [1000, 900_000, 900_000], rtol=0.05)


def test_node_whose_clock_is_behind_does_not_make_the_forecaster_begin_anew() -> None:
    forecaster = begun()
    for minute in range(BEGIN, BEGIN + 30):
        behind = bytes(build_batch([Record(0, 0, None, report(2, minute - 40, {1: 1000.0}), [])]))
        assert forecaster(messages.pack(Take(minute * 60_000, behind))) == messages.NOTHING
        if minute % 5 == 0:
            predict(forecaster, minute)


@pytest.mark.long
def test_time_of_day_stays_right_after_a_node_was_down() -> None:
    forecaster, now = begun(), BEGIN + 2 * DAY + DAY // 2 - 10
    report_load(
        forecaster, range(BEGIN, now - 60, 5), 1, lambda minute, _: 9000.0 if minute % DAY >= DAY // 2 else 1000.0
    )
    found = predict(forecaster, now)
    assert found is not None
    np.testing.assert_allclose(found.median[:, 0], [1000, 9000, 9000], rtol=0.05)


def test_trees_of_a_version_with_other_features_are_replaced() -> None:
    rng = np.random.default_rng(1)
    rows = trees.TreeRows(rng.normal(size=(500, 4)), rng.normal(size=500), np.ones(500))
    stored = trees.learn([rows], 2).to_text()
    forecaster = Forecaster()
    assert (
        "a different version" in messages.parse_training_status(forecaster(messages.pack(Begin(100, stored)))).problem
    )
    report_load(forecaster, range(BEGIN, BEGIN + 60, 5), 3)
    found = predict(forecaster, BEGIN + 60)
    assert found is not None
    assert found.errors["model"] < 0.1, "the shipped model still forecasts"


@pytest.mark.long
def test_trees_are_learnt_little_by_little_and_taken_up_by_the_next_forecaster(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(trees, "ROUNDS", 30)
    monkeypatch.setattr(lessons, "ROWS", 4000)
    forecaster, now = begun(), BEGIN + 3 * DAY
    report_load(forecaster, range(BEGIN, now, 5), 12)
    assert predict(forecaster, now) is not None
    turns = 0
    while (lesson := messages.parse_training_status(forecaster(messages.pack(Learn())))).more:
        turns += 1
    assert turns >= 5
    assert lesson.trees.startswith("=== horizon 0 quantile 0.5\n")
    heir = Forecaster()
    assert not messages.parse_training_status(heir(messages.pack(Begin(100, lesson.trees)))).problem
    report_load(heir, range(BEGIN, now, 5), 12)
    for each in (forecaster, heir):
        report_load(each, range(now, now + 5, 5), 12)
        found = predict(each, now + 5)
        assert found is not None
        assert found.by == "model"
        expected = [[shape(now + ahead, index) for index in range(12)] for ahead in (5, 15, 30)]
        np.testing.assert_allclose(found.median, expected, rtol=0.1, atol=5000)


@pytest.mark.long
def test_without_lightgbm_baselines_serve_and_say_why(monkeypatch: pytest.MonkeyPatch) -> None:
    def missing() -> None:
        raise trees.TreesUnavailableError("libgomp.so.1 is missing")

    monkeypatch.setattr(trees, "load_library", missing)
    shipped.load.cache_clear()
    monkeypatch.setattr("sprawl.intelligence.forecast.forecaster.load_library", missing)
    forecaster = Forecaster()
    assert (
        "libgomp"
        in messages.parse_training_status(forecaster(messages.pack(Begin(100, "=== horizon 0 quantile 0.5\n")))).problem
    )
    report_load(forecaster, range(BEGIN, BEGIN + DAY, 5), 5)
    assert predict(forecaster, BEGIN + DAY) is not None
    lesson = messages.parse_training_status(forecaster(messages.pack(Learn())))
    assert lesson == messages.TrainingStatus(more=False, problem="libgomp.so.1 is missing")
    found = predict(forecaster, BEGIN + DAY)
    assert found is not None
    assert found.by == "baseline"


def test_forecaster_skips_invalid_load_reports() -> None:
    forecaster = begun()
    junk = bytes(build_batch([Record(0, 0, None, b"hello", []), Record(0, 0, None, None, [])]))
    broken = bytearray(build_batch([Record(0, 0, None, report(1, BEGIN, {0: 1.0}), [])]))
    broken[-1] ^= 1
    late = bytes(build_batch([Record(0, 0, None, report(1, 2**31 - 1, {0: 1.0}), [])]))
    forecaster(messages.pack(Take(BEGIN * 60_000, junk + bytes(broken) + late)))
    report_load(forecaster, range(BEGIN, BEGIN + 60, 5), 2)
    found = predict(forecaster, BEGIN + 60)
    assert found is not None
    assert len(found.partitions) == 2


def begun_history(partitions: int, maximum: int = 100) -> History:
    history = History(Grid(), maximum)
    history.take(parse(report(1, BEGIN - 1, dict.fromkeys(range(partitions), 1.0))), BEGIN)
    return history


def test_load_history_keeps_zero_and_unknown_apart() -> None:
    history, now = begun_history(2), BEGIN + 100
    for minute in range(5):
        history.take(parse(report(1, BEGIN + minute, {0: 300.0 * (minute == 2), 1: 100.0})), now)
    history.take(parse(report(1, BEGIN + 5, {})), now)
    history.take(parse(report(2, BEGIN + 10, {0: 200.0})), now)
    first = BEGIN // 5
    assert history.span == range(first - 1, first + 3)
    expected = [[np.nan, 60, 0, 200], [np.nan, 100, 0, np.nan]]
    np.testing.assert_allclose(history.values(history.span)[:2], expected, rtol=1e-3)


def test_history_begins_with_the_first_whole_minute_of_traffic() -> None:
    history = History(Grid(), 100)
    history.take(parse(pack(1, BEGIN, Span(60, 1.0, {(TOPIC, 0): PartitionTraffic()}))), BEGIN + 9)
    for minute, load in enumerate([30.0, 100.0, 100.0], 1):
        history.take(parse(report(1, BEGIN + minute, {0: load})), BEGIN + 9)
    np.testing.assert_allclose(history.at(BEGIN // 5)[0], 100, rtol=1e-3)


def test_a_partition_that_moves_within_a_minute_is_counted_once() -> None:
    history = begun_history(1)
    for reports in ((0, 1000.0, 0.0), (1, 400.0, 600.0)):
        minute, first, second = reports
        history.take(parse(report(1, BEGIN + minute, {0: first}, leads=minute == 0)), BEGIN + 9)
        if second:
            history.take(parse(report(2, BEGIN + minute, {0: second})), BEGIN + 9)
    history.take(parse(report(2, BEGIN + 2, {0: 1000.0})), BEGIN + 9)
    history.take(parse(report(1, BEGIN + 2, {})), BEGIN + 9)
    np.testing.assert_allclose(history.at(BEGIN // 5)[0], 1000, rtol=1e-3)


def test_reports_that_are_read_again_change_nothing() -> None:
    history = History(Grid(), 100)
    for _ in range(2):
        for minute in range(5):
            history.take(parse(report(1, BEGIN + minute, {0: 100.0})), BEGIN + 9)
    np.testing.assert_allclose(history.at(BEGIN // 5)[0], 100, rtol=1e-3)


def test_the_busiest_partitions_keep_their_place_when_there_are_too_many() -> None:
    history = begun_history(70, maximum=70)
    history.take(parse(report(1, BEGIN, {index: float(index) for index in range(70)})), BEGIN)
    assert history.capacity == 70
    history.take(parse(report(1, BEGIN + 1, {100: 5.0})), BEGIN + 1)
    assert (TOPIC, 69) in history.keys
    assert (TOPIC, 100) in history.keys
    assert (TOPIC, 0) not in history.keys
    assert len(history.at(BEGIN // 5)) == 70


def test_after_a_week_the_oldest_steps_are_forgotten() -> None:
    history, grid = History(Grid(), 100), Grid()
    for minute in (0, 5, 5 * grid.history + 5):
        history.take(parse(report(1, BEGIN + minute, {0: 100.0})), BEGIN + minute)
    assert len(history.span) == grid.history
    values = history.values(history.span)[0]
    assert np.flatnonzero(~np.isnan(values)).tolist() == [grid.history - 1]


def test_forecaster_without_history_learns_nothing() -> None:
    """Steps are counted from 1970 on: an empty history must not reach back to there."""
    forecaster = begun()
    assert predict(forecaster, BEGIN) is None
    assert messages.parse_training_status(forecaster(messages.pack(Learn()))) == messages.TrainingStatus(more=False)
    assert len(History(Grid(), 10).span) == 0


@pytest.mark.long
def test_more_batches_with_the_same_bytes_are_expected_to_need_more_cpu() -> None:
    def minute_report(minute: int) -> bytes:
        """Each day, partition 0 gets its bytes in single records from noon on."""
        batches = 60_000 if minute % DAY >= DAY // 2 else 600
        carried = {
            (TOPIC, 0): PartitionTraffic(6_000_000, 0, batches, 0),
            (TOPIC, 1): PartitionTraffic(12_000_000, 0, 600, 0),
        }
        return pack(1, minute, Span(60, 6.0, carried))

    now = BEGIN + 3 * DAY + DAY // 2 - 10
    records = [Record(0, 0, None, minute_report(minute), []) for minute in range(BEGIN, now, 5)]
    forecaster = begun()
    forecaster(messages.pack(Take(now * 60_000, bytes(build_batch(records)))))
    expected = predict(forecaster, now)
    assert expected is not None
    present = CurrentLoad()
    present.take(parse(minute_report(now - 1)))
    outlook = present.outlook(now * 60_000, image(1, 1))
    assert outlook is not None
    outlook = with_forecast(outlook, expected)
    np.testing.assert_allclose(outlook.expected[Goal.NETWORK].median[-1], outlook.load[Goal.NETWORK], rtol=0.01)
    growth = outlook.expected[Goal.CPU].median[-1] / outlook.load[Goal.CPU]
    assert growth[0] > 4
    assert outlook.expected[Goal.CPU].upper[-1, 0] > 20 * outlook.load[Goal.CPU][0], "beyond the known costs"
    assert growth[1] == pytest.approx(1, rel=0.01)
    assert [row.partition for row in hottest(outlook, image(1, 1), 2)] == [0, 1]
