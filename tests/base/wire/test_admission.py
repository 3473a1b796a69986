"""Admission of connections, without sockets."""

from __future__ import annotations

import math
from dataclasses import dataclass

import pytest

from sprawl.base.wire.admission import Admission, Unlimited


class Rules(Unlimited):
    def __init__(self, total: int = 100, listener: int = 100, address: int = 100) -> None:
        self.total, self._listener, self._address = total, listener, address

    def max_per_listener(self, listener: str) -> float:
        return self._listener if listener == "OUTSIDE" else math.inf

    def max_per_address(self, _: str) -> float:
        return self._address


@dataclass(eq=False)
class Client:
    client_host: str = "127.0.0.1"
    listener: str = "OUTSIDE"
    refused: str = ""
    queued: bool = False
    is_node: bool = False
    awaits_login: bool = True
    closed: bool = False

    def admit(self) -> None:
        self.queued = False

    def hang_up(self, reason: str) -> None:
        self.closed = True

    def abort(self) -> None:
        self.closed = True


async def test_cve_2022_34917_oldest_unauthenticated_connections_are_evicted() -> None:
    admission, clients = Admission(), [Client() for _ in range(1500)]
    for client in clients[:1000]:
        assert admission.enter(client)
    for client in clients[:250]:
        client.awaits_login = False
    for client in clients[1000:]:
        assert admission.enter(client)
    assert [at for at, client in enumerate(clients) if client.closed] == list(range(250, 510))


async def test_listener_connection_limit_queues_only_clients_of_that_listener() -> None:
    admission = Admission(lambda: Rules(total=3, listener=1))
    first, second, inside, last = Client(), Client(), Client(listener="INSIDE"), Client()
    assert all(admission.enter(client) for client in (first, second, inside, last))
    assert [client.queued for client in (first, second, inside, last)] == [False, True, False, True]
    admission.leave(inside)
    assert second.queued, "the place that is free is on another listener"
    admission.leave(first)
    assert (second.queued, last.queued) == (False, True)


async def test_connection_limit_is_reported_while_clients_are_queued(caplog: pytest.LogCaptureFixture) -> None:
    rules = Rules(total=1)
    rules.total_source = "half of the open file limit"
    admission = Admission(lambda: rules)
    first, second = Client(), Client()
    admission.enter(first)
    assert not admission.full
    admission.enter(second)
    assert "1 connections are open, which is the broker's limit: half of the open file limit" in admission.full
    assert admission.full in caplog.text
    assert admission.waiting == 1
    admission.leave(first)
    assert (admission.full, admission.waiting) == (None, 0)


async def test_raising_the_connection_rate_admits_queued_connections() -> None:
    class Slow(Rules):
        def listener_delay(self, _: str) -> float:
            return 3600.0 if self.rate_limits == 1 else 0.0

    rules = Slow()
    rules.rate_limits = 1
    admission, client, gone = Admission(lambda: rules), Client(), Client()
    assert admission.enter(client)
    assert admission.enter(gone)
    admission.leave(gone)
    admission.admit_waiting()
    assert client.queued
    rules.rate_limits = 100
    admission.admit_waiting()
    assert (client.queued, gone.queued) == (False, True)


async def test_rejected_connections_do_not_count_toward_the_per_ip_limit() -> None:
    admission = Admission(lambda: Rules(address=1))
    served, refused, later = Client(), Client(), Client()
    assert admission.enter(served)
    assert admission.enter(refused)
    assert refused.refused
    admission.leave(served)
    assert admission.enter(later)
    assert not later.refused
    admission.leave(refused)
    admission.leave(later)
