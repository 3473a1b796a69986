"""Bugs of repairs, stops and growth."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from tools.simulate.planting import Mutant

_LOGS: Final = "sprawl.server.recovery.logs:RecoveredLogs"
_GUARD: Final = "sprawl.node.recovery_guard:RecoveryGuard"
_OF_REPAIRS: Final = (
    Mutant("recovery-ignores-the-bucket", f"{_LOGS}.plan", "await self._repair_catalogs(self._bucket)", "pass"),
    Mutant(
        "recovery-ignores-newer-topics",
        "sprawl.server.recover_quorum:recover_nodes",
        "plan.obstacles and not accept_loss",
        "False",
    ),
    Mutant(
        "sweeps-delete-former-objects",
        "sprawl.tiers.former_objects:FormerObjects.kept",
        "if not former or",
        "if True or",
    ),
    Mutant(
        "table-follows-a-loss",
        "sprawl.tables.table_writer:TableWriter._delete_lost",
        "not self._settings.deletes_lost and",
        "False and",
    ),
    Mutant(
        "survivor-thinks-it-is-current",
        "sprawl.server.recovery.plan:plan_recovery",
        "max(own.heard_ms for _, own in known)",
        "runtime.clock.wall_ms()",
    ),
    Mutant(
        "schema-ids-go-on",
        "sprawl.metadata.recoveries:above_lost_schemas",
        "_at_random(_SCHEMA_IDS_SKIPPED, recovery_id)",
        "0",
    ),
    Mutant(
        "producer-epochs-go-on",
        "sprawl.transactions.state_machine:TransactionStateMachine.is_former",
        "self._first_valid_id",
        "0",
    ),
    Mutant("two-recoveries-both-serve", f"{_GUARD}._refuse_rival", "own.rank < other.rank", "False"),
    Mutant(
        "restore-keeps-newest-offsets",
        "sprawl.operations.restored_groups:_at_moment",
        "if moment_ms is None:",
        "if True:",
    ),
    Mutant(
        "restore-names-no-transaction",
        "sprawl.tiers.restore_moment:_LateTransactions.by_producer",
        "return spans",
        "return {}",
    ),
)
_OF_MAINTENANCE: Final = (
    Mutant(
        "stops-need-no-grant",
        "sprawl.node.stops_feature:StopsFeature._with_grant",
        "not self._has_grants",
        "True",
    ),
    Mutant("grant-never-ends", "sprawl.controller.stop_grants:StopGrants.end", ">= GRANT_SECONDS", "< 0"),
    Mutant(
        "stops-beside-a-dead-machine",
        "sprawl.controller.stops:StopJudge.stop_obstacle",
        "self._census.hosts[broker]",
        "frozenset()",
    ),
    Mutant("empty-pods-are-ready", "sprawl.controller.stops:StopJudge._backlog", "< _BUDGET_HOLDERS", "< 0"),
    Mutant("queued-growth-is-overlooked", "sprawl.controller.stops:ReplicaCensus._coming", "[:missing]", "[:0]"),
    Mutant(
        "second-machine-is-needed",
        "sprawl.metadata.growth_minimum:copies_needed",
        "min(noted.copies, min_insync_replicas)",
        "min_insync_replicas",
    ),
)
MUTANTS: Final = tuple(
    replace(mutant, story=story, world={"workloads": (), **mutant.world})
    for story, mutants in (("repair", _OF_REPAIRS), ("maintenance", _OF_MAINTENANCE))
    for mutant in mutants
)
