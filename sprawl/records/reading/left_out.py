"""Placeholders for records that are missing from a result, so that a caller must report them or fail."""

from __future__ import annotations

from dataclasses import dataclass

from sprawl.base.contract.records import LeftOutCause as LeftOutCause
from sprawl_protocol.records import Record


@dataclass(frozen=True, slots=True)
class LeftOut:
    offset: int
    next_offset: int
    """A damaged batch stands for all its remaining offsets."""
    timestamp: int
    cause: LeftOutCause
    problem: str
    """The reason. It never quotes the record, which may be masked."""
    size: int = 0
    """Decompressed bytes of a record that is too large."""
    beginning: Record | None = None
    """The key, the headers and the first bytes of the value. None if they are not known."""
