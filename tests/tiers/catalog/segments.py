"""Builds tiered segments and their catalog records."""

from __future__ import annotations

from uuid import UUID

from sprawl.tiers.catalog.catalog import Catalog
from sprawl.tiers.catalog.records import RecordKind, TierRecord
from sprawl.tiers.catalog.segments import TierSegment

TOPIC = UUID(int=7)


def segment(base: int, end: int, id_: str = "", epochs: tuple[tuple[int, int], ...] | None = None) -> TierSegment:
    return TierSegment(id_ or f"id{base}", base, end, 100, 1_000, epochs or ((1, base),), 5)


def record(
    kind: str,
    of: TierSegment | str | None = None,
    *,
    epoch: int = 1,
    time: int = 0,
    offset: int = -1,
    replaces: str = "",
    dated: int = -1,
) -> TierRecord:
    whole = of if isinstance(of, TierSegment) else None
    return TierRecord(
        RecordKind(kind),
        TOPIC,
        0,
        epoch,
        1,
        time,
        f"{kind}{epoch}{of}",
        whole,
        of if isinstance(of, str) else "",
        offset,
        replaces,
        dated,
    )


def uploaded(catalog: Catalog, of: TierSegment, epoch: int = 1) -> str | None:
    return catalog.apply(record("copy-started", of, epoch=epoch)) or catalog.apply(
        record("copy-finished", of, epoch=epoch)
    )
