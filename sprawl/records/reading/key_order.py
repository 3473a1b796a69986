"""Defines the current record of a key, which several partitions may contain because partitioners differ and topics
grow.

Within a partition, the higher offset wins. Among the last records of different partitions, the higher `KeyRank` wins.
`topic get`, `latest()`, erasure in tables, and the view in docs/how-to/tables.md all follow this rule.
"""

from __future__ import annotations

from typing import NamedTuple


class KeyRank(NamedTuple):
    timestamp: int
    partition: int
