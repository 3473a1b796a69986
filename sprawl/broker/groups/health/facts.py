"""One sample of a group's state, from its coordinator and from the leaders of the partitions in which it lags."""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import Final

from msgspec import Struct

from sprawl.base.contract.client_facts import ClientName, CountedFact, FetchPosition
from sprawl.base.contract.diagnosis import some_names
from sprawl.base.contract.pauses import GroupPause
from sprawl.base.contract.unread import UnreadFacts
from sprawl.broker.groups.health.arrivals import ExpectedArrivals
from sprawl.broker.groups.offsets import TopicNamePartition

BEHIND_SECONDS: Final = 30.0
"""Lag age at which a group counts as lagging. Below it, the partition leaders are not queried."""
NEAR_OFFSETS: Final = 100
"""Maximum distance between a commit and the open transaction that blocks it, for markers and aborted records."""


class PartitionLag(Struct, frozen=True, gc=False):
    """A group's lag in one partition. It is a struct because every poll creates one per group and partition."""

    group: str
    topic: str
    partition: int
    committed: int | None
    """None: the group has committed nothing for this partition, and would begin with its oldest record."""
    records: int
    """The lag, excluding deleted records and any transaction markers before the next record."""
    seconds: float | None
    """Age of the next record; None: unknown, because the group may also begin with records that arrive from now on."""
    start: int = 0
    end: int = 0
    finished: int = 0
    """Records after `committed` that a share group has finished already."""
    committed_ms: int | None = None
    unread: UnreadFacts | None = None
    """None if the leader was not asked, or has not answered."""
    arrivals: ExpectedArrivals | None = None
    """The predicted produce rate. Set only together with `unread`."""
    is_fetched: bool = False
    """True if `committed` is the fetch position of a group that does not commit."""

    @property
    def next_offset(self) -> int:
        return self.end - self.records


@dataclass(frozen=True, slots=True)
class MemberFacts:
    id: str
    client: str
    host: str
    poll_seconds: float
    """The rebalance timeout, which is `max.poll.interval.ms` of consumers."""
    is_silent: bool = False
    """True if the member has stopped sending heartbeats, like a static member during a restart."""
    assigned: Mapping[str, Sequence[int]] = field(default_factory=dict)
    """The member's partitions by topic. Set only while the group is lagging."""
    subscribed: frozenset[str] | None = None
    """The member's topics. Set together with `assigned`, but only in classic groups, whose clients assign."""

    def __str__(self) -> str:
        return f"member {self.id} (client {self.client} on {self.host.lstrip('/')})"


@dataclass(frozen=True, slots=True)
class MemberJoined:
    at: float
    connection: int
    member: MemberFacts


@dataclass(frozen=True, slots=True)
class MemberLeft:
    at: float
    connection: int
    member_id: str
    reason: str = ""


@dataclass(frozen=True, slots=True)
class OffsetsFetched:
    """A client has asked for offsets by name, as a consumer does after `assign()`."""

    at: float
    connection: int


@dataclass(frozen=True, slots=True)
class OffsetsReset:
    """An operator has moved the group's offsets."""

    at: float


GroupEvent = MemberJoined | MemberLeft | OffsetsFetched | OffsetsReset


class LossReason(Enum):
    DELETED = "has lost {}: they were deleted before it read them"
    TOPIC_DELETED = "has lost {}: the topic was deleted before it read them"
    COMPACTED = "has lost tombstones among {}: compaction removed them before it read them"
    EXPIRED = "had not read {} when its offsets expired: set them again with `group seek` before its consumers start"
    RESET = "skipped {}: its next record was deleted, so auto.offset.reset chose its position"
    RETURNED = "has probably skipped {}: its offsets had expired, so auto.offset.reset chose its position"

    def sentence(self, losses: Sequence[UnreadLoss]) -> str:
        return self.value.format(some_names([str(loss) for loss in losses]))


@dataclass(frozen=True, slots=True)
class UnreadLoss:
    """Offsets of one partition that a group has passed over, or can no longer read."""

    topic: str
    partition: int
    first: int
    last: int
    reason: LossReason

    def __str__(self) -> str:
        return f"offsets {self.first:,} to {self.last:,} of {self.topic}-{self.partition}"


@dataclass(frozen=True, slots=True)
class GroupFacts:
    now: float
    """Monotonic time in seconds, as in the events."""
    wall_ms: int
    partitions: Mapping[str, Sequence[PartitionLag]]
    members: Sequence[MemberFacts] = ()
    subscribed: frozenset[str] = frozenset()
    unanswered: Mapping[str, int] = field(default_factory=dict)
    """Number of partitions whose leader did not respond, by topic."""
    events: Sequence[GroupEvent] = ()
    """Events since the last poll."""
    is_share: bool = False
    is_streams: bool = False
    uses_manual_assignment: bool = False
    """True for consumers that call `assign()`. They commit, but are not members."""
    limit_seconds: float | None = 900.0
    """The maximum delay that the settings allow, or None if there is no limit."""
    has_own_limit: bool = False
    committers: Sequence[ClientName] = ()
    """Consumers that have committed since the last poll without being members."""
    counters: Sequence[CountedFact] = ()
    """Facts about the group and its clients, from all nodes."""
    positions: Mapping[tuple[str, int], FetchPosition] = field(default_factory=dict)
    """Fetch positions by topic and partition, if the judge has asked for them."""
    age_of: Callable[[str, int, int], float] = lambda topic, partition, offset: 0.0
    """Returns a lower bound on the time for which a record has been in the log."""
    overloaded: Mapping[str, Sequence[int]] = field(default_factory=dict)
    """Overloaded leaders of partitions in which the group is behind, by topic."""
    expiries: Mapping[TopicNamePartition, int] = field(default_factory=dict)
    """Times at which offsets expire. Known only while the group is behind, as is `awaited_in`."""
    awaited_in: Container[str] = ()
    """Topics whose retention waits for the group."""
    jumps: Sequence[UnreadLoss] = ()
    """Records that the group has passed since the last poll, after its offsets had expired."""
    pause: GroupPause | None = None
