"""Resolves host names for outbound connections, so that a slow or silent name server does not stop them.

A host has one lookup at a time, which all callers share and which outlives them. While that lookup is slow or fails,
connections use the host's last known addresses (RFC 8767). Only an answer that the name does not exist discards them.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import socket
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import lru_cache, partial
from ipaddress import ip_address
from typing import Final

from sprawl.base.runtime.tasks import shielded

_SLOW_LOOKUP_SECONDS: Final = 1.0
_CURRENT_SECONDS: Final = 1.0
"""Time for which an answer counts as current, and is reused without a lookup."""
_WAIT_SECONDS: Final = 0.1
"""Time for which a lookup may delay the connections to a known host."""
_ATTEMPT_SECONDS: Final = 0.75
"""Initial deadline of a connection attempt if the host has further addresses. Brokers allow 2 s for all attempts."""
_MAX_DOUBLINGS: Final = 5
_REPORT_SECONDS: Final = 120.0
"""Time for which a slow lookup is reported, unless a fast one follows."""
_MAX_HOSTS: Final = 8192


@dataclass(frozen=True, slots=True)
class SlowLookup:
    host: str
    seconds: float
    has_failed: bool


@dataclass(frozen=True, slots=True)
class _DnsAnswer:
    addresses: Sequence[str]
    received_at: float


@dataclass(frozen=True, slots=True)
class _DnsLookup:
    task: asyncio.Task[Sequence[str]]
    started_at: float


@dataclass(slots=True)
class _AttemptOrder:
    """Orders the addresses of one host, and sets the deadline of an attempt."""

    first: str = ""
    """The address that last worked, or the one after the last silent address."""
    timeouts: int = 0

    def of(self, addresses: Sequence[str]) -> deque[str]:
        ordered = deque(addresses)
        ordered.rotate(-addresses.index(self.first) if self.first in addresses else 0)
        return ordered

    def seconds(self, address_count: int) -> float:
        """Doubles whenever all addresses have timed out, because the network may just be slow."""
        return _ATTEMPT_SECONDS * 2.0 ** min(self.timeouts // address_count, _MAX_DOUBLINGS)


class HostResolver:
    def __init__(self, look_up: Callable[[str], Awaitable[Sequence[str]]]) -> None:
        """`look_up` returns a host's addresses in order of preference, or raises `OSError`."""
        self._look_up = look_up
        self._answers: dict[str, _DnsAnswer] = {}
        self._lookups: dict[str, _DnsLookup] = {}
        self._orders: dict[str, _AttemptOrder] = {}
        self._slow_lookups: dict[str, tuple[SlowLookup, float]] = {}
        """The hosts whose latest lookup was slow or failed, with the time at which it ended."""

    async def connect[T](self, host: str, connect_to: Callable[[str], Awaitable[T]]) -> T:
        """Tries a host's addresses in turn, starting with the one that last worked. Raises `OSError`.

        Callers take `ConnectionRefusedError` as proof that nothing listens on the host. It is therefore raised only if
        all addresses refuse, and a current answer confirms them.
        """
        if is_literal(host):
            return await connect_to(host)

        addresses = await self.addresses(host)
        is_confirmed = self._is_current(host)
        errors: list[OSError] = []
        order = self._orders.setdefault(host, _AttemptOrder())
        remaining = order.of(addresses)
        while remaining:
            address = remaining.popleft()
            deadline = asyncio.timeout(order.seconds(len(addresses)) if remaining else None)
            try:
                async with deadline:
                    connection = await connect_to(address)
            except OSError as error:
                if deadline.expired():
                    order.first = remaining[0]
                    order.timeouts += 1
                    remaining.append(address)
                else:
                    errors.append(error)
            except asyncio.CancelledError:  # the caller's own deadline may be the shorter one
                order.first = remaining[0] if remaining else order.first
                raise
            else:
                order.first = address
                return connection

        for failure in errors:
            if not isinstance(failure, ConnectionRefusedError):
                raise failure
        if not is_confirmed:
            reason = f"{addresses[0]}, the last known address, refuses connections, and DNS has not confirmed it"
            raise OSError(errno.EHOSTUNREACH, reason)
        raise ConnectionRefusedError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))

    async def addresses(self, host: str) -> Sequence[str]:
        """Returns a host's current addresses, or the last known ones if DNS is slow or fails. Raises `OSError`."""
        if is_literal(host):
            return [host]
        if self._is_current(host):
            return self._answers[host].addresses

        lookup = self._lookups.get(host) or self._start_lookup(host)
        if host in self._answers and (wait := lookup.started_at + _WAIT_SECONDS - _now()) > 0:
            await asyncio.wait([lookup.task], timeout=wait)
        if host in self._answers:
            return self._answers[host].addresses
        return await shielded(lookup.task)

    def slowest_lookup(self) -> SlowLookup | None:
        """Returns the slowest of the recent lookups that were slow or failed, including those that still run."""
        now = _now()
        self._slow_lookups = {
            host: slow for host, slow in self._slow_lookups.items() if now - slow[1] < _REPORT_SECONDS
        }
        running = (SlowLookup(host, now - lookup.started_at, False) for host, lookup in self._lookups.items())
        candidates = [lookup for lookup, _ in self._slow_lookups.values()]
        candidates += [lookup for lookup in running if lookup.seconds >= _SLOW_LOOKUP_SECONDS]
        return max(candidates, key=lambda lookup: lookup.seconds, default=None)

    def _is_current(self, host: str) -> bool:
        answer = self._answers.get(host)
        return answer is not None and _now() - answer.received_at < _CURRENT_SECONDS

    def _start_lookup(self, host: str) -> _DnsLookup:
        task = asyncio.create_task(self._refresh(host), name=f"look up {host}")
        task.add_done_callback(partial(self._end_lookup, host))
        lookup = self._lookups[host] = _DnsLookup(task, _now())
        return lookup

    async def _refresh(self, host: str) -> Sequence[str]:
        try:
            addresses = await self._look_up(host)
        except OSError as error:
            if _is_unknown_name(error):
                self._forget(host)
            raise

        if host not in self._answers and len(self._answers) >= _MAX_HOSTS:
            self._forget(next(iter(self._answers)))
        self._answers[host] = _DnsAnswer(addresses, _now())
        return addresses

    def _forget(self, host: str) -> None:
        self._answers.pop(host, None)
        self._orders.pop(host, None)

    def _end_lookup(self, host: str, task: asyncio.Task[Sequence[str]]) -> None:
        seconds = task.get_loop().time() - self._lookups.pop(host).started_at
        self._slow_lookups.pop(host, None)
        if task.cancelled():
            return
        error = task.exception()
        has_failed = isinstance(error, OSError) and not _is_unknown_name(error)
        if (has_failed and host in self._answers) or seconds >= _SLOW_LOOKUP_SECONDS:
            self._slow_lookups[host] = SlowLookup(host, seconds, has_failed), task.get_loop().time()


@lru_cache(maxsize=_MAX_HOSTS)
def is_literal(host: str) -> bool:
    """Returns True for an IP address, which needs no lookup."""
    with contextlib.suppress(ValueError):
        ip_address(host)
        return True
    return False


def _is_unknown_name(error: OSError) -> bool:
    return isinstance(error, socket.gaierror) and error.errno == socket.EAI_NONAME


def _now() -> float:
    return asyncio.get_running_loop().time()
