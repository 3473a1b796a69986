"""Repeats an operation with a crash at each of its disk operations."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any

from sprawl.base.runtime import Runtime
from tools.simulated_runtime import NodeDownError, Simulation
from tools.simulated_runtime.tripwire import Tripwire


def at_every_step(run: Callable[[int], bool]) -> int:
    for at in range(1_000):
        try:
            if run(at):
                return at
        except BaseException as error:
            error.add_note(f"it died before step {at}")
            raise
    raise AssertionError("it never ends")


def crash_and_check(
    at: int,
    live: Callable[[Runtime, Tripwire], Coroutine[Any, Any, None]],
    check: Callable[[Runtime], Coroutine[Any, Any, None]],
    *,
    power: bool,
    counts_syncs: bool = True,
) -> bool:
    """Crashes a node before step `at` of `live`, or at its end, and runs `check` after a restart.

    Returns True if `live` has reached its end.
    """
    with Simulation(at) as world:
        node = world.node("broker")
        node.runtime.files.make_dirs("/data")
        node.runtime.files.sync_dir("/")
        crash = node.crash if power else node.kill
        wire = Tripwire(at, crash, power=counts_syncs)

        async def both_lives() -> None:
            try:
                await node.run(live(wire.runtime(node.runtime), wire))
            except NodeDownError:
                assert wire.tripped
            if not wire.tripped:
                crash()
            node.boot()
            await node.run(check(node.runtime))

        world.run(both_lives())
    return not wire.tripped
