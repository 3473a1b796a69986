"""Lowers limits of the broker that a short simulation would never reach."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any
from unittest.mock import patch

from sprawl.broker.coordinators import writer
from sprawl.broker.coordinators.writer import CoordinatorWriter
from sprawl.broker.transactions import records, state_machine
from sprawl.cluster.metadata import settings
from sprawl.features.delays import copier, copy_plan, delay_index
from sprawl.node import node


@dataclass(frozen=True, slots=True)
class LowLimits:
    last_epoch: int
    """A transactional producer gets a new id after this epoch."""
    snapshot_bytes: int
    """Coordinators write a snapshot once their logs have grown by this much.

    WAL segments have the same size.
    """

    @contextmanager
    def applied(self) -> Iterator[None]:
        original_init = CoordinatorWriter.__init__

        def init_with_small_snapshots(journal: CoordinatorWriter, *arguments: Any) -> None:
            *others, snapshot_bytes = arguments
            original_init(journal, *others, min(snapshot_bytes, self.snapshot_bytes))

        with (
            patch.object(state_machine, "LAST_EPOCH", self.last_epoch),
            patch.object(records, "LAST_EPOCH", self.last_epoch),
            patch.object(CoordinatorWriter, "__init__", init_with_small_snapshots),
            patch.object(writer, "SNAPSHOT_PAUSE_SECONDS", min(self.snapshot_bytes / 20_000, 1.0)),
            patch.dict(settings._FIXED_ATTRIBUTES, segment_ms=2000),  # only closed segments are compacted
            patch.multiple(copier, _FREE_SECONDS=3.0, _MOVED_AFTER_MS=2000),
            patch.object(node, "WAL_SEGMENT_BYTES", self.snapshot_bytes),
            patch.object(copy_plan, "_SPARSE_RATIO", 2),
            patch.object(delay_index, "_BLOCK", 4),
        ):
            yield
