"""The budget for long requests: shares, limits, deadlines, and the threads that run its steps."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator

import pytest

from sprawl.base.runtime.cooperative import rest
from sprawl.base.runtime.real.runtime import RealRuntime
from sprawl.base.security.access import ANONYMOUS, Principal
from sprawl.broker.quotas.fair_slots import FairSlots
from sprawl.broker.quotas.long_requests import (
    BYTES_PER_REQUEST,
    MAX_OPEN_PER_USER,
    DeadlineExceeded,
    LongRequestBudget,
    WorkKind,
)
from sprawl.cluster.calls.node_calls import CallUser
from sprawl_protocol.errors import ErrorCode
from tests.api_errors import raises_code
from tools.simulate.planting import Mutant, planted

ALICE, BOB, CAROL = (CallUser(Principal("User", name)) for name in ("alice", "bob", "carol"))


@pytest.fixture
def runtime() -> Iterator[RealRuntime]:
    runtime = RealRuntime()
    yield runtime
    runtime.close()


@pytest.fixture
def budget(runtime: RealRuntime) -> LongRequestBudget:
    return LongRequestBudget(1, runtime)


def test_users_take_turns_regardless_of_their_backlog() -> None:
    slots = FairSlots[str](total=1, per_user=1)
    for ticket in ("a1", "a2", "a3", "a4", "b1", "b2", "c1"):
        slots.enqueue(ticket[0], ticket)
    slots.withdraw("a", "a2")
    order = []
    while holder := slots.grant():
        assert slots.grant() is None
        order.append(holder[1])
        slots.release(holder[0])
    assert order == ["a1", "b1", "c1", "a3", "b2", "a4"]


def test_a_free_slot_goes_to_the_user_with_the_fewest() -> None:
    slots = FairSlots[str](total=3, per_user=3)
    for ticket in ("a1", "a2", "a3", "a4"):
        slots.enqueue("a", ticket)
    while slots.grant():
        pass
    slots.enqueue("b", "b1")
    slots.enqueue("b", "b2")
    slots.release("a")
    assert slots.grant() == ("b", "b1")
    slots.release("b")
    assert slots.grant() == ("b", "b2")


async def test_open_requests_are_limited_per_user_and_in_total(budget: LongRequestBudget) -> None:
    whole_share = (MAX_OPEN_PER_USER - 1) * BYTES_PER_REQUEST
    async with budget.admit(ALICE, body_bytes=whole_share):
        with raises_code(ErrorCode.THROTTLING_QUOTA_EXCEEDED, "User:alice", "1,200"):
            await budget.admit(ALICE).__aenter__()
        async with budget.admit(BOB, body_bytes=whole_share):
            with raises_code(ErrorCode.THROTTLING_QUOTA_EXCEEDED, "2,400"):
                await budget.admit(CAROL).__aenter__()
    assert budget.open_requests == 0


async def test_unauthenticated_clients_have_a_share_per_address(budget: LongRequestBudget) -> None:
    first, second = CallUser(ANONYMOUS, "127.0.0.1"), CallUser(ANONYMOUS, "127.0.0.2")
    async with budget.slot(WorkKind.SQL, first):
        with raises_code(ErrorCode.THROTTLING_QUOTA_EXCEEDED, "sql", "2 in total", "1 per user"):
            await budget.slot(WorkKind.SQL, first, 0).__aenter__()
        async with budget.slot(WorkKind.SQL, second, 0):
            assert budget.slots[WorkKind.SQL].queued == 0


async def test_only_the_deadline_is_reported_as_a_deadline(budget: LongRequestBudget) -> None:
    with pytest.raises(DeadlineExceeded, match="limit of 0 s"):
        async with budget.admit(ALICE, 0):
            await asyncio.Event().wait()
    with pytest.raises(TimeoutError):
        async with budget.admit(ALICE):
            raise TimeoutError


@pytest.mark.parametrize("cancel_first", [True, False])
async def test_a_cancellation_that_races_with_a_grant_leaks_no_slot(
    budget: LongRequestBudget, cancel_first: bool
) -> None:
    async with budget.slot(WorkKind.SQL, ALICE):
        waiter = asyncio.create_task(budget.slot(WorkKind.SQL, ALICE).__aenter__())
        await asyncio.sleep(0)
        if cancel_first:
            waiter.cancel()
    waiter.cancel()
    await asyncio.wait([waiter])
    assert (budget.slots[WorkKind.SQL].running, budget.slots[WorkKind.SQL].queued) == (0, 0)


class EndlessSteps:
    def __init__(self) -> None:
        self.started = 0
        self.stop = threading.Event()

    def step(self) -> None:
        self.started += 1
        while not self.stop.is_set():
            rest()


async def check_isolation(runtime: RealRuntime, budget: LongRequestBudget, seconds: float) -> None:
    steps = EndlessSteps()
    tasks = [asyncio.create_task(budget.in_thread(ALICE, steps.step)) for _ in range(5)]

    async def completes(*work: asyncio.Future[None]) -> bool:
        tasks.extend(work)
        return not (await asyncio.wait(work, timeout=seconds))[1]

    try:
        assert await completes(asyncio.create_task(budget.in_thread(BOB, rest))), "one user has both threads"
        tasks.append(asyncio.create_task(budget.in_thread(BOB, steps.step)))
        while steps.started < 2:
            await asyncio.sleep(0.001)
        assert await completes(asyncio.create_task(runtime.in_thread(rest))), "producers wait for a thread"
        for task in tasks:
            task.cancel()
        assert await completes(*tasks), "a cancelled step keeps running"
        assert steps.started == 2, "queued steps never start"
    finally:
        steps.stop.set()
        await asyncio.wait(tasks)


async def test_endless_steps_delay_neither_producers_nor_other_users(
    runtime: RealRuntime, budget: LongRequestBudget
) -> None:
    await check_isolation(runtime, budget, 60)


@pytest.mark.long
@pytest.mark.parametrize(
    ("where", "old", "new", "symptom"),
    [
        ("broker.quotas.fair_slots:FairSlots.grant", "self._held[user] < self.per_user", "True", "both threads"),
        (
            "base.runtime.real.runtime:RealRuntime.in_long_request_thread",
            "_long_request_workers",
            "_workers",
            "producers",
        ),
        ("broker.quotas.long_requests:LongRequestBudget.in_thread", "interrupt.set()", "pass", "keeps running"),
    ],
)
async def test_planted_thread_bugs_are_caught(
    runtime: RealRuntime, budget: LongRequestBudget, where: str, old: str, new: str, symptom: str
) -> None:
    with planted(Mutant(where, f"sprawl.{where}", old, new)), pytest.raises(AssertionError, match=symptom):
        await check_isolation(runtime, budget, 2)
