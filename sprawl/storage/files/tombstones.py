"""Records the tombstones that compaction keeps or removes, so that a coordinator can detect groups that miss them."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import reduce
from math import inf
from typing import Final

from sprawl.base.contract.unread import TombstoneSpan

_MAX_SPANS: Final = 32


@dataclass(slots=True)
class WaitingTombstones:
    """The tombstones that one run has kept in a tiered log, which need further runs on disk and in the tier.

    Those runs cannot wait for `min.cleanable.dirty.ratio`, because the kept tombstones would delay each run further.
    """

    first_undated: float = inf
    """Last offset of the first batch whose tombstones have no delete horizon yet."""
    last_horizon_ms: int | None = None

    def are_due(self, dated_until: int, now_ms: int) -> bool:
        return self.first_undated < dated_until or (self.last_horizon_ms is not None and self.last_horizon_ms < now_ms)


class TombstoneTally:
    """Collects the tombstones of one compaction run, in offset order."""

    def __init__(self) -> None:
        self.waiting = WaitingTombstones()
        self._kept: list[TombstoneSpan] = []
        self._removed: list[TombstoneSpan] = []

    def observe(self, span: TombstoneSpan) -> None:
        spans = self._removed if span.is_removed else self._kept
        if spans and span.last_offset <= spans[-1].last_offset:
            return  # the cloud tier reads a segment twice

        if spans and (span.is_removed or span.horizon_ms == spans[-1].horizon_ms):
            span = _merge(spans.pop(), span)
        spans.append(span)

        if len(spans) > _MAX_SPANS:
            index = min(range(_MAX_SPANS), key=lambda index: spans[index + 1].dated_ms - spans[index].horizon_ms)
            spans[index : index + 2] = [_merge(spans[index], spans[index + 1])]

    def after(self, earlier: Sequence[TombstoneSpan]) -> list[TombstoneSpan]:
        """Returns one span for the tombstones removed so far, and the spans of those that this run has kept."""
        removed = [span for span in earlier if span.is_removed] + self._removed
        return [reduce(_merge, removed), *self._kept] if removed else self._kept


def _merge(first: TombstoneSpan, second: TombstoneSpan) -> TombstoneSpan:
    return TombstoneSpan(
        max(first.last_offset, second.last_offset),
        max(first.dated_ms, second.dated_ms),
        min(first.horizon_ms, second.horizon_ms),
        first.is_removed,
    )
