"""Replicates the leader's metadata log in a loop: fetch, verify, append, fsync.

One task does this for the replica's whole life, and only that task truncates or replaces the log. Without a known
leader, it polls the other brokers. It fetches from an offset only once all earlier records are on stable storage,
because the leader treats the fetch as an acknowledgement. If its disk hangs, it fetches without its directory ID, which
acknowledges nothing, so that the broker still learns when it loses its leaderships.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from math import inf
from typing import Final, TypeVar

from sprawl.base.runtime.interface import is_full
from sprawl.base.runtime.pauses import set_within
from sprawl.base.wire.client import ClientError
from sprawl.base.wire.peers import PeerConnections
from sprawl.cluster.metadata.addresses import AddressBook
from sprawl.cluster.metadata.records import UnreadableRecordError, read_batches
from sprawl.cluster.metadata.snapshots import MetadataSnapshotId, Snapshot
from sprawl.cluster.metadata.voters import NOBODY, Address, ReplicaKey, Voters
from sprawl.cluster.raft import requests
from sprawl.cluster.raft.raft import Role
from sprawl.cluster.raft.replica import QuorumReplica
from sprawl_protocol.errors import ApiError
from sprawl_protocol.message import Response
from sprawl_protocol.messages import FetchRequest, FetchResponse, FetchSnapshotResponse, PartitionData
from sprawl_protocol.primitives import NO_ID

log = logging.getLogger("sprawl.quorum.following")

R = TypeVar("R", bound=Response)
T = TypeVar("T")

CHANNEL: Final = "quorum"
_FETCH_BYTES: Final = 8 * 1024 * 1024
_REQUEST_TIMEOUT: Final = 1.0
"""Seconds for an answer, beyond what the request itself may wait."""
_PAUSE: Final = 0.05
_NO_ROOM_PAUSE: Final = 0.5
"""Seconds between attempts that fail at once."""
_SYNC_SECONDS: Final = 1.0
"""Time for which a replica with a slow disk waits for a sync."""
_MAX_SNAPSHOT_BYTES: Final = 2 * 1024 * 1024 * 1024


class Follower:
    def __init__(
        self,
        replica: QuorumReplica,
        peers: PeerConnections,
        addresses: AddressBook,
        others: Callable[[], list[int]],
        installed: Callable[[Snapshot], None],
        heard: Callable[[int], None],
    ) -> None:
        """`others` returns the brokers that may know the leader. `installed` is called when a snapshot has replaced the
        log, and `heard` is called with the leader's high watermark after its records are appended."""
        self._replica = replica
        self._peers = peers
        self._addresses = addresses
        self._others = others
        self._installed = installed
        self._heard = heard
        self._changed = asyncio.Event()
        self._asking: asyncio.Timeout | None = None
        """Scope of a request that ends when another leader is to be followed."""
        self.current_at: float | None = None
        """Monotonic time of the last fetch after which the disk had all committed records."""
        self.image_current_at = -inf
        """The same for the image, which does not wait for a slow disk."""
        self._next_guess = 0
        self._fetch_request = FetchRequest()
        """The latest request, and the values from which it was built. The next one is the same until one of them
        changes."""
        self._fetch_state: tuple[int, ...] | None = None

    def leader_changed(self) -> None:
        self._changed.set()
        asking, self._asking = self._asking, None
        if asking is not None:
            asking.reschedule(0)

    async def run(self) -> None:
        """Runs the loop. Raises only fatal errors: `UnreadableRecordError`, `ApiError`, `OSError`."""
        while True:
            self._changed.clear()
            raft = self._replica.raft
            if raft.role is Role.LEADER:
                await self._changed.wait()
            elif raft.leader_id == NOBODY:
                await self._find_leader()
            else:
                await self._fetch(raft.leader_id, raft.epoch)

    # -- who leads ------------------------------------------------------------------------------------------------

    async def _find_leader(self) -> None:
        """Polls the brokers for the leader. Voters also discover it through elections, but observers cannot."""
        nodes = [other for other in self._others() if other != self._replica.me.node_id]
        guesses: list[int | Address] = [*nodes, *self._addresses.seeds]
        if guesses:
            guess = guesses[self._next_guess % len(guesses)]
            self._next_guess += 1
            request = self._request(max_wait_ms=0)
            try:
                if isinstance(guess, Address):
                    asked = self._peers.request_at(
                        guess.host, guess.port, request, expect=FetchResponse, timeout=_REQUEST_TIMEOUT, channel=CHANNEL
                    )
                else:
                    asked = self._peers.request(
                        guess, request, expect=FetchResponse, timeout=_REQUEST_TIMEOUT, channel=CHANNEL
                    )
                answer = await self._unless_changed(asked)
                if answer is not None:
                    self._observe_leader(answer)
            except (ClientError, ApiError) as problem:
                log.debug("%s did not report the leader of the metadata quorum, retrying: %s", guess, problem)
        await self._pause()

    def _observe_leader(self, answer: FetchResponse) -> PartitionData:
        for endpoint in answer.node_endpoints:
            # The image may have an older address until records arrive from there. If this one is wrong, the next node
            # that is asked for the leader names another one.
            self._addresses.met(endpoint.node_id, Address(endpoint.host, endpoint.port))
        data = requests.fetched(answer)
        leader = data.current_leader
        if leader.leader_epoch >= 0:
            self._replica.decide(lambda raft, now: raft.epoch_seen(leader.leader_epoch, leader.leader_id, now))
        return data

    # -- fetching ---------------------------------------------------------------------------------------------------

    async def _fetch(self, leader_id: int, epoch: int) -> None:
        wait = self._replica.timeouts.fetch_wait(voter=self._replica.raft.is_voter)
        request = self._request(max_wait_ms=int(wait * 1000))
        asked_at = asyncio.get_running_loop().time()
        try:
            answer = await self._unless_changed(
                self._peers.request(
                    leader_id,
                    request,
                    expect=FetchResponse,
                    timeout=wait + _REQUEST_TIMEOUT,
                    channel=CHANNEL,
                )
            )
            if answer is None:
                return
            data = self._observe_leader(answer)
        except (ClientError, ApiError) as problem:
            log.debug("metadata quorum: leader %d does not respond, retrying: %s", leader_id, problem)
            await self._pause()
            return
        raft = self._replica.raft
        if (raft.role, raft.leader_id, raft.epoch) != (Role.FOLLOWER, leader_id, epoch):
            return
        if data.error_code:
            log.debug("metadata log: broker %d rejected a fetch, retrying: error %d", leader_id, data.error_code)
            await self._pause()
            return
        if data.snapshot_id.epoch >= 0:
            snapshot = MetadataSnapshotId(data.snapshot_id.end_offset, data.snapshot_id.epoch)
            await self._once_there_is_room(self._install(leader_id, epoch, snapshot))
        elif data.diverging_epoch.epoch >= 0:
            diverging = data.diverging_epoch
            await self._once_there_is_room(self._cut(diverging.epoch, diverging.end_offset))
        else:
            await self._append(data)
            log_, nothing_more = self._replica.log, not len(data.records or b"")
            caught_up = nothing_more and log_.durable_offset == log_.end_offset
            self._replica.decide(
                lambda raft, now: raft.leader_heard(leader_id, epoch, data.high_watermark, now, caught_up=caught_up)
            )
            if caught_up:
                self.current_at = asked_at
            if 0 < data.high_watermark <= raft.high_watermark:
                self.image_current_at = asked_at
            self._heard(data.high_watermark)

    async def _once_there_is_room(self, work: Awaitable[None]) -> None:
        """Waits while the disk is full. The log is unchanged, so the leader will send the same records again."""
        try:
            await work
        except (ApiError, OSError) as problem:
            if self._replica.log.failure is not None or (isinstance(problem, OSError) and not is_full(problem)):
                raise
            log.warning("metadata log: fetch from the leader failed, retrying: %s", problem)
            await self._pause(_NO_ROOM_PAUSE)

    def _request(self, max_wait_ms: int) -> FetchRequest:
        replica = self._replica
        epoch, high_watermark, end_offset = replica.raft.epoch, replica.raft.high_watermark, replica.log.end_offset
        last_epoch = replica.log.last_epoch if end_offset else -1
        acknowledges = replica.log.durable_offset >= end_offset
        state = (epoch, high_watermark, end_offset, last_epoch, max_wait_ms, acknowledges)
        if state != self._fetch_state:
            self._fetch_state = state
            self._fetch_request = requests.fetch_request(
                replica.cluster_id,
                replica.me if acknowledges else ReplicaKey(replica.me.node_id, NO_ID),
                epoch=epoch,
                offset=end_offset,
                last_epoch=last_epoch,
                high_watermark=high_watermark,
                max_wait_ms=max_wait_ms,
                max_bytes=_FETCH_BYTES,
            )
        return self._fetch_request

    async def _append(self, data: PartitionData) -> None:
        """Verifies and appends each batch. Raises `UnreadableRecordError`, `ApiError`."""
        if data.records is None or not len(data.records):
            return
        replica = self._replica
        batches = list(read_batches(data.records))
        expected = replica.log.end_offset
        if not batches or batches[0].base_offset != expected:
            log.error("metadata log: the leader's records do not start at offset %d, retrying", expected)
            await self._pause()
            return
        try:
            replica.log.append_replicated(data.records)
            for batch in batches:
                replica.history.take(batch)
            await self._while_mending(self._sync())
        except ApiError as problem:
            if replica.log.failure is not None:
                raise
            replica.history.truncate(replica.log.end_offset)
            log.warning("metadata log: write failed, retrying: %s", problem)
            await self._pause()

    async def _sync(self) -> None:
        """Waits until the log is durable.

        On a slow disk it returns early, and the fsync continues. Raises `ApiError`.
        """
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(_SYNC_SECONDS):
                    await self._replica.log.make_durable()
                return
            if self._replica.raft.spares_disk:
                return

    async def _cut(self, epoch: int, end_offset: int) -> None:
        """Truncates this log to the last offset at which it agrees with the leader's log (KIP-595)."""
        replica = self._replica
        found, end = replica.log.end_of_epoch(epoch)
        target = min(end, end_offset) if found == epoch else end
        target = max(target, replica.log.start_offset)
        assert target >= replica.raft.high_watermark, "what is committed is in every leader's log"
        log.info(
            "metadata log: truncated from offset %d to %d, because the leader's log differs",
            replica.log.end_offset,
            target,
        )
        await self._while_mending(replica.log.truncate(target))
        replica.history.truncate(target)

    async def _install(self, leader_id: int, epoch: int, wanted: MetadataSnapshotId) -> None:
        replica = self._replica
        data = bytearray()
        while True:
            request = requests.snapshot_request(replica.cluster_id, replica.me, epoch, wanted, len(data), _FETCH_BYTES)
            try:
                answer = await self._peers.request(
                    leader_id, request, expect=FetchSnapshotResponse, timeout=10 * _REQUEST_TIMEOUT, channel=CHANNEL
                )
                part = requests.snapshot_part(answer.topics[0].partitions if answer.topics else [])
            except (ClientError, ApiError) as problem:
                log.warning("metadata snapshot: fetch from broker %d failed, retrying: %s", leader_id, problem)
                await self._pause()
                return
            if part.size > _MAX_SNAPSHOT_BYTES:
                raise UnreadableRecordError(f"a snapshot of {part.size} bytes; the limit is {_MAX_SNAPSHOT_BYTES}")
            if not len(part.unaligned_records):
                raise UnreadableRecordError(f"a snapshot of {part.size} bytes, of which only {len(data)} were received")
            data += part.unaligned_records
            replica.decide(lambda raft, now: raft.leader_heard(leader_id, epoch, 0, now))
            if len(data) >= part.size:
                break
        snapshot = await self._while_mending(replica.log.install(bytes(data), wanted))
        replica.history.restore(snapshot.image, Voters.of_record(snapshot.voters))
        log.info("metadata log: replaced by the snapshot at offset %d", wanted.end_offset)
        self._installed(snapshot)

    # -- waiting ------------------------------------------------------------------------------------------------------

    async def _while_mending(self, work: Awaitable[T]) -> T:
        """Suspends all decisions that depend on the log, while it is being truncated or replaced."""
        self._replica.mended.clear()
        try:
            return await work
        finally:
            self._replica.mended.set()

    async def _unless_changed(self, work: Awaitable[T]) -> T | None:
        """Awaits a response, or returns None if the leader changes first."""
        scope = asyncio.timeout(None)
        try:
            async with scope:
                self._asking = scope
                return await work
        except TimeoutError:
            if scope.expired():
                return None
            raise
        finally:
            self._asking = None

    async def _pause(self, seconds: float = _PAUSE) -> None:
        await set_within(self._changed, seconds)
