"""Connections survive a slow or silent name server, and still follow a changed address."""

from __future__ import annotations

import asyncio
import errno
import socket
from contextlib import suppress

import pytest

from sprawl.base.runtime.real.network import look_up_addresses
from sprawl.base.runtime.resolver import HostResolver
from tools.simulated_runtime import Simulation


class ScriptedDns:
    def __init__(self):
        self.addresses, self.delay, self.error, self.lookups = ["10.0.0.1"], 0.0, None, 0
        self.resolver = HostResolver(self.look_up)

    async def look_up(self, host):
        self.lookups += 1
        await asyncio.sleep(self.delay)
        if self.error is not None:
            raise socket.gaierror(self.error, "scripted")
        return self.addresses

    async def resolve(self, seconds=0.2):
        async with asyncio.timeout(seconds):
            return await self.resolver.addresses("broker")

    async def learn(self):
        """Resolves the name, and lets the answer become stale."""
        await self.resolve()
        await asyncio.sleep(2)


def run(scenario):
    with Simulation(1) as world:
        world.run(scenario(ScriptedDns()))


async def refuse(address):
    raise ConnectionRefusedError(errno.ECONNREFUSED, address)


def test_callers_share_one_lookup_that_outlives_them():
    async def scenario(dns):
        dns.delay = 5.0
        for _ in range(2):
            with pytest.raises(TimeoutError):
                await dns.resolve(seconds=2)
        assert await dns.resolve(seconds=2) == ["10.0.0.1"]
        assert dns.lookups == 1

    run(scenario)


def test_last_known_address_is_used_until_a_slow_lookup_returns_the_new_one():
    async def scenario(dns):
        await dns.learn()
        dns.delay, dns.addresses = 5.0, ["10.0.0.2"]
        assert await dns.resolve() == ["10.0.0.1"]
        assert await dns.resolve(seconds=0.001) == ["10.0.0.1"], "only the first caller waits"
        await asyncio.sleep(5)
        assert await dns.resolve() == ["10.0.0.2"]

    run(scenario)


def test_address_survives_a_failed_lookup_but_not_the_removal_of_its_name():
    async def scenario(dns):
        await dns.learn()
        dns.error = socket.EAI_AGAIN
        assert await dns.resolve() == ["10.0.0.1"]
        dns.error = socket.EAI_NONAME
        with pytest.raises(socket.gaierror):
            await dns.resolve()

    run(scenario)


def test_refusal_counts_only_at_a_confirmed_address():
    async def scenario(dns):
        await dns.learn()
        dns.delay = 5.0
        with pytest.raises(OSError, match="DNS has not confirmed it") as raised:
            await dns.resolver.connect("broker", refuse)
        assert not isinstance(raised.value, ConnectionRefusedError)
        await asyncio.sleep(5)
        with pytest.raises(ConnectionRefusedError):
            await dns.resolver.connect("broker", refuse)

    run(scenario)


def test_refusal_of_one_address_does_not_hide_another_failure_or_a_success():
    async def connect_to(address):
        if address == "10.0.0.2":
            raise OSError(errno.EHOSTUNREACH, address)
        return address if address == "10.0.0.3" else await refuse(address)

    async def scenario(dns):
        dns.addresses = ["10.0.0.1", "10.0.0.2"]
        with pytest.raises(OSError, match="10.0.0.2"):
            await dns.resolver.connect("broker", connect_to)
        dns.addresses = ["10.0.0.1", "10.0.0.3"]
        assert await dns.resolver.connect("other", connect_to) == "10.0.0.3"
        assert await dns.resolver.connect("10.0.0.3", connect_to) == "10.0.0.3"
        assert dns.lookups == 2

    run(scenario)


def test_slow_lookup_is_reported_while_it_runs_and_until_a_fast_one_follows():
    async def scenario(dns):
        await dns.learn()
        assert dns.resolver.slowest_lookup() is None
        dns.delay = 5.0
        with suppress(TimeoutError):
            await dns.resolve()
        await asyncio.sleep(2)
        assert dns.resolver.slowest_lookup().seconds == pytest.approx(2.1, abs=0.1)
        await asyncio.sleep(10)
        assert dns.resolver.slowest_lookup().seconds == pytest.approx(5, abs=0.1)
        dns.delay = 0.0
        await dns.resolve()
        assert dns.resolver.slowest_lookup() is None

    run(scenario)


def connector(seconds_by_address, attempts):
    async def connect_to(address):
        attempts.append(address)
        await asyncio.sleep(seconds_by_address[address])
        return address

    return connect_to


def test_silent_address_does_not_hide_the_next_one_and_is_not_tried_first_again():
    async def scenario(dns):
        dns.addresses, attempts = ["10.0.0.1", "10.0.0.2"], []
        for _ in range(2):
            async with asyncio.timeout(2):
                await dns.resolver.connect("broker", connector({"10.0.0.1": 3600, "10.0.0.2": 0}, attempts))
        assert attempts == ["10.0.0.1", "10.0.0.2", "10.0.0.2"]

    run(scenario)


@pytest.mark.parametrize(
    ("seconds", "timeout"), [((1.2, 1.2), 2), ((3600, 3600, 3600, 0), 2), ((3600, 0), 0.5), ((3600, 1.8), 2)]
)
def test_repeated_attempts_reach_a_slow_or_late_address(seconds, timeout):
    async def scenario(dns):
        dns.addresses = [f"10.0.0.{number}" for number in range(len(seconds))]
        connect_to = connector(dict(zip(dns.addresses, seconds, strict=True)), [])
        for _ in range(8):
            with suppress(TimeoutError):
                await asyncio.wait_for(dns.resolver.connect("broker", connect_to), timeout)
                return
        pytest.fail("no connection")

    run(scenario)


@pytest.mark.parametrize("host", [".kafka", "a..example", "x" * 64 + ".example"])
def test_malformed_name_is_an_unknown_host(host):
    with pytest.raises(socket.gaierror, match="not a valid host name"):
        asyncio.run(look_up_addresses(host))
