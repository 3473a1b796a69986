"""The active controller's periodic work."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock

from sprawl.base.config.topics import TopicConfig
from sprawl.cluster.controller.cluster_control import Heartbeats, HeartbeatTimes
from sprawl.cluster.controller.controller import PeriodicTasks
from sprawl.cluster.controller.handover import Handovers
from tests.broker.groups.fakes import on_virtual_time
from tests.cluster.controller.placed import at, placed


@on_virtual_time
async def test_fencing_continues_while_a_leader_handover_hangs() -> None:
    """A leader with a wrong clock is asked to hand over first, and may be silent."""
    asked = asyncio.Event()

    async def step_down(*_: Any) -> None:
        asked.set()
        await asyncio.Event().wait()

    quorum: Any = SimpleNamespace(
        me=SimpleNamespace(node_id=1),
        proposed=placed(at([2, 1], 2, [2, 1])),
        on_leadership=Mock(),
        propose=AsyncMock(),
    )
    static = SimpleNamespace(auto_leader_rebalance_enable=False, leader_imbalance_check_interval_seconds=300)
    settings: Any = SimpleNamespace(static=static, topic=lambda *_: TopicConfig())
    brokers: Any = SimpleNamespace(
        wrong_clocks=frozenset({2}),
        check_interval=0.1,
        mark_awake=Mock(),
        fence_stale=AsyncMock(),
        apply_remaining_changes=AsyncMock(),
    )
    clock: Any = SimpleNamespace(monotonic=asyncio.get_running_loop().time)
    handovers = Handovers(quorum, Heartbeats(HeartbeatTimes(0.4, 9.0), 1, 0.1), step_down)
    tasks = PeriodicTasks(
        quorum, settings, clock, brokers, SimpleNamespace(forget=Mock(), reconcile=AsyncMock()), handovers
    )  # type: ignore[arg-type]
    running = asyncio.create_task(tasks.run())
    quorum.on_leadership.call_args.args[0](True)
    await asked.wait()
    before = brokers.fence_stale.await_count
    await asyncio.sleep(1)
    assert brokers.fence_stale.await_count >= before + 9
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
