"""Moves and plans of the balancer, with their reasons."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, IntEnum
from typing import Final

from sprawl.base.config.balance import BalancerMode

AUTOMATIC_MODES: Final = (BalancerMode.LEADERS, BalancerMode.AUTO)
"""The modes in which some moves need no approval."""


class Goal(IntEnum):
    """Goals in order of priority: no goal is pursued at the expense of an earlier one."""

    RACK = 0
    DISK = 1
    NETWORK = 2
    CPU = 3
    LEADERS = 4
    REPLICAS = 5

    @property
    def label(self) -> str:
        return {Goal.CPU: "load", Goal.NETWORK: "network load", Goal.DISK: "disk usage"}.get(self, self.name.lower())


class MoveKind(Enum):
    LEADER = "leader"
    """Another in-sync replica becomes leader; almost free."""
    REPLICA = "replica"
    """A replica is copied to another broker; costs its bytes on both brokers."""


@dataclass(frozen=True, slots=True)
class PlannedMove:
    what: MoveKind
    partition: int
    source: int
    target: int
    goal: Goal
    minutes: int = 0
    """The horizon at which the load is worst; 0 for the current load."""
    before: float = 0.0
    """The source broker's predicted p90 load without the move, as a fraction of its capacity."""
    after: float = 0.0
    target_after: float = 0.0
    copied: float = 0.0
    """Bytes to copy."""
    medians: tuple[float, float] | None = None
    """Most likely load of the source and the target after the plan; None for moves that need no forecast."""

    @property
    def reason(self) -> str:
        match self.goal:
            case Goal.RACK:
                return "two replicas share a rack or a host"
            case Goal.LEADERS | Goal.REPLICAS:
                return f"broker {self.source} has more than its share of {self.goal.name.lower()}"
        load = f"{self.before:.0%} {self.goal.label}"
        problem = f"may reach {load} in {self.minutes} minutes" if self.minutes else f"is at {load}"
        after, target_after = self.medians or (self.after, self.target_after)
        prediction = f"broker {self.source} {after:.0%}, broker {self.target} {target_after:.0%}"
        return f"broker {self.source} {problem}; predicted after this plan: {prediction}"


class HoldReason(Enum):
    """The reason why a plan is empty although moves may be needed."""

    NOT = ""
    UNDER_REPLICATED = "partitions are under-replicated"
    NODES = "a broker is being drained, or is still receiving its share of replicas"
    PREFERRED_LEADERS = "preferred leader election is pending"
    NO_HELP = "a broker is overloaded or predicted to be, and no move would relieve it"


@dataclass(frozen=True, slots=True)
class BalancePlan:
    moves: tuple[PlannedMove, ...] = ()
    held: HoldReason = HoldReason.NOT
    worst: float = 0.0
    """The highest predicted p90 load of any broker at any horizon, without the plan."""
