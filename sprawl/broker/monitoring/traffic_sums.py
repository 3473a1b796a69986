"""Sums the traffic of all brokers, and keeps the last hour of sums, because a broker's history is lost when it stops.

Each broker keeps the sums for the whole cluster, and for the topics that it charted most recently.
"""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from collections.abc import Callable, Iterable
from itertools import pairwise
from statistics import fmean
from typing import Final

from sprawl.base.contract.loads import KEPT_TRAFFIC, TRAFFIC, TrafficQuery
from sprawl.base.reporting.history import Counts
from sprawl.base.runtime import Clock
from sprawl.base.security.access import Requester
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.errors import ApiError

log = logging.getLogger(__name__)

_SAMPLE_MS: Final = 10_000
"""Nodes take samples this often."""
_KEPT_MS: Final = 3_600_000
_KEEP_SECONDS: Final = 30.0
_MAX_TOPICS: Final = 8


class TrafficSums:
    def __init__(self, calls: NodeCalls, image: Callable[[], MetadataImage], clock: Clock) -> None:
        self._calls = calls
        self._image = image
        self._clock = clock
        self._kept: dict[str | None, dict[int, Counts | None]] = {None: {}}
        """Rates by topic, then by the beginning of a sample. The topic None is the whole cluster."""

    def sampled_until(self) -> int:
        """Returns the latest time of which all nodes have a sample."""
        return (self._clock.wall_ms() - _SAMPLE_MS) // _SAMPLE_MS * _SAMPLE_MS

    async def rates(self, query: TrafficQuery, user: Requester | None) -> tuple[list[Counts | None], list[int]]:
        """Returns the rates between the times of the query, and the nodes that did not answer. Raises `ApiError`."""
        answers = (await self._calls.ask(TRAFFIC, query, user)).by_node
        missing = sorted(self._image().brokers.keys() - answers.keys())
        steps = [[answer[step] for answer in answers.values()] for step in range(len(query.times) - 1)]
        sums = [_combined(parts, sum) for parts in steps]
        if incomplete := [step for step, parts in enumerate(steps) if missing or None in parts]:
            kept = (await self._calls.ask(KEPT_TRAFFIC, query, user, nodes=list(answers))).by_node.values()
            for step in incomplete:  # the highest sum is the most complete
                sums[step] = _combined([sums[step], *(answer[step] for answer in kept)], max)
        return sums, missing

    def kept(self, query: TrafficQuery) -> list[Counts | None]:
        samples = self._kept.get(query.topic, {})
        return [
            _combined(map(samples.get, range(began - began % _SAMPLE_MS, ended, _SAMPLE_MS)), fmean)
            if ended - began <= _KEPT_MS
            else None
            for began, ended in pairwise(query.times)
        ]

    def mark_shown(self, topic: str) -> None:
        self._kept[topic] = self._kept.pop(topic, {})
        for oldest in [name for name in self._kept if name is not None][:-_MAX_TOPICS]:
            del self._kept[oldest]

    async def run(self) -> None:
        """Runs until the node stops."""
        while True:
            await sleep(_KEEP_SECONDS)
            try:
                await self.keep()
            except ApiError as problem:
                log.warning("cannot store the traffic history of other brokers, retrying: %s", problem)

    async def keep(self) -> None:
        """Stores the latest sums.

        The first call covers the whole hour, so that a restarted broker gets the others' sums. Raises `ApiError`.
        """
        image = self._image()
        self._kept = {name: samples for name, samples in self._kept.items() if name is None or name in image.topics}
        if len(image.brokers) < 2:
            return
        end = self.sampled_until()
        for topic, samples in list(self._kept.items()):
            for outdated in [time for time in samples if not end - _KEPT_MS <= time < end]:
                del samples[outdated]
            first = max(samples) + _SAMPLE_MS if samples else end - _KEPT_MS
            times = list(range(first, end + 1, _SAMPLE_MS))
            rates, _ = await self.rates(TrafficQuery(topic, times), None)
            samples.update(zip(times[:-1], rates, strict=True))


def _combined(rates: Iterable[Counts | None], combine: Callable[[Iterable[float]], float]) -> Counts | None:
    """Combines the known rates column by column. Returns None if none is known."""
    known = [rate for rate in rates if rate is not None]
    if not known:
        return None
    bytes_in, bytes_out, records = map(combine, zip(*known, strict=True))
    return bytes_in, bytes_out, records
