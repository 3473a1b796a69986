"""Bugs in the placement across machines, and in the handling of slow disks."""

from __future__ import annotations

from typing import Final

from tools.simulate.faults import FaultKind
from tools.simulate.limping import Limp, LimpKind
from tools.simulate.machines import MachineLayout
from tools.simulate.mutants.worlds import SMALL
from tools.simulate.planting import Mutant

_COMPARISON: Final = "sprawl.cluster.gossip.sync_times:DiskComparison"
_ONLY_LIMPS: Final = {
    **SMALL,
    "pause": 0.5,
    "seconds": 30.0,
    "faults": (),
    "layout": None,
    "tiered": False,
    "diskless": False,
}
_SLOW_CONTROLLER: Final = {**_ONLY_LIMPS, "limps": (Limp(3.0, 24.0, LimpKind.SLOW, 0.2, True, 1),)}
_SHARED_SLOWNESS: Final = {**_ONLY_LIMPS, "limps": (Limp(3.0, 24.0, LimpKind.SHARED, 0.2, False, 1),)}
_LATE_MACHINES: Final = {**SMALL, "layout": MachineLayout((3, 1, 1), late=True)}

MUTANTS: Final = (
    Mutant(
        "voters-stay-on-the-first-machine",
        "sprawl.cluster.controller.voter_changes:next_voters",
        "addition = choice.best_replacement(movable)",
        "pass",
        kinds=(FaultKind.RESET,),
        world=_LATE_MACHINES,
    ),
    Mutant(
        "crowded-replicas-stay",
        "sprawl.broker.healing.healing:Healing._crowded",
        "if homes == self._spread_over:",
        "if True:",
        kinds=(FaultKind.MOVE,),
        world={**_LATE_MACHINES, "nodes": 6, "layout": MachineLayout((2, 2, 2))},
    ),
    Mutant(
        "disk-is-slow-without-a-comparison",
        f"{_COMPARISON}._is_far_slower",
        "return 2 * faster_hosts > len(brokers_per_host)",
        "return True",
        world=_SHARED_SLOWNESS,
    ),
    Mutant(
        "slow-node-returns-without-probation",
        f"{_COMPARISON}.compare",
        "since + self._probation.seconds(node)",
        "since",
        world=_SLOW_CONTROLLER,
    ),
    Mutant(
        "slow-node-never-returns",
        f"{_COMPARISON}.compare",
        "(demoted - recovered)",
        "demoted",
        world=_SLOW_CONTROLLER,
    ),
    Mutant(
        "demotion-leaves-one-in-sync-replica",
        "sprawl.cluster.controller.demotion:without_slow",
        "max(min_isr, MIN_ISR_AFTER_DEMOTION)",
        "min_isr",
        world=_SLOW_CONTROLLER,
    ),
    Mutant(
        "slow-follower-joins-at-once",
        "sprawl.broker.partitions.isr_keeper:IsrKeeper._eligible",
        "broker in self._demoted_brokers and",
        "False and",
        world=_SLOW_CONTROLLER,
    ),
    Mutant(
        "slow-controller-stays",
        "sprawl.node.wiring.disks_feature:DisksFeature._watch",
        "await self._resign_as_controller()",
        "pass",
        world=_SLOW_CONTROLLER,
    ),
)
