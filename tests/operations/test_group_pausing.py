"""A live offset reset against a real coordinator, whose group rebalances between the pause and the reset."""

import asyncio
from types import SimpleNamespace

import pytest

from sprawl.operations.errors import ClusterRefusedError
from sprawl.operations.groups.pausing import GroupControl
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.broker.groups.coordinator.pausing import T0, Pausing
from tests.broker.groups.fakes import GROUP, on_virtual_time


class Orders:
    def __init__(self, coordinator):
        self._it = coordinator

    async def status(self):
        return self._it.pauses.status(GROUP)

    async def pause(self, options):
        await self._it.pauses.pause(GROUP, "User:ada", options)
        return await self.status()

    async def resume(self, move_id):
        await self._it.resume(move_id)
        return await self.status()

    async def move(self, offsets):
        try:
            await self._it.move(offsets.offsets[0].offset)
        except ApiError as error:
            raise ClusterRefusedError(error.message, code=error.code) from error
        return await self.status()


def control(orders):
    cluster = SimpleNamespace(now_ms=lambda: asyncio.get_running_loop().time() * 1000, random_bytes=bytes)
    return GroupControl(cluster, orders)


async def reset_during_a_rebalance(it, meanwhile):
    member = await it.paused_member()

    async def later(joined):
        await asyncio.sleep(5)
        await meanwhile(joined)

    async def work(*, execute, live):
        if execute:
            joined = await it.join(member.member_id, session_timeout_ms=600_000)
            step = asyncio.create_task(later(joined))
            try:
                await live({(T0.topic, T0.partition): 3})
            finally:
                await step

    await control(Orders(it)).move(work, execute=True, live=True)


@on_virtual_time
async def test_live_reset_waits_for_a_rebalance_that_begins_after_the_pause():
    async with Pausing() as it:
        await reset_during_a_rebalance(it, it.sync)
        assert await it.committed() == 3


@on_virtual_time
async def test_live_reset_stops_waiting_if_an_operator_resumes_the_group():
    async with Pausing() as it:
        with pytest.raises(ClusterRefusedError, match="the pause of g ended"):
            await reset_during_a_rebalance(it, lambda _: it.resume())
        assert await it.committed() == 40


@on_virtual_time
async def test_live_reset_that_is_rejected_despite_a_stopped_group_retries_slowly_until_its_deadline():
    attempts = []

    class Rejecting(Orders):
        async def move(self, offsets):
            attempts.append(asyncio.get_running_loop().time())
            await asyncio.sleep(0.001)
            raise ClusterRefusedError("still consuming", code=ErrorCode.NON_EMPTY_GROUP)

    async def work(*, execute, live):
        if execute:
            await live({(T0.topic, T0.partition): 3})

    async with Pausing() as it:
        await it.paused_member()
        with pytest.raises(ClusterRefusedError, match="still consuming"):
            await control(Rejecting(it)).move(work, execute=True, live=True)
    assert attempts[-1] - attempts[0] == pytest.approx(60, abs=1)
    assert len(attempts) <= 60 * 4 + 1
