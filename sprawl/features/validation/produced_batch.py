"""A batch that is waiting for validation."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from sprawl.base.config.validation import SchemaRule
from sprawl_protocol.records import BatchHeader


@dataclass(slots=True)
class ProducedBatch:
    topic: str
    data: memoryview
    header: BatchHeader
    rules: Sequence[tuple[str, SchemaRule]]
    """Rules with the names of their topics."""

    @property
    def needs_contents(self) -> bool:
        return any(rule.checks_content for _, rule in self.rules)
