"""Bugs of repairs, stops and growth."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from tools.simulate.operators import maintenance, repairs
from tools.simulate.operators.world import NOTES
from tools.simulate.planting import Mutant

_LOGS: Final = "sprawl.server.recovery.logs:RecoveredLogs"
_GUARD: Final = "sprawl.node.recovery_guard:RecoveryGuard"
_PLAIN: Final = {
    "nodes": 3,
    "replicas": 3,
    "min_isr": 2,
    "diskless": (),
    "second_region": False,
    "tables": (),
    "fault_pause": 60,
}
_STALE: Final = {
    **_PLAIN,
    "steps": [repairs.recover],
    "tiered": True,
    "settings": {},
    "twists": {"stale survivor": True, "survivor runs on": False, "newer topic": True},
}
_STALE_WITHOUT_BUCKET: Final = {**_STALE, "tiered": False}
_TWO_RECOVERIES: Final = {
    **_STALE_WITHOUT_BUCKET,
    "steps": [repairs.recover_two],
    "nodes": 4,
    "twists": {"kept node": False},
}
_LOST_SHARE_STATE: Final = {
    **_STALE_WITHOUT_BUCKET,
    "workloads": ("records", "share-group"),
    "settings": {"share.coordinator.state.topic.replication.factor": "1"},
    "share_group_survives": True,
}
_RESTORED: Final = {
    **_PLAIN,
    "steps": [repairs.restore_all],
    "nodes": 1,
    "replicas": 1,
    "min_isr": 1,
    "tiered": True,
    "settings": repairs.LATE_UPLOADS,
}
_OF_REPAIRS: Final = (
    Mutant(
        "lost-share-state-is-not-recreated",
        "sprawl.broker.groups.share.group:ShareGroup.needs_verification",
        "return now",
        "return False and now",
        world=_LOST_SHARE_STATE,
    ),
    Mutant(
        "lost-share-state-skips-the-backlog",
        "sprawl.broker.groups.coordinator.share_shell:ShareGroupShell._recreate_states",
        "_LOG_START",
        "UNINITIALIZED_OFFSET",
        world=_LOST_SHARE_STATE,
    ),
    Mutant(
        "recovery-ignores-the-bucket",
        f"{_LOGS}.plan",
        "await self._repair_catalogs(self._bucket)",
        "pass",
        world=_STALE,
    ),
    Mutant(
        "recovery-ignores-newer-topics",
        "sprawl.server.recover_quorum:recover_nodes",
        "plan.obstacles and not accept_loss",
        "False",
        world=_STALE,
    ),
    Mutant(
        "sweeps-delete-former-objects",
        "sprawl.tiers.bucket.former_objects:FormerObjects.kept",
        "if not former or",
        "if True or",
        world={**_STALE, "settings": repairs.NO_TRASH},
    ),
    Mutant(
        "table-follows-a-loss",
        "sprawl.features.tables.writer.table_writer:TableWriter._without_lost",
        "change is not None and not self._settings.deletes_lost",
        "False",
        world={**_STALE, "tables": [NOTES]},
    ),
    Mutant(
        "survivor-thinks-it-is-current",
        "sprawl.server.recovery.plan:plan_recovery",
        "max(own.caught_up_ms for _, own in known)",
        "runtime.clock.wall_ms()",
        world=_STALE_WITHOUT_BUCKET,
    ),
    Mutant(
        "schema-ids-go-on",
        "sprawl.cluster.metadata.recoveries:schema_id_after_recovery",
        "_random_skip(_SCHEMA_IDS_SKIPPED, recovery_id)",
        "0",
        world=_STALE_WITHOUT_BUCKET,
    ),
    Mutant(
        "producer-epochs-go-on",
        "sprawl.broker.transactions.state_machine:TransactionStateMachine.predates_recovery",
        "self._first_valid_id",
        "0",
        world=_STALE_WITHOUT_BUCKET,
    ),
    Mutant(
        "two-recoveries-both-serve",
        f"{_GUARD}._reject_rival",
        "own.rank < other.rank",
        "False",
        world=_TWO_RECOVERIES,
    ),
    Mutant(
        "later-recovery-serves-without-waiting",
        f"{_GUARD}.before_serving",
        "while self._has_met_rival:",
        "while False:",
        world={**_TWO_RECOVERIES, "twists": {"kept node": False, "first recovery serves": False}},
    ),
    Mutant(
        "restore-keeps-newest-offsets",
        "sprawl.operations.groups.restored_groups:_at_moment",
        "if moment_ms is None:",
        "if True:",
        world=_RESTORED,
    ),
    Mutant(
        "restore-aborts-no-transaction",
        "sprawl.tiers.restore.late_transactions:doubtful_parts",
        "yield part",
        "yield from ()",
        world=_RESTORED,
    ),
)
_OF_MAINTENANCE: Final = (
    Mutant(
        "stops-need-no-grant",
        "sprawl.node.wiring.stops_feature:StopsFeature._with_grant",
        "not self._has_grants",
        "True",
        world={"steps": [maintenance.grow, maintenance.stop_together, maintenance.stop_together]},
    ),
    Mutant(
        "grant-never-ends",
        "sprawl.cluster.controller.stop_grants:StopGrants.end",
        ">= GRANT_SECONDS",
        "< 0",
        world={"steps": [maintenance.grow, maintenance.abandon_a_stop]},
    ),
    Mutant(
        "stops-beside-a-dead-machine",
        "sprawl.cluster.controller.stops:StopSafety.stop_obstacle",
        "self._census.hosts[broker]",
        "frozenset()",
        world={"steps": [maintenance.grow, maintenance.update_beside_a_dead_machine]},
    ),
    Mutant(
        "empty-pods-are-ready",
        "sprawl.cluster.controller.stops:StopSafety._backlog",
        "< _HOSTS_TO_BLOCK_EVICTIONS",
        "< 0",
        world={"steps": [maintenance.grow_and_evict]},
    ),
    Mutant(
        "queued-growth-is-overlooked",
        "sprawl.cluster.controller.stops:ReplicaCensus._planned_replicas",
        "[:missing]",
        "[:0]",
        world={"steps": [maintenance.grow_and_evict]},
    ),
    Mutant(
        "second-machine-is-needed",
        "sprawl.base.config.topics:default_min_isr",
        "replicas >= 3",
        "replicas >= 2",
        world={"steps": [maintenance.add_machine, maintenance.lose_second_machine]},
    ),
)
MUTANTS: Final = tuple(
    replace(mutant, story=story, world={"workloads": (), **mutant.world})
    for story, mutants in (("repair", _OF_REPAIRS), ("maintenance", _OF_MAINTENANCE))
    for mutant in mutants
)
