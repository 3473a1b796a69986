"""Bugs of transactions."""

from __future__ import annotations

from typing import Final

from tools.simulate.faults import FaultKind
from tools.simulate.low_limits import LowLimits
from tools.simulate.mutants.worlds import OF_COORDINATORS, SMALL
from tools.simulate.planting import Mutant

_TRANSACTIONS: Final = {**SMALL, "workloads": ("records", "transactions"), "late_markers": False, "silent": 0.04}
_SILENT: Final = {**_TRANSACTIONS, "silent": 0.4, "faults": (), "pause": 0.2, "seconds": 60}
_SLOW_MARKERS: Final = {**_TRANSACTIONS, "latency": 0.01}
"""Delays the markers of a prepared transaction, so that faults hit it before it completes."""
_OFTEN_COMPACTED: Final = {**_TRANSACTIONS, "limits": LowLimits(last_epoch=5, snapshot_bytes=300)}
_LATE_VERIFICATION: Final = Mutant(
    "",
    "sprawl.broker.partitions.transaction_verification:TransactionGuard._verify_with_retries",
    "return errors",
    "await asyncio.sleep(0.2); return errors",
)
"""A harmless change: a busy leader handles the coordinator's responses late, so that markers overtake them."""
_NEVER_DEFERRED: Final = Mutant(
    "", "sprawl.broker.groups.coordinator.shard:Shard._has_pending_offset", "bool(pending) and", "False and"
)
"""Harmless to coordinators: a snapshot no longer waits for transactions that replace an offset. Otherwise only a
group's first offset can be pending when a snapshot completes."""

MUTANTS: Final = (
    Mutant(
        "late-marker-ends-a-later-transaction",
        "sprawl.broker.transactions.markers:MarkerFence.check",
        "if 0 <= sender_epoch <",
        "if 0 > sender_epoch >",
        kinds=(FaultKind.CLOCK,),
        world={**_TRANSACTIONS, "late_markers": True},
    ),
    Mutant(
        "sequence-of-an-aborted-batch-is-a-duplicate",
        "sprawl.storage.files.producer_state:Producer.sent_before_abort",
        "return any(",
        "return False and any(",
        kinds=(FaultKind.CLOCK,),
        world={**_TRANSACTIONS, "late_markers": True},
    ),
    Mutant(
        "stable-offset-is-inclusive",
        "sprawl.storage.log.log:Log.last_stable_offset",
        "return max(unstable, self.log_start_offset)",
        "return max(unstable, self.log_start_offset) + 1",
        kinds=OF_COORDINATORS,
        world=_TRANSACTIONS,
    ),
    Mutant(
        "stable-offset-before-the-marker-is-replicated",
        "sprawl.storage.files.transactions:UnstableTransactions._update_first_offset",
        "if self._ended and (",
        "if False and (",
        kinds=OF_COORDINATORS,
        world=_TRANSACTIONS,
    ),
    Mutant(
        "aborted-transactions-of-the-disk-for-records-of-the-tier",
        "sprawl.broker.partitions.unified_log:UnifiedLog.read",
        "if read.size or read.next_offset == offset:",
        "if read.size or read.next_offset == offset:\n            self._add_aborted(read, offset)",
        kinds=OF_COORDINATORS,
        world={**_TRANSACTIONS, "tiered": True},
    ),
    Mutant(
        "repeated-marker-refused",
        "sprawl.storage.files.producers:ProducerStates.check_marker",
        "stale = current.transaction_start >= 0 and producer_epoch != _MAX_EPOCH",
        "stale = True",
        kinds=(FaultKind.RESET,),
        world=_SLOW_MARKERS,
        also=Mutant("", "sprawl.broker.transactions.markers:needs_no_marker", "in _ENDED", "is ErrorCode.NONE"),
    ),
    Mutant(
        "commit-after-a-timeout-refused-as-a-repetition",
        "sprawl.broker.transactions.state_machine:_check_repeated",
        "if commit:",
        "if False:",
        world=_SILENT,
    ),
    Mutant(
        "commit-after-a-timeout-acknowledged",
        "sprawl.broker.transactions.state_machine:_check_repeated",
        "if current.status is _COMPLETED[commit]:",
        "if True:",
        world=_SILENT,
    ),
    Mutant(
        "old-producer-id-after-its-last-epoch",
        "sprawl.broker.transactions.shard:TransactionShard.end_transaction",
        "return metadata.next_identity",
        "return metadata.identity",
        world={**_TRANSACTIONS, "faults": (), "seconds": 10},
    ),
    Mutant(
        "stale-verification-accepted",
        "sprawl.broker.partitions.transaction_verification:Verifications.ended",
        "del self._by_producer[producer_id]",
        "pass",
        kinds=OF_COORDINATORS,
        world=_TRANSACTIONS,
        also=_LATE_VERIFICATION,
    ),
    Mutant(
        "repeated-batch-blocks-its-transaction",
        "sprawl.broker.partitions.transaction_verification:Verifications.check",
        "if known:",
        "if False:",
        kinds=OF_COORDINATORS,
        world=_TRANSACTIONS,
    ),
    Mutant(
        "transactions-not-verified",
        "sprawl.broker.partitions.transaction_verification:TransactionGuard.admit",
        "verification.verified = code is ErrorCode.NONE",
        "verification.verified = True",
        kinds=OF_COORDINATORS,
        world=_TRANSACTIONS,
    ),
    Mutant(
        "offsets-of-open-transactions-trimmed",
        "sprawl.broker.coordinators.writer:CoordinatorWriter._begin_snapshot",
        "min(open_since, self._log.end_offset(self.partition))",
        "self._log.end_offset(self.partition)",
        kinds=OF_COORDINATORS,
        world=_OFTEN_COMPACTED,
        beside=_NEVER_DEFERRED,
    ),
    Mutant(
        "coordinator-log-compacted-past-its-snapshot",
        "sprawl.storage.cleanup.cleaner:Cleaner._load_offset",
        "(await find_replay_range(log, self._stable_offset(log))).load_offset",
        "self._stable_offset(log)",
        kinds=OF_COORDINATORS,
        world={**_TRANSACTIONS, "limits": LowLimits(last_epoch=5, snapshot_bytes=20_000)},
    ),
    Mutant(
        "offset-stays-pending-after-its-marker",
        "sprawl.broker.groups.offsets:TransactionalOffsets.end",
        "if not producers:",
        "if False:",
        kinds=OF_COORDINATORS,
        world=_TRANSACTIONS,
    ),
    Mutant(
        "decided-transaction-forgotten-with-its-coordinator",
        "sprawl.broker.transactions.shard:TransactionShard.loaded",
        "self._follow_up(transactional_id, self._machines[transactional_id].metadata)",
        "pass",
        kinds=OF_COORDINATORS,
        world=_SLOW_MARKERS,
    ),
    Mutant(
        "deleted-topic-loses-its-markers",
        "sprawl.broker.transactions.markers:MarkerSender._route",
        "kept.append(partition)",
        "deleted.append(partition)",
        kinds=(FaultKind.KILL,),
        world={**SMALL, "workloads": ("records", "undeleted")},
    ),
    Mutant(
        "next-coordinator-forgets-owed-markers",
        "sprawl.broker.transactions.owed_markers:OwedMarkers.replay",
        "if decision is None:",
        "if True:",
        kinds=(FaultKind.KILL,),
        world={**SMALL, "workloads": ("records", "undeleted")},
    ),
)
