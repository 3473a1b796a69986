"""Offsets that a group can restore: those before its last seek, and those of deleted topics.

They are Sprawl-specific records in `__consumer_offsets`, which Kafka's tools and earlier versions skip. They refer to
topics by ID, because a deleted topic may be restored under another name.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum
from typing import Final
from uuid import UUID

from sprawl.broker.groups.offsets import CommittedOffset

NO_OFFSET: Final = -1
"""Placeholder for a partition that had no committed offset before a seek, or whose start offset is unknown."""


class SaveReason(IntEnum):
    """Why an offset was saved. The numeric values are stored."""

    SEEK = 0
    TOPIC_DELETED = 1
    PAUSED_START = 3
    """The log end at which a member without a commit started. Only formats 10 to 13 have it, for paused groups."""


@dataclass(frozen=True, slots=True)
class SavedPartition:
    reason: SaveReason
    topic_id: UUID
    partition: int


@dataclass(frozen=True, slots=True)
class SavedOffsetRecord:
    group_id: str
    place: SavedPartition
    committed: CommittedOffset | None
    """None deletes the saved offset."""
