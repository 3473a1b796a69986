"""Forecasts: nothing from the future, unknown is unknown, the better answer is followed, promises are kept."""

from __future__ import annotations

import subprocess
import sys
from itertools import pairwise

import numpy as np
import pytest
from numpy.lib.stride_tricks import sliding_window_view

from sprawl.intelligence.forecast import shipped, sums, trees
from sprawl.intelligence.forecast.baselines import CANDIDATES, BaselineKind, Baselines, best_candidates
from sprawl.intelligence.forecast.features import feature_names, horizon_features, recent_history, topic_context
from sprawl.intelligence.forecast.grid import Array, Grid, Integers, SeriesRings, forward_filled
from sprawl.intelligence.forecast.judge import (
    Calibration,
    ForecastSelector,
    ForecastSource,
    LoadForecast,
    Selection,
    SourceForecasts,
)
from sprawl.intelligence.forecast.online import OnlineForecaster, ScoredSource

GRID = Grid()
NAN = float("nan")


def waves(series: int, steps: int, seed: int = 0) -> Array:
    rng = np.random.default_rng(seed)
    day = 1 + 0.5 * np.sin(2 * np.pi * np.arange(steps) / GRID.day)
    return rng.uniform(50, 500, (series, 1)) * day * rng.lognormal(0, 0.05, (series, steps))


def features_at(values: Array, step: int, horizon: int) -> Array:
    padded = np.hstack([np.full((len(values), GRID.history), NAN), forward_filled(values)])
    window = padded[:, step + 1 : step + 1 + GRID.history]
    topic = topic_context(window[:, -37:], np.zeros(len(values), dtype=np.int64))
    times = np.full(len(values), 300.0 * step)
    return horizon_features(recent_history(window, GRID), times, horizon, GRID, topic, window[:, -1:])


def test_features_do_not_change_with_what_comes_later() -> None:
    values = waves(3, 2 * GRID.day)
    other = values.copy()
    other[:, GRID.day + 1 :] *= 7
    for horizon in GRID.horizons:
        np.testing.assert_array_equal(features_at(values, GRID.day, horizon), features_at(other, GRID.day, horizon))
    assert not np.array_equal(features_at(values, GRID.day + 1, 1), features_at(other, GRID.day + 1, 1), equal_nan=True)


def test_every_feature_has_a_name() -> None:
    assert features_at(waves(2, GRID.day), 100, 1).shape == (2, len(feature_names(1)))


def test_features_are_the_same_for_a_load_a_thousand_times_as_large() -> None:
    values = waves(2, 2 * GRID.day)
    small, large = (features_at(each, GRID.day, 3) for each in (values, 1000 * values))
    by_size = [number for number, name in enumerate(feature_names(1)) if name == "log day's mean"]
    np.testing.assert_allclose(np.delete(small, by_size, 1), np.delete(large, by_size, 1), rtol=1e-5, atol=1e-5)


def test_gaps_in_load_history_are_filled_with_last_known_value() -> None:
    np.testing.assert_array_equal(forward_filled(np.array([[NAN, 2.0, NAN, NAN, 0.0]])), [[NAN, 2.0, 2.0, 2.0, 0.0]])


def test_load_rings_equal_filled_history_and_mark_silent_series() -> None:
    values = np.array([[NAN, 1.0, NAN, 4.0], [2.0, NAN, NAN, NAN]])
    rings = SeriesRings(2, 4)
    for step in range(4):
        rings.add(values[:, step])
    np.testing.assert_array_equal(rings.window(), forward_filled(values))
    np.testing.assert_array_equal(rings.silent(2), [False, True])


def test_baselines_expect_what_they_are_named_after() -> None:
    baselines = Baselines(1, GRID)
    for step in range(GRID.day + 10):
        expected = baselines.observe(np.array([float(step % GRID.day)]))
    rows = {candidate: number for number, candidate in enumerate(CANDIDATES)}
    found = {(each.kind, each.setting): expected[number, :, 0] for each, number in rows.items()}
    now = 9.0
    assert list(found[BaselineKind.LAST, ""]) == [now] * 6
    assert list(found[BaselineKind.SEASONAL, "day"]) == [now + horizon for horizon in GRID.horizons]
    assert list(found[BaselineKind.MEDIAN, "of 5"]) == [7] * 6
    rise = list(found[BaselineKind.HOLT_WINTERS, "alpha 0.6 gamma 0.3"])
    assert now < rise[0] < rise[1] < rise[2], "yesterday it rose at this time"


def test_baselines_expect_nothing_of_what_was_never_counted_and_hold_the_last_value_through_a_gap() -> None:
    baselines = Baselines(2, GRID)
    for value in (5.0, 5.0, NAN, NAN):
        expected = baselines.observe(np.array([value, NAN]))
    np.testing.assert_allclose(expected[:, :, 0], 5.0)
    assert np.isnan(expected[:, :, 1]).all()


def test_tuning_keeps_the_best_setting_of_each_kind() -> None:
    losses = np.arange(len(CANDIDATES), 0, -1, dtype=np.float64)
    last = {candidate.kind: number for number, candidate in enumerate(CANDIDATES)}
    assert best_candidates(losses) == last


def chosen(selection: Selection, series: int = 1, *, with_shipped: bool = False) -> list[int]:
    offered = np.ones((len(ForecastSource), series), dtype=np.bool_)
    offered[ForecastSource.SHIPPED] = with_shipped
    return list(selection.sources(0, offered))


def follow(errors_of_model: list[float]) -> list[ForecastSource]:
    selection = Selection(1, 1, 1, GRID)
    followed = []
    for error in errors_of_model:
        selection.learn(0, np.array([[11.0]]), np.array([10.0 + error]), np.array([10.0]))
        followed.append(ForecastSource(chosen(selection)[0]))
    return followed


def test_a_model_that_is_right_is_followed() -> None:
    assert follow([0.1] * GRID.day)[-1] is ForecastSource.MODEL


def test_a_model_that_a_change_has_made_worse_loses_its_place_within_a_day_and_wins_it_back() -> None:
    followed = follow([0.1] * (2 * GRID.day) + [5.0] * GRID.day + [0.1] * (6 * GRID.day))
    assert followed[2 * GRID.day - 1] is ForecastSource.MODEL
    assert followed[3 * GRID.day - 1] is ForecastSource.BASELINE
    assert followed[-1] is ForecastSource.MODEL


def test_the_better_of_trees_and_sum_is_followed_and_both_where_their_errors_cancel_out() -> None:
    """Three series: the sum is right, the trees are right, one is as much too high as the other is too low."""
    selection = Selection(1, 1, 3, GRID)
    trees_said, summed = np.array([13.5, 10.5, 12.5]), np.array([10.5, 13.5, 8.5])
    for _ in range(GRID.day):
        selection.learn(0, np.full((1, 3), 14.5), trees_said, np.full(3, 10.5), summed)
    assert chosen(selection, 3) == [ForecastSource.SUM, ForecastSource.MODEL, ForecastSource.BOTH]


@pytest.mark.parametrize(("own_error", "winner"), [(0.2, ForecastSource.MODEL), (0.9, ForecastSource.SHIPPED)])
def test_shipped_model_is_followed_until_the_own_model_is_better(own_error: float, winner: ForecastSource) -> None:
    selection, came = Selection(1, 1, 1, GRID), np.array([10.25])
    for _ in range(GRID.day):
        selection.learn(0, came[None] + 1, np.array([NAN]), came, shipped=came + 0.7)
    assert chosen(selection, with_shipped=True) == [ForecastSource.SHIPPED]
    for _ in range(GRID.day):
        selection.learn(0, came[None] + 1, came + own_error, came, shipped=came + 0.7)
    assert chosen(selection, with_shipped=True) == [winner]


@pytest.mark.long
def test_shipped_model_smooths_noise_and_knows_its_bounds() -> None:
    values = np.random.default_rng(2).lognormal(10, 0.2, (2000, shipped.WINDOW + 3))
    window, came = values[:, : shipped.WINDOW].copy(), values[:, -1]
    window[:, : -GRID.hour] = NAN
    median, spread = shipped.forecast(shipped.load(), window)
    assert np.abs(median[2] - came).mean() < 0.9 * np.abs(window[:, -1] - came).mean()
    assert 0.8 < np.mean(came <= median[2] + spread[2]) < 0.97
    np.testing.assert_allclose(shipped.forecast(shipped.load(), window * 1024)[0], median * 1024, rtol=1e-6)


def test_unforeseen_burst_does_not_change_forecast_source() -> None:
    selection = Selection(1, 1, 1, GRID)
    for _ in range(GRID.day):
        selection.learn(0, np.array([[11.5]]), np.array([10.5]), np.array([10.25]))
    selection.learn(0, np.array([[20_000.0]]), np.array([10.5]), np.array([100_000.0]))
    assert chosen(selection) == [ForecastSource.MODEL]


def test_forecast_of_integer_series_is_rounded() -> None:
    selection = Selection(1, 1, 2, GRID)
    selection.learn(0, np.ones((1, 2)), np.ones(2), np.array([3.0, 3.5]))
    offers = selection.by_source(0, np.full((1, 2), 2.2), np.full(2, 2.7), None)
    np.testing.assert_array_equal(offers[ForecastSource.MODEL], [3.0, 2.7])
    np.testing.assert_array_equal(offers[ForecastSource.BASELINE], [2.0, 2.2])


def test_without_a_model_the_baseline_serves() -> None:
    judge = ForecastSelector(1, 1, GRID)
    nothing = np.full((6, 1), NAN)
    forecast = judge.step(
        np.array([4.0]), SourceForecasts(np.full((6, 1, 1), 4.0), nothing, np.zeros((6, 1)), np.ones(1))
    )
    np.testing.assert_array_equal(forecast.median, np.full((6, 1), 4.0))
    assert (forecast.source == ForecastSource.BASELINE).all()


def test_nothing_is_judged_before_its_time() -> None:
    """A forecast for half an hour ahead must not be compared with the load in five minutes."""
    judge = ForecastSelector(1, 2, GRID)
    answers = SourceForecasts(
        np.tile(np.array([[1.0], [9.0]]), (6, 1, 1)), np.full((6, 1), NAN), np.zeros((6, 1)), np.ones(1)
    )
    best = [judge.step(np.array([9.0]), answers).baseline[:, 0].tolist() for _ in range(7)]
    assert best == [[1] * step + [0] * (6 - step) for step in range(7)]


def after_a_calm_day(values: list[float], *, shipped_knows: bool) -> list[LoadForecast]:
    """The cluster's own model has been the best, and goes on to expect 100."""
    judge, forecasts, ones = ForecastSelector(1, 1, GRID), [], np.ones((6, 1))
    traffic = [*[100.5] * GRID.day, *values]
    for came, coming in pairwise([*traffic, values[-1]]):
        from_shipped = ones * (5 + (coming if shipped_knows else 100))
        answers = SourceForecasts(
            ones[:, None] * 90, ones * 100, ones * 2, np.zeros(1) + 0.01, None, from_shipped, ones * 2
        )
        forecasts.append(judge.step(np.array([came]), answers))
    return forecasts[GRID.day :]


def test_better_source_takes_over_after_two_misses_in_one_direction() -> None:
    first, second = after_a_calm_day([130, 160], shipped_knows=True)
    assert (first.source == ForecastSource.MODEL).all()
    assert (second.source == ForecastSource.SHIPPED).all()
    assert (after_a_calm_day([130, 70], shipped_knows=True)[1].source == ForecastSource.MODEL).all()


def test_bounds_widen_after_two_misses_and_narrow_again() -> None:
    first, second, *_, last = after_a_calm_day([150, 150, *[100.5] * 24], shipped_knows=False)
    assert first.upper.max() < 105
    assert second.upper.min() > 145
    assert last.upper.max() < 105


def test_past_that_is_read_at_once_gives_the_forecast_of_single_steps() -> None:
    values = waves(3, 20)
    values[0, :7] = values[1, 12] = NAN
    at_once, singly = (OnlineForecaster(3, GRID, shipped.load()) for _ in range(2))
    at_once.warm(values, range(20))
    for step in values.T:
        singly.step(step, 0.0, None)
    assert at_once.errors()[ScoredSource.MODEL] == pytest.approx(singly.errors()[ScoredSource.MODEL], rel=0.01)


def test_shipped_model_expects_a_launch_to_go_on() -> None:
    window = np.array([[NAN] * (shipped.WINDOW - 4) + [21, 39, 75, 146]])
    assert shipped.forecast(shipped.load(), window)[0][-1, 0] > 2 * 146


@pytest.mark.parametrize("promise", [0.0, 5.0], ids=["too low", "too high"])
def test_calibration_comes_to_one_in_ten_whatever_was_promised(promise: float) -> None:
    rng = np.random.default_rng(3)
    calibration = Calibration(1, 1)
    above = []
    for came in rng.normal(0, 1, 6000):
        promised = promise + calibration.offset[0]
        above.append(came > promised[0])
        calibration.learn(0, promised, np.array([came]), np.ones(1))
    assert 0.08 <= np.mean(above[2000:]) <= 0.12


def test_forecast_calibration_ignores_missing_values() -> None:
    calibration = Calibration(1, 1)
    calibration.learn(0, np.array([1.0]), np.array([NAN]), np.ones(1))
    assert calibration.offset[0, 0] == 0


def some_rows(seed: int = 0) -> trees.TreeRows:
    rng = np.random.default_rng(seed)
    features = rng.normal(size=(1500, 4))
    return trees.TreeRows(features, features[:, 0] * 3 + rng.normal(size=1500), np.ones(1500))


def test_the_same_rows_give_the_same_trees_and_text_gives_them_back() -> None:
    first, second = (trees.learn([some_rows()], 15) for _ in range(2))
    assert first.to_text() == second.to_text()
    assert first.to_text().count("=== horizon") == len(trees.QUANTILES)
    again, features = trees.Trees.from_text(first.to_text()), some_rows(1).features
    for one, other in zip(first.quantiles(0, features), again.quantiles(0, features), strict=True):
        np.testing.assert_allclose(one, other)


def test_nine_in_ten_stay_below_the_upper_quantile_of_new_rows() -> None:
    new = some_rows(1)
    median, upper = trees.learn([some_rows()], 60).quantiles(0, new.features)
    assert 0.85 <= np.mean(new.target <= upper) <= 0.95
    assert np.mean(np.abs(new.target - median)) < 0.5 * np.mean(np.abs(new.target - np.median(new.target)))


def counts(days: int, seed: int = 5) -> Array:
    """About a mean that changes slowly and in proportion."""
    rng = np.random.default_rng(seed)
    mean = np.exp(2.5 + 0.5 * np.sin(np.arange(days * GRID.day) / 90) + rng.normal(0, 0.03, days * GRID.day).cumsum())
    return rng.poisson(mean).astype(np.float64)


def logs_of(series: Array, steps: Integers, times: float = 1.0) -> sums.LogFeatures:
    padded = np.hstack([np.full(GRID.history - 1, NAN), series * times])
    return sums.recent_history(recent_history(sliding_window_view(padded, GRID.history)[steps], GRID), GRID)


def test_a_weighted_sum_smooths_counts_better_than_a_rolling_median() -> None:
    every, horizon = [counts(4, seed) for seed in range(5, 10)], GRID.horizons[2]
    learnt, judged = np.arange(100, 800), np.arange(850, 4 * GRID.day - horizon)
    rows = []
    for series in every:
        then = logs_of(series, learnt)
        rows.append(
            sums.SumRows(sums.horizon_features(then, learnt * 300.0, horizon, GRID), then.of(series[learnt + horizon]))
        )
    together = sums.concatenate_rows(rows)
    assert together is not None
    (weights,) = sums.learn([together])
    errors = []
    for series in every:
        now, came = logs_of(series, judged), series[judged + horizon]
        expected = now.to_values(sums.horizon_features(now, judged * 300.0, horizon, GRID) @ weights)
        median = np.median(sliding_window_view(series, 9)[judged - 8], axis=1)
        errors.append([np.abs(expected - came).mean(), np.abs(median - came).mean()])
    ours, theirs = np.mean(errors, axis=0)
    assert ours < 0.98 * theirs


def test_a_weighted_sum_expects_a_thousand_times_as_much_of_a_load_a_thousand_times_as_large() -> None:
    series, steps, rng = counts(3), np.arange(300, 800, 50), np.random.default_rng(1)
    small, large = logs_of(series, steps), logs_of(series, steps, 1000)
    features = [sums.horizon_features(logs, steps * 300.0, 3, GRID) for logs in (small, large)]
    np.testing.assert_allclose(features[0], features[1], atol=1e-4)
    weights = rng.normal(0, 0.05, features[0].shape[1])
    np.testing.assert_allclose(
        large.to_values(features[1] @ weights), 1000 * small.to_values(features[0] @ weights), rtol=1e-3
    )


def test_a_partition_that_wakes_after_a_day_of_nought_is_not_expected_beyond_all_bounds() -> None:
    series = np.hstack([np.zeros(400), np.full(20, 5000.0)])
    logs = logs_of(series, np.arange(380, 420))
    features = sums.horizon_features(logs, np.arange(40) * 300.0, 1, GRID)
    assert np.isfinite(features).all()
    assert np.isfinite(logs.to_values(features.sum(axis=1))).all()


def test_the_weights_of_the_sum_are_kept_with_the_trees() -> None:
    rows = some_rows()
    logs = sums.SumRows(rows.features, rows.target)
    learnt = trees.learn([trees.TreeRows(rows.features, rows.target, rows.weight, logs)], 2)
    assert learnt.weights is not None
    np.testing.assert_allclose(learnt.weights[0], [3, 0, 0, 0], atol=0.3)
    np.testing.assert_array_equal(trees.Trees.from_text(learnt.to_text()).weights, learnt.weights)
    assert trees.Trees.from_text(trees.learn([rows], 2).to_text()).weights is None


def test_where_the_sum_knows_nothing_the_baseline_serves() -> None:
    judge, nothing = ForecastSelector(1, 1, GRID), np.full((6, 1), NAN)
    answers = SourceForecasts(np.full((6, 1, 1), 7.5), np.full((6, 1), 1.5), np.zeros((6, 1)), np.ones(1), nothing)
    for _ in range(GRID.day):
        forecast = judge.step(np.array([7.5]), answers)
    assert np.isfinite(forecast.median).all()


def test_a_text_without_trees_is_refused() -> None:
    with pytest.raises(ValueError, match="no trees"):
        trees.Trees.from_text("tree\n")


def test_without_its_system_library_lightgbm_is_named_and_what_to_install(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "lightgbm", None)
    with pytest.raises(trees.TreesUnavailableError, match=r"simple baselines.*libgomp"):
        trees.learn([some_rows()], 1)


def test_lightgbm_is_not_imported_by_a_process_that_neither_learns_nor_predicts() -> None:
    code = (
        "import sys, sprawl.intelligence.forecast.trees, sprawl.intelligence.forecast.judge; "
        "sys.exit('lightgbm' in sys.modules)"
    )
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0
