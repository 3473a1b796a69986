"""Decides the next step from the current number of brokers to the recommended one.

- To scale up, run the command. A broker that is being drained stays.
- To scale down, drain the broker with the highest ID, because that is the one that a Kubernetes StatefulSet removes.
  Run the command once it is empty, and unregister it once it has stopped, so that its ID can be reused.
- Only that invocation passes fewer brokers than are registered, because an offline broker still has its pod. No broker
  is removed while another is offline.

A command with no visible effect is retried after a delay. An instance lasts for one controller term, and reads from the
event log which broker is leaving (`service.py`).
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from typing import Final

RETRY_SECONDS: Final = 600.0


@dataclass(frozen=True, slots=True)
class DrainNode:
    node: int


@dataclass(frozen=True, slots=True)
class KeepNode:
    """Stops draining a broker that is needed again."""

    node: int


@dataclass(frozen=True, slots=True)
class CallCommand:
    """Calls the command, which should change the cluster to `nodes` brokers."""

    nodes: int
    leaving: int | None = None
    """The empty broker that may be stopped."""


@dataclass(frozen=True, slots=True)
class UnregisterNode:
    node: int


Step = DrainNode | KeepNode | CallCommand | UnregisterNode


@dataclass(frozen=True, slots=True)
class Nodes:
    registered: Collection[int]
    active: Collection[int]
    drained: Collection[int]
    """Brokers with weight 0, which are being drained or are already empty."""
    holding: Collection[int]
    """Brokers that hold any replica, or that a deleted topic needs for an undelete."""

    def can_remove(self, node: int) -> bool:
        """Returns True if scaling down would remove this broker, and all others are active."""
        return node == max(self.registered) and all(other in self.active for other in self.registered if other != node)


class Steps:
    def __init__(self, leaving: int | None = None) -> None:
        self.leaving = leaving
        """The broker that autoscaling is removing. Brokers that an operator drains are not tracked here."""
        self._is_removal_canceled = False
        """True if the leaving broker should stay after all."""
        self._last_call: tuple[CallCommand, float] | None = None

    def next(self, now: float, nodes: Nodes, advised: int) -> Step | None:
        """Returns the next step. A failed step is returned again."""
        serving = sorted(set(nodes.active) - set(nodes.drained))
        if self.leaving not in nodes.registered or (self._is_removal_canceled and self.leaving not in nodes.drained):
            self.leaving, self._is_removal_canceled = None, False
        if self.leaving is not None:
            return self._next_removal_step(now, self.leaving, nodes, needed=advised > len(serving))
        if advised > len(serving):
            wanted = len(nodes.active) + advised - len(serving)
            return self._call(now, CallCommand(max(wanted, len(nodes.registered))))
        if advised < len(serving) and nodes.can_remove(serving[-1]):
            self.leaving = serving[-1]
            return DrainNode(serving[-1])
        return None

    def _next_removal_step(self, now: float, leaving: int, nodes: Nodes, *, needed: bool) -> Step | None:
        if leaving not in nodes.active and leaving not in nodes.holding:
            return UnregisterNode(leaving)
        if needed or self._is_removal_canceled or not nodes.can_remove(leaving):
            self._is_removal_canceled = True
            return KeepNode(leaving)
        if leaving not in nodes.drained:
            return DrainNode(leaving)
        return None if leaving in nodes.holding else self._call(now, CallCommand(len(nodes.active) - 1, leaving))

    def _call(self, now: float, call: CallCommand) -> CallCommand | None:
        if self._last_call is not None and self._last_call[0] == call and now - self._last_call[1] < RETRY_SECONDS:
            return None
        self._last_call = call, now
        return call
