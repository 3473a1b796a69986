"""Builds the facts from which incidents are derived."""

from __future__ import annotations

from uuid import UUID

from sprawl.operations.doctor.facts import Facts, VoterLag
from sprawl.operations.layout import Placed


def facts(fenced: tuple[int, ...], partitions: dict[str, tuple[int, tuple[int, ...], tuple[int, ...]]]) -> Facts:
    """`partitions`: leader, replicas and in-sync replicas by topic."""
    return Facts(
        active=tuple({1, 2, 3} - set(fenced)),
        fenced=fenced,
        placed=tuple(
            Placed(name, UUID(int=1), 0, leader, 1, replicas, in_sync, internal=False)
            for name, (leader, replicas, in_sync) in partitions.items()
        ),
        controller=1,
        voters=tuple(VoterLag(node, 99_000 if node in fenced else 0) for node in (1, 2, 3)),
        skew_ms=0,
        disks={},
        lags={},
        settings={},
    )
