from __future__ import annotations

from uuid import UUID

import pytest

from sprawl.broker.share.share_sessions import CLOSING, OPENING, ShareMember, ShareSessions
from sprawl_protocol.errors import ApiError, ErrorCode

TOPIC = UUID(int=1000)
ONE, OTHER = ShareMember("g", "one"), ShareMember("g", "other")


def refusal_of(sessions: ShareSessions, epoch: int, member: ShareMember = ONE) -> ErrorCode:
    with pytest.raises(ApiError) as refusal:
        sessions.advance(member, epoch)
    return refusal.value.code


def test_each_request_of_a_session_has_the_next_epoch() -> None:
    sessions = ShareSessions(10)
    assert refusal_of(sessions, 1) is ErrorCode.SHARE_SESSION_NOT_FOUND
    session = sessions.open(ONE, [(TOPIC, 0)], connection_id=7)

    assert sessions.advance(ONE, 1) is session
    assert refusal_of(sessions, 1) is ErrorCode.INVALID_SHARE_SESSION_EPOCH
    assert refusal_of(sessions, OPENING) is ErrorCode.INVALID_SHARE_SESSION_EPOCH
    assert sessions.advance(ONE, 2) is session
    assert sessions.advance(ONE, CLOSING) is session

    sessions.close(ONE)
    assert refusal_of(sessions, CLOSING) is ErrorCode.SHARE_SESSION_NOT_FOUND


def test_epochs_begin_again_at_1() -> None:
    sessions = ShareSessions(10)
    session = sessions.open(ONE, [], connection_id=7)
    session.epoch = 2**31 - 1

    sessions.advance(ONE, 2**31 - 1)

    assert session.epoch == 1


def test_a_node_has_a_limited_number_of_sessions() -> None:
    sessions = ShareSessions(1)
    sessions.open(ONE, [], connection_id=7)
    sessions.open(ONE, [], connection_id=7)

    with pytest.raises(ApiError) as refusal:
        sessions.open(OTHER, [], connection_id=8)
    assert refusal.value.code is ErrorCode.SHARE_SESSION_LIMIT_REACHED


def test_the_late_end_of_an_old_connection_leaves_the_new_session_alone() -> None:
    sessions = ShareSessions(10)
    sessions.open(ONE, [], connection_id=7)
    sessions.open(OTHER, [], connection_id=7)
    sessions.open(ONE, [], connection_id=8)
    assert sessions.has_connection(7)

    assert sessions.disconnected(7) == [OTHER]
    assert sessions.disconnected(7) == []
    assert sessions.disconnected(8) == [ONE]
    assert len(sessions) == 0


def test_partitions_that_gave_records_go_last() -> None:
    session = ShareSessions(10).open(ONE, [(TOPIC, 0), (TOPIC, 1)], connection_id=7)

    session.served((TOPIC, 0))
    session.served((TOPIC, 5))

    assert list(session.partitions) == [(TOPIC, 1), (TOPIC, 0)]


@pytest.mark.parametrize("closed", [(7, 8), (8, 7)])
def test_a_forwarded_fetch_leaves_the_members_own_session_alone(closed: tuple[int, int]) -> None:
    sessions = ShareSessions(1)
    session = sessions.open(ONE, [(TOPIC, 0)], connection_id=7)
    sessions.advance(ONE, 1)
    sessions.follow(ONE, connection_id=8)
    assert sessions.advance(ONE, 2) is session
    assert len(sessions) == 1
    assert [sessions.disconnected(connection) for connection in closed] == [[], [ONE]]
