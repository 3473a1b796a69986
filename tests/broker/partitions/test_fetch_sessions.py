"""Incremental fetch sessions, KIP-227."""

from __future__ import annotations

import random

import pytest

from sprawl.broker.partitions.fetch_sessions import FetchSession, FetchSessions
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import FetchPartition, FetchRequest, FetchTopic, ForgottenTopic


def wanted(index: int, offset: int = 0) -> FetchPartition:
    return FetchPartition(partition=index, fetch_offset=offset, partition_max_bytes=1024)


class Client:
    """Asks as a consumer does, with the session it was given."""

    def __init__(self, sessions: FetchSessions) -> None:
        self.sessions = sessions
        self.now = 0.0

    def ask(
        self,
        session: int,
        epoch: int,
        named: list[FetchPartition],
        forgotten: list[int] | None = None,
        *,
        by_topic_id: bool = False,
    ) -> FetchSession:
        request = FetchRequest(
            session_id=session,
            session_epoch=epoch,
            topics=[FetchTopic(topic="orders", partitions=named)],
            forgotten_topics_data=[ForgottenTopic(topic="orders", partitions=forgotten or [])],
        )
        found = self.sessions.of(request, by_topic_id=by_topic_id, now=self.now)
        found.has_pending_fetch = False
        return found


def due(session: FetchSession) -> list[tuple[int, int]]:
    """Partitions to look at, with their offsets."""
    return [(each.position.partition, each.position.fetch_offset) for each in session.due]


@pytest.fixture
def client() -> Client:
    return Client(FetchSessions(slots=2, eviction_seconds=120, rng=random.Random(1)))


def test_sessionless_fetch_creates_no_session(client: Client) -> None:
    assert client.ask(0, -1, [wanted(0)]).id == 0
    assert len(client.sessions) == 0


def test_incremental_fetch_reads_all_partitions_of_the_session(client: Client) -> None:
    first = client.ask(0, 0, [wanted(0), wanted(1)])
    assert first.id > 0
    assert due(client.ask(first.id, 1, [wanted(1, offset=7)])) == [(0, 0), (1, 7)]


def test_forgotten_partitions_are_not_read_again(client: Client) -> None:
    first = client.ask(0, 0, [wanted(0), wanted(1)])
    assert due(client.ask(first.id, 1, [], forgotten=[0])) == [(1, 0)]


def test_full_request_sets_the_fetch_order(client: Client) -> None:
    """A consumer without a session rotates its partitions, so that a full response starves none."""
    session = client.ask(0, -1, [wanted(0), wanted(1), wanted(2)])
    session.take([FetchTopic(topic="orders", partitions=[wanted(1), wanted(2), wanted(0)])], is_full=True)
    assert due(session) == [(1, 0), (2, 0), (0, 0)]


def test_served_partition_moves_to_the_end_of_the_fetch_order(client: Client) -> None:
    first = client.ask(0, 0, [wanted(0), wanted(1), wanted(2)])
    first.sent_until[next(iter(first.due))] = 1
    first.move_served_to_end()
    assert due(client.ask(first.id, 1, [])) == [(1, 0), (2, 0), (0, 0)]


@pytest.mark.parametrize(
    ("session_offset", "epoch", "code"),
    [(0, 2, ErrorCode.INVALID_FETCH_SESSION_EPOCH), (1, 1, ErrorCode.FETCH_SESSION_ID_NOT_FOUND)],
)
def test_wrong_session_id_or_epoch_is_rejected(
    client: Client, session_offset: int, epoch: int, code: ErrorCode
) -> None:
    first = client.ask(0, 0, [wanted(0)])
    with pytest.raises(ApiError) as refused:
        client.ask(first.id + session_offset, epoch, [])
    assert refused.value.code is code


def test_name_based_session_rejects_topic_ids(client: Client) -> None:
    first = client.ask(0, 0, [wanted(0)])
    with pytest.raises(ApiError) as refused:
        client.ask(first.id, 1, [], by_topic_id=True)
    assert refused.value.code is ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR


def test_the_final_epoch_closes_the_session(client: Client) -> None:
    first = client.ask(0, 0, [wanted(0)])
    closing = client.ask(first.id, -1, [wanted(0)])
    assert closing.id == 0
    assert len(client.sessions) == 0


def test_full_session_cache_falls_back_to_a_sessionless_fetch(client: Client) -> None:
    ids = {client.ask(0, 0, [wanted(0)]).id for _ in range(2)}
    assert 0 not in ids
    assert client.ask(0, 0, [wanted(0)]).id == 0
    client.now = 121.0
    assert client.ask(0, 0, [wanted(0)]).id > 0, "the longest idle session makes room"
    assert len(client.sessions) == 2


def test_follower_gets_a_session_even_if_the_cache_is_full(client: Client) -> None:
    for _ in range(2):
        client.ask(0, 0, [wanted(0)])
    request = FetchRequest(session_epoch=0, topics=[FetchTopic(topic="orders", partitions=[wanted(0)])])
    assert client.sessions.of(request, by_topic_id=False, now=0.0, replica=2).id > 0


def test_new_follower_session_replaces_its_previous_one(client: Client) -> None:
    request = FetchRequest(session_epoch=0, topics=[FetchTopic(topic="orders", partitions=[wanted(0)])])
    client.ask(0, 0, [wanted(0)])
    for _ in range(3):
        session = client.sessions.of(request, by_topic_id=False, now=0.0, replica=2)
    assert len(client.sessions) == 2
    request.session_id, request.session_epoch = session.id, 1
    assert client.sessions.of(request, by_topic_id=False, now=0.0, replica=2) is session


def test_the_epoch_wraps_to_one(client: Client) -> None:
    first = client.ask(0, 0, [wanted(0)])
    first.epoch = 2**31 - 1
    client.ask(first.id, 2**31 - 1, [])
    assert first.epoch == 1


def test_fetch_session_resends_partition_whose_fetch_offset_did_not_advance(client: Client) -> None:
    first = client.ask(0, 0, [wanted(0), wanted(1)])
    for each in first.due:
        each.sent_high_watermark = 9
    second = client.ask(first.id, 1, [wanted(0, offset=7), wanted(1)])
    assert [each.sent_high_watermark for each in second.due] == [9, -1]
