"""The fetching side of an incremental fetch session (KIP-227): only what changed is said.

In: each change of what is to be fetched. Out: requests that name only these changes. Thousands of new partitions are
spread over several requests, because each holds the event loops of both nodes. Pure; `fetch_sessions.py` is the other
side.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import islice
from typing import NamedTuple
from uuid import UUID

from sprawl.metadata.image import TopicIdPartition
from sprawl_protocol.messages import FetchPartition, FetchRequest, FetchTopic, ForgottenTopic, ReplicaState

_LARGEST_EPOCH = 2**31 - 1
_AT_ONCE = 256
"""New partitions that one request names. The leader needs a few milliseconds for them."""


class FetchPlace(NamedTuple):
    offset: int
    leader_epoch: int
    last_fetched_epoch: int
    start: int
    """Start of this replica (`Replica.start_for_leader`)."""


@dataclass(frozen=True, slots=True)
class FetchPace:
    """Kafka's `replica.fetch.*`."""

    max_wait_ms: int = 500
    min_bytes: int = 1
    max_bytes: int = 10 * 1024 * 1024
    partition_max_bytes: int = 1024 * 1024
    backoff: float = 0.2
    """Seconds until a partition that could not be fetched is tried again, or a node that did not answer."""


class FetchRequests:
    def __init__(self, replica_id: int, pace: FetchPace) -> None:
        self._replica_id = replica_id
        self._pace = pace
        self._session_id = 0
        self._epoch = 0
        self._may_go_on = True
        """False if the leader keeps no session. Then each request must name all."""
        self.places: dict[TopicIdPartition, FetchPlace] = {}
        """All that is fetched. Changed by `fetch_from` and `leave_out` only."""
        self._changed: dict[TopicIdPartition, FetchPlace] = {}
        """Later places of partitions in the session. The next request names all, or the leader would send their records
        again."""
        self._new: dict[TopicIdPartition, FetchPlace] = {}
        """Partitions that are not in the session yet."""
        self._gone: dict[TopicIdPartition, None] = {}
        """Partitions that the leader must take out of the session."""

    def fetch_from(self, key: TopicIdPartition, place: FetchPlace) -> None:
        before = self.places.get(key)
        if before == place:
            return
        self.places[key] = place
        if before is None:
            is_new = key not in self._gone
            self._gone.pop(key, None)
        else:
            is_new = bool(self._new) and key in self._new
        (self._new if is_new else self._changed)[key] = place

    def leave_out(self, key: TopicIdPartition) -> None:
        if self.places.pop(key, None) is not None and self._new.pop(key, None) is None:
            self._changed.pop(key, None)
            self._gone[key] = None

    def asked(self, key: TopicIdPartition) -> FetchPlace | None:
        """Returns the place to which an answer belongs; None if the leader was not asked for the partition."""
        return None if self._new and key in self._new else self.places.get(key)

    def forget(self) -> None:
        """The session is lost, or the outcome of the last request is unknown: begin a new one."""
        self._session_id = self._epoch = 0
        self._new = dict(self.places)
        self._changed.clear()
        self._gone.clear()

    def request(self, broker_epoch: int) -> FetchRequest:
        """Returns a request with what has changed since the last one. It does not wait if it cannot name all."""
        topics: list[FetchTopic] = []
        latest: UUID | None = None
        if self._new:
            added = dict(islice(self._new.items(), _AT_ONCE if self._may_go_on else None))
            self._changed.update(added)
            for key in added:
                del self._new[key]
        for (topic_id, index), place in self._changed.items():
            if topic_id is not latest:  # equal ids in several objects make several lists, which does no harm
                latest = topic_id
                topics.append(FetchTopic(topic_id=topic_id))
            topics[-1].partitions.append(self._partition(index, place))
        forgotten: dict[UUID, ForgottenTopic] = {}
        for topic_id, index in self._gone:
            forgotten.setdefault(topic_id, ForgottenTopic(topic_id=topic_id)).partitions.append(index)
        self._changed.clear()
        self._gone.clear()
        return FetchRequest(
            replica_state=ReplicaState(replica_id=self._replica_id, replica_epoch=broker_epoch),
            max_wait_ms=0 if self._new else self._pace.max_wait_ms,
            min_bytes=self._pace.min_bytes,
            max_bytes=self._pace.max_bytes,
            session_id=self._session_id,
            session_epoch=self._epoch,
            topics=topics,
            forgotten_topics_data=list(forgotten.values()),
        )

    def answered(self, session_id: int) -> None:
        """The request was accepted, and its answer is of no more use."""
        self._may_go_on = session_id != 0
        if session_id != self._session_id:
            self._session_id, self._epoch = session_id, 0
        if session_id == 0:
            self.forget()
        else:
            self._epoch = 1 if self._epoch == _LARGEST_EPOCH else self._epoch + 1

    def _partition(self, index: int, place: FetchPlace) -> FetchPartition:
        return FetchPartition(
            partition=index,
            current_leader_epoch=place.leader_epoch,
            fetch_offset=place.offset,
            last_fetched_epoch=place.last_fetched_epoch,
            log_start_offset=place.start,
            partition_max_bytes=self._pace.partition_max_bytes,
        )
