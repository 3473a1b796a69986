"""Replicates the metadata log, and publishes the committed image on every broker.

The protocol is KIP-595, with pre-votes (KIP-996) and dynamic voters (KIP-853):

    raft.py       the state machine                 replica.py    startup, effects and snapshots
    history.py    images by offset                  following.py  the tasks of followers and observers
    serving.py    responses to other replicas       proposals.py  the tasks of candidates and the leader

There are two images. `image` has only committed records, and is the only one that other code may use. `proposed` also
has pending records, and the controller decides against it so that its decisions build on each other.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import random
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from typing import Any, Final

from sprawl.base.config.identity import Identity
from sprawl.base.runtime import Clock, SmallState
from sprawl.base.runtime.pauses import wait_for_event
from sprawl.base.runtime.tasks import cancel_all, restarting, shielded
from sprawl.base.wire.peers import PeerConnections
from sprawl.cluster.metadata.addresses import AddressBook
from sprawl.cluster.metadata.features import INITIAL, INITIAL_KEY
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.records import FeatureLevelRecord, MetadataRecord, UnreadableRecordError
from sprawl.cluster.metadata.snapshots import Snapshot
from sprawl.cluster.metadata.voters import NOBODY, STALL_SECONDS, Address, ReplicaKey, Voters
from sprawl.cluster.raft.decisions import Announce, AskForVote, CommittedUpTo, Effect, Follow, Lead, StopLeading
from sprawl.cluster.raft.following import Follower
from sprawl.cluster.raft.history import MetadataHistory, Step
from sprawl.cluster.raft.metadata_log import MetadataLog
from sprawl.cluster.raft.proposals import REQUEST_TIMEOUT_SECONDS, LeaderTerm, Proposals, VoteRequests
from sprawl.cluster.raft.raft import Raft, RaftTimeouts
from sprawl.cluster.raft.replica import QuorumReplica, SnapshotPolicy, Snapshotter, restore
from sprawl.cluster.raft.serving import QuorumDescription, QuorumService, describe
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.identifiers import uuid_of

log = logging.getLogger(__name__)
Subscriber = Callable[[MetadataImage, MetadataImage], None]
_FILE_CHECK_SECONDS: Final = 10.0


@dataclass(frozen=True, slots=True)
class QuorumDependencies:
    peers: PeerConnections
    addresses: AddressBook
    my_address: Callable[[], Address | None]
    rng: random.Random
    joining: bool
    """True if the cluster exists or another broker bootstraps it.

    A broker with an empty log then waits for a leader.
    """


class MetadataQuorum:
    def __init__(
        self,
        identity: Identity,
        metadata_log: MetadataLog,
        state: SmallState,
        clock: Clock,
        policy: SnapshotPolicy,
        dependencies: QuorumDependencies,
        founding: Sequence[MetadataRecord] = (),
    ) -> None:
        """Creates this broker's member of the quorum.

        A new cluster starts with its features and the `founding` records.
        """
        self.me = ReplicaKey(identity.node_id, uuid_of(identity.directory_id))
        self.node_id = identity.node_id
        self._log = metadata_log
        self._state = state
        self._clock = clock
        self._dependencies = dependencies

        self._history = MetadataHistory(identity.cluster_id)
        self._replica = QuorumReplica(
            identity.cluster_id, self.me, metadata_log, self._history, state, clock, self._execute_effect, self._fail
        )
        self._proposals = Proposals(metadata_log, self._history, clock, self)

        levels = state.get(INITIAL_KEY, INITIAL)
        features = [FeatureLevelRecord(name=name, feature_level=level) for name, level in levels.items() if level]
        self._term = LeaderTerm(self._replica, self._proposals, [*features, *founding])

        peers = dependencies.peers
        addresses = dependencies.addresses
        my_address = dependencies.my_address
        self._file_check_due = asyncio.Event()
        self.service = QuorumService(self._replica, addresses, my_address, self._file_check_due.set)
        self._follower = Follower(
            self._replica, peers, addresses, self.other_nodes, self._snapshot_installed, self._on_high_watermark
        )
        self._votes = VoteRequests(self._replica, peers, my_address)
        self._snapshots = Snapshotter(metadata_log, self._history, clock, policy)

        self._subscribers: list[Subscriber] = []
        self._batch_listeners: list[Callable[[Step], None]] = []
        self._waiters: list[tuple[Callable[[MetadataImage], bool], asyncio.Future[MetadataImage]]] = []
        self._failure: asyncio.Future[str] | None = None
        self._caught_up = asyncio.Event()
        self._leading = asyncio.Event()
        self._tasks: set[asyncio.Task[None]] = set()
        self._stopping = False

    @property
    def image(self) -> MetadataImage:
        """The committed image."""
        return self._history.image

    def newest_image(self) -> MetadataImage:
        """Returns the image with all records of the log, committed or not."""
        return self._history.newest()

    @property
    def current_at(self) -> float | None:
        """The latest monotonic time at which this broker is known to have had all committed records."""
        now = self._clock.monotonic()
        return now if self.leading and self._replica.raft.has_leader_lease(now) else self._follower.current_at

    @property
    def proposed(self) -> MetadataImage:
        """The image after all proposals are committed. Use it only to decide on the next proposal."""
        return self._proposals.proposed

    @property
    def commit_delay(self) -> float:
        """The age in seconds of the oldest uncommitted proposal. Only the controller has proposals."""
        return self._proposals.commit_delay

    @property
    def is_stalled(self) -> bool:
        """True if this broker is the controller, but has stopped committing."""
        return self.commit_delay > STALL_SECONDS

    @property
    def leading(self) -> bool:
        """True if this broker currently considers itself the active controller."""
        return self._replica.leading

    async def until_leading(self) -> None:
        """Returns once `leading` is true."""
        await self._leading.wait()

    @property
    def is_active_controller(self) -> bool:
        """True if this broker leads and has committed its inherited log, so that it may make decisions."""
        return self._term.is_active_controller

    def check_active_controller(self) -> None:
        """Checks that this broker is the active controller. Raises `ApiError` with NOT_CONTROLLER otherwise."""
        if not self.is_active_controller:
            raise ApiError(ErrorCode.NOT_CONTROLLER, "This broker is not the controller.")

    def check_controller_lease(self) -> None:
        """Like `check_active_controller`, but also raises if another broker may have taken over during a pause."""
        has_lease = not self._replica.started or self._replica.decide(Raft.has_leader_lease)
        self.check_active_controller()
        if not has_lease:
            raise ApiError(ErrorCode.NOT_CONTROLLER, "Another broker may be the controller now: retry.")

    @property
    def image_current_at(self) -> float:
        """The latest time at which `image` had all committed records, by the event loop's clock."""
        has_lease = self.is_active_controller and self._replica.raft.has_leader_lease(self._replica.clock.monotonic())
        return asyncio.get_running_loop().time() if has_lease else self._follower.image_current_at

    @property
    def leader_id(self) -> int:
        """The leader's broker ID, or NOBODY (-1) if it is unknown."""
        return self._replica.raft.leader_id if self._replica.started else NOBODY

    @property
    def epoch(self) -> int:
        return self._replica.raft.epoch if self._replica.started else 0

    @property
    def epoch_start(self) -> int:
        """The first offset of the epoch that this broker leads."""
        return self._replica.raft.epoch_start

    @property
    def voters(self) -> Voters:
        """The latest voters in the log."""
        return self._history.voters

    @property
    def has_lost_log(self) -> bool:
        """True while a damaged log is being refetched, during which this broker does not vote."""
        return self._replica.started and self._replica.raft.state.log_lost

    @property
    def voters_settled(self) -> bool:
        """True if no change of the voters is waiting to be written or committed."""
        return self._history.voters == self._history.committed_voters and not self._proposals.has_unwritten_voters

    def subscribe(self, callback: Subscriber) -> None:
        """Calls back with the old and new image after each commit, in order, on the event loop."""
        self._subscribers.append(callback)

    def subscribe_to_batches(self, callback: Callable[[Step], None]) -> None:
        """Registers a callback for each batch committed from now on.

        It runs before the subscribers get the new image.
        """
        self._batch_listeners.append(callback)

    async def until(self, predicate: Callable[[MetadataImage], bool]) -> MetadataImage:
        """Returns the first committed image for which `predicate` is true."""
        if predicate(self.image):
            return self.image
        future: asyncio.Future[MetadataImage] = asyncio.get_running_loop().create_future()
        self._waiters.append((predicate, future))
        return await future

    def on_leadership(self, callback: Callable[[bool], None]) -> None:
        """Calls back with True once this broker leads and has committed its whole log, and False when it steps down."""
        self._term.subscribe(callback)

    # Starting and stopping

    async def start(self) -> None:
        """Loads the log and joins the quorum. A sole voter returns once its log is committed; others use `caught_up`.

        Raises `MetadataLogError`, `FeatureError` or `ApiError` if the broker cannot start from its disk.
        """
        self._failure = asyncio.get_running_loop().create_future()
        dependencies = self._dependencies
        founders = Voters({} if dependencies.joining else {self.me: dependencies.my_address()})
        state, replayed = await restore(self._log, self._state, self._history, self.me, founders)
        self._snapshots.started(replayed)

        self._log.follow(self._log_advanced, self._log_rejected)
        self._replica.start(state, RaftTimeouts(), dependencies.rng.random)
        self._spawn(self._follow(), "follow the metadata quorum")
        self._tasks.add(restarting(self._watch_files, "check the metadata files"))
        if self._replica.leading:
            await self._proposals.all_committed()

    @property
    def has_metadata(self) -> bool:
        """True once `caught_up` has returned."""
        return self._caught_up.is_set()

    async def caught_up(self) -> None:
        """Returns once this broker has everything that was committed when it first heard from a leader."""
        await self._caught_up.wait()

    async def stop(self) -> None:
        """Resigns, fails unwritten proposals, waits for written ones, and stores a snapshot for a fast restart."""
        if self._stopping:
            return
        self._stopping = True
        if self._replica.leading:
            await self._hand_over()

        self._proposals.close(_not_controller("this broker is shutting down"))
        self._replica.stop()
        self.service.wake_fetches()
        await cancel_all(self._tasks)

        await self._snapshots.until_idle()
        if self._failure is not None and not self._failure.done():
            await self._prepare_next_start()
            self._failure.cancel()

    async def _prepare_next_start(self) -> None:
        """Writes a snapshot if one is due, and repairs the log while the metadata is still in memory."""
        if not self._replica.started:
            return
        try:
            await self._log.check_files()
            await self._snapshots.write_at_stop()
            await self._log.verify_tail()
            if self._log.damage is not None:
                self._replica.decide(lambda raft, now: raft.resign("its metadata log is damaged", now))
                await self._replica.rebuild_log()
        except (ApiError, OSError) as error:
            log.error("broker %d cannot check or repair its metadata log before it stops: %s", self.node_id, error)

    async def _watch_files(self) -> None:
        """Replaces lost snapshots, and resigns if the log is damaged, so that the follower's task rebuilds it."""
        while True:
            await wait_for_event(self._file_check_due, _FILE_CHECK_SECONDS)
            self._file_check_due.clear()
            await self._replica.log_ready.wait()
            try:
                await self._log.check_files()
            except OSError as error:
                log.warning("broker %d cannot check the files of its metadata log, retrying: %s", self.node_id, error)

            if self._log.damage is not None:
                self._resign_after(ApiError(ErrorCode.KAFKA_STORAGE_ERROR, self._log.damage))
                self._follower.leader_changed()
            elif self._log.needs_snapshot:
                self._snapshots.write_if_due()

    async def _hand_over(self) -> None:
        pending = self._proposals.all_committed()
        self._proposals.rejection = _not_controller("this broker is shutting down")
        try:
            async with asyncio.timeout(REQUEST_TIMEOUT_SECONDS):
                await asyncio.gather(pending, return_exceptions=True)
        except TimeoutError:
            log.warning("stopping without a majority of voters: the latest metadata changes may be lost")

        await self.transfer_leadership("this broker is shutting down")

    async def transfer_leadership(self, reason: str, preferred: int = NOBODY) -> None:
        """Resigns if there is another voter, of which `preferred` stands first. This broker may be elected again."""
        if self._replica.leading and self._replica.raft.successors():
            await self._resign(reason, preferred)

    def set_slow_disk(self, is_slow: bool) -> None:
        """Sets whether this broker's disk is slow.

        If so, it follows the metadata without waiting for the disk, and lets other voters stand for election first.
        """
        self._replica.raft.has_slow_disk = is_slow

    def _resign(self, reason: str, preferred: int = NOBODY) -> Coroutine[Any, Any, None]:
        """Steps down immediately. Returns a coroutine that notifies the other voters, which saves them a timeout."""
        raft = self._replica.raft
        epoch = raft.epoch
        successors = sorted(raft.successors(), key=lambda voter: voter.node_id != preferred)
        self._replica.decide(lambda raft, now: raft.resign(reason, now))
        return self._votes.end_epoch(epoch, successors)

    async def failed(self) -> str:
        """Returns the reason once this broker can no longer follow the metadata, and must stop."""
        assert self._failure is not None, "start() comes first"
        return await shielded(self._failure)

    def _spawn(self, work: Coroutine[Any, Any, None], name: str) -> None:
        task = asyncio.create_task(work, name=name)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    # Proposing

    def propose(self, records: Sequence[MetadataRecord]) -> asyncio.Future[MetadataImage]:
        """Atomically commits `records` after all earlier proposals. Awaiting it returns an image that includes them.

        They are in `proposed` immediately. Without records, it completes once all earlier proposals are committed.
        Raises `ApiError` with NOT_CONTROLLER, immediately or when awaited, if this broker is not or no longer the
        leader. `UnencodableError` is raised immediately, and leaves `proposed` unchanged.
        """
        return self._proposals.propose(records)

    async def change_voters(self, voters: Voters) -> None:
        """Changes the voters, and returns once that is committed. Raises `ApiError`.

        Only one change runs at a time, and none before this leader's epoch has begun (KIP-853).
        """
        raft = self._replica.raft
        if self._proposals.rejection is not None:
            raise self._proposals.rejection
        if not self.voters_settled or raft.high_watermark <= raft.epoch_start:
            raise ApiError(ErrorCode.REQUEST_TIMED_OUT, "The quorum is already changing its voters: retry.")

        assert len(voters.keys ^ self.voters.keys) <= 1, "voters change one at a time"
        await self._proposals.change_quorum([voters.to_record()])

    def has_caught_up(self, key: ReplicaKey, within: float) -> bool:
        """On the leader, returns True if a replica had all records at some point in the last `within` seconds.

        A caught-up replica long-polls, so only its next fetch shows that it still has everything.
        """
        since = self._clock.monotonic() - within - self._replica.timeouts.fetch_wait(voter=False)
        return self._replica.raft.fetching.has_caught_up(key, since)

    # Effects of the state machine

    def _execute_effect(self, effect: Effect) -> None:
        match effect:
            case Lead():
                self._leading.set()
                self._spawn(self._activate(self._term.begin(effect), effect.epoch), "begin an epoch")
            case StopLeading():
                self._stop_leading(effect)
            case Follow():
                self._on_leader_change(effect)
            case AskForVote():
                self._spawn(self._votes.request_vote(effect), "ask for a vote")
            case Announce():
                self._spawn(self._votes.announce(effect), "announce an epoch")
            case CommittedUpTo():
                self._commit(effect.high_watermark)

    async def _activate(self, first_commit: asyncio.Future[MetadataImage], epoch: int) -> None:
        if await self._term.activate(first_commit, epoch):
            self._caught_up.set()

    def _stop_leading(self, stop: StopLeading) -> None:
        log.info("the broker is no longer the leader of the metadata quorum: %s", stop.reason)
        self._leading.clear()
        self._proposals.close(
            _not_controller(f"broker {self.node_id} no longer leads the metadata quorum: {stop.reason}")
        )
        self._term.notify(False)
        self.service.wake_fetches()

    def _on_leader_change(self, follow: Follow) -> None:
        reason = "the metadata quorum currently has no leader: retry"
        if follow.leader_id != NOBODY:
            reason = f"broker {follow.leader_id} is the controller"
            log.info("broker %d leads the metadata quorum in epoch %d", follow.leader_id, follow.epoch)

        if not self._replica.leading:
            self._proposals.rejection = _not_controller(reason)
        self._follower.leader_changed()
        self.service.wake_fetches()

    async def _follow(self) -> None:
        try:
            await self._follower.run()
        except (UnreadableRecordError, ApiError, OSError) as error:
            self._fail(f"the broker cannot replicate the metadata log: {error}")
        except Exception as error:
            log.exception("metadata replication failed; this is a bug")
            self._fail(f"the broker cannot replicate the metadata log: {error!r}")

    def other_nodes(self) -> list[int]:
        """Returns the brokers that may know the leader."""
        reported = self._dependencies.addresses.reported
        return sorted({*self.voters.ids, *self.image.brokers, *reported} - {self.node_id})

    def _on_high_watermark(self, high_watermark: int) -> None:
        """Records the high watermark from a leader's response."""
        if 0 < high_watermark <= self._replica.raft.high_watermark:
            self._caught_up.set()

    # Committing

    def _log_advanced(self) -> None:
        if self._check_failure() or not self._replica.started:
            return
        self._replica.decide(lambda raft, now: raft.advance())
        self._proposals.write_soon()
        self.service.wake_fetches()

    def _log_rejected(self, first_offset: int, error: ApiError) -> None:
        """Handles a failed append, after which nothing from `first_offset` onward is in the log."""
        self._proposals.rejected(first_offset, error)
        self.append_rejected(error)

    def append_rejected(self, error: ApiError) -> None:
        """Resigns if another voter may have disk space, because this controller could not even fence dead brokers."""
        if not self._check_failure() and len(self.voters) > 1:
            self._resign_after(error)

    def append_failed(self, error: ApiError) -> None:
        """Resigns, even as the only voter, so that the next term starts from the log without the failed proposals."""
        if self._log.end_offset != self._history.end_offset:
            self._fail(f"the metadata in memory no longer matches the log; restart the broker: {error.message}")
        elif not self._check_failure():
            self._resign_after(error)

    def _resign_after(self, error: ApiError) -> None:
        if self._replica.leading:
            with contextlib.suppress(OSError):  # the replica has reported it, and this node fails
                self._spawn(self._resign(f"it cannot append records: {error}"), "hand over the quorum's lead")

    def _commit(self, high_watermark: int) -> None:
        before = self._history.image
        after = self._history.commit(high_watermark, self._notify_batch_listeners)
        self._replica.observe_voters(self._history.committed_voters)
        if after is not before:
            self._snapshots.committed()
            if self._log.durable_offset > 0:
                self._replica.mark_has_committed()
            self._publish(before, after)

        self.service.wake_fetches()
        self._snapshots.write_if_due()
        if self._replica.leading and self.voters_settled and self.me not in self.voters and len(self.voters):
            self._spawn(self._resign("this broker is no longer a voter"), "hand over the quorum's lead")

    def _notify_batch_listeners(self, step: Step) -> None:
        """Notifies the listeners. Errors are only logged, because one bug would stop every broker at the same batch."""
        for callback in self._batch_listeners:
            try:
                callback(step)
            except Exception:
                offset = step.batch.last_offset
                log.exception("metadata: an observer failed at offset %d and missed the change; this is a bug", offset)

    def _publish(self, before: MetadataImage, after: MetadataImage) -> None:
        """Notifies the subscribers. An error fails the broker, because that component would stay stale forever."""
        failure = ""
        for subscriber in self._subscribers:
            try:
                subscriber(before, after)
            except Exception as error:
                log.exception("metadata: a subscriber failed; this is a bug")
                failure = f"a component of the broker cannot apply the metadata: {error}"

        self._proposals.committed(after.offset + 1)
        for predicate, future in self._waiters:
            if not future.done() and predicate(after):
                future.set_result(after)
        self._waiters = [waiter for waiter in self._waiters if not waiter[1].done()]

        if failure:
            self._fail(failure)

    def _snapshot_installed(self, snapshot: Snapshot) -> None:
        before = MetadataImage(self._replica.cluster_id)
        after = self._history.image
        self._snapshots.installed()
        self._replica.mark_has_committed()
        self._replica.observe_voters(self._history.committed_voters)
        self._publish(before, after)

    def _check_failure(self) -> bool:
        if self._log.damage is not None:
            self._file_check_due.set()
        reason = self._log.failure
        if reason is not None:
            self._fail(f"the metadata log has failed: {reason}")
        return reason is not None

    def _fail(self, reason: str) -> None:
        """Fails the quorum. Pending proposals have an unknown outcome, and new ones are rejected."""
        if self._failure is None or self._failure.done():
            return
        log.error("%s", reason)
        self._proposals.close(ApiError(ErrorCode.KAFKA_STORAGE_ERROR, reason))
        self._replica.stop()
        self._failure.set_result(reason)

    # Reporting

    def describe(self) -> QuorumDescription:
        """Describes the quorum. Only the leader has the offsets of other replicas."""
        return describe(self._replica.raft, self.voters, self._log.end_offset, self._clock)


def _not_controller(reason: str) -> ApiError:
    return ApiError(ErrorCode.NOT_CONTROLLER, reason)
