"""The learned forecast: gradient-boosted trees with a median and an upper quantile per horizon, for all partitions.

Features, targets and results are normalized by each series' scale (`features.scale_of`). The model is stored as
LightGBM's own text. Training uses a fixed seed and one thread, so the same rows give the same trees. LightGBM is
imported on first use, so that other processes do not pay for it.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

import numpy as np

from sprawl.intelligence.forecast import sums
from sprawl.intelligence.forecast.grid import Array

if TYPE_CHECKING:
    import lightgbm

MEDIAN: Final = 0.5
UPPER: Final = 0.9
QUANTILES: Final = (MEDIAN, UPPER)
ROUNDS: Final = 110
"""The most boosting rounds with which 2,000 partitions can be forecast within half a second."""
_LEAVES: Final = 47
_ROWS_FOR_TWO_THREADS: Final = 500
"""Prediction uses two threads from this many rows, because the trees take most of a large forecast's time. The results
are the same."""
_BOOSTER_HEADER: Final = re.compile(r"^=== horizon (\d+) quantile ([0-9.]+)\n", re.MULTILINE)
_WEIGHTS_HEADER: Final = "=== weights of the sum\n"
_SETTINGS: Final[dict[str, str | int | float | bool]] = {
    "objective": "quantile",
    "learning_rate": 0.1,
    "min_child_samples": 80,
    "feature_fraction": 0.5,
    "bagging_fraction": 0.7,
    "bagging_freq": 1,
    "lambda_l2": 1.0,
    "max_bin": 127,
    "num_threads": 1,
    "deterministic": True,
    "force_row_wise": True,
    "seed": 1,
    "verbose": -1,
}


class TreesUnavailableError(Exception):
    """LightGBM cannot be loaded; the baselines are used instead."""


@dataclass(frozen=True, slots=True)
class TreeRows:
    """Training data of one horizon."""

    features: Array
    target: Array
    weight: Array
    logs: sums.SumRows | None = None
    """Training data of the linear model (`sums.py`), which is trained together with the trees."""


class Trees:
    def __init__(self, boosters: dict[tuple[int, float], lightgbm.Booster], weights: Array | None = None) -> None:
        self._boosters = boosters
        self.weights = weights
        """Weights of the linear model (`sums.py`), `[horizon, weight]`, if it was trained too."""

    def quantiles(self, horizon: int, features: Array) -> tuple[Array, Array]:
        """Predicts the median and the p90, in units of each row's scale. `horizon` is the index of the horizon."""
        threads = 2 if len(features) >= _ROWS_FOR_TWO_THREADS else 1
        median, upper = (
            np.asarray(self._boosters[horizon, quantile].predict(features, num_threads=threads))
            for quantile in QUANTILES
        )
        return median, np.maximum(median, upper)

    @property
    def features(self) -> int:
        """Number of features that the trees were trained with."""
        return int(self._boosters[0, MEDIAN].num_feature())

    def to_text(self) -> str:
        boosted = "".join(
            f"=== horizon {horizon} quantile {quantile}\n{booster.model_to_string()}"
            for (horizon, quantile), booster in sorted(self._boosters.items())
        )
        return boosted if self.weights is None else f"{boosted}{_WEIGHTS_HEADER}{json.dumps(self.weights.tolist())}\n"

    @classmethod
    def from_text(cls, text: str) -> Trees:
        library = load_library()
        boosted, _, weights_text = text.partition(_WEIGHTS_HEADER)
        parts = _BOOSTER_HEADER.split(boosted)[1:]
        if not parts:
            raise ValueError("no trees in this text")
        keys = [(int(horizon), float(quantile)) for horizon, quantile in zip(parts[::3], parts[1::3], strict=True)]
        boosters = {key: library.Booster(model_str=part) for key, part in zip(keys, parts[2::3], strict=True)}
        return cls(boosters, np.array(json.loads(weights_text), dtype=np.float64) if weights_text else None)


def learn(horizons: Sequence[TreeRows], rounds: int, leaves: int = _LEAVES) -> Trees:
    *_, trained = train_by_horizon(horizons, rounds, leaves)
    return trained


def train_by_horizon(horizons: Sequence[TreeRows], rounds: int, leaves: int = _LEAVES) -> Iterator[Trees]:
    """Trains one horizon after the other, so that callers can do other work in between. The last result is complete."""
    library = load_library()
    boosters = {}
    logs = [rows.logs for rows in horizons if rows.logs is not None]
    weights = sums.learn(logs) if len(logs) == len(horizons) else None
    for horizon, rows in enumerate(horizons):
        data = library.Dataset(
            rows.features, rows.target, weight=rows.weight, params=dict(_SETTINGS), free_raw_data=False
        )
        for quantile in QUANTILES:
            settings = {**_SETTINGS, "num_leaves": leaves, "alpha": quantile}
            boosters[horizon, quantile] = library.train(settings, data, rounds)
        yield Trees(boosters, weights)


def load_library() -> Any:
    """Imports LightGBM. Raises `TreesUnavailableError`."""
    try:
        import lightgbm
    except (ImportError, OSError) as error:
        raise TreesUnavailableError(
            f"LightGBM cannot be loaded ({error}); forecasts use the simple baselines. "
            "Install its OpenMP library: apt-get install libgomp1, dnf install libgomp, or brew install libomp."
        ) from error
    return lightgbm
