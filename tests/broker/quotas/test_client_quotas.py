"""Quotas of clients: which one applies, and for how long a client must wait. Time is a plain number."""

import pytest

from sprawl.broker.quotas.client_quotas import ClientQuotas, QuotaLimits
from sprawl.broker.quotas.rates import TokenBucket, WindowedRate, Windows
from sprawl.cluster.controller.security_changes import QuotaKey

PRODUCED = QuotaKey.PRODUCED_BYTES
ENTITIES = [
    {"user": "alice", "client-id": "app"},
    {"user": "alice", "client-id": None},
    {"user": "alice"},
    {"user": None, "client-id": "app"},
    {"user": None, "client-id": None},
    {"user": None},
    {"client-id": "app"},
    {"client-id": None},
]
"""Kafka's order of precedence."""


def entity(parts):
    return frozenset(parts.items())


def quotas_of(quotas):
    found = ClientQuotas(Windows(), Windows())
    found.update({entity({"user": user}): values for user, values in quotas.items()})
    return found


@pytest.mark.parametrize("missing", range(len(ENTITIES) + 1))
def test_the_most_specific_quota_applies(missing):
    limits = QuotaLimits({entity(parts): {PRODUCED: float(at)} for at, parts in enumerate(ENTITIES) if at >= missing})
    found = limits.of_client(PRODUCED, "alice", "app")
    assert (None if found is None else found.per_second) == (missing if missing < len(ENTITIES) else None)


def test_an_entity_without_this_quota_does_not_hide_a_wider_one():
    limits = QuotaLimits({entity(ENTITIES[0]): {"request_percentage": 1.0}, entity(ENTITIES[2]): {PRODUCED: 5.0}})
    assert limits.of_client(PRODUCED, "alice", "app").per_second == 5


def test_all_clients_of_a_user_share_the_quota_of_the_user():
    quotas = quotas_of({"alice": {PRODUCED: 100.0}, None: {PRODUCED: 100.0}})
    assert quotas.charge(PRODUCED, "alice", "one", 1000, 0) == 0
    assert quotas.charge(PRODUCED, "alice", "two", 1000, 0) == 10
    assert quotas.charge(PRODUCED, "bob", "one", 1000, 0) == 0, "the default quota is for each user by itself"


def test_a_client_waits_until_its_average_is_within_the_quota():
    rate = WindowedRate(Windows(11, 1))
    rate.add(1500, 0)
    assert rate.excess_seconds(100, 0) == 5, "1500 bytes at 100 a second are the share of 15 s, and 10 s count at least"
    assert rate.excess_seconds(100, 10.5) == 4.5
    assert rate.excess_seconds(100, 11) == 0, "the window has passed"


@pytest.mark.parametrize("size", [100, 5_000, 200_000])
def test_the_rate_of_a_client_that_waits_is_the_quota(size):
    quotas, now, sent = quotas_of({"alice": {PRODUCED: 10_000.0}}), 0.0, 0
    while now < 300:
        now += 0.01 + quotas.charge(PRODUCED, "alice", "", size, now)
        sent += size
    assert sent / now == pytest.approx(10_000, rel=0.1)


def test_a_client_that_is_blocked_by_a_tiny_quota_waits_an_hour_at_most():
    """Its throttle time must fit into a response."""
    rate, bucket = WindowedRate(Windows()), TokenBucket(Windows())
    rate.add(5_000_000, 0)
    bucket.take(100, 1e-9, 0)
    assert (rate.excess_seconds(1, 0), bucket.debt_seconds(1e-9, 0)) == (3600, 3600)


def test_a_burst_is_allowed_and_paid_back():
    bucket = TokenBucket(Windows(11, 1))
    bucket.take(50, 2, 0)
    assert bucket.debt_seconds(2, 0) == 14, "22 tokens were there, 28 are owed"
    assert bucket.debt_seconds(2, 10) == 4
    assert bucket.debt_seconds(2, 14) == 0


def test_an_address_that_connects_too_often_still_gets_its_quota():
    quotas = ClientQuotas(Windows(), Windows())
    quotas.update({entity({"ip": "10.0.0.1"}): {QuotaKey.CONNECTIONS: 5.0}})
    accepted = sum(quotas.charge_connection("10.0.0.1", at / 20) == 0 for at in range(20 * 100))
    assert accepted == pytest.approx(5 * 100, rel=0.15), "it tries 20 times a second"


def test_changed_quota_applies_to_earlier_usage():
    quotas = quotas_of({"alice": {PRODUCED: 1000.0}})
    assert quotas.charge(PRODUCED, "alice", "", 5000, 0) == 0
    quotas.update({entity({"user": "alice"}): {PRODUCED: 100.0}})
    assert quotas.charge(PRODUCED, "alice", "", 0, 0) == 40
    quotas.update({})
    assert quotas.charge(PRODUCED, "alice", "", 10**9, 0) == 0


def test_a_throttled_client_is_named_with_its_quota():
    told = []
    quotas = ClientQuotas(Windows(), Windows(), told.append)
    quotas.update({entity({"user": "alice"}): {PRODUCED: 100.0}})
    assert quotas.charge(PRODUCED, "alice", "app", 500, 0) == 0
    [use] = quotas.uses(0)
    assert (use.used, use.limit, use.throttled_for) == (50, 100, 0)
    assert quotas.charge(PRODUCED, "alice", "app", 1500, 0) == 10
    assert quotas.charge(PRODUCED, "alice", "other", 100, 5) == 11
    assert [str(each) for each in told] == ["user 'alice': quota producer_byte_rate=100"], "it is told once"
    [use] = quotas.uses(8)
    assert (use.throttled_for, use.throttle_seconds) == (8, 16)
    [use] = quotas.uses(60)
    assert (use.used, use.throttled_for) == (0, 0)
    quotas.charge(PRODUCED, "alice", "app", 5000, 100)
    assert len(told) == 2


def test_a_client_that_waits_for_long_is_shown_over_its_quota():
    """Its last request is older than all windows by then."""
    quotas = quotas_of({"alice": {PRODUCED: 100.0}})
    assert quotas.charge(PRODUCED, "alice", "app", 5000, 0) == 40
    [use] = quotas.uses(30)
    assert (use.wait, use.used) == (10, 200)
    [use] = quotas.uses(41)
    assert (use.wait, use.used) == (0, 0)


def test_a_quota_that_was_removed_has_no_use():
    quotas = quotas_of({"alice": {PRODUCED: 100.0}})
    quotas.charge(PRODUCED, "alice", "app", 500, 0)
    quotas.update({})
    assert list(quotas.uses(0)) == []


def test_a_raised_quota_ends_the_throttling_that_is_shown():
    quotas = quotas_of({"alice": {PRODUCED: 100.0}})
    assert quotas.charge(PRODUCED, "alice", "app", 5000, 0) == 40
    quotas.update({entity({"user": "alice"}): {PRODUCED: 10_000.0}})
    assert list(quotas.uses(1)) == []
    assert quotas.charge(PRODUCED, "alice", "app", 100, 1) == 0
    [use] = quotas.uses(1)
    assert (use.limit, use.wait, use.throttled_for) == (10_000, 0, 0)
