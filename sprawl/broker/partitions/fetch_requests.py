"""The client side of an incremental fetch session (KIP-227), whose requests list only what has changed.

Thousands of new partitions are spread over several requests, because each request blocks the event loops of both
brokers. The class does no I/O. `fetch_sessions.py` is the server side.
"""

from __future__ import annotations

from dataclasses import dataclass
from itertools import islice
from typing import Final
from uuid import UUID

from sprawl_protocol.field_io import uuid_of
from sprawl_protocol.messages import FetchPartition, FetchRequest, FetchTopic, ForgottenTopic, ReplicaState

_MAX_EPOCH: Final = 2**31 - 1
_MAX_NEW_PARTITIONS: Final = 256
"""Limit on new partitions per request. The leader needs a few milliseconds for that many."""


FetchKey = tuple[int, int]
"""A topic ID as an integer, and a partition index. A batch takes seven lookups, and hashing a `UUID` is slow."""


def fetch_key(topic_id: UUID, index: int) -> FetchKey:
    return topic_id.int, index


def topic_id_of(key: FetchKey) -> UUID:
    return uuid_of(key[0].to_bytes(16, "big"))


@dataclass(frozen=True, slots=True)
class ReplicaFetchSettings:
    """Kafka's `replica.fetch.*` settings."""

    max_wait_ms: int = 500
    min_bytes: int = 1
    max_bytes: int = 10 * 1024 * 1024
    partition_max_bytes: int = 1024 * 1024
    backoff: float = 0.2
    """Seconds before a retry, after a partition error or an unanswered fetch."""


class FetchRequests:
    def __init__(self, replica_id: int, pace: ReplicaFetchSettings) -> None:
        self._replica_id = replica_id
        self._pace = pace
        self._session_id = 0
        self._epoch = 0
        self._is_incremental = True
        """False if the leader does not keep a session, so that each request must list all partitions."""
        self.positions: dict[FetchKey, FetchPartition] = {}
        """The fetch position of each partition. Only `fetch_from` and `remove` change it."""
        self._changed: dict[FetchKey, FetchPartition] = {}
        """Changed positions. The next request must list them all, or the leader would resend their records."""
        self._new: dict[FetchKey, FetchPartition] = {}
        """Partitions that are not in the session yet."""
        self._forgotten: dict[FetchKey, None] = {}
        """Partitions to remove from the leader's session."""

    def fetch_from(
        self,
        key: FetchKey,
        offset: int,
        leader_epoch: int,
        last_fetched_epoch: int,
        start: int,
        max_bytes: int | None = None,
    ) -> None:
        """Sets a partition's fetch position. `start` is this replica's log start (`Replica.start_for_leader`)."""
        limit = self._pace.partition_max_bytes
        position = FetchPartition(
            partition=key[1],
            current_leader_epoch=leader_epoch,
            fetch_offset=offset,
            last_fetched_epoch=last_fetched_epoch,
            log_start_offset=start,
            partition_max_bytes=limit if max_bytes is None else min(limit, max_bytes),
        )
        before = self.positions.get(key)
        if before is not None and before == position:
            return

        self.positions[key] = position
        if before is None:
            is_new = key not in self._forgotten
            self._forgotten.pop(key, None)
        else:
            is_new = bool(self._new) and key in self._new
        (self._new if is_new else self._changed)[key] = position

    def remove(self, key: FetchKey) -> None:
        if self.positions.pop(key, None) is not None and self._new.pop(key, None) is None:
            self._changed.pop(key, None)
            self._forgotten[key] = None

    def requested_position(self, key: FetchKey) -> FetchPartition | None:
        """Returns the fetch position that was sent for a partition, or None if the partition was not requested."""
        return None if self._new and key in self._new else self.positions.get(key)

    def forget(self) -> None:
        """Starts a new session, because the old one is lost or the last request's outcome is unknown."""
        self._session_id = 0
        self._epoch = 0
        self._new = dict(self.positions)
        self._changed.clear()
        self._forgotten.clear()

    def request(self, broker_epoch: int) -> FetchRequest:
        """Returns a request with the changes since the last one. If not all of them fit, it does not long-poll."""
        topics: list[FetchTopic] = []
        latest = -1
        if self._new:
            added = dict(islice(self._new.items(), _MAX_NEW_PARTITIONS if self._is_incremental else None))
            self._changed.update(added)
            for key in added:
                del self._new[key]

        for key, position in self._changed.items():
            if key[0] != latest:  # a topic may get several lists, which does no harm
                latest = key[0]
                topics.append(FetchTopic(topic_id=topic_id_of(key)))
            topics[-1].partitions.append(position)

        forgotten: dict[int, ForgottenTopic] = {}
        for key in self._forgotten:
            forgotten.setdefault(key[0], ForgottenTopic(topic_id=topic_id_of(key))).partitions.append(key[1])

        self._changed.clear()
        self._forgotten.clear()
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
        """Records that the request was accepted, and that its response has been processed."""
        self._is_incremental = session_id != 0
        if session_id != self._session_id:
            self._session_id = session_id
            self._epoch = 0
        if session_id == 0:
            self.forget()
        else:
            self._epoch = 1 if self._epoch == _MAX_EPOCH else self._epoch + 1
