"""Reports the age of the cluster's backup and the topics that it excludes, as `GET /v1/backup` does."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Final
from uuid import UUID

from sprawl.base.contract.loads import BucketUsage, ClusterBackup, NodeBackup

NO_BACKUP: Final = ClusterBackup(enabled=False, unknown="the cluster has no cloud tier")


def backup_row(
    answers: Mapping[int, NodeBackup | None], needed: Iterable[int], leaderless: Iterable[str], left_out: Iterable[str]
) -> ClusterBackup:
    """Combines the brokers' responses, which are None without a cloud tier.

    `needed`: the brokers that must respond. `leaderless`: tiered partitions without a leader, whose age no node knows.
    """
    parts = {node: answer for node, answer in answers.items() if answer is not None}
    unknown = [f"broker {node} has not reported its backup status" for node in sorted(needed) if node not in parts]
    unknown += [f"{name} has no leader" for name in leaderless]
    unknown += [f"broker {node}: {part.unknown}" for node, part in sorted(parts.items()) if part.unknown]
    oldest = max(parts.values(), key=lambda part: part.age_seconds, default=None)
    if oldest is None:
        return NO_BACKUP
    more = f", and {len(unknown) - 1} more" if len(unknown) > 1 else ""
    usage = usage_in(parts.values())
    return ClusterBackup(
        enabled=True,
        age_seconds=None if unknown else round(oldest.age_seconds, 1),
        unknown=unknown[0] + more if unknown else None,
        oldest=None if unknown else oldest.oldest,
        target_seconds=oldest.target_seconds,
        overdue=any(part.is_overdue for part in parts.values()),
        topics_without_backup=tuple(sorted(left_out)),
        without_bucket=tuple(part.no_bucket for _, part in sorted(parts.items()) if part.no_bucket is not None),
        rehearsed_seconds=min(
            (round(part.rehearsed_seconds) for part in parts.values() if part.rehearsed_seconds is not None),
            default=None,
        ),
        problems=tuple(dict.fromkeys(problem for part in parts.values() for problem in part.problems)),
        risks=tuple(dict.fromkeys(risk for part in parts.values() for risk in part.risks)),
        store=None if usage is None else usage.store,
        total_old_version_bytes=None if usage is None else usage.total_old_version_bytes,
    )


def usage_in(parts: Iterable[NodeBackup | None]) -> BucketUsage | None:
    """Returns the controller's measurement."""
    return next((part.usage for part in parts if part is not None and part.usage is not None), None)


def bytes_by_topic(parts: Iterable[Mapping[UUID, int] | None], names: Mapping[UUID, str]) -> dict[str, int] | None:
    """Returns the sums for the topics in `names`; None if a broker has not reported its sizes."""
    sizes = Counter[UUID]()
    for part in parts:
        if part is None:
            return None
        sizes.update(part)
    return {names[topic_id]: size for topic_id, size in sizes.items() if topic_id in names}
