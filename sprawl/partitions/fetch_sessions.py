"""Incremental fetch sessions (KIP-227): what a client fetches, remembered, so that it need not say it each time.

In: Fetch requests. Out: their sessions, each with the partitions to look at. These are few, whatever the session has: a
partition in which the client has everything, and knows it, costs nothing until the partition reports a change. No I/O
and no clock: `now` (seconds) comes in. The client counts an epoch up with each request; a session whose epoch does not
match is refused, and the client starts a new one.

    request (id, epoch)     meaning
    (0, -1)                 no session, all partitions are named in the request
    (0, 0)                  make a session of the partitions named
    (N, 0)                  drop session N and make a new one
    (N, -1)                 drop session N, and this request is without one
    (N, next epoch)         changes to session N

librdkafka and others never use sessions. Their connection keeps the partitions of its last fetch (`Sessionless`), so
that only those with a change are looked at, too.
"""

from __future__ import annotations

import random
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final
from uuid import UUID

from sprawl.partitions.insync import FollowerState, LatestFetch
from sprawl.partitions.partition import Partition
from sprawl.partitions.watchers import Watchers
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import FetchPartition, FetchRequest, FetchTopic

NO_SESSION: Final = 0
FINAL_EPOCH: Final = -1
INITIAL_EPOCH: Final = 0
_LARGEST: Final = 2**31 - 1

Key = tuple[str, UUID, int]
"""Topic name or topic id, whichever the request's version carries, and the partition."""


@dataclass(slots=True, eq=False)
class Wanted:
    """One partition that a client wants to read, and what it was last told of it."""

    session: FetchSession
    topic: str
    topic_id: UUID
    index: int
    offset: int = 0
    max_bytes: int = 0
    leader_epoch: int = -1
    last_fetched_epoch: int = -1
    start: int = 0
    """Replicas only: start of the replica's log."""
    told_high_watermark: int = -1
    told_log_start: int = -1
    told_error: int = 0
    partition: Partition | None = None
    """The partition as the last look found it."""
    authorized_on: object = None
    """Consumers only: the session's terms on which the client was last allowed to read the partition."""
    follower: FollowerState | None = None
    """Set while a follower has everything, and each fetch in its session counts as one from here."""
    room: Watchers | None = None
    """The place that reports changes of the partition to this object."""
    committed: bool = True
    appended: bool = False

    @property
    def key(self) -> Key:
        return (self.topic, self.topic_id, self.index)

    def fetch_from(self, place: FetchPartition) -> None:
        """The client names the partition. The last answer stays valid if the client continues from there."""
        if place.fetch_offset <= self.offset:
            self.told_high_watermark = -1  # it may have passed over an answer, as a replica does when epochs change
        self.offset = place.fetch_offset
        self.max_bytes = place.partition_max_bytes
        self.leader_epoch = place.current_leader_epoch
        self.last_fetched_epoch = place.last_fetched_epoch
        self.start = place.log_start_offset

    def goes_on(self, place: FetchPartition, expected_offset: int | None) -> bool:
        """Returns True, and moves on, if the client asks as before but from the expected offset."""
        if (
            place.fetch_offset != expected_offset
            or place.current_leader_epoch != self.leader_epoch
            or place.last_fetched_epoch != self.last_fetched_epoch
        ):
            return False
        self.offset = place.fetch_offset
        self.max_bytes = place.partition_max_bytes
        return True

    def listen(self, room: Watchers) -> None:
        """Lets the partition report its changes from now on."""
        if self.room is not room:
            self.leave()
            self.room = room
            room.add(self, commits=self.committed, appends=self.appended)

    def leave(self) -> None:
        if self.room is not None:
            self.room.remove(self)
            self.room = None

    def wake(self) -> None:
        """The partition has changed."""
        session = self.session
        session.due[self] = None
        if self.follower is not None:
            self.follower.has_news(session.latest_fetch)
            self.follower = None
        if session.news is None:
            self.leave()  # the next fetch looks at it anyway, if there is one
        else:
            session.news()


class FetchSession:
    __slots__ = ("_sent_until", "by_topic_id", "due", "epoch", "id", "latest_fetch", "news", "partitions", "terms")

    def __init__(self, session_id: int, topics: list[FetchTopic], *, by_topic_id: bool, now: float) -> None:
        """`session_id` is `NO_SESSION` for a single request."""
        self.id = session_id
        self.epoch = INITIAL_EPOCH + 1
        self.by_topic_id = by_topic_id
        self.latest_fetch = LatestFetch(now)
        self.partitions: dict[Key, Wanted] = {}
        self.due: dict[Wanted, None] = {}
        """Partitions to look at for the next response, in turn. The others report their changes."""
        self.news: Callable[[], None] | None = None
        """Called with each change, while a fetch waits for one."""
        self.terms: object = None
        """Terms of the latest fetch; see `agree_on`."""
        self._sent_until: dict[Wanted, int] = {}
        """Partitions whose newest records the last response had, with the offsets behind them."""
        self.take(topics)

    def take(self, topics: list[FetchTopic]) -> None:
        """Takes over the partitions that a request names."""
        sent_until = self._sent_until
        for topic in topics:
            for place in topic.partitions:
                key = topic.topic, topic.topic_id, place.partition
                wanted = self.partitions.get(key)
                if wanted is None:
                    wanted = self.partitions[key] = Wanted(self, *key)
                if not wanted.goes_on(place, sent_until.pop(wanted, None)):
                    wanted.fetch_from(place)
                    self.due[wanted] = None
        if sent_until:  # the client has not taken these records
            self.due.update(dict.fromkeys(sent_until))
            sent_until.clear()

    def take_only(self, topics: list[FetchTopic]) -> None:
        """Takes over the partitions that a request names, in their order, and forgets all others."""
        before, was_due, sent_until = self.partitions, self.due, self._sent_until
        self.partitions = {}
        self.due = {}
        for topic in topics:
            for place in topic.partitions:
                key = topic.topic, topic.topic_id, place.partition
                wanted = before.pop(key, None) or self.partitions.get(key) or Wanted(self, *key)
                self.partitions[key] = wanted
                is_known = wanted.room is not None and wanted not in was_due
                if not is_known or not wanted.goes_on(place, sent_until.get(wanted, wanted.offset)):
                    wanted.fetch_from(place)
                    self.due[wanted] = None
        sent_until.clear()
        for wanted in before.values():
            wanted.leave()

    def forget(self, key: Key) -> None:
        wanted = self.partitions.pop(key, None)
        if wanted is not None:
            self.due.pop(wanted, None)
            wanted.leave()

    def agree_on(self, terms: object) -> None:
        """Looks at all partitions again if the client fetches on other terms than before."""
        if terms != self.terms:
            self.terms = terms
            self.look_at_all()

    def look_at_all(self) -> None:
        self.due.update(dict.fromkeys(self.partitions.values()))

    def is_known(self, wanted: Wanted, room: Watchers) -> None:
        """The client has everything of a partition, and knows it. The partition reports its next change."""
        wanted.listen(room)
        self.due.pop(wanted, None)

    def is_sent(self, wanted: Wanted, room: Watchers, next_offset: int) -> None:
        """A response has the newest records of a partition. It needs no look if the client goes on behind them."""
        self._sent_until[wanted] = next_offset
        self.is_known(wanted, room)

    def had_news(self, wanted: Wanted) -> None:
        """A partition that returned data goes to the end of the line, so that the next one gets its turn."""
        if wanted in self.due:
            del self.due[wanted]
            self.due[wanted] = None

    def end_request(self) -> None:
        """Ends a session that was made for one request."""
        if self.id == NO_SESSION:
            self.end()

    def end(self) -> None:
        for wanted in self.partitions.values():
            wanted.leave()
        self.partitions.clear()  # no cycle must be left for the garbage collector
        self.due.clear()
        self._sent_until.clear()


class Sessionless:
    """The partitions of the last fetch that a connection has sent without a session."""

    __slots__ = ("_is_closed", "_session")

    def __init__(self) -> None:
        self._session: FetchSession | None = None
        self._is_closed = False

    def lend(self, request: FetchRequest, *, by_topic_id: bool, now: float) -> FetchSession:
        """Returns the partitions that a request names, for this request alone."""
        session, self._session = self._session, None
        if session is None:
            return FetchSession(NO_SESSION, request.topics, by_topic_id=by_topic_id, now=now)
        session.take_only(request.topics)
        return session

    def take_back(self, session: FetchSession) -> None:
        """Keeps the partitions of an answered request for the next one."""
        if self._is_closed or self._session is not None:
            session.end()
        else:
            self._session = session

    def close(self) -> None:
        self._is_closed = True
        if self._session is not None:
            self._session.end()


class FetchSessions:
    """All sessions of one node: at most `slots`, of which only those idle for `eviction_seconds` make room."""

    def __init__(self, slots: int, eviction_seconds: float, rng: random.Random) -> None:
        self._slots = slots
        self._eviction_seconds = eviction_seconds
        self._rng = rng
        self._sessions: OrderedDict[int, FetchSession] = OrderedDict()
        """Least recently used first."""
        self._of_replicas: dict[int, int] = {}
        """The latest session of each node that replicates partitions from here."""

    def __len__(self) -> int:
        return len(self._sessions)

    def of(self, request: FetchRequest, *, by_topic_id: bool, now: float, replica: int | None = None) -> FetchSession:
        """Returns the request's session, with the changes that it names; one for this request only if it has none.

        A `replica`, another node, always gets one, because it fetches all that this node leads. Its former one ends,
        because the node may have lost it without a word.

        Raises `ApiError` FETCH_SESSION_ID_NOT_FOUND, INVALID_FETCH_SESSION_EPOCH or FETCH_SESSION_TOPIC_ID_ERROR.
        """
        session_id, epoch = request.session_id, request.session_epoch
        if epoch in (FINAL_EPOCH, INITIAL_EPOCH):
            self._end(session_id)
            if replica is not None:
                self._end(self._of_replicas.pop(replica, NO_SESSION))
            kept = epoch == INITIAL_EPOCH and (self._make_room(now) or replica is not None)
            session = FetchSession(
                self._new_id() if kept else NO_SESSION, request.topics, by_topic_id=by_topic_id, now=now
            )
            if kept:
                self._sessions[session.id] = session
                if replica is not None:
                    self._of_replicas[replica] = session.id
            return session
        known = self._sessions.get(session_id)
        if known is None:
            raise ApiError(
                ErrorCode.FETCH_SESSION_ID_NOT_FOUND, f"fetch session {session_id} does not exist on this node"
            )
        if known.epoch != epoch:
            raise ApiError(
                ErrorCode.INVALID_FETCH_SESSION_EPOCH,
                f"fetch session {session_id} expects epoch {known.epoch}, the request has {epoch}",
            )
        if known.by_topic_id != by_topic_id:
            raise ApiError(
                ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR,
                f"fetch session {session_id} was created {'with' if known.by_topic_id else 'without'} topic ids",
            )
        known.take(request.topics)
        for topic in request.forgotten_topics_data:
            for index in topic.partitions:
                known.forget((topic.topic, topic.topic_id, index))
        known.epoch = 1 if epoch == _LARGEST else epoch + 1
        known.latest_fetch.at = now
        self._sessions.move_to_end(session_id)
        return known

    def withdraw(self, session_id: int, epoch: int) -> bool:
        """Takes back a response that the client does not get. `epoch` is that of the request.

        A session that the response would have opened ends, as in Kafka. Returns whether the session still exists.
        """
        if epoch == INITIAL_EPOCH:
            self._end(session_id)
        session = self._sessions.get(session_id)
        if session is None:
            return False
        for wanted in session.partitions.values():
            wanted.told_high_watermark = -1
        session.look_at_all()
        return True

    def _end(self, session_id: int) -> None:
        session = self._sessions.pop(session_id, None)
        if session is not None:
            session.end()

    def _new_id(self) -> int:
        session_id = self._rng.randint(1, _LARGEST)
        while session_id in self._sessions:
            session_id = self._rng.randint(1, _LARGEST)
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
