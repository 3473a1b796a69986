"""Simple forecasts: last value, EWMA, seasonal naive, rolling median, and Holt-Winters.

Each step takes one value per series, NaN where none was counted. It returns the forecast of every candidate, for each
series and horizon. A candidate is a kind of baseline with one of its settings; callers choose the setting per series
(`best_candidates`). All series advance together, so a step costs the same few array operations for ten or for two
thousand series.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum
from itertools import product
from typing import Final

import numpy as np

from sprawl.intelligence.forecast.grid import Array, Grid, Integers

_ALPHAS: Final = (0.1, 0.35, 0.7)
_SEASONS: Final = ("day", "week")
_MEDIAN_WIDTHS: Final = (5, 15)
_HOLT_WINTERS: Final = tuple(product((0.1, 0.3, 0.6), (0.1, 0.3)))


class BaselineKind(Enum):
    LAST = "last value"
    EWMA = "ewma"
    SEASONAL = "seasonal naive"
    MEDIAN = "rolling median"
    HOLT_WINTERS = "holt-winters"


@dataclass(frozen=True, slots=True)
class BaselineCandidate:
    kind: BaselineKind
    setting: str = ""


CANDIDATES: Final = (
    BaselineCandidate(BaselineKind.LAST),
    *(BaselineCandidate(BaselineKind.EWMA, f"alpha {alpha}") for alpha in _ALPHAS),
    *(BaselineCandidate(BaselineKind.SEASONAL, season) for season in _SEASONS),
    *(BaselineCandidate(BaselineKind.MEDIAN, f"of {width}") for width in _MEDIAN_WIDTHS),
    *(BaselineCandidate(BaselineKind.HOLT_WINTERS, f"alpha {a} gamma {c}") for a, c in _HOLT_WINTERS),
)

_CANDIDATES_BY_KIND: Final = {
    kind: np.array([number for number, candidate in enumerate(CANDIDATES) if candidate.kind is kind])
    for kind in BaselineKind
}


class Baselines:
    def __init__(self, series: int, grid: Grid) -> None:
        self._grid = grid
        self._past = np.full((grid.week + 1, series), np.nan)
        """The last week, with gaps filled by the last known value. Row `_newest_row` is the newest."""
        self._newest_row = 0
        self._ewma = np.full((len(_ALPHAS), series), np.nan)
        self._alphas = np.array(_ALPHAS)[:, None]
        self._holt_winters = _HoltWinters(series, grid)

    def observe(self, values: Array) -> Array:
        """Adds one step's values, and returns every candidate's forecasts: `[candidate, horizon, series]`."""
        self._newest_row = (self._newest_row + 1) % len(self._past)
        last = np.where(np.isnan(values), self._past[self._newest_row - 1], values)
        self._past[self._newest_row] = last
        self._ewma = np.where(np.isnan(self._ewma), last, self._ewma + self._alphas * (last - self._ewma))
        self._holt_winters.observe(values)
        forecasts = np.empty((len(CANDIDATES), len(self._grid.horizons), len(last)))
        recent = self._past[np.arange(self._newest_row - max(_MEDIAN_WIDTHS) + 1, self._newest_row + 1)]
        first = len(_ALPHAS) + 1
        forecasts[0] = last
        forecasts[1:first] = self._ewma[:, None, :]
        for row, width in enumerate(_MEDIAN_WIDTHS, first + len(_SEASONS)):
            forecasts[row] = np.median(recent[-width:], axis=0)
        for column, horizon in enumerate(self._grid.horizons):
            day, week = (self._lagged(days * self._grid.day - horizon) for days in (1, 7))
            forecasts[first : first + len(_SEASONS), column] = day, week
            forecasts[-len(_HOLT_WINTERS) :, column] = self._holt_winters.predict(horizon)
        return np.maximum(np.where(np.isnan(forecasts), last, forecasts), 0.0)

    def _lagged(self, steps: int) -> Array:
        row: Array = self._past[(self._newest_row - steps) % len(self._past)]
        return row


def best_candidates(losses: Array) -> dict[BaselineKind, Integers]:
    """Returns the index of the candidate with the smallest loss, for each kind of baseline.

    The first axis of `losses` follows `CANDIDATES`.
    """
    return {kind: indexes[losses[indexes].argmin(axis=0)] for kind, indexes in _CANDIDATES_BY_KIND.items()}


class _HoltWinters:
    """Additive Holt-Winters with a daily season and no trend, for all settings and series at once.

    During the first day of a series, the level is the mean so far. On the nth day, the seasonal smoothing factor is the
    larger of gamma and 1/n.
    """

    def __init__(self, series: int, grid: Grid) -> None:
        self._day = grid.day
        alpha, gamma = np.array(_HOLT_WINTERS).T
        self._alpha, self._gamma = alpha[:, None], gamma[:, None]
        self._level = np.full((len(_HOLT_WINTERS), series), np.nan)
        self._season = np.zeros((grid.day, len(_HOLT_WINTERS), series))
        self._observations = np.zeros(series)
        self._step_of_day = 0

    def observe(self, values: Array) -> None:
        self._step_of_day = (self._step_of_day + 1) % self._day
        known = ~np.isnan(values)
        self._level = np.where(np.isnan(self._level), values, self._level)
        season = self._season[self._step_of_day]
        alpha = np.maximum(
            self._alpha * (self._observations >= self._day),
            1 / (self._observations + 1) * (self._observations < self._day),
        )
        level = np.where(known, self._level + alpha * (values - season - self._level), self._level)
        gamma = np.maximum(self._gamma, 1 / (np.floor(self._observations / self._day) + 1))
        self._season[self._step_of_day] = np.where(known, season + gamma * (values - level - season), season)
        self._level = np.where(np.isnan(level), self._level, level)
        self._observations = self._observations + known

    def predict(self, horizon: int) -> Array:
        expected: Array = self._level + self._season[(self._step_of_day + horizon) % self._day]
        return expected


@dataclass(frozen=True, slots=True)
class Tuning:
    """The best setting of each baseline for each series, and the baseline that the model corrects."""

    chosen: Integers
    """[horizon, kind, series]: an index into `CANDIDATES`."""
    base: Integers
    """[horizon, series]: the kind of baseline whose residual the trees predict."""

    def baselines(self, candidates: Array) -> Array:
        """Returns the forecasts of each baseline's best setting: `[horizon, kind, series]`.

        `candidates` has the forecasts of all settings: `[candidate, horizon, series]`.
        """
        return np.take_along_axis(candidates.swapaxes(0, 1), self.chosen, axis=1)


def tune(losses: Array) -> Tuning:
    """Selects the best baselines for each horizon and series.

    `losses` are mean absolute errors over the past, `[candidate, horizon, series]`; NaN where there are none.
    """
    losses = np.where(np.isnan(losses), np.inf, losses)
    _, horizons, series = losses.shape
    chosen = np.zeros((horizons, len(BaselineKind), series), dtype=np.int64)
    for row, best in enumerate(best_candidates(losses).values()):
        chosen[:, row] = best
    base = np.take_along_axis(losses.swapaxes(0, 1), chosen, axis=1).argmin(axis=1)
    return Tuning(chosen, base)


def default_tuning(horizons: int, series: int) -> Tuning:
    """Returns the initial baseline settings, which apply until forecast errors are available for tuning.

    Each kind of baseline uses the middle one of its settings, and the trees predict the residual of the EWMA.
    """
    kinds = [candidate.kind for candidate in CANDIDATES]
    middle = np.array([kinds.index(kind) + kinds.count(kind) // 2 for kind in BaselineKind])
    chosen = np.broadcast_to(middle[None, :, None], (horizons, len(BaselineKind), series)).copy()
    return Tuning(chosen, np.full((horizons, series), list(BaselineKind).index(BaselineKind.EWMA)))
