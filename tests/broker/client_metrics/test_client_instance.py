"""Clients may ask and push at certain times, and are refused with an error at others."""

from __future__ import annotations

from uuid import UUID

import pytest

from sprawl.broker.client_metrics.client_instance import ClientInstance, PushAttempt, RequestedMetrics
from sprawl_protocol.errors import ApiError, ErrorCode

EARLY = ErrorCode.THROTTLING_QUOTA_EXCEEDED


def client() -> ClientInstance:
    return ClientInstance(UUID(int=7), {}, RequestedMetrics(42, ("*",), 10_000))


def ask(instance: ClientInstance, now: float) -> ErrorCode:
    try:
        instance.ask(now)
    except ApiError as refusal:
        return refusal.code
    return ErrorCode.NONE


def push(
    instance: ClientInstance, now: float, *, id: int = 42, last: bool = False, codec: int = 0, size: int = 1
) -> ErrorCode:
    try:
        instance.push(PushAttempt(id, last, codec, size), 100, now)
    except ApiError as refusal:
        return refusal.code
    return ErrorCode.NONE


def test_a_client_asks_once_per_interval() -> None:
    instance = client()
    assert [ask(instance, now) for now in (0, 9.9, 10, 15, 20)] == [0, EARLY, 0, EARLY, 0]


def test_a_client_pushes_once_per_interval_and_early_after_it_has_asked() -> None:
    instance = client()
    assert ask(instance, 0) == 0
    assert [push(instance, now) for now in (5, 14, 15, 25)] == [0, EARLY, 0, 0]
    assert ask(instance, 30) == EARLY
    assert push(instance, 35) == 0


@pytest.mark.parametrize(
    ("attempt", "code", "asks_at_once"),
    [
        ({"id": 41}, ErrorCode.UNKNOWN_SUBSCRIPTION_ID, True),
        ({"codec": 5}, ErrorCode.UNSUPPORTED_COMPRESSION_TYPE, True),
        ({"size": 101}, ErrorCode.TELEMETRY_TOO_LARGE, False),
    ],
)
def test_a_client_gets_a_new_subscription_at_once_if_that_helps(
    attempt: dict[str, int], code: ErrorCode, asks_at_once: bool
) -> None:
    instance = client()
    assert ask(instance, 0) == 0
    assert push(instance, 5, **attempt) == code  # type: ignore[arg-type]
    assert ask(instance, 6) == (0 if asks_at_once else EARLY)
    assert push(instance, 12) == (0 if asks_at_once else EARLY)


def test_the_last_push_may_come_early_and_ends_all() -> None:
    instance = client()
    assert [push(instance, 0), push(instance, 1, last=True)] == [0, 0]
    assert push(instance, 100) == ErrorCode.INVALID_REQUEST
