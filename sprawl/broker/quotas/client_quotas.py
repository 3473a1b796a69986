"""Charges clients for their usage, and returns their throttle time. It has no clock and no I/O.

As in Kafka, each broker enforces quotas independently. Clients choose their own IDs, so the number of tracked clients
is bounded, and the least recently charged one is evicted.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from sprawl.base.config.quotas import usual_address
from sprawl.base.runtime import Clock
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.quotas.rates import TokenBucket, WindowedRate, Windows
from sprawl.cluster.controller.security_changes import CLIENT_ID, IP, USER, QuotaKey
from sprawl.cluster.metadata.security_image import QuotaEntity
from sprawl_protocol.errors import ApiError, ErrorCode

_MAX_MEASURED: Final = 10_000
_CALM_SECONDS: Final = 60.0
"""A client's throttling episode ends after this time without throttling."""

_PAUSE_SECONDS: Final = 10.0
_LIMITS_KEPT: Final = 10_000
"""Maximum number of clients whose quota lookup is cached."""


@dataclass(frozen=True, slots=True)
class QuotaUse:
    """The use of one quota by a client, or by all clients that share it."""

    key: QuotaKey
    user: str | None
    """None: clients of all users. For connections, the address."""
    client_id: str | None
    """None: all clients of the user."""
    limit: float
    used: float
    """The usage per second, in the same unit as the limit."""
    throttle_seconds: float
    """Time that responses have asked clients to wait, since the start of the node."""
    throttled_for: float
    """Seconds since the client was first over its quota; 0 while it is within."""
    wait: float
    """Seconds that the next request would have to wait."""

    def __str__(self) -> str:
        names = (("client", self.client_id), ("user", self.user))
        who = " of ".join(f"{kind} {name!r}" for kind, name in names if name is not None)
        return f"{who}: quota {self.key}={self.limit:.15g}"


class ClientQuotas:
    def __init__(
        self, windows: Windows, mutation_windows: Windows, throttles: Callable[[QuotaUse], None] = lambda _: None
    ) -> None:
        """Starts with no quotas. `throttles` is called when a client exceeds its quota."""
        self._throttles = throttles
        self._windows = windows
        self._quotas: Mapping[QuotaEntity, Mapping[str, float]] = {}
        self.limits = QuotaLimits({})
        self._meters = _Measured[tuple[QuotaKey, str | None, str | None], _QuotaMeter](lambda: _QuotaMeter(windows))
        self._mutations = _Measured[tuple[str | None, str | None], TokenBucket](lambda: TokenBucket(mutation_windows))

    def update(self, quotas: Mapping[QuotaEntity, Mapping[str, float]]) -> None:
        """Applies the quotas of a new image. Rates measured so far stay, and the new quotas decide who must wait."""
        if quotas is not self._quotas:
            self._quotas, self.limits = quotas, QuotaLimits(quotas)
            for meter in self._meters.values():
                meter.end_throttling()

    def charge(
        self, key: QuotaKey, user: str, client_id: str, amount: float, now: float, maximum: float = math.inf
    ) -> float:
        """Counts `amount` and returns the seconds to wait, at most `maximum`; 0 if the client stays within its quota or
        has none."""
        limit = self.limits.of_client(key, user, client_id)
        if limit is None:
            return 0.0
        meter = self._meter(key, limit)
        meter.rate.add(amount, now)
        wait = min(meter.rate.excess_seconds(limit.per_second, now), maximum)
        if wait and meter.throttle(wait, now):
            self._throttles(_use(key, limit.shared_by, meter, now))
        return wait

    def wait(self, key: QuotaKey, user: str, client_id: str, now: float) -> float:
        """Returns the remaining time of the longest throttle from `charge`, even if its usage has left all windows."""
        limit = self.limits.of_client(key, user, client_id)
        return 0.0 if limit is None else self._meter(key, limit).wait(now)

    def uses(self, now: float) -> Iterator[QuotaUse]:
        """Yields the use of all quotas that clients had lately."""
        for (key, *shared_by), meter in self._meters.items():
            if self.limits.has(key) and meter.limit:
                yield _use(key, (shared_by[0], shared_by[1]), meter, now)

    def max_concurrent(self, key: QuotaKey, user: str, client_id: str) -> float | None:
        """Returns the amount that fits in the windows of a quota; more would never be allowed. None: no quota."""
        limit = self.limits.of_client(key, user, client_id)
        return None if limit is None else limit.per_second * self._windows.min_span

    def charge_connection(self, address: str, now: float) -> float:
        """Returns the throttle time in seconds for a new connection from an address.

        A connection over the quota is closed and not charged, because an address that retries often would otherwise
        never connect.
        """
        limit = self.limits.of_address(address)
        if limit is None:
            return 0.0
        address_limit = Limit(limit, (address, None))
        meter = self._meter(QuotaKey.CONNECTIONS, address_limit)
        meter.rate.add(1, now)
        excess = meter.rate.excess_seconds(limit, now)
        if excess:
            meter.rate.add(-1, now)
            if meter.throttle(excess, now):
                self._throttles(_use(QuotaKey.CONNECTIONS, address_limit.shared_by, meter, now))
        return excess

    def mutation_wait(self, user: str, client_id: str, now: float) -> float:
        """Returns the seconds until the client may create or delete partitions again; 0 if it may now."""
        limit = self.limits.of_client(QuotaKey.MUTATIONS, user, client_id)
        return 0.0 if limit is None else self._mutations.of(limit.shared_by).debt_seconds(limit.per_second, now)

    def charge_mutations(self, user: str, client_id: str, partitions: int, now: float) -> None:
        limit = self.limits.of_client(QuotaKey.MUTATIONS, user, client_id)
        if limit is not None:
            self._mutations.of(limit.shared_by).take(partitions, limit.per_second, now)

    def _meter(self, key: QuotaKey, limit: Limit) -> _QuotaMeter:
        meter = self._meters.of((key, *limit.shared_by))
        meter.limit = limit.per_second
        return meter


class _QuotaMeter:
    __slots__ = ("_over_since", "_over_until", "limit", "rate", "throttle_seconds")

    def __init__(self, windows: Windows) -> None:
        self.rate = WindowedRate(windows)
        self.limit = 0.0
        self.throttle_seconds = 0.0
        self._over_since = 0.0
        self._over_until = -math.inf

    def throttle(self, wait: float, now: float) -> bool:
        """Records that a client must wait. Returns True if it was within its quota before."""
        begins = now > self._over_until + _CALM_SECONDS
        if begins:
            self._over_since = now
        self.throttle_seconds += max(now + wait - max(now, self._over_until), 0.0)
        self._over_until = max(self._over_until, now + wait)
        return begins

    def end_throttling(self) -> None:
        """Ends the throttling after a quota change. The next request is checked against the new quota."""
        self.limit, self._over_until = 0.0, -math.inf

    def wait(self, now: float) -> float:
        """Returns the seconds that a client must still wait, also if its last request is older than all windows."""
        return max(self.rate.excess_seconds(self.limit, now), self._over_until - now, 0.0)

    def throttled_for(self, now: float) -> float:
        """Returns for how long the client has been throttled, or 0 if it is within its quota.

        A client may exceed the quota again with its first request after a wait.
        """
        return max(now - self._over_since, 0.001) if now <= self._over_until + _PAUSE_SECONDS else 0.0


def _use(key: QuotaKey, shared_by: tuple[str | None, str | None], meter: _QuotaMeter, now: float) -> QuotaUse:
    wait, over = meter.wait(now), meter.throttled_for(now)
    used = max(meter.rate.per_second(now), meter.rate.per_second_for(wait, meter.limit) if wait else 0.0)
    return QuotaUse(key, *shared_by, meter.limit, used, meter.throttle_seconds, over, wait)


class _Measured[K: Hashable, V]:
    """Measurements by client. A new client evicts the least recently used client."""

    def __init__(self, new: Callable[[], V]) -> None:
        self._new = new
        self._by_client: OrderedDict[K, V] = OrderedDict()

    def of(self, client: K) -> V:
        meter = self._by_client.get(client)
        if meter is None:
            meter = self._by_client[client] = self._new()
            if len(self._by_client) > _MAX_MEASURED:
                self._by_client.popitem(last=False)
        else:
            self._by_client.move_to_end(client)
        return meter

    def values(self) -> list[V]:
        return list(self._by_client.values())

    def items(self) -> list[tuple[K, V]]:
        return list(self._by_client.items())


@dataclass(frozen=True, slots=True)
class Limit:
    per_second: float
    shared_by: tuple[str | None, str | None]
    """User and client id whose use counts together; None stands for all."""


class QuotaLimits:
    """The quotas of one metadata image. Finds the quota that applies to a client: one per key, and always the most
    specific.

    Kafka's order of precedence (KIP-55):

        user and client id > user and default client id > user
        > default user and client id > default user and default client id > default user
        > client id > default client id

    Clients for whom the same kind of entity matches share its use: all clients of a user share the quota of the user,
    and each client id has a quota of its own if a client id was named, even if it was the default one.
    """

    def __init__(self, quotas: Mapping[QuotaEntity, Mapping[str, float]]) -> None:
        self._quotas = quotas
        self._found: dict[tuple[str, str, str], Limit | None] = {}
        self._keys = frozenset(key for values in quotas.values() for key in values)
        self._by_address = {
            usual_address(name or ""): values[QuotaKey.CONNECTIONS]
            for ((kind, name), *_), values in quotas.items()
            if kind == IP and QuotaKey.CONNECTIONS in values
        }
        """Connections per second by address. None stands for the others."""

    def has(self, key: QuotaKey) -> bool:
        """Returns False if no client has such a quota, so that nothing needs to be measured."""
        return key in self._keys

    def of_client(self, key: QuotaKey, user: str, client_id: str) -> Limit | None:
        if key not in self._keys:
            return None
        cache_key = key, user, client_id
        if cache_key not in self._found:
            if len(self._found) >= _LIMITS_KEPT:
                self._found.clear()
            self._found[cache_key] = self._most_specific(key, user, client_id)
        return self._found[cache_key]

    def _most_specific(self, key: QuotaKey, user: str, client_id: str) -> Limit | None:
        for user_name in (user, None):
            for client_name in (client_id, None):
                value = self._value(key, {(USER, user_name), (CLIENT_ID, client_name)})
                if value is not None:
                    return Limit(value, (user, client_id))
            value = self._value(key, {(USER, user_name)})
            if value is not None:
                return Limit(value, (user, None))
        for client_name in (client_id, None):
            value = self._value(key, {(CLIENT_ID, client_name)})
            if value is not None:
                return Limit(value, (None, client_id))
        return None

    def of_address(self, address: str) -> float | None:
        """Returns the connections per second that an address may open."""
        own = self._by_address.get(usual_address(address)) if self._by_address else None
        return self._by_address.get(None) if own is None else own

    def _value(self, key: QuotaKey, entity: set[tuple[str, str | None]]) -> float | None:
        return self._quotas.get(frozenset(entity), {}).get(key)


class MutationQuota:
    """Applies the quota on partitions that a client creates and deletes (KIP-599), on the controller.

    Newer clients are rejected topic by topic once the quota is used up. Older ones do not know the error: their
    requests are carried out, and the response tells them to wait.
    """

    def __init__(self, quotas: ClientQuotas, clock: Clock) -> None:
        self._quotas = quotas
        self._clock = clock

    def for_request(self, context: RequestContext, *, strict: bool) -> MutationCharges:
        """Starts counting a request's mutations. `strict` means that the client supports the quota error."""
        return MutationCharges(self._quotas, self._clock, context, strict=strict)


class MutationCharges:
    """Charges of one request."""

    def __init__(self, quotas: ClientQuotas, clock: Clock, context: RequestContext, *, strict: bool) -> None:
        self._quotas = quotas
        self._now = clock.monotonic
        self._user = context.principal.name
        self._client_id = context.client_id
        self._exempt = context.peer is not None
        """Other nodes of the cluster create internal topics, for which clients wait."""
        self._strict = strict
        self.throttle_ms = 0
        """Value for the response's `throttle_time_ms`. Strict requests are delayed only after a refusal."""

    def charge(self, partitions: int) -> None:
        """Counts the partitions of one topic. Raises `ApiError` instead if the quota is used up and `strict`."""
        if self._exempt:
            return
        if self._strict:
            wait = self._wait()
            if wait:
                raise ApiError(
                    ErrorCode.THROTTLING_QUOTA_EXCEEDED,
                    f"The client has exceeded its controller_mutation_rate quota; retry in {wait:.1f} s.",
                )
        self._quotas.charge_mutations(self._user, self._client_id, partitions, self._now())
        if not self._strict:
            self._wait()

    def _wait(self) -> float:
        """Returns the seconds until the quota allows more, and records them for the response."""
        wait = self._quotas.mutation_wait(self._user, self._client_id, self._now())
        self.throttle_ms = math.ceil(wait * 1000)
        return wait
