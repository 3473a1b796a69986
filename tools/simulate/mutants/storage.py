"""Bugs of logs and their disks."""

from __future__ import annotations

from typing import Final

from tools.simulate.faults import FaultKind
from tools.simulate.mutants.worlds import (
    FAILOVERS,
    RECORDS,
    REPLICA,
    SUCCESSIONS,
)
from tools.simulate.planting import Mutant

_BUSY_LOGS: Final = {
    **FAILOVERS,
    "rhythm": (1, 1.5),
    "nodes_differ": False,
    "settings": {"log.roll.ms": "1000", "log.retention.ms": "3600000", "log.retention.check.interval.ms": "500"},
}

_TOMBSTONES: Final = {**FAILOVERS, "partitions": 1, "workloads": ("records", "tombstones")}

MUTANTS: Final = (
    Mutant(
        "tombstone-expires-while-a-replica-is-away",
        "sprawl.storage.cleanup.cleaner:Cleaner._rules",
        "self._expirable_until(log)",
        "until",
        kinds=(FaultKind.KILL,),
        world=_TOMBSTONES,
        also=Mutant("", "sprawl.storage.cleanup.cleaner:Cleaner._record_expiry", "if not until:", "if True:"),
    ),
    Mutant(
        "aborted-records-outlive-their-abort",
        "sprawl.storage.cleanup.cleaner:Cleaner._compact",
        "compactor = Compactor(",
        "log.forget_aborted(log.aborted_transactions(0, rules.until)); compactor = Compactor(",
        kinds=(FaultKind.KILL,),
        world=_TOMBSTONES,
    ),
    Mutant(
        "sound-directory-is-refused-as-a-copy",
        "sprawl.storage.files.directory_stamps:DirectoryStamps._store",
        "self._path, contents.pack()",
        "self._path, self._stored.pack()",
        kinds=(FaultKind.CRASH,),
        world={**FAILOVERS, "pause": 2.0},
    ),
    Mutant(
        "records-expire-by-a-wrong-clock",
        "sprawl.base.runtime.clock:Clock.expiry_ms",
        "return 0 if self._is_in_doubt(wall_ms) else wall_ms",
        "return self.wall_ms()",
        kinds=(FaultKind.CLOCK,),
        world=_BUSY_LOGS,
    ),
    Mutant(
        "dedup-lost-at-leader-change",
        f"{REPLICA}.lead",
        "self.epoch_start = self.log.log_end_offset",
        "self.epoch_start = self.log.log_end_offset; self.log.producers.clear()",
        kinds=(FaultKind.KILL,),
        world={**FAILOVERS, "latency": 0.03, "pause": 0.01, "eager": False, "rhythm": (1, 3)},
    ),
    Mutant(
        "no-dedup",
        "sprawl.storage.files.producers:ProducerStates.check",
        "if current is None:",
        "if True:",
        kinds=(FaultKind.SPLIT,),
        world=FAILOVERS,
    ),
    Mutant(
        "no-sync",
        "sprawl.storage.log.syncing:LogSync._start_next",
        "active.file.sync()",
        "asyncio.sleep(0)",
        kinds=(FaultKind.SPLIT,),
        world=FAILOVERS,
        also=Mutant("", "sprawl.storage.log.syncing:LogSync._sync_all", "await active.file.sync()", "pass"),
    ),
    Mutant(
        "durable-before-the-sync",
        "sprawl.storage.log.flusher:LogFlusher._after_write",
        "self._direct_offset = self._tail.written_offset",
        "log.mark_durable(log.written_offset); log.owner.log_advanced()",
        kinds=(FaultKind.BLACKOUT, FaultKind.SLOW_DISK),
        world=RECORDS,
    ),
    Mutant(
        "failed-sync-believed",
        "sprawl.storage.log.syncing:LogSync._on_synced",
        "sync.exception()) is not None:",
        "sync.exception()) is not None and not isinstance(error, OSError):",
        kinds=(FaultKind.FAILING_SYNC,),
        world=_BUSY_LOGS,
    ),
    Mutant(
        "failed-sync-not-written-again",
        "sprawl.storage.log.recovery:_Recovery._make_stable",
        "await segment.file.rewrite(begin)",
        "pass",
        kinds=(FaultKind.FAILING_SYNC,),
        world=_BUSY_LOGS,
    ),
    Mutant(
        "epochs-that-wrote-nothing-stay",
        "sprawl.storage.files.epochs:LeaderEpochs.assign",
        "while self._entries and self._entries[-1][0] > epoch and self._entries[-1][1] >= start_offset:",
        "while False:",
        kinds=(FaultKind.SUCCESSION,),
        world=SUCCESSIONS,
    ),
    Mutant(
        "what-was-cut-stays-in-memory",
        "sprawl.storage.log.truncation:Truncation._end_at",
        "self._log.tail.truncate(offset)",
        "pass",
        kinds=(FaultKind.PAUSE,),
        world=FAILOVERS,
    ),
    Mutant(
        "undeleted-replica-begins-empty",
        "sprawl.storage.manager:LogManager.open",
        "if partition in self._kept.get(topic_id, ()):",
        "if False:",
        world={**FAILOVERS, "workloads": ("records", "undeleted"), "partitions": 1, "faults": ()},
    ),
)
