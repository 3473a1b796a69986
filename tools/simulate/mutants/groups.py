"""Bugs of consumer, streams and share groups."""

from __future__ import annotations

from typing import Final

from tools.simulate.faults import FaultKind, SimulatedFault
from tools.simulate.mutants.worlds import FAILOVERS, NEVER_DESERTED, OF_COORDINATORS, SMALL
from tools.simulate.planting import Mutant

_PROOF: Final = "sprawl.broker.partitions.leader_proof:LeaderProof"
_TASKS: Final = {**SMALL, "workloads": ("records", "streams"), "partitions": 4}
_SHARES: Final = {**SMALL, "workloads": ("records", "share-group"), "partitions": 2}
_LONG_SPLITS: Final = tuple(SimulatedFault(at, 25.0, FaultKind.SPLIT, salt) for at, salt in ((8, 1), (43, 2), (78, 4)))
"""Each isolates another node until a new leader is ahead of the former one, which clients can still reach."""

MUTANTS: Final = (
    Mutant(
        "late-commit-undoes-a-move",
        "sprawl.broker.groups.coordinator.pauses:check_late_commit",
        "not stored.has_moved",
        "True",
        world={"workloads": ()},
        story="pauses",
    ),
    Mutant(
        "failover-forgets-a-pause",
        "sprawl.broker.groups.coordinator.shard:Shard.replay",
        "self.apply_pause(record)",
        "pass",
        world={"workloads": (), "twists": {"failover in a pause": True}},
        story="pauses",
    ),
    Mutant(
        "abandoned-pause-never-ends",
        "sprawl.broker.groups.coordinator.pause_shell:GroupPauseShell._end_state_if_due",
        "now_ms >= stored.pause.until",
        "False",
        world={"workloads": ()},
        story="pauses",
    ),
    Mutant(
        "offset-commit-before-replication",
        "sprawl.broker.coordinators.writer:CoordinatorWriter._write_next",
        "await append.commit.wait()",
        "pass",
        also=Mutant(
            "",
            "sprawl.broker.coordinators.writer:CoordinatorWriter._append_directly",
            "if commit.settled and",
            "if True or",
        ),
        kinds=(FaultKind.SPLIT,),
        world={**FAILOVERS, "workloads": ("stale-answers",)},
    ),
    Mutant(
        "offsets-read-before-they-are-all-known",
        "sprawl.broker.internal_topics.keyed_log:KeyedLog.established",
        "await source.until_established()",
        "pass",
        kinds=(FaultKind.KILL,),
        world={**FAILOVERS, "workloads": ("stale-answers",), "latency": 0.03, "rhythm": (1, 3)},
    ),
    Mutant(
        "task-given-before-it-is-given-up",
        "sprawl.broker.groups.streams.state:StreamsGroupState.may_run",
        "return not running and self.may_host_standby(task, member_id)",
        "return True",
        world={**_TASKS, "faults": (), "pause": 0.5},
    ),
    Mutant(
        "share-state-not-stored",
        "sprawl.broker.share.led_share_partition:LedSharePartition._write",
        "await self._states.write(self.key, self._state_epoch, update)",
        "pass",
        kinds=OF_COORDINATORS,
        world=_SHARES,
    ),
    Mutant(
        "records-shared-by-a-leader-with-a-successor",
        f"{_PROOF}.holds",
        "replica.was_leader_at(self._arrived)",
        "True",
        kinds=(FaultKind.SPLIT,),
        world={**_SHARES, "eager": True, "partitions": 3, "queue": {}, "faults": _LONG_SPLITS, "seconds": 105},
        also=NEVER_DESERTED,
    ),
)
