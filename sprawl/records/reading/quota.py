"""Applies a user's quotas to reads that do not use a Kafka connection: the HTTP API, its queues, and SQL.

Fetched batches are charged at their stored size, as for a consumer. If the response is larger, the difference is
charged too.
"""

from __future__ import annotations

import asyncio
import math
from asyncio.tasks import sleep
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final, Protocol

from sprawl.base.runtime import Clock
from sprawl.cluster.controller.security_changes import QuotaKey
from sprawl_protocol.errors import ApiError, ErrorCode

_MIN_PAUSE: Final = 0.005
_FETCHES: Final = 4
"""Fetches that fill the windows of a quota. The last one exceeds the quota, which must not double the rate."""


class QuotaAccounts(Protocol):
    """The broker's `ClientQuotas`."""

    def charge(
        self, key: QuotaKey, user: str, client_id: str, amount: float, now: float, maximum: float = ...
    ) -> float: ...

    def wait(self, key: QuotaKey, user: str, client_id: str, now: float) -> float: ...

    def max_concurrent(self, key: QuotaKey, user: str, client_id: str) -> float | None: ...


class QuotaUsedUp(ApiError):
    def __init__(self, quota: QuotaKey, seconds: float) -> None:
        super().__init__(ErrorCode.THROTTLING_QUOTA_EXCEEDED, f"quota {quota} is exceeded: wait {seconds:.1f} s")
        self.seconds = seconds


class ReadQuota:
    """The quotas of one request."""

    def __init__(self, quotas: QuotaAccounts, clock: Clock, user: str, client_id: str, wait_limit: float) -> None:
        """Applies a client's quotas to one request, which may be throttled until `wait_limit` seconds from now."""
        self._quotas = quotas
        self._clock = clock
        self._client = user, client_id
        self._deadline = clock.monotonic() + wait_limit
        self._fetching = asyncio.Lock()
        self._fetched = 0

    @property
    def is_limited(self) -> bool:
        return self._quotas.max_concurrent(QuotaKey.FETCHED_BYTES, *self._client) is not None

    def max_bytes(self, wanted: int) -> int:
        """Returns the size that one fetch or one response may have."""
        allowed = self._quotas.max_concurrent(QuotaKey.FETCHED_BYTES, *self._client)
        return wanted if allowed is None else max(min(wanted, int(allowed / _FETCHES)), 1)

    async def admit(self, quota: QuotaKey = QuotaKey.FETCHED_BYTES) -> None:
        """Waits until the user is within the quota. Raises `QuotaUsedUp` if that would take too long."""
        while seconds := self.wait(quota):
            if self._clock.monotonic() + seconds > self._deadline:
                raise QuotaUsedUp(quota, seconds)
            await sleep(max(seconds, _MIN_PAUSE))

    @asynccontextmanager
    async def turn(self) -> AsyncIterator[None]:
        """Admits one fetch at a time if the user has a quota. Raises `QuotaUsedUp`."""
        if not self.is_limited:
            yield
            return
        async with self._fetching:
            await self.admit()
            yield

    def wait(self, quota: QuotaKey) -> float:
        """Returns the seconds until the user is within the quota."""
        return self._quotas.wait(quota, *self._client, self._clock.monotonic())

    def charge(self, quota: QuotaKey, amount: float, longest_wait: float = math.inf) -> None:
        self._quotas.charge(quota, *self._client, amount, self._clock.monotonic(), longest_wait)

    def charge_fetch(self, size: int) -> None:
        self._fetched += size
        self.charge(QuotaKey.FETCHED_BYTES, size)

    def charge_answer(self, size: int) -> None:
        self.charge_fetch(max(size - self._fetched, 0))
