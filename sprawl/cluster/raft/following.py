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
from typing import Final

from sprawl.base.reporting.logs import LogLimiter
from sprawl.base.runtime.interface import is_full
from sprawl.base.runtime.pauses import wait_for_event
from sprawl.base.wire.client import ClientError
from sprawl.base.wire.peers import PeerConnections
from sprawl.cluster.metadata.addresses import AddressBook
from sprawl.cluster.metadata.log_batches import read_batches
from sprawl.cluster.metadata.records import NewerRecordError, UnreadableRecordError
from sprawl.cluster.metadata.snapshots import MetadataSnapshotId, Snapshot
from sprawl.cluster.metadata.voters import NOBODY, Address, ReplicaKey, Voters
from sprawl.cluster.raft import requests
from sprawl.cluster.raft.raft import Role
from sprawl.cluster.raft.replica import QuorumReplica
from sprawl_protocol.errors import ApiError
from sprawl_protocol.messages import FetchRequest, FetchResponse, FetchSnapshotResponse, PartitionData
from sprawl_protocol.primitives import NO_ID

log = logging.getLogger(__name__)


CHANNEL: Final = "quorum"
_FETCH_BYTES: Final = 256 * 1024
"""Small enough to arrive over a narrow link before the follower suspects its leader, and abandons the response."""
_REQUEST_TIMEOUT: Final = 1.0
"""Seconds to wait for a response, in addition to the request's own long-poll time."""
_RETRY_SECONDS: Final = 0.05
_DISK_FULL_RETRY_SECONDS: Final = 0.5
"""The delay between retries while the disk is full, because those attempts fail immediately."""
_DAMAGE_RETRY_SECONDS: Final = 0.5
_SYNC_TIMEOUT_SECONDS: Final = 1.0
"""How long a replica with a slow disk waits for an fsync."""
_MAX_SNAPSHOT_BYTES: Final = 2 * 1024 * 1024 * 1024


class Follower:
    def __init__(
        self,
        replica: QuorumReplica,
        peers: PeerConnections,
        addresses: AddressBook,
        other_nodes: Callable[[], list[int]],
        on_snapshot: Callable[[Snapshot], None],
        on_high_watermark: Callable[[int], None],
    ) -> None:
        """Creates a follower.

        `other_nodes` returns the brokers that may know the leader. `on_snapshot` is called when a snapshot has replaced
        the log, and `on_high_watermark` is called with the leader's high watermark after its records are appended.
        """
        self._replica = replica
        self._peers = peers
        self._addresses = addresses
        self._other_nodes = other_nodes
        self._on_snapshot = on_snapshot
        self._on_high_watermark = on_high_watermark

        self._leader_changed = asyncio.Event()
        self._request_scope: asyncio.Timeout | None = None
        """The timeout scope of the request in flight, which a leader change expires immediately."""
        self.current_at: float | None = None
        """Monotonic time of the last fetch after which the disk had all committed records."""
        self.image_current_at = -inf
        """Like `current_at`, but for the in-memory image, which does not wait for a slow disk."""
        self._next_target = 0
        self._damage_warnings = LogLimiter()
        self._fetch_request = FetchRequest()
        """The latest request, which is reused until one of its inputs (`_fetch_state`) changes."""
        self._fetch_state: tuple[int, ...] | None = None

    def leader_changed(self) -> None:
        self._leader_changed.set()
        scope = self._request_scope
        self._request_scope = None
        if scope is not None:
            scope.reschedule(0)

    async def run(self) -> None:
        """Runs the loop. Raises only fatal errors: `NewerRecordError`, `ApiError`, `OSError`."""
        while True:
            self._leader_changed.clear()
            raft = self._replica.raft
            if raft.role is Role.LEADER:
                await self._leader_changed.wait()
            elif self._replica.log.damage is not None:
                await self._with_decisions_suspended(self._replica.rebuild_log())
            elif raft.leader_id == NOBODY:
                await self._find_leader()
            else:
                await self._tolerate_damaged_response(raft.leader_id, self._fetch(raft.leader_id, raft.epoch))

    # -- leader discovery ---------------------------------------------------------------------------------------------

    async def _find_leader(self) -> None:
        """Polls the brokers for the leader. Voters also discover it through elections, but observers cannot."""
        nodes = [other for other in self._other_nodes() if other != self._replica.me.node_id]
        targets: list[int | Address] = [*nodes, *self._addresses.seeds]
        if targets:
            target = targets[self._next_target % len(targets)]
            self._next_target += 1
            request = self._build_request(max_wait_ms=0)

            try:
                if isinstance(target, Address):
                    pending = self._peers.request_at(
                        target.host,
                        target.port,
                        request,
                        expect=FetchResponse,
                        timeout=_REQUEST_TIMEOUT,
                        channel=CHANNEL,
                    )
                else:
                    pending = self._peers.request(
                        target, request, expect=FetchResponse, timeout=_REQUEST_TIMEOUT, channel=CHANNEL
                    )
                response = await self._unless_leader_changes(pending)
                if response is not None:
                    self._observe_leader(response)
            except (ClientError, ApiError) as error:
                log.debug("%s did not report the leader of the metadata quorum, retrying: %s", target, error)

        await self._back_off()

    def _observe_leader(self, response: FetchResponse) -> PartitionData:
        for endpoint in response.node_endpoints:
            # The image may have an outdated address until the leader's records arrive. If this address is wrong, the
            # next broker that is polled reports another one.
            self._addresses.mark_verified(endpoint.node_id, Address(endpoint.host, endpoint.port))

        data = requests.fetch_response_partition(response)
        leader = data.current_leader
        if leader.leader_epoch >= 0:
            self._replica.decide(lambda raft, now: raft.epoch_seen(leader.leader_epoch, leader.leader_id, now))
        return data

    # -- fetching ---------------------------------------------------------------------------------------------------

    async def _fetch(self, leader_id: int, epoch: int) -> None:
        wait = self._replica.timeouts.fetch_wait(voter=self._replica.raft.is_voter)
        request = self._build_request(max_wait_ms=int(wait * 1000))
        sent_at = asyncio.get_running_loop().time()

        try:
            timeout = wait + _REQUEST_TIMEOUT
            pending = self._peers.request(leader_id, request, expect=FetchResponse, timeout=timeout, channel=CHANNEL)
            response = await self._unless_leader_changes(pending)
            if response is None:
                return
            data = self._observe_leader(response)
        except (ClientError, ApiError) as error:
            log.debug("metadata quorum: leader %d does not respond, retrying: %s", leader_id, error)
            await self._back_off()
            return

        raft = self._replica.raft
        if (raft.role, raft.leader_id, raft.epoch) != (Role.FOLLOWER, leader_id, epoch) or self._replica.log.damage:
            return
        if data.error_code:
            log.debug("metadata log: broker %d rejected a fetch, retrying: error %d", leader_id, data.error_code)
            await self._back_off()
            return

        if data.snapshot_id.epoch >= 0:
            snapshot = MetadataSnapshotId(data.snapshot_id.end_offset, data.snapshot_id.epoch)
            await self._tolerate_full_disk(self._install_snapshot(leader_id, epoch, snapshot))
        elif data.diverging_epoch.epoch >= 0:
            diverging = data.diverging_epoch
            await self._tolerate_full_disk(self._truncate(diverging.epoch, diverging.end_offset))
        else:
            await self._append(data)
            metadata_log = self._replica.log
            is_empty = not len(data.records or b"")
            caught_up = is_empty and metadata_log.durable_offset == metadata_log.end_offset
            self._replica.decide(
                lambda raft, now: raft.leader_responded(leader_id, epoch, data.high_watermark, now, caught_up=caught_up)
            )

            if caught_up:
                self.current_at = sent_at
            if 0 < data.high_watermark <= raft.high_watermark:
                self.image_current_at = sent_at
            self._on_high_watermark(data.high_watermark)

    async def _tolerate_damaged_response(self, leader_id: int, fetch: Awaitable[None]) -> None:
        """Backs off if the leader sends damaged records or a damaged snapshot, which leaves this log unchanged."""
        try:
            await fetch
        except NewerRecordError:
            raise
        except UnreadableRecordError as error:
            if self._damage_warnings.due(leader_id, self._replica.clock.monotonic()):
                log.error(
                    "broker %d sent damaged metadata, retrying: %s. If this persists, restart it", leader_id, error
                )
            await self._back_off(_DAMAGE_RETRY_SECONDS)

    async def _tolerate_full_disk(self, work: Awaitable[None]) -> None:
        """Runs `work`, and backs off if the disk is full.

        The log is then unchanged, so the leader will send the same records again.
        """
        try:
            await work
        except (ApiError, OSError) as error:
            if self._replica.log.failure is not None or (isinstance(error, OSError) and not is_full(error)):
                raise
            log.warning("metadata log: fetch from the leader failed, retrying: %s", error)
            await self._back_off(_DISK_FULL_RETRY_SECONDS)

    def _build_request(self, max_wait_ms: int) -> FetchRequest:
        replica = self._replica
        epoch = replica.raft.epoch
        high_watermark = replica.raft.high_watermark
        end_offset = replica.log.end_offset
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
            await self._back_off()
            return

        try:
            replica.log.append_replicated(data.records)
            for batch in batches:
                replica.history.take(batch)
            await self._with_decisions_suspended(self._sync())
        except ApiError as error:
            if replica.log.failure is not None:
                raise
            replica.history.truncate(replica.log.end_offset)
            log.warning("metadata log: write failed, retrying: %s", error)
            await self._back_off()

    async def _sync(self) -> None:
        """Waits until the log is durable.

        On a slow disk it returns early, and the fsync continues. Raises `ApiError`.
        """
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(_SYNC_TIMEOUT_SECONDS):
                    await self._replica.log.make_durable()
                return
            if self._replica.raft.has_slow_disk:
                return

    async def _truncate(self, epoch: int, end_offset: int) -> None:
        """Truncates this log to the last offset at which it agrees with the leader's log (KIP-595)."""
        replica = self._replica
        local_epoch, end = replica.log.end_of_epoch(epoch)
        target = min(end, end_offset) if local_epoch == epoch else end
        target = max(target, replica.log.start_offset)
        assert target >= replica.raft.high_watermark, "what is committed is in every leader's log"

        log.info(
            "metadata log: truncated from offset %d to %d, because the leader's log differs",
            replica.log.end_offset,
            target,
        )
        await self._with_decisions_suspended(replica.log.truncate(target))
        replica.history.truncate(target)

    async def _install_snapshot(self, leader_id: int, epoch: int, snapshot_id: MetadataSnapshotId) -> None:
        replica = self._replica
        data = bytearray()
        while True:
            request = requests.snapshot_request(
                replica.cluster_id, replica.me, epoch, snapshot_id, len(data), _FETCH_BYTES
            )
            try:
                response = await self._peers.request(
                    leader_id, request, expect=FetchSnapshotResponse, timeout=10 * _REQUEST_TIMEOUT, channel=CHANNEL
                )
                part = requests.snapshot_part(response.topics[0].partitions if response.topics else [])
            except (ClientError, ApiError) as error:
                log.warning("metadata snapshot: fetch from broker %d failed, retrying: %s", leader_id, error)
                await self._back_off()
                return

            if part.size > _MAX_SNAPSHOT_BYTES:
                raise UnreadableRecordError(f"a snapshot of {part.size} bytes; the limit is {_MAX_SNAPSHOT_BYTES}")
            if not len(part.unaligned_records):
                raise UnreadableRecordError(f"a snapshot of {part.size} bytes, of which only {len(data)} were received")

            data += part.unaligned_records
            replica.decide(lambda raft, now: raft.leader_responded(leader_id, epoch, 0, now))
            if len(data) >= part.size:
                break

        snapshot = await self._with_decisions_suspended(replica.log.install(bytes(data), snapshot_id))
        replica.history.restore(snapshot.image, Voters.of_record(snapshot.voters))
        log.info("metadata log: replaced by the snapshot at offset %d", snapshot_id.end_offset)
        self._on_snapshot(snapshot)

    # -- waiting ------------------------------------------------------------------------------------------------------

    async def _with_decisions_suspended[T](self, work: Awaitable[T]) -> T:
        """Suspends all decisions that depend on the log, while it is being truncated or replaced."""
        self._replica.log_ready.clear()
        try:
            return await work
        finally:
            self._replica.log_ready.set()

    async def _unless_leader_changes[T](self, work: Awaitable[T]) -> T | None:
        """Awaits a response, or returns None if the leader changes first."""
        scope = asyncio.timeout(None)
        try:
            async with scope:
                self._request_scope = scope
                return await work
        except TimeoutError:
            if scope.expired():
                return None
            raise
        finally:
            self._request_scope = None

    async def _back_off(self, seconds: float = _RETRY_SECONDS) -> None:
        await wait_for_event(self._leader_changed, seconds)
