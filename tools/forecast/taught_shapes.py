"""Generates the shapes of traffic that the shipped model learns from. `judged_shapes` has other ones to judge it by.

Each row is a window of the past with the half hour that follows. Step 0 is the present. Most events begin shortly
before it, and all may end at any time, so that the model learns how long to trust them.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from sprawl.intelligence.forecast.grid import Array, Integers
from sprawl.intelligence.forecast.shipped import GRID, WINDOW

_STEPS: Final = np.arange(1.0 - WINDOW, GRID.horizons[-1] + 1)
_ROUND_PERIODS: Final = (2, 3, 4, 6, 12, 12, 24, 36, 48, 72, 144, 288, 288, 288, 288, 288)


class TaughtShapes:
    def __init__(self, rng: np.random.Generator, ages: Integers) -> None:
        """`ages` are the steps of each row's past that the model sees."""
        self._ages = ages[:, None]
        self._rng = rng
        self._size = len(ages), 1

    def mixed(self, real: Array) -> Array:
        """Returns one or two shapes in each row, on generated noise or on that of a row of `real`."""
        shapes = [self._growth, self._growth, self._doubling, self._launch, self._step, self._burst, self._backfill]
        shapes += [self._job, self._job, self._job, self._wave, self._steady, self._steady, self._step]
        drawn = np.stack([shape() for shape in shapes])
        first, second = drawn[self._rng.integers(len(shapes), size=(2, len(real))), np.arange(len(real))]
        is_new_and_growing = self._sometimes(0.35) * (self._ages > 2) * (self._ages < 40)
        first = np.where(is_new_and_growing, self._growth_from_start(), first)
        traffic = first + second * self._sometimes(0.2) - self._sometimes(0.15)
        interrupted = self._sometimes(0.3) * (self._rng.random(real.shape) < 0.12)
        traffic *= 1 - interrupted * self._rng.uniform(0, 0.25, real.shape)
        noise, memory = self._rng.normal(size=real.shape), self._rng.uniform(-0.6, 0.8, len(real)).clip(0)
        for step in range(1, len(_STEPS)):
            noise[:, step] += memory * noise[:, step - 1]
        generated = np.exp(self._between(0.004, 0.15) * self._sometimes(0.92) * noise)
        borrowed = (real / (real.mean(axis=1, keepdims=True) + 1e-9) + 0.01) ** self._between(0.03, 0.4)
        return np.asarray(np.maximum(traffic, 0) * np.where(self._sometimes(0.3), borrowed, generated))

    def _between(self, low: float, high: float) -> Array:
        """Draws evenly in logarithms."""
        return np.exp(self._rng.uniform(np.log(low), np.log(high), self._size))

    def _sometimes(self, chance: float) -> Array:
        return (self._rng.random(self._size) < chance).astype(np.float64)

    def _age(self, maximum: float) -> Array:
        """Returns the steps since an event began; 0 before."""
        return np.maximum(_STEPS + self._between(3, maximum) - 3, 0)

    def _steady(self) -> Array:
        return np.ones((self._size[0], len(_STEPS)))

    def _growth_from_start(self) -> Array:
        """A series may begin late in its first step."""
        age = np.maximum(_STEPS + self._ages, 1 + self._rng.uniform(-0.1, 0.4, self._size))
        age = np.minimum(age, self._ages + self._between(2, 100))
        doubling = np.exp(np.minimum(age * self._between(0.1, 0.9), 12))
        return np.where(self._sometimes(0.3), doubling, 1 + age * self._between(0.05, 5))

    def _growth(self) -> Array:
        grown = np.minimum(self._age(70), self._between(10, 200)) * self._between(0.02, 4)
        return 1 + np.where(self._sometimes(0.15), grown[:, -1:] - grown, grown)

    def _doubling(self) -> Array:
        return np.exp(np.minimum(self._age(30) * self._between(0.04, 0.9), self._between(2, 14)))

    def _launch(self) -> Array:
        age, rise = self._age(50), self._between(4, 40)
        fading = np.exp(-np.maximum(age - rise, 0) / self._between(8, 300))
        return 1 + self._between(1, 50) * np.sin(np.pi / 2 * np.minimum(age / rise, 1)) ** 2 * fading

    def _step(self) -> Array:
        done = np.minimum(self._age(50), 1)
        return 1 + self._between(0.3, 30) * np.where(self._sometimes(0.3), 1 - done, done)

    def _burst(self) -> Array:
        age = self._age(30)
        return 1 + self._between(1, 50) * np.minimum(age, 1) * np.exp(-age / self._between(0.5, 6))

    def _backfill(self) -> Array:
        age = self._age(50)
        return 1 + self._between(2, 100) * (np.minimum(age, 1) - np.clip(age - self._between(1, 40), 0, 1))

    def _job(self) -> Array:
        """Half of the jobs begin with a step. Runs differ in size, and some jobs are new or miss runs."""
        rng, on_grid = self._rng, self._sometimes(0.5)
        period = np.where(self._sometimes(0.65), rng.choice(_ROUND_PERIODS, self._size), self._between(3, 100))
        length = np.minimum(self._between(0.5, 16), period / 2)
        due = rng.uniform(-length - 3, 9)
        # A job without an earlier run in sight is due at any time, or the model would expect jobs out of nothing.
        due += (period > self._ages) * rng.uniform(0, period)
        length, due = (np.where(on_grid, np.ceil(steps), steps) for steps in (length, due))
        run, phase = np.divmod(_STEPS - due, period)
        running = np.clip(length - phase, 0, 1) + np.clip(phase + 1 - period, 0, np.minimum(length, 1))
        sizes = np.exp(self._between(0.003, 0.3) * rng.normal(size=run.shape)) * (rng.random(run.shape) > 0.02)
        size = np.take_along_axis(sizes, run.astype(np.int64), axis=1)
        exists = run >= np.where(self._sometimes(0.25), -self._between(2, 10), -np.inf)
        return np.asarray(1 + self._between(0.7, 200) * size * running * exists)

    def _wave(self) -> Array:
        period = np.where(self._sometimes(0.5), GRID.day, self._between(6, 150))
        return np.exp(self._between(0.2, 1.5) * (1 + np.sin(2 * np.pi * (_STEPS / period + self._between(1, 9)))))
