"""A mix of object store faults."""

from __future__ import annotations

from tools.simulate.objects import StoreFaults


def bad_day(faults: StoreFaults) -> None:
    faults.unavailable = faults.lost_answers = faults.late = 0.08
    faults.truncated = faults.flipped = 0.1
    faults.lost_deletes = faults.stale_lists = 0.2
    faults.slow = 0.1
