"""Consumers that switch clusters during a simulated migration: a share group, and a transactional application.

Each has its own checks, and raises `AssertionError`.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import Final

from sprawl_protocol.messages import ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse
from tools.simulate.clients import ClientLinks, create
from tools.simulate.cluster import SimulatedCluster
from tools.simulate.link_incidents import THREE_POLLS_SECONDS, eventually
from tools.simulate.links import clients_of, log_bounds, names_of, order_until_done, send
from tools.simulate.transactions import (
    TransactionError,
    TransactionWriter,
    ask_coordinator,
    read_committed,
    stable_offset,
)
from tools.simulate.workloads.sharers import Deliveries, Sharer
from tools.simulated_runtime import SimulatedRuntime

_SHARE_GROUP: Final = "moving-sharers"
_APPLICATION: Final = "counter"
_INPUT: Final = "jobs"
_OUTPUT: Final = "results"
_TIMEOUT_SECONDS: Final = 180.0


class MovingShareGroup:
    """A share group with one member, which consumes the topic from each cluster in turn.

    A share group without a start offset begins at the end of the log. The group must get every record after its first
    one, although producers write while it has no member.
    """

    def __init__(self, runtime: SimulatedRuntime, source: SimulatedCluster, copy: SimulatedCluster) -> None:
        self._runtime = runtime
        self._sides = source, copy, source
        self._all_deliveries = Deliveries()
        self._members = 0

    async def run(self) -> None:
        for side in self._sides:
            await self._read_at(side)
            await asyncio.sleep(THREE_POLLS_SECONDS)

    async def _read_at(self, side: SimulatedCluster) -> None:
        """Consumes from one cluster until the group has received new records and has skipped none."""
        seen = Deliveries()
        self._members += 1
        member = Sharer(self._runtime, names_of(side), _SHARE_GROUP, self._members, seen)
        member.hurries = True
        before = set(self._all_deliveries.judge.deliveries)
        reading = asyncio.create_task(member.run())
        until = self._runtime.clock.monotonic() + _TIMEOUT_SECONDS
        try:
            while not seen.finished - before or self._all_deliveries.lost():
                assert self._runtime.clock.monotonic() < until, (
                    f"a share group never got {self._all_deliveries.lost()[:5] or 'more'}"
                )
                if (await asyncio.wait([reading], timeout=0.5))[0]:
                    reading.result()
                self._all_deliveries.judge.delivered(list(seen.judge.deliveries))
        finally:
            reading.cancel()
        self._all_deliveries.judge.delivered(list(seen.judge.deliveries))
        leave = ShareGroupHeartbeatRequest(group_id=_SHARE_GROUP, member_id=f"member-{self._members}", member_epoch=-1)
        with suppress(TransactionError):  # the member's session has ended already
            await ask_coordinator(
                clients_of(side),
                _SHARE_GROUP,
                leave,
                ShareGroupHeartbeatResponse,
                1,
                lambda answer: answer.error_code,
                0,
            )


class MovingApplication:
    """Writes one result for each input record, in transactions that also commit the input offset.

    It runs on the source, on the copy after the promotion, and on the source again. Transactions are not written back,
    so the source's results are complete only if the application resumes from its last transaction on the source.
    """

    def __init__(self, runtime: SimulatedRuntime, source: SimulatedCluster, copy: SimulatedCluster) -> None:
        self._runtime = runtime
        self._source = source
        self._copy = copy

    async def run(self) -> None:
        at_source = clients_of(self._source)
        at_copy = clients_of(self._copy)
        for topic in (_INPUT, _OUTPUT):
            await create(at_source, partitions=1, replicas=3, min_isr=2, topic=topic)
        done = await self._work_at(self._source, at_source)
        await eventually("the copied offset", partial(self._offset_at, at_copy), lambda offset: offset == done)
        await order_until_done(self._copy, "promote", topics=[_INPUT, _OUTPUT], quiet=0, plan=False)
        await self._work_at(self._copy, at_copy)
        await asyncio.sleep(THREE_POLLS_SECONDS)
        await order_until_done(self._copy, "return", topics=[_INPUT], plan=False)
        await self._work_at(self._source, at_source)

    async def _offset_at(self, clients: ClientLinks) -> int:
        """Returns the application's committed input offset. Raises `ClientError`, `KeyError`."""
        await log_bounds(clients, _INPUT, 0)
        return await stable_offset(clients, _APPLICATION, _INPUT)

    async def _work_at(self, side: SimulatedCluster, clients: ClientLinks) -> int:
        """Produces input, processes it on one cluster, and checks the results there. Returns the input's end offset."""
        rng = self._runtime.rng
        adding = partial(send, clients, 0, self._runtime.clock.wall_ms(), rng.randint(2, 6), topic=_INPUT)
        end = await eventually("new input", adding)
        async with asyncio.timeout(_TIMEOUT_SECONDS):
            while True:
                with suppress(TransactionError):  # a fault has lasted longer than the transaction's timeout
                    await self._process(side, clients, end)
                    break
            results = await read_committed(clients, 0, until=b"%d" % (end - 1), topic=_OUTPUT)
        assert results == [b"%d" % offset for offset in range(end)], f"{end} input records have the results {results}"
        return end

    async def _process(self, side: SimulatedCluster, clients: ClientLinks, end: int) -> None:
        """Processes the input up to `end`, and aborts some transactions. Raises `TransactionError`."""
        rng = self._runtime.rng
        writer = TransactionWriter(
            self._runtime, names_of(side), _APPLICATION, version=rng.choice((1, 2)), topic=_OUTPUT
        )
        await writer.start()
        offset = max(await stable_offset(clients, _APPLICATION, _INPUT), 0)
        while offset < end:
            next_offset = min(offset + rng.randint(1, 3), end)
            await writer.write(0, *(b"%d" % number for number in range(offset, next_offset)))
            await writer.commit_offset(_APPLICATION, next_offset, _INPUT)
            commits = rng.random() < 0.7
            await writer.end(commit=commits)
            offset = next_offset if commits else offset
