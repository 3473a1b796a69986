"""Lifetimes of delegation tokens."""

from __future__ import annotations

import pytest

from sprawl.base.security.scram import DelegationToken
from sprawl.cluster.controller.security_changes import (
    TokenLifetimes,
    create_token,
    expire_token,
    is_valid_token,
    renew_token,
)
from sprawl_protocol.errors import ApiError, ErrorCode

LIFETIMES = TokenLifetimes(longest_ms=1000, renewal_ms=100)


def token(wanted_ms: int = -1, now_ms: int = 0) -> DelegationToken:
    return create_token("id", "User:alice", "User:alice", ("User:bob",), wanted_ms, now_ms, LIFETIMES)


def test_token_lifetime_is_the_lower_of_the_requested_and_broker_maximum() -> None:
    assert (token().expires_ms, token().max_ms) == (100, 1000)
    assert (token(50).expires_ms, token(50).max_ms) == (50, 50)
    assert token(5000).max_ms == 1000
    assert create_token("id", "User:a", "User:a", (), 0, 5, TokenLifetimes(2**63 - 1, 1)).max_ms == 2**63 - 1


def test_owner_and_renewers_may_renew_until_the_longest_lifetime() -> None:
    assert renew_token(token(), "User:alice", -1, 50, LIFETIMES).expires_ms == 150
    assert renew_token(token(), "User:bob", 20, 50, LIFETIMES).expires_ms == 70
    late = renew_token(token(), "User:bob", -1, 90, TokenLifetimes(1000, 5000))
    assert late.expires_ms == 1000
    for principal, now, code in (
        ("User:carol", 50, ErrorCode.DELEGATION_TOKEN_OWNER_MISMATCH),
        ("User:alice", 101, ErrorCode.DELEGATION_TOKEN_EXPIRED),
    ):
        with pytest.raises(ApiError) as caught:
            renew_token(token(), principal, -1, now, LIFETIMES)
        assert caught.value.code == code


def test_negative_expiry_period_expires_a_token_immediately() -> None:
    assert expire_token(token(), "User:alice", -1, 50) is None
    shorter = expire_token(token(), "User:alice", 10, 50)
    assert shorter is not None
    assert (is_valid_token(shorter, 60), is_valid_token(shorter, 61)) == (True, False)
    with pytest.raises(ApiError) as caught:
        expire_token(token(), "User:carol", -1, 50)
    assert caught.value.code == ErrorCode.DELEGATION_TOKEN_OWNER_MISMATCH
