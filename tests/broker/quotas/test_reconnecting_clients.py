"""Clients that connect again while they are throttled, because they get no answer in time."""

from __future__ import annotations

import random
from typing import Any, cast

import pytest

from sprawl.base.reporting.client_counters import ClientCounters
from sprawl.base.security.access import Principal
from sprawl.base.wire.dispatch import Postponed, RequestContext
from sprawl.broker.partitions.fetch_sessions import FetchSessions
from sprawl.broker.quotas.client_quotas import ClientQuotas
from sprawl.broker.quotas.rates import Windows
from sprawl.broker.quotas.request_throttle import RequestThrottle
from sprawl.cluster.controller.security_changes import QuotaKey
from sprawl_protocol.messages import ProduceRequest, ProduceResponse


class Clients:
    """Clients with one client id and a quota of 100 B/s. Each request has 5,000 bytes, which take 40 s."""

    def __init__(self) -> None:
        self.now = 0.0
        quotas = ClientQuotas(Windows(), Windows())
        quotas.update({frozenset({("client-id", "app")}): {QuotaKey.PRODUCED_BYTES: 100.0}})
        self.throttle = RequestThrottle(
            quotas, FetchSessions(1, 60.0, random.Random(1)), cast(Any, self), ClientCounters(float)
        )

    def monotonic(self) -> float:
        return self.now

    def produce(self, connection: RequestContext) -> bool:
        """Returns False if the request must wait."""
        try:
            self.throttle.handle(lambda *_: ProduceResponse(), connection, ProduceRequest(), 5000)
        except Postponed:
            return False
        return True


def connection(number: int, host: str = "a") -> RequestContext:
    return RequestContext(9, "app", host, Principal("User", "ann"), "PLAINTEXT", number)


def close(connection: RequestContext) -> None:
    for callback in connection.connection.at_close or ():
        callback()


def test_one_connection_of_a_client_that_connected_again_continues_at_a_time() -> None:
    clients, first = Clients(), connection(1)
    assert clients.produce(first)
    assert first.connection.mute_seconds == 40
    clients.now = 15.0
    close(first)
    again = [connection(number) for number in (2, 3, 4)]
    assert [clients.produce(each) for each in again] == [False] * 3
    assert again[0].connection.mute_seconds == 25
    clients.now = 40.0
    assert [clients.produce(each) for each in again] == [True, False, False]
    clients.now = 80.0
    assert [clients.produce(each) for each in again[1:]] == [True, False]
    close(again[2])
    clients.now = 200.0
    assert clients.produce(again[0])
    assert not clients.throttle._left, "the client is as any other again"


@pytest.mark.parametrize("changed", [True, False], ids=["after a change of quotas", "another host"])
def test_others_do_not_wait_for_a_client_that_has_left(changed: bool) -> None:
    clients, first = Clients(), connection(1)
    assert clients.produce(first)
    close(first)
    if changed:
        clients.throttle.quotas_changed()
    assert clients.produce(connection(2, "a" if changed else "b"))
