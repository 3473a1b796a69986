"""Bugs that let one damaged broker overrule healthy ones, or that report damage where there is none."""

from __future__ import annotations

from typing import Any, Final

from tools.simulate.mutants.worlds import REPLICA
from tools.simulate.planting import Mutant

_OPENING: Final = "sprawl.storage.log.opening:LogOpening"


def _world(outage: str, loss: str, *, tiered: bool = False, loses_index: bool = False) -> dict[str, Any]:
    options = {"rounds": [(outage, loss)], "tiered": tiered, "loses_index": loses_index, "workloads": ("records",)}
    return {"story": "damage", "world": options}


MUTANTS: Final = (
    Mutant(
        "deletion-is-not-recorded",
        "sprawl.storage.log.log_start:LogStart.drop_segments",
        "await self._bounds.record_start(log.log_start_offset, end)",
        "pass",
        **_world("full stop", "small files", tiered=True),
    ),
    Mutant(
        "missing-oldest-segments-count-as-deleted",
        f"{_OPENING}.run",
        "recorded = self.bounds_file.get(self.directory.topic_id, self.directory.partition)",
        "recorded = None",
        **_world("kill", "oldest segments"),
    ),
    Mutant(
        "recorded-end-is-ignored",
        "sprawl.storage.log.recovery:recover",
        "max(start.stable_end, bounds.end)",
        "start.stable_end",
        **_world("full stop", "newest segments", loses_index=True),
    ),
    Mutant(
        "missing-log-starts-empty",
        f"{_OPENING}._recover",
        "if self.clean_end == recorded.local_start == recorded.end:",
        "if True:",
        **_world("full stop", "folder"),
    ),
    Mutant(
        "start-file-without-checksum-decides",
        f"{_OPENING}._check_start",
        "replace(recorded, topic=directory.topic)",
        "replace(recorded, topic=directory.topic, start=start)",
        **_world("kill", "small files", tiered=True),
    ),
    Mutant(
        "replica-with-missing-segments-stays-in-sync",
        "sprawl.broker.partitions.directory_reports:is_unreported_damage",
        "partition.log.damaged is not None and",
        "partition.log.was_opened_damaged and",
        **_world("full stop", "oldest segments"),
    ),
    Mutant(
        "follower-truncates-committed-records",
        f"{REPLICA}.check_truncation",
        "offset >= committed or",
        "True or",
        **_world("full stop", "rollback"),
    ),
    Mutant(
        "disputed-leader-keeps-leading",
        "sprawl.broker.partitions.leader_checks:LeaderChecks._answer",
        "query.missing is not None and",
        "False and",
        **_world("full stop", "rollback"),
    ),
    Mutant(
        "read-error-is-not-damage",
        "sprawl.storage.log.reading:read_segment",
        "if not is_damage(error):",
        "if True:",
        **_world("full stop", "bad sector"),
    ),
    Mutant(
        "corrupt-index-is-not-rebuilt",
        "sprawl.storage.files.index:IndexStore._on_read_error",
        "if not is_damage(error):",
        "if True:",
        **_world("kill", "small files", loses_index=True),
    ),
)
