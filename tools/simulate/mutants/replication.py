"""Bugs of acknowledgements, high watermarks, followers and elections."""

from __future__ import annotations

from typing import Final

from tools.simulate.faults import FaultKind
from tools.simulate.low_limits import LowLimits
from tools.simulate.mutants.worlds import (
    FAILOVERS,
    ONE_BY_ONE,
    QUICK_SETTINGS,
    RECORDS,
    REPLICA,
    SUCCESSIONS,
)
from tools.simulate.planting import Mutant

_PARTITION: Final = "sprawl.broker.partitions.partition:Partition"
_WAITING: Final = "sprawl.broker.partitions.waiting:PartitionWaiters"
_INSYNC: Final = "sprawl.broker.partitions.insync:InSync"
_FETCHER: Final = "sprawl.broker.partitions.fetcher:ReplicaFetcher"
_DELTA: Final = "sprawl.cluster.metadata.delta:ImageDelta"
_ALL_NEEDED: Final = {**FAILOVERS, "settings": {**QUICK_SETTINGS, "min.insync.replicas": "3"}}
"""A replica of an internal topic stays eligible when it leaves the in-sync replicas."""
_QUESTIONED: Final = {
    **RECORDS,
    "workloads": ("records", "stale-answers"),
    "eager": False,
    "limits": LowLimits(last_epoch=32_766, snapshot_bytes=20_000),
    "late_isr_changes": False,
}
_REJECTED: Final = {**_QUESTIONED, **ONE_BY_ONE, "partitions": 3, "pause": 0.2, "rhythm": (1, 4.5)}
"""Replaces one leader after another, while clients can still reach it."""
_LONG_REJECTED: Final = {**FAILOVERS, "workloads": ("records", "leader-acks"), "rhythm": (2, 8)}
"""Longer than the grace period in which the checks allow responses from a deposed leader."""
_SHORT_LAG: Final = {
    "broker.heartbeat.interval.ms": "10000",
    "broker.session.timeout.ms": "50000",
    "replica.lag.time.max.ms": "500",
    "replica.fetch.wait.max.ms": "100",
}
"""Followers leave the in-sync replicas long before they are fenced."""
_HANDED_OVER: Final = {
    **_QUESTIONED,
    "settings": _SHORT_LAG,
    "pause": 0.5,
    "rhythm": (2, 7),
    "seconds": 60,
}
"""Former coordinators leave the in-sync replicas before their leases end."""
_BUSY_REPLICAS: Final = Mutant(
    "",
    f"{_FETCHER}._apply_response",
    "if not _only_appends(partition, data) or",
    "if (data.records and await sleep(1)) or not _only_appends(partition, data) or",
)
"""Fetched records wait, as they do for the lock of a busy replica. So the replica's role can change meanwhile."""

MUTANTS: Final = (
    Mutant(
        "ack-before-replication",
        f"{REPLICA}.settle_when_safe",
        "elif all_replicas:",
        "elif False:",
        kinds=(FaultKind.SPLIT,),
        world=FAILOVERS,
    ),
    Mutant(
        "ack-of-a-duplicate-before-its-replication",
        f"{_PARTITION}._acknowledge_duplicate",
        "all_replicas=all_replicas)",
        "all_replicas=False)",
        kinds=(FaultKind.SPLIT,),
        world=FAILOVERS,
    ),
    Mutant(
        "ack-when-deposed",
        f"{_WAITING}.reject",
        "commit.settle(reason,",
        "commit.settle(None,",
        kinds=(FaultKind.REJECT,),
        world={**FAILOVERS, "rhythm": (0.5, 3)},
    ),
    Mutant(
        "ack-with-too-few-in-sync",
        f"{REPLICA}._advance",
        "insync is not None and self.may_commit",
        "insync is not None",
        kinds=(FaultKind.SPLIT,),
        world=_ALL_NEEDED,
    ),
    Mutant(
        "ack-by-a-leader-that-woke-up",
        f"{REPLICA}._is_confirmed",
        "self._holds_lease() and",
        "True and",
        kinds=(FaultKind.REJECT,),
        world=_LONG_REJECTED,
    ),
    Mutant(
        "lease-from-refused-connections",
        "sprawl.cluster.controller.lifecycle:BrokerLifecycle._heartbeat",
        'log.debug("the controller did not respond to a heartbeat, retrying: %s", problem)',
        "self._renew_lease(self._clock.monotonic())",
        kinds=(FaultKind.REJECT,),
        world=_LONG_REJECTED,
    ),
    Mutant(
        "coordinator-answers-without-a-proof",
        "sprawl.broker.coordinators.led_partitions:LedPartitions.proofs",
        "return proofs",
        "return []",
        kinds=(FaultKind.REJECT,),
        world=_REJECTED,
    ),
    Mutant(
        "end-of-the-log-without-a-proof",
        "sprawl.broker.handlers.log_offsets:_reject_unless_proven",
        "if refusal is not None:",
        "if False:",
        kinds=(FaultKind.REJECT,),
        world=_REJECTED,
    ),
    Mutant(
        "silent-follower-counts-as-a-proof",
        f"{_INSYNC}.is_confirmed_after",
        "state.followed_after <= time",
        "False",
        kinds=(FaultKind.REJECT,),
        world=_REJECTED,
    ),
    Mutant(
        "coordinator-replaced-during-its-lease",
        "sprawl.cluster.controller.handover:Handovers._request_handover",
        "self._heartbeats.times",
        "type(self._heartbeats.times)(interval=0.0, session=0.0)",
        kinds=(FaultKind.COORDINATORS,),
        world=_HANDED_OVER,
    ),
    Mutant(
        "wrong-offset-for-a-duplicate",
        f"{_PARTITION}._acknowledge_duplicate",
        "Appended(duplicate.base_offset,",
        "Appended(self.log.log_end_offset,",
        kinds=(FaultKind.SPLIT,),
        world=FAILOVERS,
    ),
    Mutant(
        "high-watermark-from-own-log-end",
        f"{REPLICA}._advance",
        "insync.committed(self.log.durable_offset)",
        "self.log.log_end_offset",
        kinds=(FaultKind.SPLIT,),
        world=FAILOVERS,
    ),
    Mutant(
        "high-watermark-without-followers",
        f"{_INSYNC}.committed",
        "for member in members:",
        "for member in ():",
        kinds=(FaultKind.SPLIT,),
        world=FAILOVERS,
    ),
    Mutant(
        "high-watermark-goes-back",
        f"{REPLICA}._raise_high_watermark",
        "if committed <= self.high_watermark:",
        "if committed == self.high_watermark:",
        kinds=(FaultKind.SPLIT,),
        world=FAILOVERS,
    ),
    Mutant(
        "isr-shrinks-without-the-controller",
        f"{_INSYNC}.committed",
        "(*members, *(self.pending or ()), *self.joining)",
        "self.pending or members",
        kinds=(FaultKind.SPLIT,),
        world=FAILOVERS,
    ),
    Mutant(
        "read-of-the-uncommitted",
        "sprawl.broker.handlers.fetch:ConsumerFetch.examine",
        "else replica.high_watermark",
        "else partition.log.log_end_offset",
        kinds=(FaultKind.SPLIT,),
        world=FAILOVERS,
    ),
    Mutant(
        "new-leader-believes-all-is-committed",
        f"{REPLICA}.lead",
        "self.high_watermark = max(self.high_watermark, self.log.local_start_offset)",
        "self.high_watermark = self.log.log_end_offset",
        kinds=(FaultKind.SUCCESSION,),
        world=SUCCESSIONS,
    ),
    Mutant(
        "no-epoch-check-on-fetch",
        f"{_PARTITION}.check_epoch",
        "if current_leader_epoch < 0 or",
        "if True or",
        kinds=(FaultKind.SPLIT,),
        world=FAILOVERS,
    ),
    Mutant(
        "deposed-leader-leads-on",
        f"{REPLICA}.follow",
        "self.insync = None",
        "pass",
        kinds=(FaultKind.SPLIT,),
        world=FAILOVERS,
    ),
    Mutant(
        "no-epoch-check-on-what-was-fetched",
        f"{_FETCHER}._matches_request",
        "return False",
        "pass",
        kinds=(FaultKind.KILL,),
        world=FAILOVERS,
        beside=_BUSY_REPLICAS,
    ),
    Mutant(
        "truncation-skipped",
        f"{_FETCHER}._truncate",
        "await partition.replica.truncate_to(target)",
        "pass",
        kinds=(FaultKind.SPLIT,),
        world=FAILOVERS,
    ),
    Mutant(
        "divergence-not-told",
        "sprawl.broker.handlers.fetch:_diverged",
        "if epoch == position.last_fetched_epoch and end_offset >= position.fetch_offset:",
        "if True:",
        kinds=(FaultKind.SPLIT,),
        world=FAILOVERS,
    ),
    Mutant(
        "follower-reports-what-is-not-durable",
        f"{_FETCHER}._check_changes",
        "if log_.durable_offset < end:",
        "if False:",
        kinds=(FaultKind.BLACKOUT, FaultKind.SLOW_DISK),
        world=RECORDS,
    ),
    Mutant(
        "only-the-first-leader-epoch-is-noted",
        "sprawl.storage.files.epochs:LeaderEpochs.assign",
        "if epoch <= self.latest:",
        "if self._entries:",
        kinds=(FaultKind.SPLIT,),
        world=FAILOVERS,
    ),
    Mutant(
        "isr-joined-too-early",
        f"{_INSYNC}.proposed_isr",
        "state.end_offset >= minimum",
        "state.end_offset >= 0",
        kinds=(FaultKind.SPLIT,),
        world=FAILOVERS,
    ),
    Mutant(
        "isr-change-on-stale-knowledge",
        "sprawl.cluster.controller.isr_changes:_check_leader_and_epochs",
        "if request.partition_epoch < partition.partition_epoch:",
        "if False:",
        kinds=(FaultKind.LINK,),
        world={**FAILOVERS, "rhythm": (0.5, 2), "late_isr_changes": True, "settings": _SHORT_LAG},
    ),
    Mutant(
        "unclean-election",
        "sprawl.cluster.controller.leadership:_choose_leader",
        "for candidates in (in_sync, eligible):",
        "for candidates in (in_sync, eligible, members):",
        kinds=(FaultKind.DOMINO,),
        world={**FAILOVERS, "nodes": 5, "rhythm": (4, 10)},
    ),
    Mutant(
        "wiped-disk-still-in-sync",
        "sprawl.cluster.controller.brokers:register",
        "leadership.handle_disk_replaced(image, request.id, rules_of)",
        "[]",
        kinds=(FaultKind.WIPE,),
        world=_ALL_NEEDED,
    ),
    Mutant(
        "leader-epoch-not-raised",
        f"{_DELTA}.partition_change",
        "before.leader_epoch + sets_leader",
        "before.leader_epoch",
        kinds=(FaultKind.SPLIT,),
        world=FAILOVERS,
    ),
    Mutant(
        "a-follower-counts-for-one-record-more",
        f"{REPLICA}.fetched_by",
        "broker_epoch, offset, self.log",
        "broker_epoch, offset + 1, self.log",
        kinds=(FaultKind.SPLIT,),
        world=FAILOVERS,
    ),
)
