"""The topic settings that every append reads. The module is compiled, so that reading one needs no lookup."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from sprawl_protocol.topic_rules import TopicRules


class Durability(Enum):
    """Conditions under which an offset of a replica counts towards the high watermark."""

    FSYNC = "fsync"
    """The record is on stable storage."""
    DISK = "disk"
    """The record is written to the page cache, as in Kafka."""
    MEMORY = "memory"
    """The record has arrived."""
    STORE = "store"
    """The record is in the object store. Only logs of diskless topics have this one."""


@dataclass(frozen=True)
class AppendRules(TopicRules):
    """Each field has the value of its name in `TopicConfig`."""

    max_batch_bytes: int
    max_segment_bytes: int
    roll_ms: int
    may_validate_schemas: bool
    sprawl_deliver_to: str | None
