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

AGAIN_SECONDS: Final = 600.0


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
class ForgetNode:
    node: int


Step = DrainNode | KeepNode | CallCommand | ForgetNode


@dataclass(frozen=True, slots=True)
class Nodes:
    registered: Collection[int]
    active: Collection[int]
    drained: Collection[int]
    """Brokers that should hold nothing."""
    holding: Collection[int]
    """Brokers that hold any replica."""

    def may_lose(self, node: int) -> bool:
        """Returns True if a lower number would remove this broker, and all others run."""
        return node == max(self.registered) and all(other in self.active for other in self.registered if other != node)


class Steps:
    def __init__(self, leaving: int | None = None) -> None:
        self.leaving = leaving
        """The broker that is leaving; not one that an operator drains."""
        self._keeping = False
        """True if the leaving broker should stay after all."""
        self._called: tuple[CallCommand, float] | None = None

    def next(self, now: float, nodes: Nodes, advised: int) -> Step | None:
        """Returns the next step. A failed step is returned again."""
        taking_part = sorted(set(nodes.active) - set(nodes.drained))
        if self.leaving not in nodes.registered or (self._keeping and self.leaving not in nodes.drained):
            self.leaving, self._keeping = None, False
        if self.leaving is not None:
            return self._let_go(now, self.leaving, nodes, needed=advised > len(taking_part))
        if advised > len(taking_part):
            wanted = len(nodes.active) + advised - len(taking_part)
            return self._call(now, CallCommand(max(wanted, len(nodes.registered))))
        if advised < len(taking_part) and nodes.may_lose(taking_part[-1]):
            self.leaving = taking_part[-1]
            return DrainNode(taking_part[-1])
        return None

    def _let_go(self, now: float, leaving: int, nodes: Nodes, *, needed: bool) -> Step | None:
        if leaving not in nodes.active and leaving not in nodes.holding:
            return ForgetNode(leaving)
        if needed or self._keeping or not nodes.may_lose(leaving):
            self._keeping = True
            return KeepNode(leaving)
        if leaving not in nodes.drained:
            return DrainNode(leaving)
        return None if leaving in nodes.holding else self._call(now, CallCommand(len(nodes.active) - 1, leaving))

    def _call(self, now: float, call: CallCommand) -> CallCommand | None:
        if self._called is not None and self._called[0] == call and now - self._called[1] < AGAIN_SECONDS:
            return None
        self._called = call, now
        return call
