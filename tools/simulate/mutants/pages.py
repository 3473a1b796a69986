"""Bugs in the pages of the tier's catalog."""

from __future__ import annotations

from typing import Final

from tools.simulate.faults import FaultKind
from tools.simulate.mutants.worlds import SMALL
from tools.simulate.planting import Mutant

_PAGED: Final = {
    **SMALL,
    "workloads": ("records",),
    "pause": 0.2,
    "pace": "calm",
    "seconds": 45,
    "tiered": True,
    "diskless": False,
    "nodes_differ": False,
}


def _bug(name: str, where: str, old: str, new: str) -> Mutant:
    """Returns a planted bug whose world ends with a restore, after which the bucket is the only copy."""
    return Mutant(name, f"sprawl.tiers.{where}", old, new, kinds=(FaultKind.RESET,), world=_PAGED, story="restore")


MUTANTS: Final = (
    _bug("sweep-ignores-pages", "catalog.pages:CatalogReader.has", "if entry is None:", "if True:"),
    _bug("page-lacks-a-segment", "catalog.pages:page_of", "pack_page(segments)", "pack_page(segments[-1:])"),
    _bug(
        "backup-lacks-pages",
        "upload.backups:FirstRegionContents.in_bucket",
        "catalog.chain",
        "[entry for entry in catalog.chain if not entry.segment.paged]",
    ),
)
