"""A follower adds thousands of partitions to its fetch session incrementally."""

from __future__ import annotations

import pytest

from sprawl.broker.partitions.fetch_requests import FetchRequests, ReplicaFetchSettings, fetch_key
from sprawl_protocol.messages import FetchRequest
from tests.storage.conftest import TOPIC_ID

MANY = range(1_000)


def begun() -> FetchRequests:
    requests = FetchRequests(
        2, ReplicaFetchSettings(max_wait_ms=500, min_bytes=1, max_bytes=1 << 20, partition_max_bytes=1 << 20)
    )
    for index in MANY:
        requests.fetch_from(fetch_key(TOPIC_ID, index), 0, leader_epoch=1, last_fetched_epoch=1, start=0)
    return requests


def named(request: FetchRequest) -> list[int]:
    return [each.partition for topic in request.topics for each in topic.partitions]


def test_large_session_is_built_in_several_fetches_and_only_the_last_one_waits() -> None:
    requests, found = begun(), []
    while len(found) < len(MANY):
        request = requests.request(broker_epoch=7)
        found += named(request)
        assert len(named(request)) < 300
        assert request.max_wait_ms == (500 if len(found) == len(MANY) else 0)
        requests.answered(session_id=5)
    assert found == list(MANY)


@pytest.mark.long
def test_all_changed_fetch_offsets_are_sent_in_the_next_request() -> None:
    """It would send the same records again."""
    requests = begun()
    for _ in range(4):
        requests.request(broker_epoch=7)
        requests.answered(session_id=5)
    for index in MANY:
        requests.fetch_from(fetch_key(TOPIC_ID, index), 1, leader_epoch=1, last_fetched_epoch=1, start=0)
    assert named(requests.request(broker_epoch=7)) == list(MANY)


def test_removed_and_readded_partition_stays_in_the_session() -> None:
    requests = begun()
    requests.request(broker_epoch=7)
    requests.answered(session_id=5)
    for index in (0, 999):
        requests.remove(fetch_key(TOPIC_ID, index))
        requests.fetch_from(fetch_key(TOPIC_ID, index), 1, leader_epoch=1, last_fetched_epoch=1, start=0)
    request = requests.request(broker_epoch=7)
    assert named(request)[0] == 0
    assert 999 not in named(request)
    assert not request.forgotten_topics_data


def test_partition_has_no_requested_position_until_it_is_sent() -> None:
    requests = begun()
    requests.request(broker_epoch=7)
    assert requests.requested_position(fetch_key(TOPIC_ID, 0)).fetch_offset == 0
    assert requests.requested_position(fetch_key(TOPIC_ID, 999)) is None


def test_follower_sends_a_full_fetch_if_the_leader_grants_no_session() -> None:
    requests = begun()
    requests.request(broker_epoch=7)
    requests.answered(session_id=0)
    assert named(requests.request(broker_epoch=7)) == list(MANY)
