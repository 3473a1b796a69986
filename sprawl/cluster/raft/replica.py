"""This broker's metadata replica, which connects the Raft state machine to its log.

`decide` passes one event to the state machine and executes its effects in order, so that a vote is on disk before any
other broker hears of it. `MetadataQuorum` starts all asynchronous work, such as requests to
other voters. While the log is being truncated or replaced by a snapshot, `log_ready` is clear, and no timer runs that
could make this replica the leader.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass, replace

from sprawl.base.runtime import Clock, SmallState
from sprawl.cluster.metadata.features import check_features
from sprawl.cluster.metadata.snapshots import Snapshot
from sprawl.cluster.metadata.voters import (
    NOBODY,
    QuorumState,
    ReplicaKey,
    Voters,
    load_quorum_state,
    store_quorum_state,
)
from sprawl.cluster.raft.decisions import Effect, Persist
from sprawl.cluster.raft.history import MetadataHistory
from sprawl.cluster.raft.metadata_log import DamagedMetadataError, LoadedMetadata, MetadataLog, MetadataLogError
from sprawl.cluster.raft.raft import Raft, RaftTimeouts, Role
from sprawl_protocol.errors import ApiError, ErrorCode

log = logging.getLogger(__name__)


class QuorumReplica:
    def __init__(
        self,
        cluster_id: str,
        me: ReplicaKey,
        log: MetadataLog,
        history: MetadataHistory,
        state: SmallState,
        clock: Clock,
        execute_effect: Callable[[Effect], None],
        fail: Callable[[str], None],
    ) -> None:
        """Creates the replica.

        `execute_effect` executes all effects except `Persist`. `fail` receives the reason for a fatal error.
        """
        self.cluster_id = cluster_id
        self.me = me
        self.log = log
        self.history = history
        self.clock = clock
        self.log_ready = asyncio.Event()
        """An event that is set unless the follower is syncing, truncating or replacing the log."""
        self.log_ready.set()

        self._state = state
        self._execute_effect = execute_effect
        self._fail = fail
        self._raft: Raft | None = None
        self.timeouts = RaftTimeouts()
        self._last_event_at = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = 0.0
        """The timer's deadline, which uvloop's handles do not always report."""
        self._stopped = False

    @property
    def raft(self) -> Raft:
        assert self._raft is not None, "start() comes first"
        return self._raft

    @property
    def started(self) -> bool:
        return self._raft is not None

    @property
    def leading(self) -> bool:
        return self._raft is not None and self._raft.role is Role.LEADER

    def start(self, state: QuorumState, timeouts: RaftTimeouts, jitter: Callable[[], float]) -> None:
        self.timeouts = timeouts
        self._last_event_at = self.clock.monotonic()
        self._raft = Raft(self.me, state, self.log, lambda: self.history.voters, timeouts, jitter, self._last_event_at)
        self._run_effects()

    def stop(self) -> None:
        self._stopped = True
        if self._timer is not None:
            self._timer.cancel()

    def decide[R](self, event: Callable[[Raft, float], R]) -> R:
        """Passes one event to the state machine, and executes the effects before the response is used.

        A new vote is durable only after `until_stored`. Raises `OSError` if the broker has failed to store it.
        """
        raft = self.raft
        now = self.clock.monotonic()
        elapsed = now - self._last_event_at
        self._last_event_at = now
        raft.check_process_pause(elapsed, now)

        result = event(raft, now)
        self._run_effects()
        return result

    async def until_stored(self) -> None:
        """Waits until the epoch and vote are durable, which must precede sending the vote. Raises `ApiError`."""
        try:
            await self._state.until_stored()
        except OSError as error:
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, str(error)) from None

    def mark_has_committed(self) -> None:
        """Records that the log has held a committed record, so that an empty log now means a lost log."""
        raft = self.raft
        if not raft.state.begun:
            raft.state = replace(raft.state, begun=True)
            self._persist(raft.state)

    def observe_voters(self, voters: Voters) -> None:
        raft = self.raft
        others_vote = bool(voters.keys - {self.me})
        if len(voters) and raft.state.others_vote != others_vote:
            raft.state = replace(raft.state, others_vote=others_vote)
            self._persist(raft.state)

    async def rebuild_log(self) -> None:
        """Rewrites a damaged log from memory. Decisions must be suspended. Raises `OSError`, `ApiError`.

        A crash meanwhile would lose the uncommitted batches, which a leader may rely on, so the log counts as lost.
        """
        if self.log.failure is not None or not self.raft.high_watermark:
            raise DamagedMetadataError(f"the metadata log is damaged: {self.log.damage}. Restart the broker")

        await self.log.make_durable()
        history = self.history
        guards_tail = bool(history.uncommitted) and self.raft.state.others_vote and not self.raft.state.log_lost
        if guards_tail:
            await self._store_log_lost(True)
        await self.log.rebuild(Snapshot(history.image, history.committed_voters.to_record()), history.uncommitted)
        if guards_tail:
            await self._store_log_lost(False)

    async def _store_log_lost(self, log_lost: bool) -> None:
        self.raft.state = replace(self.raft.state, log_lost=log_lost)
        self._persist(self.raft.state)
        await self.until_stored()

    def _run_effects(self) -> None:
        while effects := self.raft.take_effects():
            for effect in effects:
                if isinstance(effect, Persist):
                    self._persist(effect.state)
                else:
                    self._execute_effect(effect)
        self._set_timer()

    def _persist(self, state: QuorumState) -> None:
        try:
            store_quorum_state(self._state, state)
        except OSError as error:
            self._stopped = True
            self._fail(f"cannot store the quorum's epoch and vote: {error}")
            raise

    def _set_timer(self) -> None:
        """Sets the timer, but keeps one that fires too early, because every leader response moves the deadline."""
        deadline = max(self.raft.deadline, 0)
        if self._timer is not None:
            if self._timer_at <= deadline:
                return
            self._timer.cancel()
        if not self._stopped:
            self._tick_at(deadline)

    def _tick_at(self, when: float) -> None:
        self._timer_at = when
        self._timer = asyncio.get_running_loop().call_at(when, self._tick)

    def _tick(self) -> None:
        self._timer = None
        if self._stopped:
            return
        if not self.log_ready.is_set():
            self._tick_at(asyncio.get_running_loop().time() + 0.01)
            return

        try:
            self.decide(lambda raft, now: raft.tick(now))
        except Exception as error:  # noqa: BLE001 - whatever it is, this replica can't go on
            self._fail(f"the metadata quorum failed: {error!r}")


async def restore(
    metadata_log: MetadataLog, state_store: SmallState, history: MetadataHistory, me: ReplicaKey, founders: Voters
) -> tuple[QuorumState, int]:
    """Loads the metadata log, and the stored epoch and vote, at startup.

    Returns the state, and the bytes replayed after the last snapshot. `founders` are the voters of a new cluster. A
    damaged log is dropped if other voters have its records. Otherwise startup fails with `MetadataLogError`,
    `FeatureError` or `ApiError`, whose message has the next step.
    """
    loaded, state = await _load(metadata_log, state_store)
    if metadata_log.end_offset == 0:
        history.restore(loaded.image, Voters({}) if state.log_lost else founders)
    else:
        history.restore(loaded.image, loaded.voters)
    for batch in loaded.batches:
        history.take(batch)

    _check_directory_id(history.voters, me)
    check_features(history.newest().features)

    if metadata_log.last_epoch > state.epoch:
        # The broker followed that epoch's leader, but crashed before persisting it. Its leader and vote are stale.
        epoch = metadata_log.last_epoch
        state = replace(state, epoch=epoch, leader_id=NOBODY, voted_id=NOBODY, voted_directory_id="")
        store_quorum_state(state_store, state)
    return state, loaded.bytes_replayed


async def _load(metadata_log: MetadataLog, state_store: SmallState) -> tuple[LoadedMetadata, QuorumState]:
    """Loads the log from the disk. Returns an empty log if it is damaged and other voters have the records."""
    state = load_quorum_state(state_store)
    try:
        loaded = await metadata_log.load()
        if metadata_log.end_offset == 0 and state.begun and not state.log_lost:
            raise DamagedMetadataError(
                f"the metadata log is empty, but this broker has been in epoch {state.epoch}: the log's files are "
                "lost. Restore them from a copy, or start with a new data directory. The broker does not start, "
                "because it would lose all topics"
            )
    except DamagedMetadataError as error:
        if not state.others_vote:
            raise

        log.error(
            "%s. Fetching the metadata log again from the other voters; until then this broker does not vote", error
        )
        state = replace(state, log_lost=True)
        store_quorum_state(state_store, state)
        await state_store.until_stored()  # before the damaged log is discarded

        await metadata_log.quarantine()
        metadata_log.record_repair("the metadata log was damaged or incomplete; fetched it from the other voters")
        loaded = await metadata_log.load()
    return loaded, state


def _check_directory_id(voters: Voters, me: ReplicaKey) -> None:
    """Raises `MetadataLogError` if the only voter is this broker with another directory, because nobody could lead."""
    if [key.node_id for key in voters.keys] == [me.node_id] and me not in voters:
        (owner,) = voters.keys
        raise MetadataLogError(
            f"the metadata log belongs to broker {me.node_id} with directory {owner.directory_id}, and this is "
            f"broker {me.node_id} with directory {me.directory_id}. The identity of the directory was lost: restore "
            "node.sqlite, or use a new data directory"
        )


@dataclass(frozen=True, slots=True)
class SnapshotPolicy:
    """The thresholds at which a snapshot is due."""

    max_bytes: int = 20 * 1024 * 1024
    """Bytes of records since the last snapshot."""
    max_age_ms: int = 3_600_000
    """The age of the oldest record that is not in a snapshot, or 0 for no limit."""
    bytes_at_stop: int = 64 * 1024
    """A clean shutdown writes a snapshot if the next start would otherwise replay this many bytes."""


class Snapshotter:
    """Decides when to write a metadata snapshot, and writes one at a time.

    A snapshot speeds up the next startup, and allows the log's prefix to be deleted.
    """

    def __init__(
        self, metadata_log: MetadataLog, history: MetadataHistory, clock: Clock, policy: SnapshotPolicy
    ) -> None:
        self._log = metadata_log
        self._history = history
        self._clock = clock
        self._policy = policy
        self._bytes_since_snapshot = 0
        """The size of the committed records that are not in a snapshot."""
        self._last_snapshot_ms = 0
        self._task: asyncio.Task[None] | None = None

    def started(self, replayed: int) -> None:
        """Initializes the count with `replayed`, the bytes read after the last snapshot."""
        self._bytes_since_snapshot = replayed
        self._last_snapshot_ms = self._clock.wall_ms()

    def committed(self) -> None:
        self._bytes_since_snapshot += self._log.take_bytes_appended()

    def installed(self) -> None:
        """Records that the leader's snapshot has replaced the log."""
        self._bytes_since_snapshot = 0

    def write_if_due(self) -> None:
        policy = self._policy
        age_ms = self._clock.wall_ms() - self._last_snapshot_ms
        due = self._bytes_since_snapshot >= policy.max_bytes or 0 < policy.max_age_ms <= age_ms
        due |= self._log.needs_snapshot and self._history.image.offset >= 0
        if due and (self._task is None or self._task.done()):
            self._task = asyncio.create_task(self._write(), name="metadata snapshot")

    async def until_idle(self) -> None:
        """Returns once the current write has finished or failed."""
        if self._task is not None:
            await asyncio.gather(self._task, return_exceptions=True)

    async def write_at_stop(self) -> None:
        due = self._log.needs_snapshot or self._bytes_since_snapshot >= self._policy.bytes_at_stop
        if due and self._history.image.offset >= 0:
            await self._write()

    async def _write(self) -> None:
        """Writes a snapshot. A failure is logged and leaves the log untrimmed, and the next commit retries."""
        image = self._history.image
        size = self._bytes_since_snapshot
        try:
            written = await self._log.write_snapshot(Snapshot(image, self._history.committed_voters.to_record()))
        except (OSError, ApiError) as error:
            log.warning("cannot write the metadata snapshot at offset %d: %s", image.offset + 1, error)
            return

        self._bytes_since_snapshot -= size
        self._last_snapshot_ms = self._clock.wall_ms()
        log.info("wrote a metadata snapshot at offset %d, epoch %d: %d bytes", image.offset + 1, image.epoch, written)
