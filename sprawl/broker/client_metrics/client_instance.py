"""Validates the telemetry requests of one client instance by Kafka's rules (KIP-714).

- A client may request its subscription once per push interval, and immediately after an error that a new subscription
  resolves.
- It may push once per interval, and immediately after it has received its subscription, because clients add jitter to
  their first interval.
- A final push (`terminating`) is always allowed, and all later pushes are rejected.

The code of an `ApiError` indicates whether the client should wait, request its subscription again, or stop pushing.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final
from uuid import UUID
from zlib import crc32

from sprawl.base.config.definitions import split_list
from sprawl.base.config.telemetry import (
    ALL_METRICS,
    CLIENT_METRICS_DEFINITIONS,
    INTERVAL_MS,
    MATCH,
    METRICS,
    client_patterns,
)
from sprawl_protocol.compression import Codec
from sprawl_protocol.errors import ApiError, ErrorCode

log: Final = logging.getLogger(__name__)

_ASK_AGAIN_AT_ONCE: Final = (ErrorCode.UNKNOWN_SUBSCRIPTION_ID, ErrorCode.UNSUPPORTED_COMPRESSION_TYPE)


@dataclass(frozen=True, slots=True)
class PushAttempt:
    subscription_id: int
    terminating: bool
    codec: int
    size: int
    """Bytes as sent, which may be compressed."""


class ClientInstance:
    def __init__(self, instance_id: UUID, attributes: ClientAttributes, requested: RequestedMetrics) -> None:
        self.id = instance_id
        self.attributes = attributes
        self.requested = requested
        self._asked_at: float | None = None
        self._pushed_at: float | None = None
        self._has_new_subscription = False
        """True if the client has got its subscription since its last push."""
        self._terminated = False
        self._last_error = ErrorCode.NONE

    def ask(self, now: float) -> None:
        """Validates a request for the subscription. Raises `ApiError`."""
        recent = [at for at in (self._asked_at, self._pushed_at) if at is not None]
        if recent and not self._interval_is_over(max(recent), now) and self._last_error not in _ASK_AGAIN_AT_ONCE:
            raise self._too_early("its subscription is unchanged")
        self._asked_at = now
        self._has_new_subscription = True
        self._last_error = ErrorCode.NONE

    def push(self, attempt: PushAttempt, max_bytes: int, now: float) -> None:
        """Validates a push. Raises `ApiError`."""
        try:
            self._judge(attempt, max_bytes, now)
        except ApiError as refusal:
            self._last_error = refusal.code
            raise
        finally:
            self._terminated = attempt.terminating
        self._last_error = ErrorCode.NONE

    def _judge(self, attempt: PushAttempt, max_bytes: int, now: float) -> None:
        if self._terminated:
            raise ApiError(
                ErrorCode.INVALID_REQUEST, f"Client instance {self.id} has already sent its terminating push."
            )
        in_time = self._has_new_subscription or self._pushed_at is None or self._interval_is_over(self._pushed_at, now)
        if in_time:
            self._pushed_at = now
            self._has_new_subscription = False
        elif not attempt.terminating:
            raise self._too_early("it has already pushed in this interval")
        if attempt.subscription_id != self.requested.subscription_id:
            raise ApiError(
                ErrorCode.UNKNOWN_SUBSCRIPTION_ID,
                f"Subscription {attempt.subscription_id} of client instance {self.id} is outdated; get the new one.",
            )
        if attempt.codec not in set(Codec):
            raise ApiError(ErrorCode.UNSUPPORTED_COMPRESSION_TYPE, f"Compression type {attempt.codec} is unknown.")
        if attempt.size > max_bytes:
            raise ApiError(
                ErrorCode.TELEMETRY_TOO_LARGE,
                f"A push of {attempt.size} bytes is larger than telemetry.max.bytes ({max_bytes}).",
            )

    def _interval_is_over(self, since: float, now: float) -> bool:
        return (now - since) * 1000 >= self.requested.interval_ms

    def _too_early(self, reason: str) -> ApiError:
        return ApiError(
            ErrorCode.THROTTLING_QUOTA_EXCEEDED,
            f"Client instance {self.id} must wait for {self.requested.interval_ms} ms, because {reason}.",
        )


_DEFAULT_INTERVAL: Final = CLIENT_METRICS_DEFINITIONS[INTERVAL_MS].default
assert isinstance(_DEFAULT_INTERVAL, int)
DEFAULT_INTERVAL_MS: Final[int] = _DEFAULT_INTERVAL

ClientAttributes = Mapping[str, str]
"""Describes a client by the names of `CLIENT_ATTRIBUTES`, and by its principal."""


@dataclass(frozen=True, slots=True)
class Subscription:
    metrics: frozenset[str]
    """Prefixes of names."""
    interval_ms: int
    patterns: Mapping[str, Any]
    """Compiled patterns by attribute."""

    def matches(self, client: ClientAttributes) -> bool:
        return all(pattern.fullmatch(client[attribute]) for attribute, pattern in self.patterns.items())


@dataclass(frozen=True, slots=True)
class RequestedMetrics:
    """The metrics that one client is to push, and how often."""

    subscription_id: int
    prefixes: tuple[str, ...]
    interval_ms: int


def read_subscriptions(configs: Mapping[str, Mapping[str, str]]) -> tuple[Subscription, ...]:
    """Parses the settings of all CLIENT_METRICS resources."""
    subscriptions = []
    for name, settings in configs.items():
        try:
            subscriptions.append(
                Subscription(
                    frozenset(split_list(settings.get(METRICS, ""))),
                    int(settings.get(INTERVAL_MS, DEFAULT_INTERVAL_MS)),
                    client_patterns(split_list(settings.get(MATCH, ""))),
                )
            )
        except ValueError as problem:
            log.warning("client metrics subscription %r: ignored because its settings are invalid: %s", name, problem)
    return tuple(subscriptions)


def requested_metrics(
    subscriptions: Iterable[Subscription], instance_id: UUID, client: ClientAttributes
) -> RequestedMetrics:
    """Selects the metrics that a client is to push, from all subscriptions that match the client.

    The shortest interval wins. Subscriptions are CLIENT_METRICS resources of the cluster's metadata. All nodes compute
    the same subscription id for a client, because clients push to whichever node they are connected to.
    """
    matching = [subscription for subscription in subscriptions if subscription.matches(client)]
    interval_ms = min((subscription.interval_ms for subscription in matching), default=DEFAULT_INTERVAL_MS)
    interval_ms = min(interval_ms, DEFAULT_INTERVAL_MS)
    prefixes = tuple(sorted({prefix for subscription in matching for prefix in subscription.metrics}))
    if ALL_METRICS in prefixes:
        prefixes = (ALL_METRICS,)
    return RequestedMetrics(_subscription_id(prefixes, interval_ms, instance_id), prefixes, interval_ms)


def _subscription_id(prefixes: tuple[str, ...], interval_ms: int, instance_id: UUID) -> int:
    """Returns a signed 32-bit number that changes with each argument."""
    text = f"{instance_id}\n{interval_ms}\n{','.join(prefixes)}"
    number = crc32(text.encode())
    return number - 2**32 if number >= 2**31 else number
