"""The one rule for the current record of a key. Producers differ, and topics grow, so several partitions may have it.

Within a partition, the higher offset wins. Between the last records of the partitions, the higher `KeyRank` wins.
`topic get`, `latest()`, the erasure in tables, and the view in docs/how-to/tables.md all follow this rule.
"""

from __future__ import annotations

from typing import NamedTuple


class KeyRank(NamedTuple):
    timestamp: int
    partition: int
