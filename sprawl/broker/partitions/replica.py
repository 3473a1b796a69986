"""One replica of a partition: its role and its high watermark.

- A replica leads or follows according to the metadata image. Only `lead` and `follow` change the role, each for one
  leader epoch.
- The high watermark is the lowest durable offset among the in-sync replicas (`insync.py`), and never decreases within a
  leader epoch. Consumers and acks=all producers depend only on it. It does not advance while the ISR is smaller than
  min.insync.replicas (KIP-966), and after a restart it starts at the value that the log has stored.
- An acks=1 producer gets its response only while the broker holds the leader lease. After a pause, the response waits
  until the controller has confirmed the leader, or until the records are committed, because every later leader then has
  them.
- Other responses from the leader's state need a proof of leadership (`leader_proof.py`). A leader that cannot get one
  for a long time is *in doubt*, and rejects clients so that they look for its successor.
- The log defines what "durable" means for its replica (`sprawl.durability`).
- Nothing polls. The log wakes producers and fetches through `log_advanced`.

`partition.py` owns a replica, and serves clients from its log.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from sprawl.base.config.topics import Durability
from sprawl.base.runtime import Clock
from sprawl.broker.partitions.insync import DISK_FULL_EPOCH, FollowerState, InSync, LatestFetch
from sprawl.broker.partitions.unified_log import ResumePoint
from sprawl.broker.partitions.waiting import Commit, PartitionWaiters
from sprawl.broker.partitions.watchers import Watchers
from sprawl.cluster.controller.elections import HANDED_OVER_SECONDS
from sprawl.cluster.controller.leadership import MIN_ISR_AFTER_DEMOTION
from sprawl.cluster.metadata.image import PartitionImage
from sprawl.cluster.metadata.mirrors import reject_producer
from sprawl.storage.log.log import Log
from sprawl.storage.log.log_core import LogOwner
from sprawl_protocol.errors import ApiError, ErrorCode

NO_LEADER: Final = -1


@dataclass(frozen=True, slots=True)
class ReplicaEvents:
    """The callbacks from a broker's replicas to its services."""

    unconfirmed: Callable[[Replica], None] = lambda _: None
    """Called when requests are waiting for the leader lease. `Replica.leadership_confirmed` completes them."""
    isr_due: Callable[[Replica], None] = lambda _: None
    """Called when the ISR may have to change."""
    damaged: Callable[[], None] = lambda: None
    """Called when a log is found damaged, or a follower finds that its leader lacks committed records."""
    log_changed: Callable[[Replica], None] = lambda _: None
    """Called after a log change that leaders and followers report to each other (`LogOwner.log_changed`)."""
    handover_due: Callable[[Replica], None] = lambda _: None
    """Called to drain a leader that is being reassigned away, before the ISR change that may complete the move."""


class Replica(LogOwner):
    """A replica, which neither leads nor follows until the `PartitionManager` assigns it a role."""

    def __init__(
        self,
        log: Log,
        *,
        node_id: int,
        clock: Clock,
        holds_lease: Callable[[], bool],
        events: ReplicaEvents | None = None,
    ) -> None:
        """Takes ownership of a log.

        `holds_lease` returns True while the broker holds its lease, so that no other broker can lead yet.
        """
        self.log = log
        self.waiting = PartitionWaiters(log.round)
        self.watchers = Watchers()

        self.high_watermark = max(log.local_start_offset, log.high_watermark)
        """The offset below which records are committed. Only this object changes it."""
        self.leader = NO_LEADER
        self.leader_epoch = -1
        self.epoch_start = 0
        """The log end offset when this leader's epoch began, or when it was last put in doubt."""
        self.in_doubt = False
        """True on a leader that has lost contact with the controller and its ISR, and may have been replaced."""

        self.insync: InSync | None = None
        """The leader's view of its followers; None on a follower."""
        self.accepting: InSync | None = None
        """The same object as `insync` while producers may write.

        None on a mirror, in doubt, or if `holds_producers`.
        """
        self.may_commit = False
        """True on a leader with enough in-sync replicas."""
        self.holds_producers = False
        """True while a cluster link pauses writes, because they are moving to another cluster (`features/links`)."""

        self.in_isr = False
        """True if the last image has this replica in the ISR."""
        self.has_caught_up = False
        """True on a follower outside the ISR whose latest fetch has reached the leader's high watermark."""
        self.lost = False
        """True if the controller has recorded this replica's data loss. Nothing relies on it, so it may be repaired."""
        self.offline = False
        """True if the controller has recorded that this log cannot be opened."""
        self.is_sole_replica = True
        """True if there is no other replica."""
        self.is_awaited = False
        """True if the partition is offline until this replica is repaired (`PartitionImage.awaits`)."""
        self.unclean_epoch = -1
        """The latest leader epoch whose leader was allowed to lack committed records."""
        self.disputed: tuple[int, int] | None = None
        """Start and exclusive end of the committed records that this follower keeps, although its leader lacks them."""
        self.awaits_loss_check = False
        """True on a follower that may have missed an accepted loss, or an expired tombstone or marker.

        It does not fetch until its leader has told it."""
        self._is_removing = False
        """True if the current reassignment removes this replica."""
        self._adding: tuple[int, ...] = ()
        """Replicas that the current reassignment adds."""
        self._removing: tuple[int, ...] = ()

        self.hold: asyncio.Event | None = None
        """An event that is set when a handover stops holding new batches, or None if none are being held."""
        self._hold_timer: asyncio.TimerHandle | None = None
        self._lease_suspended_until = 0.0
        """Time until which a handover may replace this leader, so that acks=1 also waits for the ISR."""
        self._drain_offset: int | None = None
        """Log end offset at the start of the latest handover, if a reassignment was removing this replica then."""

        self.lock = asyncio.Lock()
        """The lock for truncating or replacing the log, and for changing the role."""
        self._node_id = node_id
        self._clock = clock
        self._holds_lease = holds_lease
        self._events = events or ReplicaEvents()
        self._closed: ApiError | None = None
        self._announced_end = log.servable_offset
        """The log's `servable_offset` when follower fetches were last notified."""
        log.transactions_replicated(self.high_watermark)
        log.owner = self

    def __str__(self) -> str:
        return str(self.log)

    # -- roles ------------------------------------------------------------------------------------------------

    def leads_in(self, leader_epoch: int) -> bool:
        return self.insync is not None and self.leader_epoch == leader_epoch

    def lead(self, image: PartitionImage) -> None:
        """Becomes the leader in `image.leader_epoch`, or continues leading with new replicas or a new ISR."""
        self._observe(image)
        now = self._clock.monotonic()
        self.in_isr = True

        insync = self.insync
        if insync is not None and image.leader_epoch == self.leader_epoch:
            insync.assign(image.replicas, now)
            insync.lost((*image.lost, *image.offline))
            insync.settle(image.isr, image.partition_epoch)
            insync.eligible = image.eligible_leader_replicas

            self._update_append_checks()
            self._advance()
            self.watchers.changed()
            if not insync.is_complete:
                self._events.isr_due(self)
        else:
            assert image.leader_epoch > self.leader_epoch, "leader epochs only grow"
            if not self.leads_in(image.leader_epoch - 1):  # otherwise no other broker has led, so commits keep waiting
                self.waiting.reject(_leader_changed_error(self, image.leader_epoch))

            self.insync = InSync(self._node_id, image.replicas, image.isr, image.partition_epoch, now)
            self.insync.eligible = image.eligible_leader_replicas
            self.in_doubt = False
            self._update_append_checks()
            self.leader = self._node_id
            self.leader_epoch = image.leader_epoch
            self._lease_suspended_until = 0.0
            self.end_hold()

            self.epoch_start = self.log.log_end_offset
            self.log.epochs.assign(image.leader_epoch, self.epoch_start)
            self.high_watermark = max(self.high_watermark, self.log.local_start_offset)
            self.log.transactions_replicated(self.high_watermark)

            self._advance()
            self.watchers.changed()

    def hold_producers(self, hold: bool) -> None:
        """Pauses or resumes the leader's acceptance of produced records."""
        self.holds_producers = hold
        self._update_append_checks()

    def _update_append_checks(self) -> None:
        """Precomputes the checks that are the same for every batch, after each change of role, ISR or settings."""
        rejects = self.in_doubt or self.holds_producers or bool(self.log.config.sprawl_link)
        self.accepting = None if rejects else self.insync
        self.may_commit = self.has_enough_in_sync()

    def follow(self, image: PartitionImage) -> None:
        """Follows another leader, or waits while there is none."""
        self._observe(image)
        self.in_isr = self._node_id in image.isr
        self.has_caught_up = self.has_caught_up and not self.in_isr
        if (image.leader, image.leader_epoch) == (self.leader, self.leader_epoch) and self.insync is None:
            self.watchers.changed()
            return

        self.insync = None
        self.in_doubt = False
        self._update_append_checks()
        self.leader = image.leader
        self.leader_epoch = image.leader_epoch
        self.end_hold()
        self.waiting.reject(_leader_changed_error(self, image.leader_epoch))
        self.watchers.changed()
        may_miss_expiry = not self.in_isr and (self.log.config.compacts or self._node_id in self._adding)
        is_replicated = self.leader != NO_LEADER and self.log.config.durability is not Durability.STORE
        self.awaits_loss_check = is_replicated and (may_miss_expiry or self.may_miss_accepted_loss())
        if self.awaits_loss_check:
            self._events.damaged()

    def may_miss_accepted_loss(self) -> bool:
        return max(self.log.last_epoch, self.log.bounds.current.checked_epoch) < self.unclean_epoch

    def _observe(self, image: PartitionImage) -> None:
        self.lost = self._node_id in image.lost
        self.offline = self._node_id in image.offline
        self.is_sole_replica = image.replicas == (self._node_id,)
        self.is_awaited = image.awaits(self._node_id)
        self.unclean_epoch = max(self.unclean_epoch, image.unclean_epoch)
        if image.leader_epoch != self.leader_epoch:
            self.disputed = None
            self.awaits_loss_check = False
        self._is_removing = self._node_id in image.removing_replicas
        self._adding = image.adding_replicas
        self._removing = image.removing_replicas

    def close(self, reason: ApiError) -> None:
        """Rejects pending and future requests with `reason`, because this broker no longer hosts the replica."""
        self._closed = reason
        self.insync = None
        self._update_append_checks()
        self.log.owner = LogOwner()
        self.end_hold()
        self.waiting.reject(reason)
        self.waiting.recheck()
        self.watchers.changed()

    # -- request checks -----------------------------------------------------------------------------------------

    def reject_if_closed(self) -> None:
        """Raises the `ApiError` with which the replica was closed."""
        if self._closed is not None:
            raise ApiError(self._closed.code, self._closed.message)

    def accepts_records(self, *, all_replicas: bool) -> bool:
        """Returns True if producers may write here. With `all_replicas`, the leader must also be able to commit."""
        return self.accepting is not None and (self.may_commit or not all_replicas)

    def reject_unless_leading(self) -> None:
        """Raises `ApiError` NOT_LEADER_OR_FOLLOWER on a follower, and on a leader in doubt."""
        self.reject_if_following()
        if self.in_doubt:
            raise unproven(self)

    def reject_if_following(self) -> None:
        """Raises `ApiError` NOT_LEADER_OR_FOLLOWER on a follower."""
        if self._closed is not None:
            raise ApiError(self._closed.code, self._closed.message)
        if self.insync is None:
            raise ApiError(
                ErrorCode.NOT_LEADER_OR_FOLLOWER, f"{self} is led by broker {self.leader}, not by this broker"
            )

    def reject_if_mirror(self) -> None:
        """Raises `ApiError` if the partition is a link's mirror, or if its writes are moving to another cluster."""
        if self.holds_producers:
            raise ApiError(ErrorCode.LEADER_NOT_AVAILABLE, f"{self} is about to move to another broker: retry")
        if self.log.config.sprawl_link:
            raise reject_producer(self.log.topic, self.log.config)

    def reject_if_under_min_isr(self) -> None:
        """Raises `ApiError` NOT_ENOUGH_REPLICAS on a leader that cannot commit records now."""
        assert self.insync is not None, "only a leader is asked"
        if self.may_commit:
            return
        if len(self.insync.isr) < self.min_isr:
            raise ApiError(
                ErrorCode.NOT_ENOUGH_REPLICAS,
                f"{self} has {len(self.insync.isr)} in-sync replicas, but min.insync.replicas requires {self.min_isr}",
            )
        raise ApiError(
            ErrorCode.NOT_ENOUGH_REPLICAS,
            f"{self} has {len(self.insync.isr)} in-sync replicas, fewer than the controller requires: set the same "
            "min.insync.replicas on all brokers",
        )

    def reject_if_damaged(self) -> None:
        """Raises `ApiError` if this log lost records to damage, because a follower would truncate its own copy."""
        if self.log.damaged is not None:
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self} is damaged on this broker, and cannot be replicated")

    def reject_if_end_is_lost(self) -> None:
        """Raises `ApiError` if damage hides the log's real end, so that a reader would take a part for the whole."""
        if self.log.was_opened_damaged:
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self} is damaged: {self.log.damaged}")

    # -- as leader ------------------------------------------------------------------------------------------

    @property
    def established(self) -> bool:
        """Returns True if this leader's high watermark covers everything that earlier leaders committed (KIP-207)."""
        return self.insync is not None and self.high_watermark >= self.epoch_start and not self.in_doubt

    def has_enough_in_sync(self) -> bool:
        """Returns True on a leader whose ISR is large enough to commit. `may_commit` caches the result."""
        return self.insync is not None and not self.insync.eligible and len(self.insync.isr) >= self.min_isr

    @property
    def min_isr(self) -> int:
        """min.insync.replicas, capped at the replica count before any ongoing reassignment, as in Kafka."""
        assert self.insync is not None, "only a leader asks"
        replicas = len(self.insync.followers) + 1 - len(self._adding)
        return min(self.log.config.min_insync_replicas_for(replicas), replicas)

    def settle_when_safe(self, commit: Commit, *, all_replicas: bool) -> None:
        """Completes the commit of appended records once they are as durable as `acks` requires.

        That is when they are committed or, unless `all_replicas`, when they are durable locally under the leader lease.
        """
        if commit.last_offset < (self.high_watermark if all_replicas else self._leader_ack_offset):
            commit.settle(None)
        elif all_replicas:
            commit.by_replicas = self.insync is not None and len(self.insync.isr) > 1
            self.waiting.commits.append(commit)
        else:
            self.waiting.writes.append(commit)

    def write_if_uncontended(self) -> None:
        """Writes the latest batch immediately, if it needs no fsync and no producer is waiting for earlier batches.

        This saves a lone producer one event loop iteration, which is a third of its CPU time.
        """
        waiting = self.waiting
        if self.log.flusher.durability is Durability.DISK and len(waiting.commits) + len(waiting.writes) == 1:
            self.log.write_pending()

    def acknowledge_writes(self) -> None:
        """Responds to the acks=1 producers whose records are safe to acknowledge now."""
        self.waiting.written(self._leader_ack_offset)
        if self.waiting.writes and not self.has_leader_lease:
            self._events.unconfirmed(self)

    def leadership_confirmed(self) -> None:
        self.acknowledge_writes()
        self.waiting.proven(self.was_leader_at)
        if self.waiting.proofs and not self.has_leader_lease:
            self._events.unconfirmed(self)
        self.watchers.changed()

    @property
    def _leader_ack_offset(self) -> int:
        """Returns the offset below which the leader may acknowledge acks=1 records."""
        return self.log.durable_offset if self.has_leader_lease else min(self.high_watermark, self.log.durable_offset)

    @property
    def has_leader_lease(self) -> bool:
        """Returns True if no other broker can be leading this partition yet."""
        return self.is_sole_replica or self._is_confirmed

    @property
    def _is_confirmed(self) -> bool:
        """Returns True if the controller has confirmed this broker as the leader, and no change is pending."""
        if self._lease_suspended_until and self._clock.monotonic() < self._lease_suspended_until:
            return False
        insync = self.insync
        may_end = insync is not None and insync.pending is not None and (self._is_removing or insync.is_resigning)
        return self._holds_lease() and not may_end

    def was_leader_at(self, time: float) -> bool:
        """Returns True if no successor of this leader can have acknowledged anything before `time`."""
        return self.insync is not None and (self.has_leader_lease or self.insync.is_confirmed_after(time))

    def request_proof(self) -> None:
        """Triggers immediate follower fetches, and makes the next accepted heartbeat wake the waiting requests."""
        self._events.unconfirmed(self)
        self.watchers.appended()

    def followed_by(self, follower: int, fetch: LatestFetch) -> bool:
        """Records a follower's fetch as proof of leadership. Returns False if waiting requests need a later fetch."""
        state = None if self.insync is None else self.insync.followers.get(follower)
        if state is None:
            return True
        state.followed_after = max(state.followed_after, fetch.sent_after)
        self.waiting.proven(self.was_leader_at)
        return max(self.waiting.proofs.values()) < state.followed_after

    def has_silent_candidate(self, since: float) -> bool:
        """Returns True if a possible successor has not fetched since the given time, and there is no lease."""
        return self.insync is not None and not self.has_leader_lease and self.insync.has_silent_candidate(since)

    def set_doubt(self, in_doubt: bool) -> None:
        """Puts the leader in doubt, or clears the doubt.

        Rejected records stay in the log, and may still be committed.
        """
        self.in_doubt = in_doubt
        self._update_append_checks()
        if in_doubt:
            self.epoch_start = self.log.log_end_offset
            self.waiting.reject(unproven(self))
        else:
            self.waiting.committed(self.high_watermark, established=self.established)
        self.watchers.changed()

    def hand_over(self, hold_seconds: float) -> Commit:
        """Prepares a leadership transfer: holds new batches, and suspends the lease for a few seconds.

        The result completes once the appended records are committed, or immediately if the ISR cannot commit any.
        """
        self._lease_suspended_until = self._clock.monotonic() + HANDED_OVER_SECONDS
        self._drain_offset = self.log.log_end_offset if self._is_removing else None

        has_successor = not self.is_sole_replica or self.log.config.diskless_enable
        if self.insync is not None and has_successor:
            if self._hold_timer is not None:
                self._hold_timer.cancel()
            self.hold = self.hold or asyncio.Event()
            self._hold_timer = asyncio.get_running_loop().call_later(hold_seconds, self.end_hold)

        drained = Commit(self.log.log_end_offset - 1)
        if self.accepts_records(all_replicas=True):
            self.settle_when_safe(drained, all_replicas=True)
        else:
            drained.settle(None)
        return drained

    def end_hold(self) -> None:
        """Releases the held batches, which are appended only if this replica still leads."""
        if self.hold is not None and self._hold_timer is not None:
            self._hold_timer.cancel()
            self.hold.set()
        self.hold = None
        self._hold_timer = None

    def _is_ready_for_transfer(self) -> bool:
        """Returns True if the partition has been drained for a leadership transfer.

        Requests a drain if none has started.
        """
        now = self._clock.monotonic()
        if self._drain_offset is None or now >= self._lease_suspended_until:
            self._events.handover_due(self)
            return False

        self._lease_suspended_until = now + HANDED_OVER_SECONDS
        return self.high_watermark >= self._drain_offset

    def fetched_by(self, follower: int, broker_epoch: int, offset: int, start: int = 0) -> None:
        """Records that a follower has everything from its `start` up to `offset`. Raises `ApiError`."""
        self.reject_if_following()
        assert self.insync is not None
        if follower not in self.insync.followers:
            raise ApiError(
                ErrorCode.UNKNOWN_LEADER_EPOCH,
                f"broker {follower} is not a replica of {self} in this broker's metadata yet: retry",
            )

        self.insync.fetched(follower, broker_epoch, offset, self.log.log_end_offset, self._clock.monotonic(), start)
        self._advance()
        if follower not in self.insync.isr or self.log.full or broker_epoch == DISK_FULL_EPOCH:
            self._events.isr_due(self)

    def mark_caught_up(self, follower: int, session: LatestFetch) -> FollowerState | None:
        """Marks a follower as caught up if it has all records and they are committed.

        Every fetch in its session then counts for this partition.

        Returns None if the follower must keep fetching this partition explicitly.
        """
        insync = self.insync
        if insync is None or self.high_watermark != self.log.log_end_offset or self.waiting.proofs:
            return None
        state = insync.followers.get(follower)
        if state is None or state.end_offset != self.high_watermark:
            return None
        state.caught_up_session = session
        return state

    def proposed_isr(self, lag: float, eligible: Callable[[int, int], bool]) -> tuple[int, ...] | None:
        """Returns the ISR that the controller should set, or None if the current one is correct."""
        if self.insync is None or (not self.insync.followers and len(self.insync.isr) == 1):
            return None  # fast path, because thousands of unreplicated partitions may be checked every few seconds
        log = self.log
        if self.insync.is_caught_up and self.high_watermark == log.log_end_offset and not log.full:
            return None

        proposed = self.insync.proposed_isr(
            high_watermark=self.high_watermark,
            epoch_start=self.epoch_start,
            leader_end=self.log.log_end_offset,
            lag=lag,
            now=self._clock.monotonic(),
            eligible=eligible,
        )
        if proposed is not None:
            isr = self.insync.isr
            staying = tuple(member for member in proposed if member in isr)
            completes_move = len(staying) < len(proposed) and set(self._adding) <= set(proposed)
            if not (self._is_removing and completes_move and self.may_commit) or self._is_ready_for_transfer():
                return proposed
            return staying if len(staying) < len(isr) else None

        return self.insync.without_full_disks(
            leader_end=self.log.log_end_offset, leader_is_full=self.log.full, min_isr=self.min_isr
        )

    def needs(self, follower: int) -> bool:
        """Returns True if commits, a reassignment or a failover depend on this demoted follower."""
        insync = self.insync
        if insync is None:
            return False
        if follower in self._adding or not self.may_commit or len(insync.isr) < MIN_ISR_AFTER_DEMOTION:
            return True

        isr_after_move = {*insync.isr, *self._adding}.difference(self._removing)
        min_isr = self.log.config.min_insync_replicas_for(len(insync.followers) + 1 - len(self._removing))
        return follower not in self._removing and len(isr_after_move) < max(min_isr, MIN_ISR_AFTER_DEMOTION)

    def expect_joining(self, eligible: Callable[[int, int], bool]) -> bool:
        """Makes the high watermark wait for followers that are about to join the ISR. Returns whether there are any."""
        insync = self.insync
        if insync is None:
            return False
        had_joining = bool(insync.joining)
        has_joining = insync.expect_joining(self._clock.monotonic(), eligible)
        if had_joining:
            self._advance()  # one of them may have gone silent
        return has_joining

    def isr_accepted(self, leader_epoch: int, partition_epoch: int) -> None:
        """Completes a requested ISR change if the controller had nothing to change.

        A real change takes effect only with its metadata image, which also has the matching eligible leaders and
        min.insync.replicas.
        """
        insync = self.insync
        if insync is not None and leader_epoch == self.leader_epoch and partition_epoch <= insync.partition_epoch:
            insync.pending = None
            self._advance()

    def isr_rejected(self) -> None:
        """Abandons an ISR change that the controller rejected, so that the high watermark stops waiting for it."""
        if self.insync is not None:
            self.insync.pending = None
            self.insync.joining = ()
            self._advance()

    @property
    def lowest_local_start(self) -> int:
        """Returns the lowest local log start offset of all replicas, or 0 if a follower has not reported its own."""
        return 0 if self.insync is None else self.insync.lowest_log_start(self.log.local_start_offset)

    @property
    def low_watermark(self) -> int:
        """Returns an offset below which no possible next leader has records."""
        start = self.log.log_start_offset
        return start if self.insync is None else self.insync.low_watermark(start)

    async def until_deleted(self, before_offset: int) -> None:
        """Waits until no possible next leader has records below `before_offset`. Raises `ApiError`."""
        await self.log.start.until_stored()
        self.reject_unless_leading()
        if self.low_watermark < before_offset:
            await self.waiting.until_deleted(before_offset)

    # -- as follower ----------------------------------------------------------------------------------------

    @property
    def start_for_leader(self) -> int:
        """Returns the log start offset that a follower sends with its fetches.

        If the cloud tier is compacted, this is the local start offset, because tombstones must stay in the tier while
        any disk has older records.
        """
        config = self.log.config
        if config.compacts and config.remote_storage_enable:
            return max(self.log.stored_start_offset, self.log.segments[0].base_offset)
        return self.log.stored_start_offset

    def adopt_leader_offsets(self, high_watermark: int, log_start_offset: int) -> None:
        """Adopts the leader's high watermark and log start offset."""
        self.has_caught_up = not self.in_isr and self.log.log_end_offset >= high_watermark
        self._raise_high_watermark(min(high_watermark, self.log.log_end_offset))
        start = min(log_start_offset, self.high_watermark)
        if start > self.log.stored_start_offset:
            self.log.start.advance(start)

    @property
    def accepts_loss(self) -> bool:
        """True if an operator has decided that the current leader's log wins, or allows unclean elections."""
        return self.log.config.accepts_loss(self.log.topic_id, self.log.partition, self.leader_epoch)

    @property
    def permits_loss(self) -> bool:
        """True if the topic's settings allow a leader to lack committed records. A mirror follows its source."""
        config = self.log.config
        is_synced = config.durability is Durability.FSYNC
        return not is_synced or self.accepts_loss or bool(config.sprawl_link)

    def check_truncation(self, offset: int) -> None:
        """Raises `ApiError` if truncating to `offset` would lose committed records without a recorded decision."""
        committed = self.high_watermark
        if offset >= committed or self.permits_loss or self.log.epochs.epoch_of(committed - 1) < self.unclean_epoch:
            return

        if self.disputed is None:
            self.disputed = (offset, committed)
            self._events.damaged()
        raise ApiError(
            ErrorCode.KAFKA_STORAGE_ERROR,
            f"leader {self.leader} lacks the committed offsets {offset} to {committed - 1}, so broker {self._node_id} "
            "keeps them and stays out of sync",
        )

    def permit_truncation(self) -> None:
        """Ends a dispute, because the settings permit the current leader's loss."""
        self.unclean_epoch = self.leader_epoch + 1
        self.disputed = None
        self.log_changed()

    async def truncate_to(self, offset: int) -> None:
        """Truncates the log to `offset`, where it diverges from the leader's. Raises `ApiError`, `OSError`."""
        await self.log.truncation.truncate_to(offset)
        self.waiting.recheck()
        self.high_watermark = min(self.high_watermark, self.log.log_end_offset)
        self.log.transactions_replicated(self.high_watermark)

    async def reset_to(self, offset: int, *, keep_in: str | None = None) -> None:
        """Removes all records, like `Truncation.reset_to`, and continues at `offset`. Raises like `truncate_to`."""
        await self.log.truncation.reset_to(offset, keep_in=keep_in)
        self.waiting.recheck()
        self.high_watermark = offset

    async def reset_to_tier_end(self, resume_point: ResumePoint, log_start_offset: int) -> None:
        """Restarts the log at the cloud tier's end, leaving earlier records there (KIP-405).

        Raises like `truncate_to`.
        """
        await self.log.truncation.reset_to_tier_end(
            resume_point.offset, log_start_offset, resume_point.epochs, resume_point.producers
        )
        self.waiting.recheck()
        self.high_watermark = resume_point.offset
        self.log.transactions_replicated(self.high_watermark)

    async def until_durable(self) -> None:
        """Waits until everything appended so far is durable locally. Raises `ApiError` if it never will be."""
        target = self.log.log_end_offset
        while self.log.durable_offset < min(target, self.log.log_end_offset):
            self.reject_if_closed()
            # A full disk may have rolled records back meanwhile, so that the log ends earlier.
            await self.waiting.until_durable(min(target, self.log.log_end_offset))
        if self.log.failed is not None:
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self}: {self.log.failed}")

    # -- the high watermark -----------------------------------------------------------------------------------

    def _advance(self) -> None:
        """Advances the leader's high watermark, which no other method changes."""
        insync = self.insync
        if insync is not None and self.may_commit:
            self._raise_high_watermark(insync.committed(self.log.durable_offset))
        if self.waiting.deletions:
            self.waiting.deleted(self.low_watermark)

    def _raise_high_watermark(self, committed: int) -> None:
        if committed <= self.high_watermark:
            return

        self.high_watermark = self.log.high_watermark = committed
        if self.log.producers.unstable.first_offset is not None:
            self.log.transactions_replicated(committed)

        self.watchers.committed()
        self.waiting.committed(committed, established=self.established)
        if self.waiting.writes:
            self.acknowledge_writes()

    def log_advanced(self) -> None:
        """Called when the log's durable offset has advanced, or the log has failed."""
        log = self.log
        waiting = self.waiting
        if log.failed is not None:
            waiting.recheck()
            waiting.reject(ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self}: {log.failed}"))
            return

        if waiting.durables:
            waiting.durable(log.durable_offset)
        self._advance()
        if waiting.writes:
            self.acknowledge_writes()
        if not self.is_sole_replica and log.servable_offset != self._announced_end:
            self.log_written()

    def log_written(self) -> None:
        """Called when records become available to followers, although they may not be durable locally yet."""
        if not self.is_sole_replica:
            self._announced_end = self.log.servable_offset
            self.watchers.appended()

    def log_rejected(self, first_offset: int, reason: ApiError) -> None:
        """Fails the waiting producers, because the log rolled back all records from `first_offset` onward."""
        self.waiting.rejected(first_offset, reason)
        if self.insync is not None:
            self._events.isr_due(self)

    def log_damaged(self) -> None:
        self.log_changed()
        self._events.damaged()

    def log_changed(self) -> None:
        self._announced_end = self.log.servable_offset
        self.watchers.changed()
        self._events.log_changed(self)


def unproven(replica: Replica) -> ApiError:
    return ApiError(
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        f"{replica} may have a new leader, because this broker cannot reach the controller or all in-sync replicas: "
        "use another broker",
    )


def _leader_changed_error(replica: Replica, epoch: int) -> ApiError:
    return ApiError(
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        f"{replica}: a new leader was elected in epoch {epoch} before the records were committed: retry",
    )
