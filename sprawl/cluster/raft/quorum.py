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
from sprawl.base.runtime.tasks import cancel_all
from sprawl.base.wire.peers import PeerConnections
from sprawl.cluster.metadata.addresses import AddressBook
from sprawl.cluster.metadata.features import INITIAL, INITIAL_KEY
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.records import FeatureLevelRecord, MetadataRecord, UnreadableRecordError
from sprawl.cluster.metadata.snapshots import Snapshot
from sprawl.cluster.metadata.voters import NOBODY, Address, ReplicaKey, Voters
from sprawl.cluster.raft.decisions import Announce, AskForVote, CommittedUpTo, Effect, Follow, Lead, StopLeading
from sprawl.cluster.raft.following import Follower
from sprawl.cluster.raft.history import MetadataHistory, Step
from sprawl.cluster.raft.metadata_log import MetadataLog
from sprawl.cluster.raft.proposals import WAIT_LIMIT_SECONDS, LeaderTerm, Proposals, VoteRequests
from sprawl.cluster.raft.raft import Raft, RaftTimeouts
from sprawl.cluster.raft.replica import QuorumReplica, SnapshotPolicy, Snapshotting, restore
from sprawl.cluster.raft.serving import QuorumDescription, QuorumService, describe
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.identifiers import uuid_of

log = logging.getLogger("sprawl.quorum.quorum")
Subscriber = Callable[[MetadataImage, MetadataImage], None]
STALL_SECONDS: Final = 10
"""A commit takes milliseconds, and a leader without a majority steps down within five seconds."""


@dataclass(frozen=True, slots=True)
class QuorumDependencies:
    peers: PeerConnections
    addresses: AddressBook
    my_address: Callable[[], Address | None]
    rng: random.Random
    joining: bool
    """True if a cluster exists, or another node founds one. A node with an empty log then waits for a leader."""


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
        """A new cluster starts with its features and the `founding` records."""
        self.me = ReplicaKey(identity.node_id, uuid_of(identity.directory_id))
        self.node_id = identity.node_id
        self._log = metadata_log
        self._state = state
        self._clock = clock
        self._dependencies = dependencies
        self._history = MetadataHistory(identity.cluster_id)
        self._replica = QuorumReplica(
            identity.cluster_id, self.me, metadata_log, self._history, state, clock, self._act, self._fail
        )
        self._proposals = Proposals(metadata_log, self._history, clock, self)
        levels = state.get(INITIAL_KEY, INITIAL)
        features = [FeatureLevelRecord(name=name, feature_level=level) for name, level in levels.items() if level]
        self._term = LeaderTerm(self._replica, self._proposals, [*features, *founding])
        peers, addresses, my_address = dependencies.peers, dependencies.addresses, dependencies.my_address
        self.service = QuorumService(self._replica, addresses, my_address)
        self._follower = Follower(
            self._replica, peers, addresses, self.other_nodes, self._snapshot_installed, self._heard
        )
        self._votes = VoteRequests(self._replica, peers, my_address)
        self._snapshots = Snapshotting(metadata_log, self._history, clock, policy)
        self._subscribers: list[Subscriber] = []
        self._witnesses: list[Callable[[Step], None]] = []
        self._awaited: list[tuple[Callable[[MetadataImage], bool], asyncio.Future[MetadataImage]]] = []
        self._failure: asyncio.Future[str] | None = None
        self._caught_up = asyncio.Event()
        self._leads = asyncio.Event()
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
        await self._leads.wait()

    @property
    def in_charge(self) -> bool:
        """True if this broker leads and has committed its inherited log, so that it may make decisions."""
        return self._term.in_charge

    def check_in_charge(self) -> None:
        """Raises `ApiError`."""
        if not self.in_charge:
            raise ApiError(ErrorCode.NOT_CONTROLLER, "This broker is not the controller.")

    def check_controller_lease(self) -> None:
        """Like `check_in_charge`, but also raises if another broker may have taken over, as after a process pause."""
        is_sure = not self._replica.started or self._replica.decide(Raft.has_leader_lease)
        self.check_in_charge()
        if not is_sure:
            raise ApiError(ErrorCode.NOT_CONTROLLER, "Another broker may be the controller now: retry.")

    @property
    def image_current_at(self) -> float:
        """The latest time at which `image` had all committed records, by the event loop's clock."""
        is_sure = self.in_charge and self._replica.raft.has_leader_lease(self._replica.clock.monotonic())
        return asyncio.get_running_loop().time() if is_sure else self._follower.image_current_at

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
        return self._history.voters == self._history.committed_voters

    def subscribe(self, callback: Subscriber) -> None:
        """Calls back with the old and new image after each commit, in order, on the event loop."""
        self._subscribers.append(callback)

    def witness(self, callback: Callable[[Step], None]) -> None:
        """Calls back for each batch committed from now on, before the subscribers are notified of them all."""
        self._witnesses.append(callback)

    async def until(self, holds: Callable[[MetadataImage], bool]) -> MetadataImage:
        """Returns the first committed image for which `holds` is true."""
        if holds(self.image):
            return self.image
        reached: asyncio.Future[MetadataImage] = asyncio.get_running_loop().create_future()
        self._awaited.append((holds, reached))
        return await reached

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
        self._proposals.close(_refused("this broker is shutting down"))
        self._replica.stop()
        self.service.news()
        await cancel_all(self._tasks)
        await self._snapshots.settled()
        if self._failure is not None and not self._failure.done():
            await self._snapshots.write_at_stop()
            self._failure.cancel()

    async def _hand_over(self) -> None:
        last = self._proposals.all_committed()
        self._proposals.refusal = _refused("this broker is shutting down")
        try:
            async with asyncio.timeout(WAIT_LIMIT_SECONDS):
                await asyncio.gather(last, return_exceptions=True)
        except TimeoutError:
            log.warning("stopping without a majority of voters: the latest metadata changes may be lost")
        await self.give_way("this broker is shutting down")

    async def give_way(self, reason: str) -> None:
        """Resigns if there is another voter. This broker may be elected again."""
        if self._replica.leading and self._replica.raft.successors():
            await self._resign(reason)

    def spare_disk(self, spares: bool) -> None:
        """Sets whether this broker's disk is slow.

        If so, it follows the metadata without waiting for the disk, and lets other voters stand for election first.
        """
        self._replica.raft.spares_disk = spares

    def _resign(self, reason: str) -> Coroutine[Any, Any, None]:
        """Steps down immediately. Returns a coroutine that notifies the other voters, which saves them a timeout."""
        raft = self._replica.raft
        epoch, successors = raft.epoch, raft.successors()
        self._replica.decide(lambda raft, now: raft.resign(reason, now))
        return self._votes.give_up(epoch, successors)

    async def failed(self) -> str:
        """Returns the reason once this broker can no longer follow the metadata, and must stop."""
        assert self._failure is not None, "start() comes first"
        return await asyncio.shield(self._failure)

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
        if self._proposals.refusal is not None:
            raise self._proposals.refusal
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

    def _act(self, effect: Effect) -> None:
        match effect:
            case Lead():
                self._leads.set()
                self._spawn(self._take_charge(self._term.begin(effect), effect.epoch), "begin an epoch")
            case StopLeading():
                self._stop_leading(effect)
            case Follow():
                self._follow_changed(effect)
            case AskForVote():
                self._spawn(self._votes.ask(effect), "ask for a vote")
            case Announce():
                self._spawn(self._votes.announce(effect), "announce an epoch")
            case CommittedUpTo():
                self._commit(effect.high_watermark)

    async def _take_charge(self, begun: asyncio.Future[MetadataImage], epoch: int) -> None:
        if await self._term.take_charge(begun, epoch):
            self._caught_up.set()

    def _stop_leading(self, stop: StopLeading) -> None:
        log.info("the broker is no longer the leader of the metadata quorum: %s", stop.reason)
        self._leads.clear()
        self._proposals.close(_refused(f"broker {self.node_id} no longer leads the metadata quorum: {stop.reason}"))
        self._term.tell(False)
        self.service.news()

    def _follow_changed(self, follow: Follow) -> None:
        why = "the metadata quorum currently has no leader: retry"
        if follow.leader_id != NOBODY:
            why = f"broker {follow.leader_id} is the controller"
            log.info("broker %d leads the metadata quorum in epoch %d", follow.leader_id, follow.epoch)
        if not self._replica.leading:
            self._proposals.refusal = _refused(why)
        self._follower.leader_changed()
        self.service.news()

    async def _follow(self) -> None:
        try:
            await self._follower.run()
        except (UnreadableRecordError, ApiError, OSError) as problem:
            self._fail(f"the broker cannot replicate the metadata log: {problem}")
        except Exception as problem:
            log.exception("metadata replication failed; this is a bug")
            self._fail(f"the broker cannot replicate the metadata log: {problem!r}")

    def other_nodes(self) -> list[int]:
        """Returns the brokers that may know the leader."""
        told = self._dependencies.addresses.reported
        return sorted({*self.voters.ids, *self.image.brokers, *told} - {self.node_id})

    def _heard(self, high_watermark: int) -> None:
        """Records the high watermark from a leader's response."""
        if 0 < high_watermark <= self._replica.raft.high_watermark:
            self._caught_up.set()

    # Committing

    def _log_advanced(self) -> None:
        if self._check_failure() or not self._replica.started:
            return
        self._replica.decide(lambda raft, now: raft.advance())
        self._proposals.write_soon()
        self.service.news()

    def _log_rejected(self, first_offset: int, problem: ApiError) -> None:
        """Handles a failed append, after which nothing from `first_offset` onward is in the log."""
        self._proposals.rejected(first_offset, problem)
        self.append_rejected(problem)

    def append_rejected(self, problem: ApiError) -> None:
        """Resigns if another voter may have disk space, because this controller could not even fence dead brokers."""
        if not self._check_failure() and len(self.voters) > 1:
            self._resign_after(problem)

    def append_failed(self, problem: ApiError) -> None:
        """Resigns, even as the only voter, so that the next term starts from the log without the failed proposals."""
        if self._log.end_offset != self._history.end_offset:
            self._fail(f"the metadata in memory no longer matches the log; restart the broker: {problem.message}")
        elif not self._check_failure():
            self._resign_after(problem)

    def _resign_after(self, problem: ApiError) -> None:
        if self._replica.leading:
            with contextlib.suppress(OSError):  # the replica has reported it, and this node fails
                self._spawn(self._resign(f"it cannot append records: {problem}"), "hand over the quorum's lead")

    def _commit(self, high_watermark: int) -> None:
        before, after = self._history.image, self._history.commit(high_watermark, self._tell_witnesses)
        self._replica.observe_voters(self._history.committed_voters)
        if after is not before:
            self._snapshots.committed()
            if self._log.durable_offset > 0:
                self._replica.mark_begun()
            self._tell(before, after)
        self.service.news()
        self._snapshots.write_if_due()
        if self._replica.leading and self.voters_settled and self.me not in self.voters and len(self.voters):
            self._spawn(self._resign("this broker is no longer a voter"), "hand over the quorum's lead")

    def _tell_witnesses(self, step: Step) -> None:
        """Notifies the witnesses. Errors are only logged, because one bug would stop every broker at the same batch."""
        for callback in self._witnesses:
            try:
                callback(step)
            except Exception:
                offset = step.batch.last_offset
                log.exception("metadata: an observer failed at offset %d and missed the change; this is a bug", offset)

    def _tell(self, before: MetadataImage, after: MetadataImage) -> None:
        """Notifies the subscribers. An error fails the broker, because that component would stay stale forever."""
        broken = ""
        for subscriber in self._subscribers:
            try:
                subscriber(before, after)
            except Exception as problem:
                log.exception("metadata: a subscriber failed; this is a bug")
                broken = f"a component of the broker cannot apply the metadata: {problem}"
        self._proposals.committed(after.offset + 1)
        for holds, reached in self._awaited:
            if not reached.done() and holds(after):
                reached.set_result(after)
        self._awaited = [each for each in self._awaited if not each[1].done()]
        if broken:
            self._fail(broken)

    def _snapshot_installed(self, snapshot: Snapshot) -> None:
        before, after = MetadataImage(self._replica.cluster_id), self._history.image
        self._snapshots.installed()
        self._replica.mark_begun()
        self._replica.observe_voters(self._history.committed_voters)
        self._tell(before, after)

    def _check_failure(self) -> bool:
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

    # Telling

    def describe(self) -> QuorumDescription:
        """Describes the quorum. Only the leader has the offsets of other replicas."""
        return describe(self._replica.raft, self.voters, self._log.end_offset, self._clock)


def _refused(why: str) -> ApiError:
    return ApiError(ErrorCode.NOT_CONTROLLER, why)
