"""The verdict on one group and topic, as commands, screens, the doctor and alerts show it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Final


class VerdictKind(StrEnum):
    WELL = "well"
    IDLE = "idle"
    CATCHING_UP = "catching-up"
    PAUSED = "paused"
    UNKNOWN = "unknown"
    """Facts are missing, or fit no cause."""
    OPEN_TRANSACTION = "open-transaction"
    SLOW_POLL = "slow-poll"
    CRASH_LOOP = "crash-loop"
    STALLED_PARTITION = "stalled-partition"
    HOT_KEY = "hot-key"
    HOT_PARTITION = "hot-partition"
    SLOW_MEMBER = "slow-member"
    TOO_FEW_CONSUMERS = "too-few-consumers"
    TOO_SLOW = "too-slow"
    ABOUT_TO_LOSE = "about-to-lose"
    LOST = "lost"
    SKIPPED = "skipped"


ALERTS: Final[Mapping[VerdictKind, str]] = {
    VerdictKind.OPEN_TRANSACTION: "SprawlConsumerStuck",
    VerdictKind.SLOW_POLL: "SprawlConsumerStuck",
    VerdictKind.CRASH_LOOP: "SprawlConsumerStuck",
    VerdictKind.STALLED_PARTITION: "SprawlConsumerStuck",
    VerdictKind.HOT_KEY: "SprawlLagGrowing",
    VerdictKind.HOT_PARTITION: "SprawlLagGrowing",
    VerdictKind.SLOW_MEMBER: "SprawlLagGrowing",
    VerdictKind.TOO_FEW_CONSUMERS: "SprawlLagGrowing",
    VerdictKind.TOO_SLOW: "SprawlLagGrowing",
    VerdictKind.ABOUT_TO_LOSE: "SprawlUnreadRecordsExpiring",
    VerdictKind.LOST: "SprawlUnreadRecordsLost",
    VerdictKind.SKIPPED: "SprawlUnreadRecordsLost",
}
"""The alert of each kind that can be a warning."""


class VerdictLevel(StrEnum):
    """Has the values of the doctor's levels. Only a warning raises an alert."""

    WARNING = "warning"
    UNKNOWN = "unknown"
    ADVICE = "advice"
    OK = "ok"


@dataclass(frozen=True, slots=True)
class MarkerRange:
    """Transaction markers between a committed offset and the next record. They are no lag."""

    partition: int
    committed: int
    until: int


@dataclass(frozen=True, slots=True)
class Verdict:
    group: str
    topic: str
    kind: VerdictKind
    level: VerdictLevel
    message: str
    """The evidence. It has no key and no transactional id, because readers need further rights for these."""
    remedy: str | None = None
    command: str | None = None
    key: str | None = None
    """The hot key."""
    transactional_id: str | None = None
    behind_seconds: float = 0.0
    """Age of the oldest unread record, if the group is behind."""
    loses_in_seconds: float | None = None
    """Time until retention deletes the first unread record; None if no loss is foreseen."""
    done_in_seconds: float | None = None
    """Time until a group has caught up."""
    markers: tuple[MarkerRange, ...] = ()

    @property
    def full_message(self) -> str:
        if self.key is not None:
            return f"{self.message}. The key is {self.key!r}"
        if self.transactional_id is not None:
            return f"{self.message}. The transactional id is {self.transactional_id}"
        return self.message


@dataclass(frozen=True, slots=True)
class UnreadLoss:
    """Offsets of one partition that a group has passed over, or can no longer read."""

    group: str
    topic: str
    partition: int
    first: int
    last: int
    was_skipped: bool
    """True if a consumer has gone on behind them."""

    def __str__(self) -> str:
        return f"offsets {self.first:,} to {self.last:,} of {self.topic}-{self.partition}"
