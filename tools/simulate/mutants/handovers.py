"""Bugs in planned leader moves, each with the story and steps that reveal it."""

from __future__ import annotations

from typing import Final

from tools.simulate.planting import Mutant

_REPLICA: Final = "sprawl.broker.partitions.replica:Replica"
_ROUTING: Final = "sprawl.broker.any_node.produce:AnyNodeProduce"
_WORLD: Final = {"workloads": (), "faults": [], "diskless": False, "routing": "direct", "acks": -1, "local": False}
_ELECTIONS: Final = ["elect_twice"] * 4


def _bug(name: str, where: str, old: str, new: str, also: Mutant | None = None, **world: object) -> Mutant:
    return Mutant(name, where, old, new, also=also, story="handovers", world=_WORLD | world)


_NO_HOLD: Final = _bug(
    "handover-keeps-appending", f"{_REPLICA}.hand_over", "and has_successor", "and False", steps=_ELECTIONS
)
MUTANTS: Final = (
    _NO_HOLD,
    Mutant(
        "relay-gives-up-on-a-paused-leader",
        "sprawl.broker.any_node.former_leader:FormerLeaderProduce._keeps_waiting",
        "return is_leader",
        "return False",
        story="after-move",
        world={"workloads": (), "victim": "new", "fault": "pause", "delay": 1},
    ),
    Mutant(
        "producer-stays-on-the-former-leader",
        "sprawl.base.wire.connection:Connection.half_close",
        "transport.write_eof()",
        "pass",
        story="after-move",
        world={"workloads": (), "victim": "former", "fault": "kill", "delay": 11},
    ),
    _bug(
        "appended-batch-is-forwarded",
        f"{_ROUTING}._answered",
        "row.base_offset == NOT_APPENDED",
        "row.error_code in MOVED",
        also=_NO_HOLD,
        steps=_ELECTIONS,
    ),
    _bug(
        "hold-outlasts-its-limit",
        f"{_REPLICA}.hand_over",
        "call_later(hold_seconds",
        "call_later(60",
        steps=["abandon_transfer"],
    ),
    _bug(
        "reassignment-skips-the-drain",
        f"{_REPLICA}.proposed_isr",
        "self._is_ready_for_transfer()",
        "True",
        steps=["reassign"],
    ),
    _bug(
        "undrained-partition-is-transferred",
        "sprawl.cluster.controller.handover:Handovers.before",
        "HandedOver(records, undrained)",
        "HandedOver(records, set())",
        steps=["stall_follower"],
    ),
    _bug(
        "second-move-skips-an-opening-partition",
        "sprawl.broker.partitions.handover:LeaderHandover.role_changed",
        "replica.hand_over(HOLD_SECONDS)",
        "pass",
        steps=_ELECTIONS,
        diskless=True,
    ),
    _bug(
        "new-batch-overtakes-forwarded-ones",
        "sprawl.broker.any_node.former_leader:FormerLeaderProduce._needs_routing",
        "bool(producer.lines)",
        "False",
        steps=_ELECTIONS,
    ),
)
