"""The part of a group's history that its lag diagnoses need, and that a new coordinator could not reconstruct.

It is a Sprawl-specific record in `__consumer_offsets`, which Kafka's tools and earlier versions skip. It does not
change while a group keeps up. The value is JSON, so field names must not change, and new fields need defaults.
"""

from __future__ import annotations

from dataclasses import dataclass

from msgspec import Struct

from sprawl.base.contract.client_facts import ClientName
from sprawl.base.contract.verdicts import GroupMemberChange


class DelayPeak(Struct, frozen=True, gc=False, array_like=True, order=True):
    """A delay from which the group has recovered."""

    seconds: int
    ended_ms: int


class TopicHistory(Struct, frozen=True, gc=False, omit_defaults=True):
    began_ms: int
    """Start of the first run; before that, the time of the first poll."""
    runs: int = 0
    """Number of times that consumers have started. Counting stops once the group `is_established`."""
    is_established: bool = False
    """True for a service or a recurring job, whose consumers are expected back."""
    departure: GroupMemberChange | None = None
    """The end of the latest run; None during a run."""
    has_moved: bool = False
    """True if the group has switched to other topics."""
    commits: bool = False
    """True if the group is known to commit its progress promptly."""
    fetches_ahead: bool = False
    """True if the group was seen to keep up by its fetches, but not by its commits."""
    waits_since_ms: int | None = None
    """Start of the present delay; None while it is short."""
    peaks: tuple[DelayPeak, ...] = ()


class MemberPace(Struct, frozen=True):
    rate: float
    """Records per second that one busy member has read."""
    measured_ms: int


class GroupHistory(Struct, frozen=True, gc=False, omit_defaults=True):
    topics: dict[str, TopicHistory] = {}
    clients: tuple[ClientName, ...] = ()
    """The latest consumers."""
    pace: MemberPace | None = None
    consumers_wanted: int | None = None


@dataclass(frozen=True, slots=True)
class HistoryRecord:
    group_id: str
    history: GroupHistory | None
    """None deletes the history."""
