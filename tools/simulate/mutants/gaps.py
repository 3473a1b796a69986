"""Bugs that leave a gap in the cloud tier, hide one, or break a long operation when its partition moves."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from tools.simulate.planting import Mutant

_ARCHIVER: Final = "tiers.upload.archiver"
_REPAIR: Final = "tiers.upload.gap_repair:GapRepair"


def _bug(name: str, operation: str, where: str, old: str, new: str, **world: object) -> Mutant:
    options = {"operation": operation, "workloads": (), "nodes": 3, "fault_pause": 1000.0, **world}
    return Mutant(name, f"sprawl.{where}", old, new, story="churn", world=options)


_HOLDER_CRASHES: Final = {"holder_crashes": True}
_CATALOG_ACCEPTS_GAPS: Final = _bug("", "", "tiers.catalog.catalog:Catalog._add", "base > expected", "False")

MUTANTS: Final = (
    replace(
        _bug(
            "upload-leaves-a-gap",
            "reset_tier",
            f"{_ARCHIVER}:Archiver._has_records_after",
            "return ",
            "return True or ",
            twists=_HOLDER_CRASHES,
        ),
        also=_CATALOG_ACCEPTS_GAPS,
    ),
    _bug(
        "reset-plans-from-the-leader",
        "reset_tier",
        "tiers.bucket_admin:plan_partition",
        "copies.contiguous_start(newest.start)",
        "newest.start",
    ),
    _bug(
        "leader-ignores-the-reset-plan",
        "reset_tier",
        f"{_REPAIR}._first_kept",
        "min(start, hold.keep_from)",
        "start",
        twists=_HOLDER_CRASHES,
    ),
    _bug(
        "move-removes-the-last-copy",
        "reset_tier",
        "cluster.metadata.replica_holds:held_replicas",
        "hold.brokers",
        "()",
        twists={"holder_crashes": False, "holder_is_removed": True},
    ),
    _bug("hold-is-never-released", "reset_tier", "tiers.hold_keeper:next_hold", "return None", "return hold"),
    _bug(
        "local-retention-ignores-gaps",
        "repair_gap",
        "tiers.catalog.divergence:uploaded_until",
        "if gaps else",
        "if False else",
    ),
    _bug("old-gap-is-not-repaired", "repair_gap", f"{_REPAIR}.due", "bool(self.gaps_of(partition))", "False"),
    _bug(
        "consumer-skips-a-gap",
        "report_gap",
        "tiers.read.reading:TieredRecords._entry_at",
        "entry.segment.base_offset > offset",
        "False",
    ),
    _bug(
        "gap-is-abandoned-unasked",
        "report_gap",
        f"{_REPAIR}._is_loss_accepted",
        "partition.replica.accepts_loss",
        "True",
    ),
    _bug("doctor-omits-a-gap", "report_gap", f"{_REPAIR}.risks", "if gaps else", "if False else"),
    _bug(
        "restore-plan-omits-a-gap",
        "report_gap",
        "tiers.restore.restore:_kept_segments",
        "holes_in(evidence.chain, evidence.log_start)",
        "()",
    ),
    _bug(
        "import-drops-a-rejected-request",
        "import_log",
        "admin.topic_import:_Import._send",
        "not (chunk := await self._unwritten(chunk))",
        "True",
    ),
)
