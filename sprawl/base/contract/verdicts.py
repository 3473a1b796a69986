"""The lag diagnosis of one group on one topic, which the API calls a verdict."""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated, Final

from msgspec import Struct, field
from msgspec.structs import force_setattr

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
    """Data is missing, or matches no known cause."""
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


_LAGGING: Final = "is lagging on {topic}"
_STUCK: Final = "is stuck on {topic}"
_HEADLINES: Final = {
    VerdictKind.WELL: "is keeping up with {topic}",
    VerdictKind.IDLE: "is not consuming {topic}",
    VerdictKind.CATCHING_UP: "is catching up on {topic}",
    VerdictKind.PAUSED: f"{_STUCK}: no progress",
    VerdictKind.PAUSED_BY_OPERATOR: "is paused on {topic}",
    VerdictKind.OPEN_TRANSACTION: f"{_STUCK}: open transaction",
    VerdictKind.SLOW_POLL: f"{_STUCK}: poll interval exceeded",
    VerdictKind.CRASH_LOOP: f"{_STUCK}: crash loop",
    VerdictKind.STALLED_PARTITION: f"{_STUCK}: stalled partition",
    VerdictKind.STOPPED: f"{_STUCK}: no consumers",
    VerdictKind.DENIED: f"{_STUCK}: access denied",
    VerdictKind.COMMITS_REFUSED: f"{_STUCK}: commits rejected",
    VerdictKind.SESSION_EXPIRED: f"{_STUCK}: sessions expire",
    VerdictKind.FENCED: f"{_STUCK}: consumers fenced",
    VerdictKind.RETRYING: f"{_STUCK}: repeated deliveries",
    VerdictKind.HOT_KEY: f"{_LAGGING}: hot key",
    VerdictKind.HOT_PARTITION: f"{_LAGGING}: hot partition",
    VerdictKind.SLOW_MEMBER: f"{_LAGGING}: slow consumer",
    VerdictKind.TOO_FEW_CONSUMERS: f"{_LAGGING}: too few consumers",
    VerdictKind.TOO_SLOW: f"{_LAGGING}: consumers too slow",
    VerdictKind.THROTTLED: f"{_LAGGING}: throttled",
    VerdictKind.BROKER_OVERLOADED: f"{_LAGGING}: broker overloaded",
    VerdictKind.ABOUT_TO_LOSE: "is about to lose unread records of {topic}",
    VerdictKind.LOST: "has lost unread records of {topic}",
    VerdictKind.SKIPPED: "has skipped records of {topic}",
    VerdictKind.RECORDS_DROPPED: "has dropped records of {topic}",
}


class MarkerRange(Struct, frozen=True):
    """Transaction markers between a committed offset and the next record."""

    partition: int
    committed: int
    until: Annotated[int, "The offset after the last transaction marker in this range."]


class SuspectOffsets(Struct, frozen=True):
    """Offsets among which a record may make the consumer fail."""

    partition: int
    first: int
    last: int


class VerdictCause(Struct, frozen=True):
    """One reason why a group is lagging."""

    kind: VerdictKind
    cause: Annotated[str, "The evidence, phrased to follow the group's name in a sentence."] = field(name="message")
    step: str | None = field(name="remedy", default=None)
    command: Annotated[
        str | None, "The recommended command. A command that skips records is never recommended for an inferred cause."
    ] = None
    is_guess: Annotated[bool, "True if the cause is inferred from symptoms that could have another explanation."] = (
        False
    )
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
    client: Annotated[str, "The client ID. This field and `host` are empty if unknown."] = ""
    host: str = ""


class Verdict(Diagnosis, frozen=True, kw_only=True):
    """A lag diagnosis. A coordinator's `cause` omits keys and transactional IDs, which require further permissions."""

    kind: Annotated[VerdictKind, "Later releases may add kinds."]
    level: Annotated[Level, "A `warning` raises an alert."]
    cause: Annotated[str, "The evidence."] = field(name="message")
    step: Annotated[str | None, "The next step; null if there is nothing to do."] = field(name="remedy", default=None)
    group: str
    topic: str
    key: Annotated[
        str | None, "The hot key, or null if there is none or it is hidden. Invalid UTF-8 bytes are escaped as `\\xNN`."
    ] = None
    transactional_id: Annotated[
        str | None, "The open transaction that blocks the group. Null if there is none, or if it is hidden."
    ] = None
    behind_seconds: Annotated[float, "Age of the oldest unread record; 0 if the group has no lag."] = 0.0
    loses_in_seconds: Annotated[
        float | None, "Minimum time until the group loses a record. Null if no loss is predicted."
    ] = None
    cures: Annotated[tuple[Cure, ...], "Bodies for `POST /v1/groups/{group}/cures`."] = ()
    done_in_seconds: Annotated[
        float | None, "Estimated time until the group catches up. Null if it is not catching up."
    ] = None
    markers: Annotated[
        tuple[MarkerRange, ...], "Transaction markers after the committed offset, which do not count as lag."
    ] = ()
    causes: Annotated[
        tuple[VerdictCause, ...],
        "All causes of the lag, observed ones before inferred ones. `message` also includes them.",
    ] = ()
    delay_seconds: Annotated[float, "`behind_seconds`, excluding the time before the group started or was rewound."] = (
        0.0
    )
    limit_seconds: Annotated[
        float | None, "Lag age above which the group raises a warning. Null if there is no limit."
    ] = None
    by_fetches: Annotated[
        bool, "True if the diagnosis is based on the group's fetch positions instead of its commits."
    ] = False
    last_departure: Annotated[GroupMemberChange | None, "Set while no consumer reads the topic."] = None
    members: Annotated[int | None, "Number of members in the group."] = None
    consumers_wanted: Annotated[int | None, "Members that the group needs for all its topics. Null if unknown."] = None

    def __post_init__(self) -> None:
        """Derives the headline, so that it follows `kind` in copies."""
        unexplained = _LAGGING if self.level is Level.WARNING else "has no diagnosis for {topic}"
        state = _HEADLINES.get(self.kind, unexplained).format(topic=self.topic)
        force_setattr(self, "headline", f"Group {self.group} {state}")

    @property
    def gravity(self) -> tuple[int, float]:
        """Returns a key that sorts the worst verdict first."""
        return self.level.rank, 0.0 if self.kind in (VerdictKind.WELL, VerdictKind.IDLE) else -self.behind_seconds

    @property
    def full_cause(self) -> str:
        if self.key is not None:
            return f"{self.cause}. The key is {self.key!r}"
        if self.transactional_id is not None:
            return f"{self.cause}. The transactional ID is {self.transactional_id}"
        return self.cause


class VerdictQuery(Struct, frozen=True):
    group: str | None = None


VERDICTS: Final = NodeCall[VerdictQuery, list[Verdict]]("verdicts")
