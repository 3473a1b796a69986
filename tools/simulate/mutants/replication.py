"""Bugs of acknowledgements, high watermarks, followers and elections."""

from __future__ import annotations

from typing import Final

from tools.simulate.faults import FaultKind, SimulatedFault
from tools.simulate.mutants.worlds import FAR_REPLICAS, OF_LEADERS, RECORDS, REPLICA
from tools.simulate.planting import Mutant

_PARTITION: Final = "sprawl.partitions.partition:Partition"
_WAITING: Final = "sprawl.partitions.waiting:WaitingRoom"
_INSYNC: Final = "sprawl.partitions.insync:InSync"
_FETCHER: Final = "sprawl.partitions.fetcher:ReplicaFetcher"
_DELTA: Final = "sprawl.metadata.delta:_Delta"
_QUESTIONED: Final = {**RECORDS, "workloads": ("records", "stale-answers"), "eager": False}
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
_BUSY_REPLICAS: Final = Mutant(
    "",
    f"{_FETCHER}._take",
    "if not _only_appends(partition, data) or",
    "if (data.records and await sleep(0.3)) or not _only_appends(partition, data) or",
)
"""Fetched records wait, as they do for the lock of a busy replica. So the replica's role can change meanwhile."""

MUTANTS: Final = (
    Mutant(
        "ack-before-replication",
        f"{REPLICA}.settle_when_safe",
        "elif all_replicas:",
        "elif False:",
        kinds=OF_LEADERS,
        world=RECORDS,
    ),
    Mutant(
        "ack-of-a-duplicate-before-its-replication",
        f"{_PARTITION}._repeated",
        "all_replicas=all_replicas)",
        "all_replicas=False)",
        kinds=(FaultKind.ISOLATION, FaultKind.SPLIT, FaultKind.RESET),
        world=RECORDS,
    ),
    Mutant(
        "ack-when-deposed",
        f"{_WAITING}.refuse",
        "commit.settle(reason,",
        "commit.settle(None,",
        kinds=OF_LEADERS,
        world=RECORDS,
    ),
    Mutant(
        "ack-with-too-few-in-sync",
        f"{REPLICA}._advance",
        "insync is not None and self.may_commit",
        "insync is not None",
        kinds=OF_LEADERS,
        world=RECORDS,
    ),
    Mutant(
        "ack-by-a-leader-that-woke-up",
        f"{REPLICA}._is_confirmed",
        "self._surely_leading() and",
        "True and",
        kinds=(FaultKind.PAUSE, FaultKind.ISOLATION, FaultKind.SPLIT),
        world={**RECORDS, "workloads": ("records", "leader-acks")},
    ),
    Mutant(
        "lease-from-refused-connections",
        "sprawl.controller.lifecycle:BrokerLifecycle._heartbeat",
        'log.debug("the controller did not answer a heartbeat, retrying: %s", problem)',
        "self._confirm(self._clock.monotonic())",
        kinds=(FaultKind.REJECT,),
        world={**_REJECTED, "workloads": ("records", "leader-acks")},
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
        world=RECORDS,
    ),
    Mutant(
        "high-watermark-from-own-log-end",
        f"{REPLICA}._advance",
        "insync.committed(self.log.durable_offset)",
        "self.log.log_end_offset",
        kinds=OF_LEADERS,
        world=RECORDS,
    ),
    Mutant(
        "high-watermark-without-followers",
        f"{_INSYNC}.committed",
        "for member in members:",
        "for member in ():",
        kinds=OF_LEADERS,
        world=RECORDS,
    ),
    Mutant(
        "high-watermark-goes-back",
        f"{REPLICA}._raise_high_watermark",
        "if committed <= self.high_watermark:",
        "if committed == self.high_watermark:",
        kinds=OF_LEADERS,
        world=RECORDS,
    ),
    Mutant(
        "isr-shrinks-without-the-controller",
        f"{_INSYNC}.committed",
        "(*members, *(self.pending or ()), *self.joining)",
        "self.pending or members",
        kinds=OF_LEADERS,
        world=RECORDS,
    ),
    Mutant(
        "read-of-the-uncommitted",
        "sprawl.handlers.fetch:ConsumerFetch.look_at",
        "else replica.high_watermark",
        "else partition.log.log_end_offset",
        kinds=OF_LEADERS,
        world=RECORDS,
    ),
    Mutant(
        "new-leader-believes-all-is-committed",
        f"{REPLICA}.lead",
        "self.high_watermark = max(self.high_watermark, self.log.local_start_offset)",
        "self.high_watermark = self.log.log_end_offset",
        kinds=(FaultKind.ELECT, FaultKind.SLOW_DISK, FaultKind.KILL),
        world=FAR_REPLICAS,
    ),
    Mutant(
        "no-epoch-check-on-fetch",
        f"{_PARTITION}.check_epoch",
        "if current_leader_epoch < 0 or",
        "if True or",
        kinds=OF_LEADERS,
        world=RECORDS,
    ),
    Mutant(
        "deposed-leader-leads-on", f"{REPLICA}.follow", "self.insync = None", "pass", kinds=OF_LEADERS, world=RECORDS
    ),
    Mutant(
        "no-epoch-check-on-what-was-fetched",
        f"{_FETCHER}._is_as_asked",
        "return False",
        "pass",
        kinds=(FaultKind.KILL, FaultKind.ELECT, FaultKind.MOVE),
        world={**RECORDS, "partitions": 4},
        beside=_BUSY_REPLICAS,
    ),
    Mutant(
        "truncation-skipped",
        f"{_FETCHER}._cut",
        "await partition.replica.truncate_to(target)",
        "pass",
        kinds=OF_LEADERS,
        world=RECORDS,
    ),
    Mutant(
        "divergence-not-told",
        "sprawl.handlers.fetch:_diverged",
        "if epoch == place.last_fetched_epoch and end_offset >= place.fetch_offset:",
        "if True:",
        kinds=(FaultKind.ISOLATION, FaultKind.ELECT),
        world=FAR_REPLICAS,
    ),
    Mutant(
        "follower-reports-what-is-not-durable",
        f"{_FETCHER}._look_at_changes",
        "if log_.durable_offset < end:",
        "if False:",
        kinds=(FaultKind.BLACKOUT, FaultKind.SLOW_DISK),
        world=RECORDS,
    ),
    Mutant(
        "only-the-first-leader-epoch-is-noted",
        "sprawl.storage.epochs:LeaderEpochs.assign",
        "if epoch <= self.latest:",
        "if self._entries:",
        kinds=OF_LEADERS,
        world=RECORDS,
    ),
    Mutant(
        "isr-joined-too-early",
        f"{_INSYNC}.wanted",
        "state.end_offset >= least",
        "state.end_offset >= 0",
        kinds=OF_LEADERS,
        world=RECORDS,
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
    Mutant(
        "a-follower-counts-for-one-record-more",
        f"{REPLICA}.fetched_by",
        "broker_epoch, offset, self.log",
        "broker_epoch, offset + 1, self.log",
        kinds=OF_LEADERS,
        world=RECORDS,
    ),
)
