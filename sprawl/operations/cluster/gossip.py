"""Merges the gossip events that all brokers have observed."""

from __future__ import annotations

from collections.abc import Iterable

from sprawl.base.contract.gossip import GossipFinding


def joined_findings(findings: Iterable[GossipFinding]) -> list[GossipFinding]:
    """Returns each finding once, oldest first, with all nodes that have noticed it."""
    joined: dict[tuple[int, str, str], GossipFinding] = {}
    for row in sorted(findings, key=lambda row: row.time):
        first = GossipFinding(row.time, row.node, row.finding, [], row.life)
        seen_by = joined.setdefault((row.node, row.finding, row.life), first).seen_by
        seen_by.extend(node for node in row.seen_by if node not in seen_by)
    return list(joined.values())
