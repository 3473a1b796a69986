"""Bugs that let a requested unclean election lose records that another disk or the bucket has."""

from __future__ import annotations

from typing import Any, Final

from tools.simulate.planting import Mutant

_RESUMPTION: Final = "sprawl.tiers.resumption"


def _world(survivors: str) -> dict[str, Any]:
    return {"story": "lost-disk", "world": {"survivors": survivors, "workloads": ()}}


MUTANTS: Final = (
    Mutant(
        "unclean-election-ignores-the-log-end",
        "sprawl.cluster.controller.unclean_choice:_most_complete",
        "else -1, extent.end",
        "else -1, 0",
        **_world("followers"),
    ),
    Mutant(
        "empty-leader-hides-the-tier",
        "sprawl.cluster.calls.replica_reports:prepare_unclean_elections",
        "if TIER_TOPIC in image.topics:",
        "if False:",
        **_world("tier"),
    ),
    Mutant(
        "lagging-leader-hides-the-end-of-the-tier",
        f"{_RESUMPTION}:_is_ahead",
        "if catalog.end_offset <= local_log.local_start_offset:",
        "if local_log.log_end_offset:",
        **_world("follower and tier"),
    ),
)
