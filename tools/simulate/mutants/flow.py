"""Bugs of flow control, which stall or starve clients without losing a record."""

from __future__ import annotations

from typing import Final

from tools.simulate.planting import Mutant

_WINDOW: Final = "sprawl.base.wire.produce_window:ProduceWindow"
_PIPELINE: Final = "sprawl.base.wire.pipeline:Pipeline"
_WINDOW_WORLD: Final = {"mechanism": "window", "follower_pause_seconds": 0.0}
_NO_DEADLINES: Final = Mutant("", f"{_WINDOW}.wait", "self._start_timer(clock)", "pass")
"""Removes the second guard against a deadlock of the window."""

MUTANTS: Final = (
    Mutant(
        "immediate-response-deadlocks-window",
        f"{_PIPELINE}._start_produce",
        "window.release(share, ended, is_sample=False)",
        "pass",
        also=_NO_DEADLINES,
        story="flow",
        world=_WINDOW_WORLD,
    ),
    Mutant(
        "window-is-shared-by-requests",
        f"{_WINDOW}.try_acquire",
        " and not self._is_within_share(writer, size)",
        "",
        also=Mutant(
            "",
            f"{_WINDOW}._admit_waiting",
            "min(self._waiting, key=_unacknowledged_bytes)",
            "next(iter(self._waiting))",
        ),
        story="flow",
        world=_WINDOW_WORLD,
    ),
    Mutant(
        "disconnect-leaks-request-memory",
        f"{_PIPELINE}.close",
        "self._memory.release(pending.size)",
        "pass",
        story="flow",
        world={"mechanism": "turns"},
    ),
)
