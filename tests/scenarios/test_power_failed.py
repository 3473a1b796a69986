"""Detects a power failure since the last recovery, because it decides which parts of a log may be torn."""

from __future__ import annotations

import pytest

from sprawl.node.node import _BOOT_ID, power_failed
from tools.simulated_runtime import Simulation


@pytest.mark.parametrize(("recorded", "failed"), [("now", False), ("before", True), (None, True)])
def test_a_machine_that_was_down_is_known_by_its_boot_id(recorded: str | None, failed: bool) -> None:
    with Simulation(1) as world:
        runtime = world.node("a").runtime
        state = runtime.open_state("/node.sqlite")
        if recorded is not None:
            state[_BOOT_ID] = runtime.boot_id if recorded == "now" else recorded
        assert power_failed(state, runtime) is failed
