"""Moves and plans of the balancer, with their reasons."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, IntEnum


class Goal(IntEnum):
    """Goals in order of priority: no goal is pursued at the expense of an earlier one."""

    RACK = 0
    DISK = 1
    NETWORK = 2
    CPU = 3
    LEADERS = 4
    REPLICAS = 5


class MoveKind(Enum):
    LEADER = "leader"
    """Another in-sync replica becomes leader; almost free."""
    REPLICA = "replica"
    """A replica is copied to another node; costs its bytes on both nodes."""


@dataclass(frozen=True, slots=True)
class PlannedMove:
    what: MoveKind
    partition: int
    source: int
    target: int
    goal: Goal
    minutes: int = 0
    """The horizon at which the load is worst; 0 for the present load."""
    before: float = 0.0
    """Expected load of the source without the move, with 90% probability, as a part of its capacity."""
    after: float = 0.0
    target_after: float = 0.0
    copied: float = 0.0
    """Bytes to copy."""

    @property
    def reason(self) -> str:
        when = f"in {self.minutes} minutes" if self.minutes else "now"
        match self.goal:
            case Goal.RACK:
                return "two replicas are in one rack, or on one machine"
            case Goal.LEADERS | Goal.REPLICAS:
                return f"node {self.source} has more {self.goal.name.lower()} than its share, and no node is overloaded"
        full = f"{self.before:.0%} of its {self.goal.name.lower()}"
        rest = f"after this plan {self.after:.0%}, and node {self.target} {self.target_after:.0%}"
        return f"node {self.source} would use up to {full} {when}; {rest}"


class HoldReason(Enum):
    """The reason for an empty plan although there is something to do."""

    NOT = ""
    UNDER_REPLICATED = "something is under-replicated"
    NODES = "a node is being drained, or is getting its share"
    NO_HELP = "a node is overloaded or may soon be, and no move would help its clients now"


@dataclass(frozen=True, slots=True)
class BalancePlan:
    moves: tuple[PlannedMove, ...] = ()
    held: HoldReason = HoldReason.NOT
    worst: float = 0.0
    """Expected load of the fullest node without the plan at the worst horizon, with 90% probability."""
