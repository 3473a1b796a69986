"""A broker's registration, and its lease: the time after a heartbeat in which no other broker can lead instead."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any
from uuid import UUID

import pytest

from sprawl.cluster.controller.brokers import BrokerRegistration
from sprawl.cluster.controller.cluster_control import HeartbeatTimes
from sprawl.cluster.controller.lifecycle import BrokerLifecycle
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import BrokerHeartbeatResponse, BrokerRegistrationResponse
from tests.api_errors import raises_code
from tests.broker.groups.fakes import FakeClock, on_virtual_time

TIMES = HeartbeatTimes(interval=0.4, session=9.0)


class SlowController:
    """Answers heartbeats after `seconds`."""

    def __init__(self, seconds: float) -> None:
        self.seconds = seconds
        self.knows_all = True
        """True if the broker has applied every loss of leadership."""

    async def ask(self, request: object, **_: object) -> BrokerHeartbeatResponse:
        await asyncio.sleep(self.seconds)
        return BrokerHeartbeatResponse(is_caught_up=self.knows_all, is_fenced=False)


def lifecycle_with(controller: SlowController) -> BrokerLifecycle:
    present = SimpleNamespace(epoch=-1, active=True)
    quorum = SimpleNamespace(image=SimpleNamespace(brokers={1: present, 2: None}, offset=5))
    partitions = SimpleNamespace(
        applied_offset=5, has_unreported_damage=False, leadership_confirmed=lambda: None, settled=_never
    )
    parts: list[Any] = [SimpleNamespace(id=1), controller, quorum, FakeClock(), TIMES, partitions]
    return BrokerLifecycle(*parts)


async def _never(offset: int) -> None:
    await asyncio.sleep(3600)


@on_virtual_time
async def test_broker_waits_for_lease_renewal_from_a_slow_controller() -> None:
    """Found with librdkafka: its OffsetFetch was refused whenever an answer to a heartbeat took 50 ms or more."""
    slow = 0.9 * TIMES.lease
    lifecycle = lifecycle_with(SlowController(slow))
    beating = asyncio.create_task(lifecycle.run())
    await asyncio.sleep(slow + 0.9 * TIMES.lease)  # the second heartbeat is on its way, and the first is too old
    assert not lifecycle.has_session_lease
    before = asyncio.get_running_loop().time()
    await lifecycle.until_session_lease()
    assert lifecycle.has_session_lease
    assert asyncio.get_running_loop().time() - before <= slow
    beating.cancel()


@on_virtual_time
async def test_broker_has_no_lease_without_a_heartbeat_response() -> None:
    lifecycle = lifecycle_with(SlowController(3600))
    beating = asyncio.create_task(lifecycle.run())
    await asyncio.sleep(2)
    assert not lifecycle.has_session_lease
    beating.cancel()


@on_virtual_time
async def test_broker_in_controlled_shutdown_has_no_lease_until_metadata_catches_up() -> None:
    """Found in a simulated world: a broker with a failed metadata log answered from the state it had before."""
    controller = SlowController(0.1)
    lifecycle = lifecycle_with(controller)
    beating = asyncio.create_task(lifecycle.run())
    await asyncio.sleep(0.45)  # the second heartbeat is on its way
    assert lifecycle.has_session_lease

    controller.knows_all = False
    leaving = asyncio.create_task(lifecycle.leave(60))
    await asyncio.sleep(0)
    assert not lifecycle.has_session_lease
    await asyncio.sleep(5)
    assert not lifecycle.has_session_lease

    controller.knows_all = True
    await asyncio.sleep(1)
    assert lifecycle.has_session_lease
    leaving.cancel()
    beating.cancel()


@on_virtual_time
async def test_heartbeat_sent_before_controlled_shutdown_does_not_renew_the_lease() -> None:
    lifecycle = lifecycle_with(SlowController(0.1))
    beating = asyncio.create_task(lifecycle.run())
    await asyncio.sleep(0.05)  # the first heartbeat is on its way
    leaving = asyncio.create_task(lifecycle.leave(60))
    await asyncio.sleep(0.1)
    assert not lifecycle.has_session_lease
    leaving.cancel()
    beating.cancel()


@on_virtual_time
async def test_broker_tracks_the_time_since_its_last_controller_contact() -> None:
    controller = SlowController(0.1)
    lifecycle = lifecycle_with(controller)
    assert lifecycle.seconds_without_controller is None
    beating = asyncio.create_task(lifecycle.run())
    await asyncio.sleep(0.35)
    controller.seconds = 3600
    await asyncio.sleep(75)
    assert 74 < (lifecycle.seconds_without_controller or 0) < 76
    beating.cancel()


class ContestedQuorum:
    """A quorum whose controller rejects registrations until the session of a broker with the same ID expires."""

    def __init__(self, session: float) -> None:
        self.epoch = 1
        self._session = session
        self._responds_at = asyncio.get_running_loop().time()
        self._expires_at = self._responds_at + session

    def elect(self) -> None:
        self.epoch += 1
        self._expires_at = asyncio.get_running_loop().time() + self._session

    def pause(self) -> None:
        self._responds_at = asyncio.get_running_loop().time() + 4
        self._expires_at += 4

    async def ask(self, request: object, **_: object) -> BrokerRegistrationResponse:
        now = asyncio.get_running_loop().time
        await asyncio.sleep(self._responds_at - now())
        error = ErrorCode.DUPLICATE_BROKER_REGISTRATION if now() < self._expires_at else ErrorCode.NONE
        return BrokerRegistrationResponse(error_code=error, broker_epoch=7)

    async def until(self, condition: object) -> None:
        pass


def lifecycle_in(quorum: ContestedQuorum) -> BrokerLifecycle:
    registration = BrokerRegistration(1, "cluster", UUID(int=1), listeners=(), directories=(UUID(int=2),))
    parts: list[Any] = [registration, quorum, quorum, FakeClock(), TIMES, None]
    return BrokerLifecycle(*parts)


@pytest.mark.parametrize("extend_session", [ContestedQuorum.elect, ContestedQuorum.pause])
@on_virtual_time
async def test_broker_with_a_new_disk_outlasts_the_extended_session_of_its_predecessor(extend_session) -> None:
    quorum = ContestedQuorum(TIMES.session)
    lifecycle = lifecycle_in(quorum)
    registering = asyncio.create_task(lifecycle.register())
    for _ in range(2):
        await asyncio.sleep(0.6 * TIMES.session)
        extend_session(quorum)
    await registering
    assert lifecycle.epoch == 7


@on_virtual_time
async def test_broker_gives_up_if_another_broker_keeps_its_id() -> None:
    with raises_code(ErrorCode.DUPLICATE_BROKER_REGISTRATION):
        async with asyncio.timeout(2 * TIMES.session):
            await lifecycle_in(ContestedQuorum(session=3600)).register()
