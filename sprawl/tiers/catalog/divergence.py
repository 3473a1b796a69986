"""Compares a partition's tiered segments with a local log, by their leader epochs."""

from __future__ import annotations

from collections.abc import Sequence

from sprawl.storage.files.epochs import LeaderEpochs
from sprawl.storage.log.log import Log
from sprawl.tiers.catalog.catalog import Catalog

EpochEntries = Sequence[tuple[int, int]]


def divergence(
    tier: EpochEntries, tier_end: int, local_epochs: EpochEntries, local_start: int, local_end: int
) -> int | None:
    """Returns the first offset at which the tier diverges from the leader's log, or None.

    Only an unclean election causes this. Compares leader epochs (KIP-101).
    Does not compare records below `local_start`, which the leader has no longer.
    """
    uploaded, local = LeaderEpochs(tier), LeaderEpochs(local_epochs)
    end = min(tier_end, local_end)
    starts = {start for _, start in [*tier, *local_epochs] if local_start < start < end} | {local_start}
    for start in sorted(starts):
        if start < end and local.epoch_of(start) >= 0 and uploaded.epoch_of(start) not in (-1, local.epoch_of(start)):
            return start
    return local_end if local_end < tier_end else None


def divergence_from(catalog: Catalog, local: Log) -> int | None:
    """Applies `divergence` to each contiguous part of the tier, because the leader epochs within gaps are unknown."""
    epochs = catalog.epochs()
    for run in catalog.runs:
        start = max(run.start, local.local_start_offset)
        if (
            diverging_offset := divergence(epochs, run.stop, local.epochs.entries, start, local.log_end_offset)
        ) is not None:
            return diverging_offset
    return None


def uploaded_until(catalog: Catalog, local: Log) -> int:
    """Returns the offset below which the tier has every record of the local log."""
    gaps = catalog.missing(local.local_start_offset, catalog.end_offset)
    end = gaps[0].start if gaps else catalog.end_offset
    diverging_offset = divergence_from(catalog, local)
    return end if diverging_offset is None else min(end, diverging_offset)
