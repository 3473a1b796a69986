"""Incremental fetch sessions (KIP-227), which cache a client's partitions so that requests need not repeat them.

Each session tracks the few partitions that need checking. A partition in which the client is caught up costs nothing
until it reports a change. The client increments an epoch with each request, and starts a new session if its epoch is
rejected. There is no I/O and no clock, so callers pass `now` in seconds.

    request (id, epoch)     meaning
    (0, -1)                 no session; the request lists all partitions
    (0, 0)                  create a session with the listed partitions
    (N, 0)                  close session N and create a new one
    (N, -1)                 close session N, and fetch without a session
    (N, next epoch)         changes to session N

librdkafka and some other clients never use sessions. Their connection keeps an implicit session without an ID, so that
only changed partitions are checked for them too.
"""

from __future__ import annotations

import random
from collections import OrderedDict
from collections.abc import Callable
from math import inf
from typing import Any, Final
from uuid import UUID

from sprawl.base.contract.client_facts import ClientName
from sprawl.broker.partitions.insync import FollowerState, LatestFetch
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.topic_traffic import TopicTraffic
from sprawl.broker.partitions.watchers import Watcher
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    FetchableTopicResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    PartitionData,
)
from sprawl_protocol.rows.base import keep_encoded

NO_SESSION: Final = 0
FINAL_EPOCH: Final = -1
INITIAL_EPOCH: Final = 0
NOT_SENT: Final = -1
"""Placeholder for an offset that has not been sent to the client."""
UNCHECKED: Final = object()
_MAX_RESTARTS: Final = 32
_MAX_INT32: Final = 2**31 - 1


class SessionTopic:
    """A topic in a session. Requests identify it by `name` or by `id`, depending on their version."""

    def __init__(self, name: str, topic_id: UUID) -> None:
        self.name = name
        self.id = topic_id
        self.partitions: dict[int, SessionPartition] = {}
        self.traffic = TopicTraffic()
        """The topic's counters. The handler replaces them with the broker's when it resolves the topic."""


class FetchRestarts:
    """Counts how often a consumer has restarted at the same offset, as it does each time it retries a record."""

    def __init__(self, offset: int) -> None:
        self.offset = offset
        self.count = 0
        self.at = -inf


class SessionPartition(Watcher):
    """One partition that a client fetches, and the state last sent to the client."""

    def __init__(self, session: FetchSession, topic: SessionTopic, position: FetchPartition) -> None:
        self.session = session
        self.topic = topic
        self.position = position
        """The fetch offset and size limit that the client last requested."""
        self.sent_high_watermark = NOT_SENT
        self.sent_log_start = NOT_SENT
        self.idle_row: PartitionData | None = None
        """The cached row for full responses, valid while the partition is unchanged."""
        self.partition: Partition | None = None
        """The resolved partition, once the client has been authorized to read it."""
        self.leadership: object = UNCHECKED
        """The leader's `InSync` at the time when `position` was validated, or `UNCHECKED`."""
        self.watched: Partition | None = None
        self.follower: FollowerState | None = None
        """The state of a caught-up follower, while every fetch in its session implicitly covers this partition."""

    def watch(self, partition: Partition, *, commits: bool, appends: bool) -> None:
        """Subscribes to the partition's changes."""
        if self.watched is not partition:
            self.leave()
            self.watched = partition
            partition.watchers.add(self, commits=commits, appends=appends)

    def leave(self) -> None:
        """Unsubscribes from the partition's changes until the next scan."""
        self._end_implicit_fetches()
        self.leadership = UNCHECKED
        if self.watched is not None:
            self.watched.watchers.remove(self)
            self.watched = None

    def wake(self) -> None:
        """Marks the partition as due, and resumes a waiting fetch at the end of the round."""
        session = self.session
        if self.follower is not None:
            self._end_implicit_fetches()
        if session.resume is None:
            if session.due.get(self):
                self.leave()  # the client may have disconnected, and its next fetch scans the partition anyway
        elif not session.has_changes and self.watched is not None:
            self.watched.log.round.add(session.resume)
        session.has_changes = True
        session.due[self] = True

    def new_idle_row(self, version: int) -> PartitionData:
        """Builds a response row without records, which is reused until the partition changes."""
        assert self.partition is not None, "a partition that was not found has a row with an error"
        log = self.partition.log
        high_watermark = self.partition.replica.high_watermark
        row = self.idle_row = PartitionData(
            partition_index=self.position.partition,
            high_watermark=high_watermark,
            last_stable_offset=log.last_stable_offset(high_watermark),
            log_start_offset=log.log_start_offset,
        )
        keep_encoded(row, version)
        return row

    def _end_implicit_fetches(self) -> None:
        if self.follower is not None:
            self.follower.end_caught_up(self.session.latest_fetch)
            self.follower = None


class FetchSession:
    """One client's partitions. It serves one request at a time, and a new request supersedes a pending one."""

    def __init__(self, session_id: int, *, by_topic_id: bool, now: float) -> None:
        self.id = session_id
        self.epoch = INITIAL_EPOCH + 1
        self.by_topic_id = by_topic_id
        self.latest_fetch = LatestFetch(now)
        self.answered_at = -inf
        """Time of the latest response."""
        self.is_cached = session_id != NO_SESSION
        """False if the session ends with its request."""
        self.has_pending_fetch = False
        self.partitions: dict[SessionPartition, None] = {}
        """All partitions, in the order in which the client listed them."""
        self.due: dict[SessionPartition, bool] = {}
        """Partitions to scan next, in order, with True if they reported a change. All others are being watched."""
        self.has_changes = False
        """True if a partition has reported a change since the last scan began."""
        self.resume: Callable[[], None] | None = None
        """Callback that resumes the waiting fetch, if there is one."""
        self.sent_until: dict[SessionPartition, int] = {}
        """The end offsets of the records in the latest response. Each request has its own dictionary."""
        self.leaders: Any = None
        """The `LeaderSessions` of a consumer that reads partitions of other nodes through this one."""
        self.consumer: ClientName | None = None
        """The consumer's client ID and host, or None in another broker's session."""
        self.restarts: dict[tuple[str, UUID, int], FetchRestarts] = {}
        """Recent backward seeks, by topic name, topic ID and partition."""
        self._topics: dict[str | int, SessionTopic] = {}
        self._parameters: object = None

    def take(self, topics: list[FetchTopic], *, is_full: bool) -> None:
        """Starts a request. If it `is_full`, the session drops the partitions that it does not list."""
        if self.has_pending_fetch:
            self.withdraw()
        self.has_pending_fetch = True
        self.has_changes = False  # this request scans all due partitions

        before = self.partitions
        due = self.due
        sent_until = self.sent_until
        requested = self.partitions = {} if is_full else before
        self.sent_until = {}
        added = 0
        for listed in topics:
            key = listed.topic or listed.topic_id.int
            topic = self._topics.get(key)
            if topic is None:
                topic = self._topics[key] = SessionTopic(listed.topic, listed.topic_id)
            known = topic.partitions
            for position in listed.partitions:
                entry = known.get(position.partition)
                if entry is None:
                    entry = known[position.partition] = SessionPartition(self, topic, position)
                    added += 1
                    due[entry] = False
                elif not is_full or position != entry.position:
                    earlier = entry.position
                    entry.position = position
                    if (
                        position.fetch_offset != sent_until.pop(entry, None)
                        or position.current_leader_epoch != earlier.current_leader_epoch
                        or position.last_fetched_epoch != earlier.last_fetched_epoch
                    ):
                        due[entry] = False
                        entry.leadership = UNCHECKED
                        if position.fetch_offset <= earlier.fetch_offset:
                            entry.sent_high_watermark = NOT_SENT  # a follower discards responses when epochs change
                            if position.fetch_offset < earlier.fetch_offset:
                                self._record_restart(entry)
                requested[entry] = None
            if not known:
                del self._topics[key]

        for entry in sent_until:  # the client has not advanced past these records
            due[entry] = False
        if is_full:
            if len(requested) - added < len(before):
                for entry in before.keys() - requested.keys():
                    self._drop(entry)
            if due:
                self.due = {entry: False for entry in requested if entry in due}

    def _record_restart(self, entry: SessionPartition) -> None:
        key = entry.topic.name, entry.topic.id, entry.position.partition
        restarts = self.restarts.pop(key, None)
        if restarts is None or restarts.offset != entry.position.fetch_offset:
            restarts = FetchRestarts(entry.position.fetch_offset)
        restarts.count += 1
        restarts.at = self.latest_fetch.at
        self.restarts[key] = restarts
        if len(self.restarts) > _MAX_RESTARTS:
            del self.restarts[next(iter(self.restarts))]

    def forget(self, name: str, topic_id: UUID, index: int) -> None:
        topic = self._topics.get(name or topic_id.int)
        if topic is not None and index in topic.partitions:
            self._drop(topic.partitions[index])

    def _drop(self, entry: SessionPartition) -> None:
        entry.leave()
        self.partitions.pop(entry, None)
        self.due.pop(entry, None)
        topic = entry.topic
        del topic.partitions[entry.position.partition]
        if not topic.partitions:
            del self._topics[topic.name or topic.id.int]

    def set_parameters(self, parameters: object) -> None:
        """Resolves all partitions again if the client's fetch parameters have changed."""
        if parameters != self._parameters:
            self._parameters = parameters
            if self.leaders is not None:
                self.leaders.close()
            for entry in self.partitions:
                entry.leave()
                entry.partition = None
                entry.idle_row = None
                self.due[entry] = False

    def take_due(self) -> list[SessionPartition]:
        """Starts a scan, and returns the due partitions in reverse order. Later changes make them due again."""
        due = list(self.due.keys())
        due.reverse()
        self.due = {}
        self.has_changes = False
        self.resume = None
        return due

    def withdraw(self) -> None:
        """Reverts a response that the client will not receive, so that the next one is complete."""
        self.has_pending_fetch = False
        self.resume = None
        for entry in self.partitions:
            entry.sent_high_watermark = NOT_SENT
            self.due[entry] = False
        if not self.is_cached:
            self.end()

    def move_served_to_end(self) -> None:
        """Moves partitions that returned records to the end of the order, for fairness."""
        for entry in self.sent_until:
            if entry in self.due:
                self.due[entry] = self.due.pop(entry)

    def respond(self, rows: dict[SessionPartition, PartitionData], version: int, *, is_full: bool) -> FetchResponse:
        """Completes the request with a response of `rows`. If it `is_full`, it also lists all other partitions."""
        runs: list[tuple[SessionTopic, list[PartitionData]]] = []
        topic: SessionTopic | None = None
        for entry in list(self.partitions.keys()) if is_full else list(rows.keys()):
            if entry.topic is not topic:
                topic = entry.topic
                partitions: list[PartitionData] = []
                runs.append((topic, partitions))
            partitions.append(rows.get(entry) or entry.idle_row or entry.new_idle_row(version))

        topics: list[FetchableTopicResponse] = []
        for topic, partitions in runs:
            topic.traffic.fetches += len(partitions)
            topics.append(FetchableTopicResponse(topic=topic.name, topic_id=topic.id, partitions=partitions))

        self.has_pending_fetch = False
        self.resume = None
        if not self.is_cached:
            self.end()
        return FetchResponse(session_id=self.id, responses=topics)

    def end(self) -> None:
        if self.leaders is not None:
            self.leaders.close()
        for entry in self.partitions:
            entry.leave()
        for topic in self._topics.values():
            topic.partitions.clear()  # no cycle must be left for the garbage collector

        self.partitions = {}
        self.due = {}
        self.sent_until = {}
        self.resume = None
        self.is_cached = False


class FetchSessions:
    """A broker's sessions: at most `slots`, of which only those idle for `eviction_seconds` can be evicted."""

    def __init__(self, slots: int, eviction_seconds: float, rng: random.Random) -> None:
        self._slots = slots
        self._eviction_seconds = eviction_seconds
        self._rng = rng
        self._sessions: OrderedDict[int, FetchSession] = OrderedDict()
        """Sessions by ID, least recently used first."""
        self._follower_sessions: dict[int, int] = {}
        """The ID of each follower's latest session."""
        self._implicit_sessions: dict[FetchSession, None] = {}

    def open_for_connection(self, now: float) -> FetchSession:
        """Returns an implicit session, which has no ID and takes no slot. Close it with `close_for_connection`."""
        session = FetchSession(NO_SESSION, by_topic_id=False, now=now)
        session.is_cached = True
        self._implicit_sessions[session] = None
        return session

    def close_for_connection(self, session: FetchSession) -> None:
        del self._implicit_sessions[session]
        session.end()

    def kept(self) -> list[FetchSession]:
        return [*self._sessions.values(), *self._implicit_sessions]

    def __len__(self) -> int:
        return len(self._sessions)

    def of(self, request: FetchRequest, *, by_topic_id: bool, now: float, replica: int | None = None) -> FetchSession:
        """Returns the request's session with its changes applied, or a temporary one for a sessionless request.

        A follower (`replica`) always gets a session, because it fetches all partitions that this broker leads. Its
        previous session is closed, because the follower may have silently lost it.

        Raises `ApiError` with FETCH_SESSION_ID_NOT_FOUND, INVALID_FETCH_SESSION_EPOCH or FETCH_SESSION_TOPIC_ID_ERROR.
        """
        session_id = request.session_id
        epoch = request.session_epoch
        if epoch in (FINAL_EPOCH, INITIAL_EPOCH):
            self._end(session_id)
            if replica is not None:
                self._end(self._follower_sessions.pop(replica, NO_SESSION))
            kept = epoch == INITIAL_EPOCH and (self._make_room(now) or replica is not None)
            session = FetchSession(self._new_id() if kept else NO_SESSION, by_topic_id=by_topic_id, now=now)
            session.take(request.topics, is_full=True)
            if kept:
                self._sessions[session.id] = session
                if replica is not None:
                    self._follower_sessions[replica] = session.id
            return session

        known = self._sessions.get(session_id)
        if known is None:
            raise ApiError(
                ErrorCode.FETCH_SESSION_ID_NOT_FOUND, f"fetch session {session_id} does not exist on this broker"
            )
        if known.epoch != epoch:
            raise ApiError(
                ErrorCode.INVALID_FETCH_SESSION_EPOCH,
                f"fetch session {session_id} expects epoch {known.epoch}, but the request has {epoch}",
            )
        if known.by_topic_id != by_topic_id:
            raise ApiError(
                ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR,
                f"fetch session {session_id} was created {'with' if known.by_topic_id else 'without'} topic IDs",
            )

        known.take(request.topics, is_full=False)
        for topic in request.forgotten_topics_data:
            for index in topic.partitions:
                known.forget(topic.topic, topic.topic_id, index)
        known.epoch = 1 if epoch == _MAX_INT32 else epoch + 1
        known.latest_fetch.at = now
        known.latest_fetch.sent_after = known.answered_at
        self._sessions.move_to_end(session_id)
        return known

    def withdraw(self, session_id: int, epoch: int) -> bool:
        """Reverts a response that the client will not receive. `epoch` is the request's.

        As in Kafka, a session that the response would have created is closed. Returns whether the session still exists.
        """
        if epoch == INITIAL_EPOCH:
            self._end(session_id)
        session = self._sessions.get(session_id)
        if session is None:
            return False
        session.withdraw()
        return True

    def _end(self, session_id: int) -> None:
        session = self._sessions.pop(session_id, None)
        if session is not None:
            session.end()

    def _new_id(self) -> int:
        session_id = self._rng.randint(1, _MAX_INT32)
        while session_id in self._sessions:
            session_id = self._rng.randint(1, _MAX_INT32)
        return session_id

    def _make_room(self, now: float) -> bool:
        if len(self._sessions) < self._slots:
            return True
        if not self._sessions:
            return False
        oldest = next(iter(self._sessions.values()))
        if now - oldest.latest_fetch.at < self._eviction_seconds:
            return False
        self._end(oldest.id)
        return True
