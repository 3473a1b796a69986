"""Fetch (1): decides what consumers and followers may read. `pending_fetch.py` reads, waits and responds.

A consumer reads the committed records of topics that it is authorized for. It may read from a follower, up to that
follower's high watermark (KIP-392). If `replica.selector.class` is set, a leader redirects consumers to a replica in
their rack, and propagates a new high watermark to its followers immediately.

A follower, which must be an authenticated broker, reads past the high watermark, and its fetch offset reports its
progress to the leader.
"""

from __future__ import annotations

from collections.abc import Awaitable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final

from sprawl.base.contract.client_facts import LINK_CLIENT_PREFIX, ClientName
from sprawl.base.runtime import Clock
from sprawl.base.security.access import NODE, Authorizer, Operation, topic
from sprawl.base.wire.dispatch import Later, RequestContext
from sprawl.base.wire.memory import INITIAL_WINDOW, ResponseMemory
from sprawl.base.wire.produce_window import ProduceWindow
from sprawl.broker.handlers.api import Access, ApiHandlers, api
from sprawl.broker.partitions.fetch_sessions import (
    FINAL_EPOCH,
    INITIAL_EPOCH,
    NO_SESSION,
    UNCHECKED,
    FetchSession,
    FetchSessions,
    SessionPartition,
)
from sprawl.broker.partitions.partition import READ_COMMITTED, Partition
from sprawl.broker.partitions.throttle import UNLIMITED, LeaderThrottle
from sprawl.broker.partitions.topic_traffic import TrafficByTopic
from sprawl.broker.pending.pending_fetch import FetchServices, PendingFetch, Work
from sprawl.broker.pending.read_scheduler import ReadScheduler
from sprawl.broker.pending.request_timeouts import RequestTimeouts
from sprawl.broker.pending.slow_reads import LARGE_READ_BYTES, SlowReads
from sprawl.broker.routing.leader_hints import LeaderHints
from sprawl.broker.routing.old_rights import OldRights
from sprawl.broker.routing.router import TOPIC_IDS_SINCE, NearestReplica, Router
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.raft.requests import is_metadata_fetch
from sprawl.cluster.raft.serving import QuorumService
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import EpochEndOffset, FetchRequest, FetchResponse

ANY_REPLICA_SINCE: Final = 11
_REPLICA_STATE_SINCE: Final = 15
_SHORT_POLL_MS: Final = 20
_SHORT_POLLS_SECONDS: Final = 0.5
_REPLICA_SELECTION_SECONDS: Final = 5.0
"""Interval at which a consumer's replica is selected again, because broker load changes without notification."""


class FetchHandlers(ApiHandlers):
    def __init__(
        self,
        router: Router,
        sessions: FetchSessions,
        authorizer: Authorizer,
        clock: Clock,
        max_response_bytes: int,
        quorum: QuorumService | None = None,
        *,
        old_rights: OldRights,
        nearest: NearestReplica | None = None,
        hints: LeaderHints | None = None,
        throttle: LeaderThrottle | None = None,
        read_scheduler: ReadScheduler | None = None,
        memory: ResponseMemory | None = None,
        traffic: TrafficByTopic | None = None,
        window: ProduceWindow | None = None,
    ) -> None:
        """Creates the Fetch handler.

        `quorum` serves metadata fetches, `nearest` selects replicas for consumers, and `hints` adds the new leader to
        errors. `throttle` limits reassignment traffic, `read_scheduler` prioritizes producers over cold reads, and
        `memory` limits unsent responses. Followers receive the state of `window`.
        """
        self._sessions = sessions
        self._quorum = quorum
        self.services = FetchServices(
            router,
            authorizer,
            old_rights,
            clock,
            max_response_bytes,
            memory or ResponseMemory(4 * max_response_bytes),
            read_scheduler or ReadScheduler(),
            traffic or TrafficByTopic(partial(MetadataImage, "")),
            nearest,
            hints,
            throttle,
            RequestTimeouts(),
            window or ProduceWindow(),
        )
        self._follower_services = replace(self.services, timeouts=RequestTimeouts())
        self._short_polls_until = 0.0

    def expect_followers(self) -> None:
        """Shortens the followers' long polls for a moment, because this broker has become a partition's leader.

        A follower adds the partition only to its next fetch, and acks=all producers wait for that.
        """
        self._short_polls_until = self.services.clock.monotonic() + _SHORT_POLLS_SECONDS
        self._follower_services.timeouts.expire_all()

    @api(ApiKey.FETCH, access=Access.PER_ITEM)
    def fetch(self, context: RequestContext, request: FetchRequest) -> FetchResponse | Awaitable[FetchResponse] | Later:
        """Starts a consumer's or a follower's fetch.

        Raises `ApiError`, including if a client claims to be a follower, or a broker uses another broker's ID.
        """
        node = self.services
        follower = replica_id_of(context, request)
        if follower < 0:
            nearest = None if context.is_forwarded else node.nearest
            return ConsumerFetch(node, context, request, self.session_of(context, request), nearest).begin()

        if context.peer is None or context.peer.node_id != follower:
            raise ApiError(
                ErrorCode.CLUSTER_AUTHORIZATION_FAILED, f"this connection does not belong to replica {follower}"
            )
        if self._quorum is not None and is_metadata_fetch(request):
            return self._quorum.fetch(request)

        now = node.clock.monotonic()
        by_topic_id = context.api_version >= TOPIC_IDS_SINCE
        session = self._sessions.of(request, by_topic_id=by_topic_id, now=now, replica=follower)
        wait_ms = min(request.max_wait_ms, _SHORT_POLL_MS) if now < self._short_polls_until else request.max_wait_ms
        return FollowerFetch(self._follower_services, context, request, session, follower).begin_with_wait(wait_ms)

    def session_of(self, context: RequestContext, request: FetchRequest) -> FetchSession:
        """Returns the session with a consumer's requested partitions. Raises `ApiError`."""
        now = self.services.clock.monotonic()
        epoch = request.session_epoch
        session = _session_of_connection(self._sessions, context, request, now) if epoch == FINAL_EPOCH else None
        if session is None:
            session = self._sessions.of(request, by_topic_id=context.api_version >= TOPIC_IDS_SINCE, now=now)
            if epoch == INITIAL_EPOCH and not context.is_inter_broker:
                session.consumer = ClientName.of(context.client_id, context.client_host)
        return session


def replica_id_of(context: RequestContext, request: FetchRequest) -> int:
    """Returns the follower's broker ID, or a negative number for a consumer."""
    return request.replica_id if context.api_version < _REPLICA_STATE_SINCE else request.replica_state.replica_id


class ConsumerFetch(PendingFetch):
    """A consumer's fetch, which reads up to the high watermark or the last stable offset."""

    def __init__(
        self,
        node: FetchServices,
        context: RequestContext,
        request: FetchRequest,
        session: FetchSession,
        nearest: NearestReplica | None,
    ) -> None:
        """Creates the fetch.

        `nearest` is None for a consumer that uses a single address, because it cannot choose a replica.
        """
        super().__init__(node, context, request, session)
        self.with_aborted = request.isolation_level == READ_COMMITTED
        self._nearest = nearest
        self._is_client = context.principal.kind != NODE
        self._acl_version = node.authorizer.version
        self._revalidate_session()

    def _revalidate_session(self) -> None:
        """Invalidates the session's cache if the client or ACLs differ, because any client can use any session ID."""
        node = self.node
        context = self.context
        choice = (
            int(node.clock.monotonic() / _REPLICA_SELECTION_SECONDS) if self._nearest and self.request.rack_id else 0
        )
        client = context.principal, context.principal.groups, context.client_host, context.api_version
        self.session.set_parameters((self.with_aborted, self._acl_version, client, choice))

    def begin_scan(self) -> None:
        node = self.node
        if node.authorizer.version != self._acl_version:
            self._acl_version = node.authorizer.version
            self._revalidate_session()
        self.max_from_memory = min(LARGE_READ_BYTES, node.memory.room)

    def examine(self, entry: SessionPartition) -> Work | None:
        partition = entry.partition
        if partition is None or entry.leadership is not partition.replica.insync:
            partition = self._admit(entry)
            if partition is None:
                return None

        replica = partition.replica
        offset = entry.position.fetch_offset
        until = partition.last_stable_offset if self.with_aborted else replica.high_watermark
        if offset < until or offset > partition.log.log_end_offset:
            if self.node.old_rights.ends is not None:
                until = self.node.old_rights.readable_until(self.context, partition, offset, until)
                self.session.due[entry] = False
            return self.read(entry, partition, until)

        replica.reject_if_end_is_lost()
        knows_end = self.session.id != NO_SESSION and entry.sent_high_watermark == replica.high_watermark == offset
        if replica.insync is None or replica.established or (knows_end and not replica.in_doubt):
            self.put_changed_offsets(entry, partition)
        else:  # later records may be committed: the consumer must retry, not take this offset for the end
            self.put_status_row(entry, ErrorCode.NOT_LEADER_OR_FOLLOWER).last_stable_offset = -1
        return None

    def _admit(self, entry: SessionPartition) -> Partition | None:
        """Authorizes the consumer and selects its replica. Returns None if it is redirected. Raises `ApiError`."""
        context = self.context
        position = entry.position
        partition = entry.partition
        entry.leadership = UNCHECKED
        if partition is None or not partition.leading:
            partition = self._look_up(entry)
        entry.watch(partition, commits=True, appends=False)

        partition.check_epoch(position.current_leader_epoch)
        if position.last_fetched_epoch >= 0 and _diverged(self, entry, partition):
            return None

        if self._nearest is not None and partition.leading and context.api_version >= ANY_REPLICA_SINCE:
            chosen = self._nearest.of(partition, self.request.rack_id, position.fetch_offset)
            if chosen is not None:
                self.put_status_row(entry).preferred_read_replica = chosen
                self.is_urgent = True
                return None

        if self._nearest is None and partition.replica.established:
            if position.last_fetched_epoch < 0:
                entry.leadership = partition.replica.insync
        elif position.fetch_offset < partition.high_watermark:
            # After these records, the consumer may be redirected to its rack, or retry until the end is known.
            self.session.due[entry] = False
        return partition

    def _look_up(self, entry: SessionPartition) -> Partition:
        """Authorizes the consumer, and resolves the partition. Raises `ApiError`."""
        node = self.node
        context = self.context
        named = entry.topic
        entry.partition = None
        entry.idle_row = None  # an error must not reveal the partition's state
        named.traffic = node.traffic.of(named.name, named.id) if context.peer is None else node.traffic.to_nodes

        name = node.router.name_to_authorize(named.name, named.id)
        if name is not None and not node.authorizer.authorize(context, Operation.READ, topic(name)):
            raise ApiError(
                ErrorCode.TOPIC_AUTHORIZATION_FAILED, f"{context.principal} is not authorized to read {name}"
            )

        partition = entry.partition = _readable(node.router, context, entry)
        partition.readers.record_start(context.connection_id, entry.position.fetch_offset)
        return partition

    def reject(self, entry: SessionPartition, error: ErrorCode) -> None:
        partition = entry.partition
        offset = entry.position.fetch_offset
        if error is ErrorCode.OFFSET_OUT_OF_RANGE and partition is not None:
            is_unconfirmed = partition.leading and not partition.replica.established
            if offset < partition.log.log_start_offset or (partition.replica.has_leader_lease and not is_unconfirmed):
                partition.readers.record_out_of_range(self.context.client_id, self.context.client_host, offset)
            else:  # a former or damaged leader may lack the newest offsets, and the consumer would reset its position
                error = ErrorCode.NOT_LEADER_OR_FOLLOWER
        super().reject(entry, error)

    def count_read(self, partition: Partition, size: int, *, is_first: bool) -> None:
        """Counts a read in the partition's traffic, unless it is internal, so that queries create no hotspots."""
        if self._is_client:
            partition.bytes_out += size
            partition.reads += is_first
            self.node.traffic.consumers.fetched(self.context, partition.topic, partition.index, size, is_first)
            if partition.tally is not None:
                partition.tally.add(self.context, size, writes=False)

    def new_slow_reads(self) -> SlowReads:
        node = self.node
        context = self.context
        prefetch_remote = partial(_prefetch_remote, node.router, context, self.session)
        return SlowReads(
            node.memory,
            node.read_scheduler,
            context.connection,
            prefetch_remote,
            with_aborted=self.with_aborted,
            hides_fillers=not _copies_log(context),
            is_piece=context.has_window and self.request.max_bytes > INITIAL_WINDOW,
        )


class FollowerFetch(PendingFetch):
    """A follower's fetch, which reports its progress and reads past the high watermark."""

    def __init__(
        self, node: FetchServices, context: RequestContext, request: FetchRequest, session: FetchSession, follower: int
    ) -> None:
        super().__init__(node, context, request, session)
        self._follower = follower
        self._broker_epoch = request.replica_state.replica_epoch
        session.set_parameters(self._broker_epoch)
        self._scans = 0 if session.due else 1
        """Number of scans so far. Only the first, at the request's arrival, records the follower's progress."""

    def begin_scan(self) -> None:
        self._scans += 1

    def throttle_time_ms(self) -> int:
        """Returns the produce window's state, encoded as a negative throttle time that older followers ignore."""
        return -self.node.window.light_state(self.node.clock.monotonic())

    def examine(self, entry: SessionPartition) -> Work | None:
        partition = entry.partition
        if partition is None or entry.leadership is not partition.replica.insync:
            partition = self._admit(entry)

        replica = partition.replica
        log = partition.log
        offset = entry.position.fetch_offset
        if log.damaged is not None:
            replica.reject_if_damaged()
        until = log.servable_offset
        if offset != until and log.log_start_offset <= offset < log.local_start_offset:
            raise ApiError(
                ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE,
                f"{partition}: offset {offset} is in the cloud tier; replicas can fetch from offset "
                f"{log.local_start_offset} onward",
            )

        if self._scans == 1:
            if entry.position.last_fetched_epoch >= 0 and _diverged(self, entry, partition):
                return None
            if log.log_start_offset <= offset <= log.log_end_offset:
                replica.fetched_by(self._follower, self._broker_epoch, offset, entry.position.log_start_offset)

        if replica.waiting.proofs and not replica.followed_by(self._follower, self.session.latest_fetch):
            self.is_urgent = self.is_urgent or self.session.id != NO_SESSION  # its next fetch is the proof
        start_changed = log.log_start_offset != entry.sent_log_start  # DeleteRecords waits for the followers
        if start_changed or (self.node.nearest is not None and replica.high_watermark != entry.sent_high_watermark):
            self.is_urgent = self.is_urgent or self.session.id != NO_SESSION

        if offset == until:
            entry.follower = replica.mark_caught_up(self._follower, self.session.latest_fetch)
            if entry.follower is None:
                self.session.due[entry] = False  # each fetch must record that the follower is caught up
        else:
            self.session.due[entry] = False
            if replica.insync is not None and self._follower in replica.insync.isr:
                return self.read(entry, partition, until)
            room = UNLIMITED if self.node.throttle is None else self.node.throttle.room(partition, self._follower)
            if room:
                return partial(self.read_slowly, entry, partition, until, room)
        self.put_changed_offsets(entry, partition)
        return None

    def _admit(self, entry: SessionPartition) -> Partition:
        """Resolves and watches the partition, and checks the follower's leader epoch. Raises `ApiError`."""
        node = self.node
        named = entry.topic
        partition = entry.partition
        if partition is None or not partition.leading:
            named.traffic = node.traffic.to_nodes
            entry.partition = None
            partition = entry.partition = node.router.find(named.name, named.id, entry.position.partition)

        entry.watch(partition, commits=node.nearest is not None, appends=True)
        partition.check_epoch(entry.position.current_leader_epoch)
        entry.leadership = partition.replica.insync or UNCHECKED
        return partition

    def count_slow_read(self, partition: Partition, size: int, *, is_first: bool) -> None:
        """Counts a slow read in the partition's load, except for a temporary catch-up from outside the ISR."""
        insync = partition.replica.insync
        if insync is not None and self._follower in insync.isr:
            super().count_slow_read(partition, size, is_first=is_first)
        elif self.node.throttle is not None:
            self.node.throttle.record_sent(partition, self._follower, size)

    def new_slow_reads(self) -> SlowReads:
        return SlowReads(self.node.memory, self.node.read_scheduler, by_follower=True)


def _diverged(fetch: PendingFetch, entry: SessionPartition, partition: Partition) -> bool:
    """Adds the diverging epoch and returns True if the reader's last epoch ends earlier in this log (KIP-595).

    Raises `ApiError` if the reader's epoch is newer than all epochs in this log, because its offset does not exist
    here. That happens when a follower lags the leader from which the consumer last read.
    """
    position = entry.position
    epoch, end_offset = partition.unified_log.epoch_end(position.last_fetched_epoch)
    if epoch < 0:
        raise ApiError(
            ErrorCode.OFFSET_OUT_OF_RANGE if partition.leading else ErrorCode.OFFSET_NOT_AVAILABLE,
            f"{partition}: the request's last fetched epoch {position.last_fetched_epoch} is unknown to the leader",
        )
    if epoch == position.last_fetched_epoch and end_offset >= position.fetch_offset:
        return False

    partition.replica.reject_if_end_is_lost()
    fetch.put_status_row(entry).diverging_epoch = EpochEndOffset(epoch=epoch, end_offset=end_offset)
    fetch.is_urgent = True
    return True


def _readable(router: Router, context: RequestContext, entry: SessionPartition) -> Partition:
    """Returns the local replica that a consumer may read. Raises `ApiError`."""
    named = entry.topic
    index = entry.position.partition
    if context.api_version < ANY_REPLICA_SINCE:
        return router.find(named.name, named.id, index)
    return router.replica(named.name, named.id, index, whole=not _is_repair(context))


def _is_repair(context: RequestContext) -> bool:
    """Returns True for another broker's own fetch."""
    return context.peer is not None and not context.is_forwarded


def _copies_log(context: RequestContext) -> bool:
    """Returns True for a broker or a link. Both need the empty batch that keeps a producer's last sequence."""
    return _is_repair(context) or context.client_id.startswith(LINK_CLIENT_PREFIX)


def _prefetch_remote(router: Router, context: RequestContext, session: FetchSession) -> None:
    """Makes the cloud tier prefetch the records of all partitions in parallel."""
    for entry in session.partitions:
        with suppress(ApiError):  # the scan reports the error later
            unified_log = _readable(router, context, entry).unified_log
            unified_log.expect(entry.position.fetch_offset, entry.position.partition_max_bytes)


def _session_of_connection(
    sessions: FetchSessions, context: RequestContext, request: FetchRequest, now: float
) -> FetchSession | None:
    """Returns the implicit session of a client's connection, or None if the connection cannot keep one."""
    connection = context.connection
    if connection.is_internal or request.session_id != NO_SESSION or context.is_inter_broker:
        return None

    session = connection.consumer
    if not isinstance(session, FetchSession):
        if connection.is_closed:
            return None
        session = connection.consumer = sessions.open_for_connection(now)
        session.consumer = ClientName.of(context.client_id, context.client_host)
        connection.when_closed(partial(sessions.close_for_connection, session))
    elif session.has_pending_fetch or not session.is_cached:
        return None

    session.latest_fetch.at = now
    session.take(request.topics, is_full=True)
    return session
