"""The work of real nodes, for the replay. It has neither the form nor the constants of the balancer's own model.

Three nodes with 0.11 cores each carried 22 combinations of three kinds of traffic, its rate, and the places of its
leaders. Least squares fitted the constants to their CPU time, with a mean error of 5 points, and 15 at most. The work
for batches grows ever more slowly, because one fetch takes all batches that wait at a leader.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

import numpy as np

from sprawl.intelligence.balancer.cluster import ClusterArrays
from sprawl.intelligence.forecast.grid import Array

_FIXED: Final = 0.137
_LED_BYTE: Final = 0.022e-6
_FOLLOWED_BYTE: Final = 0.0153e-6
_LED_BATCH: Final = 0.0102
_FOLLOWED_BATCH: Final = 0.0042
_HALVING_BATCHES: Final = 200.0
"""Batches per second of one leader at which each costs half as much."""
_FURTHER_READ: Final = 0.00091
"""For each batch and each consumer but the first."""
_KINDS: Final = np.array([(90.0, 1.0), (400_000.0, 1.0), (270.0, 36.0)])
"""Bytes of a batch, and consumers."""
_REPORT_NOISE: Final = 0.03
_FULL_WORK: Final = (0.0, 1.0, 1.1)
_REPORTED: Final = (0.0, 1.0, 2.0)
"""The figure that a node reports rises steeply once requests wait."""


@dataclass(frozen=True, slots=True)
class PartitionKinds:
    """Arrays are `[partition]`. A unit of load is about the same work for the leader of each kind."""

    batch_bytes: Array
    consumers: Array
    batches: Array
    """Batches per second in a unit of load."""

    @classmethod
    def drawn(cls, partitions: int, rng: np.random.Generator) -> PartitionKinds:
        size, consumers = _KINDS[rng.integers(len(_KINDS), size=partitions)].T
        return cls(size, consumers, 1 / (_LED_BATCH + _LED_BYTE * size + _FURTHER_READ * (consumers - 1)))

    def traffic(self, replicas: int) -> Array:
        """Returns `[bytes in, bytes out, batches, reads; partition]` of a unit of load, as a leader counts them."""
        readers = self.consumers + replicas - 1
        return np.stack([self.batch_bytes, self.batch_bytes * readers, np.ones(len(readers)), readers]) * self.batches


class MeasuredNodes:
    def __init__(self, cluster: ClusterArrays, kinds: PartitionKinds) -> None:
        self._kinds = kinds
        self.leads = cluster.shares(0.0)
        """[partition, node]"""
        self.follows = cluster.shares(1.0) - self.leads

    def work(self, load: Array) -> Array:
        """Returns `[node]`: 1 is all that a node can do."""
        kinds = self._kinds
        batches = load * kinds.batches
        size = batches * kinds.batch_bytes
        fetched = self.follows.T @ (batches[:, None] * self.leads)
        leading = (_LED_BYTE * size + _FURTHER_READ * batches * (kinds.consumers - 1)) @ self.leads
        leading += _LED_BATCH * _gathered(batches @ self.leads)
        following = _FOLLOWED_BYTE * size @ self.follows + _FOLLOWED_BATCH * _gathered(fetched).sum(axis=1)
        return np.asarray(_FIXED + leading + following)


def reported(work: Array, rng: np.random.Generator) -> Array:
    """Returns how full nodes with this work say they are."""
    return np.asarray(np.interp(work, _FULL_WORK, _REPORTED) * rng.normal(1.0, _REPORT_NOISE, len(work)))


def _gathered(batches: Array) -> Array:
    return batches / (1 + batches / _HALVING_BATCHES)
