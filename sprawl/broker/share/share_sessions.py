"""A broker's share sessions, which track the partitions that each member fetches from it.

A session ends when the member closes it or disconnects, and the member's records are then released. If an old
connection closes after the member has opened a new session, the new session is not affected. A member can also fetch
through a broker that forwards its requests. It then keeps its records until both connections have closed.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl_protocol.errors import ApiError, ErrorCode

OPENING: Final = 0
CLOSING: Final = -1
"""Epochs of the first and the last request of a session."""
SESSIONLESS: Final = -2
"""Epoch of a fetch that a broker makes for an HTTP worker. Its records are released only when their locks expire."""
_MAX_EPOCH: Final = 2**31 - 1


class ShareMember(NamedTuple):
    group_id: str
    member_id: str


@dataclass(eq=False, slots=True)
class ShareSession:
    connection_id: int
    epoch: int = 1
    """The epoch that the next request must have."""
    partitions: dict[TopicIdPartition, None] = field(default_factory=dict)
    """Partitions to fetch, with the most recently served last."""

    def served(self, partition: TopicIdPartition) -> None:
        """Moves a partition that returned records to the back of the queue."""
        if partition in self.partitions:
            del self.partitions[partition]
            self.partitions[partition] = None


class ShareSessions:
    def __init__(self, max_sessions: int) -> None:
        self._max_sessions = max_sessions
        self._sessions: dict[ShareMember, ShareSession] = {}
        self._forwarded: dict[ShareMember, int] = {}
        """The connection of the broker that last forwarded a fetch of each member."""
        self._by_connection: dict[int, set[ShareMember]] = {}

    def __len__(self) -> int:
        return len(self._sessions) + sum(member not in self._sessions for member in self._forwarded)

    def groups(self) -> set[str]:
        """Returns the groups of which a member has a session."""
        return {member.group_id for member in (*self._sessions, *self._forwarded)}

    def open(self, member: ShareMember, partitions: Iterable[TopicIdPartition], connection_id: int) -> ShareSession:
        """Replaces the member's session if there is one. Raises `ApiError` SHARE_SESSION_LIMIT_REACHED."""
        self._sessions.pop(member, None)
        if member not in self._forwarded and len(self) >= self._max_sessions:
            raise ApiError(
                ErrorCode.SHARE_SESSION_LIMIT_REACHED,
                f"the broker has reached its limit of {self._max_sessions} share sessions "
                "(group.share.max.share.sessions)",
            )
        session = self._sessions[member] = ShareSession(connection_id, partitions=dict.fromkeys(partitions))
        self._by_connection.setdefault(connection_id, set()).add(member)
        return session

    def advance(self, member: ShareMember, epoch: int) -> ShareSession:
        """Validates a request's session epoch, and advances it unless the request closes the session.

        Raises `ApiError`.
        """
        session = self._sessions.get(member)
        if epoch == OPENING:
            raise ApiError(ErrorCode.INVALID_SHARE_SESSION_EPOCH, "only ShareFetch opens a share session")
        if session is None:
            raise ApiError(
                ErrorCode.SHARE_SESSION_NOT_FOUND, f"member {member.member_id} has no share session here: open one"
            )
        if epoch == CLOSING:
            return session
        if epoch != session.epoch:
            raise ApiError(
                ErrorCode.INVALID_SHARE_SESSION_EPOCH,
                f"the share session of {member.member_id} is at epoch {session.epoch}, not {epoch}: open another",
            )
        session.epoch = 1 if epoch == _MAX_EPOCH else epoch + 1
        return session

    def follow(self, member: ShareMember, connection_id: int) -> None:
        """Records the connection of a broker that holds a member's session and forwards its requests."""
        self._forwarded[member] = connection_id
        self._by_connection.setdefault(connection_id, set()).add(member)

    def close(self, member: ShareMember) -> None:
        self._sessions.pop(member, None)
        self._forwarded.pop(member, None)

    def end_all(self) -> None:
        self._sessions.clear()
        self._forwarded.clear()

    def has_connection(self, connection_id: int) -> bool:
        """Returns whether the connection has opened a session before, so that its end is watched."""
        return connection_id in self._by_connection

    def disconnected(self, connection_id: int) -> list[ShareMember]:
        """Ends the sessions of a connection, and returns their members that have no other connection."""
        ended = []
        for member in sorted(self._by_connection.pop(connection_id, ())):
            if member in self._sessions and self._sessions[member].connection_id == connection_id:
                del self._sessions[member]
                ended.append(member)
            elif self._forwarded.get(member) == connection_id:
                del self._forwarded[member]
                ended.append(member)
        return [member for member in ended if member not in self._sessions and member not in self._forwarded]
