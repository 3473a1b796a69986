"""The verdict on one group and topic, as commands, screens, the doctor and alerts show it."""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated, Final

from msgspec import Struct, field

from sprawl.base.contract.calls import NodeCall
from sprawl.base.contract.cures import Cure
from sprawl.base.contract.diagnosis import Diagnosis, Level


class VerdictKind(StrEnum):
    WELL = "well"
    IDLE = "idle"
    CATCHING_UP = "catching-up"
    PAUSED = "paused"
    PAUSED_BY_OPERATOR = "paused-by-operator"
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
    STOPPED = "stopped"
    DENIED = "denied"
    THROTTLED = "throttled"
    COMMITS_REFUSED = "commits-refused"
    SESSION_EXPIRED = "session-expired"
    FENCED = "fenced"
    RETRYING = "retrying"
    RECORDS_DROPPED = "records-dropped"
    BROKER_OVERLOADED = "broker-overloaded"

    @classmethod
    def _missing_(cls, value: object) -> VerdictKind:
        """Accepts the kinds of later releases."""
        return cls.UNKNOWN


class MarkerRange(Struct, frozen=True):
    """Transaction markers between a committed offset and the next record."""

    partition: int
    committed: int
    until: Annotated[int, "The offset behind them."]


class SuspectOffsets(Struct, frozen=True):
    """Offsets among which a record may make the consumer fail."""

    partition: int
    first: int
    last: int


class VerdictCause(Struct, frozen=True):
    """One reason for which a group is behind."""

    kind: VerdictKind
    cause: Annotated[str, "The evidence, as a sentence without its subject, the group."] = field(name="message")
    step: str | None = field(name="remedy", default=None)
    command: Annotated[str | None, "The command of a guess never drops records."] = None
    is_guess: Annotated[bool, "True if the broker infers the cause from a pattern that has other causes, too."] = False
    offsets: tuple[SuspectOffsets, ...] = ()


class MemberChangeKind(StrEnum):
    JOINED = "joined"
    LEFT = "left"
    """The member has closed cleanly, and told the coordinator."""
    TIMED_OUT = "timed-out"
    """The coordinator has removed the member, as after a crash."""
    STOPPED_POLLING = "stopped-polling"
    UNKNOWN = "unknown"

    @classmethod
    def _missing_(cls, value: object) -> MemberChangeKind:
        """Accepts the kinds of later releases."""
        return cls.UNKNOWN


class GroupMemberChange(Struct, frozen=True):
    """A join or a departure of a member."""

    kind: MemberChangeKind
    at: Annotated[int, "Milliseconds since 1970."]
    client: Annotated[str, "Empty if it is not known, as is `host`."] = ""
    host: str = ""


class Verdict(Diagnosis, frozen=True, kw_only=True):
    """A coordinator's `cause` has no key and no transactional id, because readers need further rights for these."""

    kind: Annotated[VerdictKind, "Later releases may add kinds."]
    level: Annotated[Level, "A `warning` raises an alert."]
    cause: Annotated[str, "The evidence."] = field(name="message")
    step: Annotated[str | None, "The next step; null if there is nothing to do."] = field(name="remedy", default=None)
    group: str
    topic: str
    key: Annotated[str | None, "The hot key; null: none, or hidden. Bytes that are no UTF-8 are `\\xff`."] = None
    transactional_id: Annotated[str | None, "The transaction that the group waits for; null: none, or hidden."] = None
    behind_seconds: Annotated[float, "Age of the oldest unread record; 0 if the group is not behind."] = 0.0
    loses_in_seconds: Annotated[float | None, "Least time until the group loses a record; null: not foreseen."] = None
    cures: Annotated[tuple[Cure, ...], "Bodies for `POST /v1/groups/{group}/cures`."] = ()
    done_in_seconds: Annotated[float | None, "Time until the group has caught up; null: it does not catch up."] = None
    markers: Annotated[tuple[MarkerRange, ...], "Transaction markers behind a committed offset. They are no lag."] = ()
    causes: Annotated[tuple[VerdictCause, ...], "All causes of the delay, facts first. `message` has them, too."] = ()
    delay_seconds: Annotated[float, "`behind_seconds` without the time before the group began or was moved back."] = 0.0
    limit_seconds: Annotated[float | None, "A longer delay is a warning; null: no delay is."] = None
    by_fetches: Annotated[bool, "True if the group is judged by its fetch positions, not by its commits."] = False
    last_departure: Annotated[GroupMemberChange | None, "Set while no consumer reads the topic."] = None
    members: Annotated[int | None, "Members of the group; null: the coordinator is of an earlier release."] = None
    consumers_wanted: Annotated[int | None, "Members that the group needs for all its topics; null: unknown."] = None

    @property
    def gravity(self) -> tuple[int, float]:
        """Returns a key that sorts the worst verdict first."""
        return self.level.rank, 0.0 if self.kind in (VerdictKind.WELL, VerdictKind.IDLE) else -self.behind_seconds

    @property
    def full_cause(self) -> str:
        if self.key is not None:
            return f"{self.cause}. The key is {self.key!r}"
        if self.transactional_id is not None:
            return f"{self.cause}. The transactional id is {self.transactional_id}"
        return self.cause


class VerdictQuery(Struct, frozen=True):
    group: str | None = None


VERDICTS: Final = NodeCall[VerdictQuery, list[Verdict]]("verdicts")
