"""Bugs as people make them, to be planted one by one: the simulation must catch nearly all of them.

One that survives is a hole in the simulation. A mutant names the words of the program it changes, so it breaks when
they change, and is to be written anew then.
"""

from __future__ import annotations

from typing import Final

from tools.simulate.faults import FaultKind, SimulatedFault
from tools.simulate.limping import Limp, LimpKind
from tools.simulate.low_limits import LowLimits
from tools.simulate.machines import MachineLayout
from tools.simulate.planting import Mutant

_PARTITION: Final = "sprawl.partitions.partition:Partition"
_REPLICA: Final = "sprawl.partitions.replica:Replica"
_WAITING: Final = "sprawl.partitions.waiting:WaitingRoom"
_INSYNC: Final = "sprawl.partitions.insync:InSync"
_PROOF: Final = "sprawl.partitions.leader_proof:LeaderProof"
_FETCHER: Final = "sprawl.partitions.fetcher:ReplicaFetcher"
_DELTA: Final = "sprawl.metadata.delta:_Delta"
_RAFT: Final = "sprawl.raft.raft:Raft"
_TRANSACTIONS: Final = {
    "transactional": 1,
    "late_markers": False,
    "pause": 0.05,
    "nodes": 3,
    "partitions": 1,
    "latency": 0.001,
    "jitter": 0.005,
    "limits": LowLimits(last_epoch=5, snapshot_bytes=2000),
    "eager": False,
    "grouped": 0,
    "fleeting": 0,
    "leader_acks": 0,
    "streams": 0,
    "shared": 0,
    "schemas": False,
    "deleting": False,
    "delayed": 0,
}
"""A small cluster with little beside the transactions, so that there are many of them."""
_RECORDS: Final = {
    **_TRANSACTIONS,
    "transactional": 0,
    "partitions": 2,
    "eager": True,
    "tiered": False,
    "diskless": False,
    "layout": None,
}
"""A small cluster with only producers and consumers."""
_FAR_REPLICAS: Final = {**_RECORDS, "latency": 0.01}
"""Batches are long on their way, so that replicas differ when a fault strikes."""
_SLOW_MARKERS: Final = {**_TRANSACTIONS, "latency": 0.01}
"""A decided transaction needs longer for its markers, so that faults strike it before its end."""
_OFTEN_COMPACTED: Final = {**_TRANSACTIONS, "limits": LowLimits(last_epoch=5, snapshot_bytes=300)}
_LATE_VERIFICATION: Final = Mutant(
    "",
    "sprawl.partitions.transaction_verification:TransactionGuard._ask",
    "return refused",
    "await asyncio.sleep(0.2); return refused",
)
"""A busy leader, which handles the coordinator's answers late. This is no bug, but markers overtake answers then."""
_TASKS: Final = {**_TRANSACTIONS, "transactional": 0, "streams": 1, "partitions": 4}
_SHARES: Final = {**_TRANSACTIONS, "transactional": 0, "shared": 1, "partitions": 2}
_LONG_SPLIT: Final = SimulatedFault(8.0, 25.0, FaultKind.SPLIT, 1)
"""Lasts until a new leader has overtaken the former one, which clients still reach."""
_QUESTIONED: Final = {**_RECORDS, "questioned": True, "eager": False}
_REJECTED: Final = {**_QUESTIONED, "faults": tuple(SimulatedFault(at, 2.0, FaultKind.REJECT, at) for at in (3, 14))}
"""Each of two nodes in turn is replaced, while clients still reach it."""
_HANDED_OVER: Final = {
    **_QUESTIONED,
    "nodes": 5,
    "settings": {
        "broker.heartbeat.interval.ms": "4000",
        "broker.session.timeout.ms": "20000",
        "replica.lag.time.max.ms": "500",
        "replica.fetch.wait.max.ms": "100",
    },
    "faults": tuple(SimulatedFault(at, 1.2, FaultKind.COORDINATORS, at) for at in range(4, 25, 4)),
}
"""Former coordinators leave the in-sync replicas before their leases end."""
_SCHEMAS: Final = {**_TRANSACTIONS, "transactional": 0, "schemas": True}
_COMPARISON: Final = "sprawl.gossip.sync_times:DiskComparison"
_ONLY_LIMPS: Final = {
    **_TRANSACTIONS,
    "transactional": 0,
    "pause": 0.5,
    "seconds": 30.0,
    "faults": (),
    "layout": None,
    "tiered": False,
    "diskless": False,
}
_SLOW_CONTROLLER: Final = {**_ONLY_LIMPS, "limps": (Limp(3.0, 24.0, LimpKind.SLOW, 0.2, True, 1),)}
_SHARED_SLOWNESS: Final = {**_ONLY_LIMPS, "limps": (Limp(3.0, 24.0, LimpKind.SHARED, 0.2, False, 1),)}
_DELAYS: Final = {**_TRANSACTIONS, "transactional": 0, "delayed": 1}
_COPIER: Final = "sprawl.delays.copy_producer:CopyProducer"
_SLOW_COPIER: Final = Mutant(
    "",
    f"{_COPIER}.commit",
    "await self._retrying(self._end)",
    "from asyncio import shield\n"
    "    async def late(): await sleep(3); await self._retrying(self._end)\n"
    "    await shield(late())",
)
"""A copier's commit is long on its way, so that it often arrives after a new leader has begun."""
_MANY_PROPOSALS: Final = {**_TRANSACTIONS, "transactional": 0, "fleeting": 1}
"""Topics come and go, so that the quorum's leader always has something to commit, also while it is cut off."""
_OF_COORDINATORS: Final = (FaultKind.KILL, FaultKind.PAUSE, FaultKind.RESET)
"""Faults that move coordinators and lose their answers, and leave enough time for transactions in between."""
_OF_LEADERS: Final = (FaultKind.ISOLATION, FaultKind.SPLIT, FaultKind.KILL)
"""Faults that leave a leader with records of which nobody else knows."""
_DISKLESS: Final = {**_TRANSACTIONS, "transactional": 0, "partitions": 3, "diskless": True}
_LATE_MACHINES: Final = {**_TRANSACTIONS, "transactional": 0, "layout": MachineLayout((3, 1, 1), late=True)}
_OF_MOVES: Final = (FaultKind.MOVES, FaultKind.KILL)
_SHORT_JOURNALS: Final = Mutant("", "sprawl.diskless.writer:JournalWriter._keep", ">= _TOGETHER", ">= 2")
"""A node deletes its objects in small groups, and so more often."""
_SLOW_SEALERS: Final = Mutant(
    "",
    "sprawl.diskless.tails:seal",
    "number = await _probable_end(",
    "await asyncio.sleep(6); number = await _probable_end(",
    also=Mutant(
        "",
        "sprawl.diskless.partitions:DisklessPartitions._will_leave",
        "return owner is not None and",
        "return False and",
        also=Mutant(
            "",
            "sprawl.diskless.partitions:DisklessPartitions._leave",
            "until = await writer.settled()",
            "return; until = 0",
            also=_SHORT_JOURNALS,
        ),
    ),
)
"""New leaders seal the journals of nodes that are alive, and take long for it. This is no bug."""
_OFTEN_SWEPT: Final = Mutant(
    "",
    "sprawl.diskless.partitions:DisklessPartitions.sweep",
    "await sleep(self._sweep_seconds)",
    "await asyncio.sleep(1)",
    also=Mutant(
        "", "sprawl.diskless.tails:sweep", "now_ms - found.newest_ms < grace_ms", "now_ms - found.newest_ms < 1000"
    ),
)
_OF_JOURNALS: Final = (FaultKind.KILL, FaultKind.PAUSE, FaultKind.ELECT, FaultKind.STORE_BAD, FaultKind.ISOLATION)

MUTANTS: Final = (
    # -- acknowledging
    Mutant(
        "ack-before-replication",
        f"{_REPLICA}.settle_when_safe",
        "elif all_replicas:",
        "elif False:",
        kinds=_OF_LEADERS,
        world=_RECORDS,
    ),
    Mutant(
        "ack-of-a-duplicate-before-its-replication",
        f"{_PARTITION}._repeated",
        "all_replicas=all_replicas)",
        "all_replicas=False)",
        kinds=(FaultKind.ISOLATION, FaultKind.SPLIT, FaultKind.RESET),
        world=_RECORDS,
    ),
    Mutant(
        "ack-when-deposed",
        f"{_WAITING}.refuse",
        "commit.settle(reason,",
        "commit.settle(None,",
        kinds=_OF_LEADERS,
        world=_RECORDS,
    ),
    Mutant(
        "ack-with-too-few-in-sync",
        f"{_REPLICA}._advance",
        "insync is not None and self.may_commit",
        "insync is not None",
        kinds=_OF_LEADERS,
        world=_RECORDS,
    ),
    Mutant(
        "ack-by-a-leader-that-woke-up",
        f"{_REPLICA}._is_confirmed",
        "self._surely_leading() and",
        "True and",
        kinds=(FaultKind.PAUSE, FaultKind.ISOLATION, FaultKind.SPLIT),
        world={**_RECORDS, "leader_acks": 1, "leader_acks_min_isr": 1},
    ),
    Mutant(
        "lease-from-refused-connections",
        "sprawl.controller.lifecycle:BrokerLifecycle._heartbeat",
        'log.debug("the controller did not answer a heartbeat, retrying: %s", problem)',
        "self._confirm(self._clock.monotonic())",
        kinds=(FaultKind.REJECT,),
        world={**_REJECTED, "leader_acks": 1, "leader_acks_min_isr": 1},
    ),
    Mutant(
        "coordinator-answers-without-a-proof",
        "sprawl.coordinators.led_partitions:LedPartitions.proofs",
        "return proofs",
        "return []",
        kinds=(FaultKind.REJECT,),
        world=_REJECTED,
    ),
    Mutant(
        "end-of-the-log-without-a-proof",
        "sprawl.handlers.log_offsets:_refuse_unless_proven",
        "if refusal is not None:",
        "if False:",
        kinds=(FaultKind.REJECT,),
        world=_REJECTED,
    ),
    Mutant(
        "silent-follower-counts-as-a-proof",
        f"{_INSYNC}.is_followed_after",
        "state.followed_after <= time",
        "False",
        kinds=(FaultKind.REJECT,),
        world=_REJECTED,
    ),
    Mutant(
        "coordinator-replaced-during-its-lease",
        "sprawl.controller.handover:Handovers._ask",
        "await sleep(max(lease_ends - loop.time(), 0.0))",
        "pass",
        kinds=(FaultKind.COORDINATORS,),
        world=_HANDED_OVER,
    ),
    Mutant(
        "wrong-offset-for-a-duplicate",
        f"{_PARTITION}._repeated",
        "Appended(duplicate.base_offset,",
        "Appended(self.log.log_end_offset,",
        kinds=(FaultKind.RESET, FaultKind.KILL),
        world=_RECORDS,
    ),
    # -- delay topics
    Mutant(
        "delayed-record-skipped-because-it-is-overdue",
        "sprawl.delays.copy_plan:CopyPlan.learn",
        "elif record.offset >= progress.read:",
        "elif record.offset < 0:",
        world=_DELAYS,
    ),
    Mutant(
        "progress-of-delays-outside-of-the-transaction",
        f"{_COPIER}.commit",
        "await self._retrying(self._end)",
        "await self._retrying(self._end); await self._commit_progress(self.stored); await self._end()",
        kinds=_OF_COORDINATORS,
        world=_DELAYS,
        also=Mutant(
            "",
            f"{_COPIER}.store",
            "await self._retrying(partial(self._commit_progress, progress))",
            "self.stored = progress",
        ),
    ),
    Mutant(
        "copier-of-delays-not-fenced",
        f"{_COPIER}.__init__",
        "{source.id}-{partition}",
        "{source.id}-{partition}-{dependencies.quorum.node_id}",
        kinds=(FaultKind.PAUSE,),
        world=_DELAYS,
        also=Mutant("", f"{_COPIER}._progress", "require_stable=True", "require_stable=False", also=_SLOW_COPIER),
    ),
    # -- the high watermark
    Mutant(
        "high-watermark-from-own-log-end",
        f"{_REPLICA}._advance",
        "insync.committed(self.log.durable_offset)",
        "self.log.log_end_offset",
        kinds=_OF_LEADERS,
        world=_RECORDS,
    ),
    Mutant(
        "high-watermark-without-followers",
        f"{_INSYNC}.committed",
        "for member in members:",
        "for member in ():",
        kinds=_OF_LEADERS,
        world=_RECORDS,
    ),
    Mutant(
        "high-watermark-goes-back",
        f"{_REPLICA}._raise_high_watermark",
        "if committed <= self.high_watermark:",
        "if committed == self.high_watermark:",
        kinds=_OF_LEADERS,
        world=_RECORDS,
    ),
    Mutant(
        "isr-shrinks-without-the-controller",
        f"{_INSYNC}.committed",
        "(*members, *(self.pending or ()), *self.joining)",
        "self.pending or members",
        kinds=_OF_LEADERS,
        world=_RECORDS,
    ),
    # -- reading
    Mutant(
        "read-of-the-uncommitted",
        "sprawl.handlers.fetch:ConsumerFetch.look_at",
        "else replica.high_watermark",
        "else partition.log.log_end_offset",
        kinds=_OF_LEADERS,
        world=_RECORDS,
    ),
    Mutant(
        "new-leader-believes-all-is-committed",
        f"{_REPLICA}.lead",
        "self.high_watermark = max(self.high_watermark, self.log.local_start_offset)",
        "self.high_watermark = self.log.log_end_offset",
        kinds=(FaultKind.ELECT, FaultKind.SLOW_DISK, FaultKind.KILL),
        world=_FAR_REPLICAS,
    ),
    Mutant(
        "no-epoch-check-on-fetch",
        f"{_PARTITION}.check_epoch",
        "if current_leader_epoch < 0 or",
        "if True or",
        kinds=_OF_LEADERS,
        world=_RECORDS,
    ),
    # -- following
    Mutant(
        "deposed-leader-leads-on", f"{_REPLICA}.follow", "self.insync = None", "pass", kinds=_OF_LEADERS, world=_RECORDS
    ),
    Mutant(
        "no-epoch-check-on-what-was-fetched",
        f"{_FETCHER}._is_as_asked",
        "return False",
        "pass",
        kinds=_OF_LEADERS,
        world=_RECORDS,
    ),
    Mutant(
        "truncation-skipped",
        f"{_FETCHER}._cut",
        "await partition.replica.truncate_to(target)",
        "pass",
        kinds=_OF_LEADERS,
        world=_RECORDS,
    ),
    Mutant(
        "divergence-not-told",
        "sprawl.handlers.fetch:_diverged",
        "if epoch == place.last_fetched_epoch and end_offset >= place.fetch_offset:",
        "if True:",
        kinds=(FaultKind.ISOLATION, FaultKind.ELECT),
        world=_FAR_REPLICAS,
    ),
    Mutant(
        "follower-reports-what-is-not-durable",
        f"{_FETCHER}._look_at_changes",
        "if log_.durable_offset < end:",
        "if False:",
        kinds=(FaultKind.BLACKOUT, FaultKind.SLOW_DISK),
        world=_RECORDS,
    ),
    Mutant(
        "only-the-first-leader-epoch-is-noted",
        "sprawl.storage.epochs:LeaderEpochs.assign",
        "if epoch <= self.latest:",
        "if self._entries:",
        kinds=_OF_LEADERS,
        world=_RECORDS,
    ),
    Mutant(
        "records-expire-by-a-wrong-clock",
        "sprawl.runtime.clock:Clock.expiry_ms",
        "return 0 if self.in_doubt else self.wall_ms()",
        "return self.wall_ms()",
        kinds=(FaultKind.CLOCK,),
    ),
    # -- producers
    Mutant(
        "dedup-lost-at-leader-change",
        f"{_REPLICA}.lead",
        "self.epoch_start = self.log.log_end_offset",
        "self.epoch_start = self.log.log_end_offset; self.log.producers.clear()",
        kinds=(FaultKind.KILL,),
        world={**_FAR_REPLICAS, "pause": 0.01, "partitions": 4, "seconds": 10.0},
    ),
    Mutant(
        "no-dedup",
        "sprawl.storage.producers:ProducerStates.check",
        "if known is None:",
        "if True:",
    ),
    # -- in-sync sets and elections
    Mutant(
        "isr-joined-too-early",
        f"{_INSYNC}.wanted",
        "state.end_offset >= least",
        "state.end_offset >= 0",
        kinds=_OF_LEADERS,
        world=_RECORDS,
    ),
    Mutant(
        "isr-change-on-stale-knowledge",
        "sprawl.controller.isr_changes:_check_standing",
        "if request.partition_epoch < partition.partition_epoch:",
        "if False:",
    ),
    Mutant(
        "unclean-election",
        "sprawl.controller.leadership:_leader",
        "for candidates in (in_sync, eligible):",
        "for candidates in (in_sync, eligible, members):",
    ),
    Mutant(
        "wiped-disk-still-in-sync",
        "sprawl.controller.brokers:register",
        "leadership.disk_lost(image, request.id, rules_of)",
        "[]",
    ),
    Mutant("leader-epoch-not-raised", f"{_DELTA}.partition_change", "before.leader_epoch + led", "before.leader_epoch"),
    # -- the quorum
    Mutant("vote-not-kept", "sprawl.raft.replica:QuorumReplica._keep", "keep(self._state, state)", "pass"),
    Mutant(
        "two-votes-in-an-epoch",
        f"{_RAFT}.vote_requested",
        "voted = self.state.voted_id != NOBODY",
        "self.state = QuorumState(self.state.epoch, begun=self.state.begun); voted = False",
    ),
    Mutant(
        "vote-for-a-shorter-log",
        f"{_RAFT}.vote_requested",
        "up_to_date = (last_epoch, end_offset) >= (self._log.last_epoch, self._log.end_offset)",
        "up_to_date = True",
    ),
    Mutant(
        "committed-by-a-minority",
        "sprawl.raft.raft:QuorumFetching.held_by_majority",
        "held[voters.majority - 1]",
        "held[0]",
        kinds=(FaultKind.ISOLATION, FaultKind.SPLIT),
        world=_MANY_PROPOSALS,
    ),
    Mutant(
        "a-removed-voter-does-not-stand",
        f"{_RAFT}.tick",
        "case _ if not (self.is_voter or self._needed):",
        "case _ if not self.is_voter:",
    ),
    Mutant("elected-by-a-minority", f"{_RAFT}._count", "if granted >= voters.majority:", "if granted:"),
    Mutant(
        "metadata-fetched-before-it-is-durable",
        "sprawl.raft.following:Follower._append",
        "await self._while_mending(self._sync())",
        "pass",
        also=Mutant("", "sprawl.raft.following:Follower._request", "replica.log.durable_offset >= end_offset", "True"),
    ),
    # -- the disk
    Mutant(
        "no-sync",
        "sprawl.storage.syncing:LogSync._go_on",
        "active.file.sync()",
        "asyncio.sleep(0)",
        kinds=(FaultKind.BLACKOUT,),
        world=_RECORDS,
        also=Mutant("", "sprawl.storage.syncing:LogSync._sync_all", "await active.file.sync()", "pass"),
    ),
    Mutant(
        "durable-before-the-sync",
        "sprawl.storage.flusher:LogFlusher._settle",
        "self._direct_offset = self._tail.written_offset",
        "log.mark_durable(log.written_offset); log.events.advanced()",
        kinds=(FaultKind.BLACKOUT, FaultKind.SLOW_DISK),
        world=_RECORDS,
    ),
    Mutant(
        "failed-sync-believed",
        "sprawl.storage.syncing:LogSync._synced",
        "work.exception()) is not None:",
        "work.exception()) is not None and not isinstance(error, OSError):",
        kinds=(FaultKind.FAILING_SYNC,),
        world=_FAR_REPLICAS,
    ),
    Mutant(
        "failed-sync-not-written-again",
        "sprawl.storage.recovery:_Recovery._make_stable",
        "await segment.file.rewrite(begin)",
        "pass",
        kinds=(FaultKind.BLACKOUT, FaultKind.FAILING_SYNC),
        world=_RECORDS,
    ),
    Mutant(
        "epochs-that-wrote-nothing-stay",
        "sprawl.storage.epochs:LeaderEpochs.assign",
        "while self._entries and self._entries[-1][0] > epoch and self._entries[-1][1] >= start_offset:",
        "while False:",
        kinds=(FaultKind.SUCCESSION,),
        world=_FAR_REPLICAS,
    ),
    Mutant(
        "a-single-voter-will-do",
        "sprawl.controller.voter_changes:next_voters",
        "size = max(here, min(_FEWEST, wanted_size(len(registered), limit)))",
        "size = here",
    ),
    Mutant(
        "voters-stay-on-the-first-machine",
        "sprawl.controller.voter_changes:next_voters",
        "coming = choice.better_than(movable)",
        "pass",
        kinds=(FaultKind.RESET,),
        world=_LATE_MACHINES,
    ),
    Mutant(
        "crowded-replicas-stay",
        "sprawl.healing.healing:Healing._crowded",
        "if homes == self._spread_over:",
        "if True:",
        kinds=(FaultKind.MOVE,),
        world={**_LATE_MACHINES, "nodes": 6, "layout": MachineLayout((2, 2, 2))},
    ),
    Mutant(
        "what-was-cut-stays-in-memory",
        "sprawl.storage.log:Log.end_at",
        "self.tail.truncate(offset)",
        "pass",
        kinds=_OF_LEADERS,
        world=_RECORDS,
    ),
    Mutant(
        "a-follower-counts-for-one-record-more",
        f"{_REPLICA}.fetched_by",
        "broker_epoch, offset, self.log",
        "broker_epoch, offset + 1, self.log",
        kinds=_OF_LEADERS,
        world=_RECORDS,
    ),
    # -- groups
    Mutant(
        "offset-commit-before-replication",
        "sprawl.coordinators.journal:CoordinatorJournal._write_next",
        "await append.commit.wait()",
        "pass",
        also=Mutant(
            "", "sprawl.coordinators.journal:CoordinatorJournal._append_at_once", "if commit.settled and", "if True or"
        ),
    ),
    Mutant(
        "offsets-read-before-they-are-all-known",
        "sprawl.internal_topics.keyed_log:KeyedLog.established",
        "await source.until_established()",
        "pass",
    ),
    Mutant(
        "task-given-before-it-is-given-up",
        "sprawl.groups.streams.state:StreamsGroupState.may_run",
        "return not running and self.may_copy(task, member_id)",
        "return True",
        kinds=_OF_COORDINATORS,
        world=_TASKS,
    ),
    Mutant(
        "share-state-not-stored",
        "sprawl.share.led_share_partition:LedSharePartition._write",
        "await self._states.write(self.key, self._state_epoch, update)",
        "pass",
        kinds=_OF_COORDINATORS,
        world=_SHARES,
    ),
    Mutant(
        "records-shared-by-a-leader-with-a-successor",
        f"{_PROOF}.holds",
        "replica.has_led_until(self._arrived)",
        "True",
        kinds=(FaultKind.SPLIT,),
        world={**_SHARES, "eager": True, "partitions": 3, "queue": {}, "faults": (_LONG_SPLIT,)},
        also=Mutant("", f"{_REPLICA}.is_deserted", "self.insync is not None and", "False and"),
    ),
    # -- transactions
    Mutant(
        "late-marker-ends-a-later-transaction",
        "sprawl.transactions.markers:MarkerFence.check",
        "if 0 <= sender_epoch <",
        "if 0 > sender_epoch >",
        kinds=(FaultKind.CLOCK,),
        world={**_TRANSACTIONS, "late_markers": True},
    ),
    Mutant(
        "sequence-of-an-aborted-batch-is-a-duplicate",
        "sprawl.storage.producer_state:Producer.sent_before_abort",
        "return any(",
        "return False and any(",
        kinds=(FaultKind.CLOCK,),
        world={**_TRANSACTIONS, "late_markers": True},
    ),
    Mutant(
        "stable-offset-is-inclusive",
        "sprawl.storage.log:Log.last_stable_offset",
        "return max(unstable, self.log_start_offset)",
        "return max(unstable, self.log_start_offset) + 1",
        kinds=_OF_COORDINATORS,
        world=_TRANSACTIONS,
    ),
    Mutant(
        "stable-offset-before-the-marker-is-replicated",
        "sprawl.storage.transactions:UnstableTransactions._find_first",
        "if self._ended and (",
        "if False and (",
        kinds=_OF_COORDINATORS,
        world=_TRANSACTIONS,
    ),
    Mutant(
        "aborted-transactions-of-the-disk-for-records-of-the-tier",
        "sprawl.partitions.unified_log:UnifiedLog.read",
        "if read.size or read.next_offset == offset:",
        "if read.size or read.next_offset == offset:\n            self._add_aborted(read, offset)",
        kinds=_OF_COORDINATORS,
        world={**_TRANSACTIONS, "tiered": True},
    ),
    Mutant(
        "repeated-marker-refused",
        "sprawl.storage.producers:ProducerStates.check_marker",
        "stale = known.transaction_start >= 0 and producer_epoch != _LARGEST_EPOCH",
        "stale = True",
        kinds=(FaultKind.RESET,),
        world=_SLOW_MARKERS,
        also=Mutant("", "sprawl.transactions.markers:needs_no_marker", "in _ENDED", "is ErrorCode.NONE"),
    ),
    Mutant(
        "commit-after-a-timeout-refused-as-a-repetition",
        "sprawl.transactions.state_machine:_check_repeated",
        "if commit:",
        "if False:",
        kinds=_OF_COORDINATORS,
        world=_TRANSACTIONS,
    ),
    Mutant(
        "commit-after-a-timeout-acknowledged",
        "sprawl.transactions.state_machine:_check_repeated",
        "if current.status is _COMPLETED[commit]:",
        "if True:",
        kinds=_OF_COORDINATORS,
        world=_TRANSACTIONS,
    ),
    Mutant(
        "old-producer-id-after-its-last-epoch",
        "sprawl.transactions.shard:TransactionShard.end_transaction",
        "return metadata.next_identity",
        "return metadata.identity",
        kinds=_OF_COORDINATORS,
        world=_TRANSACTIONS,
    ),
    Mutant(
        "stale-verification-accepted",
        "sprawl.partitions.transaction_verification:Verifications.ended",
        "del self._by_producer[producer_id]",
        "pass",
        kinds=_OF_COORDINATORS,
        world=_TRANSACTIONS,
        also=_LATE_VERIFICATION,
    ),
    Mutant(
        "repeated-batch-blocks-its-transaction",
        "sprawl.partitions.transaction_verification:Verifications.check",
        "if known:",
        "if False:",
        kinds=_OF_COORDINATORS,
        world=_TRANSACTIONS,
    ),
    Mutant(
        "transactions-not-verified",
        "sprawl.partitions.transaction_verification:TransactionGuard.admit",
        "verification.verified = code is ErrorCode.NONE",
        "verification.verified = True",
        kinds=_OF_COORDINATORS,
        world=_TRANSACTIONS,
    ),
    Mutant(
        "offsets-of-open-transactions-trimmed",
        "sprawl.coordinators.journal:CoordinatorJournal._begin_snapshot",
        "min(open_since, self._log.end_offset(self.partition))",
        "self._log.end_offset(self.partition)",
        kinds=_OF_COORDINATORS,
        world=_OFTEN_COMPACTED,
    ),
    Mutant(
        "offset-stays-pending-after-its-marker",
        "sprawl.groups.offsets:TransactionalOffsets.end",
        "if not producers:",
        "if False:",
        kinds=_OF_COORDINATORS,
        world=_TRANSACTIONS,
    ),
    Mutant(
        "decided-transaction-forgotten-with-its-coordinator",
        "sprawl.transactions.shard:TransactionShard.loaded",
        "self._follow_up(transactional_id, self._machines[transactional_id].metadata)",
        "pass",
        kinds=_OF_COORDINATORS,
        world=_SLOW_MARKERS,
    ),
    # -- schemas
    Mutant(
        "schema-acknowledged-before-its-commit",
        "sprawl.registry.leader:SchemaLog.write",
        "await self._topic.put(_ONLY, pairs, self._topic.leader_epoch(_ONLY)).wait()",
        "self._topic.put(_ONLY, pairs, self._topic.leader_epoch(_ONLY))",
        kinds=_OF_LEADERS,
        world=_SCHEMAS,
    ),
    Mutant(
        "schema-id-chosen-without-the-last-records",
        "sprawl.registry.leader:SchemaLog.write",
        "self._next != self._topic.end_offset(_ONLY)",
        "False",
        kinds=_OF_LEADERS,
        world=_SCHEMAS,
    ),
    # -- diskless topics
    Mutant(
        "answer-before-the-object-is-stored",
        "sprawl.diskless.writer:JournalWriter._acknowledge",
        "if not await asyncio.shield(putting):",
        "if False:",
        kinds=_OF_JOURNALS,
        world=_DISKLESS,
    ),
    Mutant(
        "takeover-without-a-seal",
        "sprawl.diskless.partitions:DisklessPartitions._sealed",
        "seal(self._store, journal)",
        "__import__('sprawl.diskless.tails', fromlist=['x'])._probable_end(self._store, journal, 0, 0)",
        kinds=_OF_JOURNALS,
        world=_DISKLESS,
    ),
    Mutant(
        "seal-in-the-own-journal",
        "sprawl.diskless.partitions:DisklessPartitions._sealed",
        "seal(self._store, journal)",
        "seal(self._store, self.writer.journal)",
        kinds=_OF_JOURNALS,
        world=_DISKLESS,
    ),
    Mutant(
        "records-taken-before-the-tail-is-stored",
        "sprawl.diskless.tail_copy:TailCopy.finish",
        "await self._replica.until_durable()\n    if",
        "pass\n    if",
        kinds=_OF_JOURNALS,
        world=_DISKLESS,
    ),
    Mutant(
        "journal-object-deleted-before-its-segment-is-finished",
        "sprawl.tiers.journal_catalog:JournalCatalog.needs",
        "return tail.section == section and",
        "return False and",
        kinds=_OF_JOURNALS,
        world=_DISKLESS,
    ),
    Mutant(
        "producers-of-the-tail-forgotten",
        "sprawl.diskless.tail_copy:TailCopy.finish",
        "log = self._replica.log",
        "log = self._replica.log; log.producers.clear()",
        kinds=_OF_JOURNALS,
        world=_DISKLESS,
    ),
    Mutant(
        "tail-not-copied",
        "sprawl.diskless.partitions:DisklessPartitions._lead",
        "if standing.section:",
        "if False:",
        kinds=_OF_JOURNALS,
        world=_DISKLESS,
    ),
    Mutant(
        "answers-before-those-of-earlier-objects",
        "sprawl.diskless.writer:JournalWriter._store_object",
        "self.latency = clock.monotonic() - began",
        "[each.log.flusher.stored(part.end_offset) for part, each in zip(wanted.header.parts, wanted.sections)]",
        kinds=_OF_JOURNALS,
        world=_DISKLESS,
    ),
    Mutant(
        "object-put-again-under-the-next-number",
        "sprawl.diskless.writer:JournalWriter._put_soon",
        "self._store.put(key,",
        "self._store.put(key_of(self.journal, wanted.header.number + len(puts)),",
        kinds=_OF_JOURNALS,
        world=_DISKLESS,
    ),
    Mutant(
        "any-object-taken-for-the-own",
        "sprawl.diskless.writer:JournalWriter._store_object",
        "own = await self._is_own(key, wanted)",
        "own = True",
        kinds=_OF_JOURNALS,
        world=_DISKLESS,
    ),
    Mutant(
        "own-object-taken-for-a-seal",
        "sprawl.diskless.writer:JournalWriter._store_object",
        "own = await self._is_own(key, wanted)",
        "own = False",
        kinds=_OF_JOURNALS,
        world=_DISKLESS,
    ),
    Mutant(
        "takeover-by-an-outdated-catalog",
        "sprawl.tiers.journal_catalog:JournalCatalog.claim",
        "await self._write(key, leader_epoch, RecordKind.CLAIM)",
        "pass",
        kinds=_OF_JOURNALS,
        world=_DISKLESS,
        also=Mutant(
            "", "sprawl.tiers.catalog:Catalog._journal", "if record.replaces != self.tail.section:", "if False:"
        ),
    ),
    Mutant(
        "clients-served-before-the-section-is-named",
        "sprawl.diskless.partitions:DisklessPartitions._lead",
        "await self._catalog.name_section(key, epoch, section.name, standing.section)",
        "asyncio.get_running_loop().call_later(3, self._background.run, "
        "self._catalog.name_section(key, epoch, section.name, standing.section), 'name')",
        kinds=_OF_JOURNALS,
        world=_DISKLESS,
    ),
    Mutant(
        "start-not-read-after-a-seal",
        "sprawl.diskless.tails:seal",
        "if await first_number(store, journal) <= number:",
        "if True:",
        kinds=(FaultKind.MOVES,),
        world=_DISKLESS,
        also=_SLOW_SEALERS,
    ),
    Mutant(
        "journal-objects-deleted-before-start-is-raised",
        "sprawl.diskless.writer:JournalWriter.trim",
        "await raise_start(self._store, self.journal, gone[-1].end)",
        "pass",
        kinds=_OF_JOURNALS,
        world=_DISKLESS,
        also=_SHORT_JOURNALS,
    ),
    Mutant(
        "seal-deleted-with-its-journal",
        "sprawl.diskless.tails:_sweep_journal",
        "rest = [key for key in rest if key != key_of(journal, end)]",
        "pass",
        kinds=(FaultKind.PAUSE,),
        world=_DISKLESS,
        also=_OFTEN_SWEPT,
    ),
    Mutant(
        "deleted-records-come-back",
        "sprawl.diskless.tail_copy:TailCopy.finish",
        "if self._standing.log_start > log.log_start_offset:",
        "if False:",
        kinds=_OF_MOVES,
        world={**_DISKLESS, "deleting": True},
    ),
    Mutant(
        "restore-without-segments-that-are-newer-than-the-backup",
        "sprawl.tiers.restorable:read_restorable",
        "find_later_segments(store, backup, segments)",
        "find_later_segments(store, backup, {})",
        kinds=(FaultKind.KILL, FaultKind.ELECT, FaultKind.RESTORE),
        world=_DISKLESS,
    ),
    Mutant(
        "undeleted-replica-begins-empty",
        "sprawl.storage.manager:LogManager.open",
        "if partition in self._kept.get(topic_id, ()):",
        "if False:",
        kinds=(FaultKind.KILL,),
        world={**_TRANSACTIONS, "transactional": 0, "undone": 1, "diskless": False},
    ),
    Mutant(
        "deleted-topic-loses-its-markers",
        "sprawl.transactions.markers:MarkerSender._route",
        "kept.append(partition)",
        "deleted.append(partition)",
        kinds=(FaultKind.KILL,),
        world={**_TRANSACTIONS, "transactional": 0, "undone": 1},
    ),
    Mutant(
        "disk-is-slow-without-a-comparison",
        f"{_COMPARISON}._is_far_slower",
        "return 2 * faster_machines > len(nodes)",
        "return True",
        world=_SHARED_SLOWNESS,
    ),
    Mutant(
        "slow-node-returns-without-probation",
        f"{_COMPARISON}.compare",
        "since + self._probation(node)",
        "since",
        world=_SLOW_CONTROLLER,
    ),
    Mutant(
        "slow-node-never-returns",
        f"{_COMPARISON}.compare",
        "(self._aside - recovered)",
        "self._aside",
        world=_SLOW_CONTROLLER,
    ),
    Mutant(
        "slow-node-leaves-below-min-isr",
        "sprawl.controller.slow_disks:without_slow",
        "(*well, *needed)",
        "tuple(well)",
        world=_SLOW_CONTROLLER,
    ),
    Mutant(
        "slow-follower-joins-at-once",
        "sprawl.partitions.isr_keeper:IsrKeeper._eligible",
        "broker in self._slow and",
        "False and",
        world=_SLOW_CONTROLLER,
    ),
    Mutant(
        "slow-controller-stays",
        "sprawl.node.disks_feature:DisksFeature._watch",
        "await self._resign_as_controller()",
        "pass",
        world=_SLOW_CONTROLLER,
    ),
    Mutant(
        "next-coordinator-forgets-owed-markers",
        "sprawl.transactions.owed_markers:OwedMarkers.replay",
        "if decision is None:",
        "if True:",
        kinds=(FaultKind.KILL,),
        world={**_TRANSACTIONS, "transactional": 0, "undone": 1},
    ),
)
