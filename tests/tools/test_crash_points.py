"""A short form of `python -m tools.crash_points`."""

from itertools import islice

import pytest

from tools.crash_points.mutants import CRASH_MUTANTS
from tools.crash_points.operations import OPERATIONS
from tools.crash_points.sweep import CrashKind, sweep

pytestmark = [pytest.mark.long, pytest.mark.cpu_bound]


@pytest.mark.parametrize(("seed", "operation"), list(enumerate(OPERATIONS)))
def test_logs_survive_a_crash_at_each_step(operation, seed):
    """The seeds have the three durabilities in turn."""
    kind = CrashKind.KILL if seed % 4 == 3 else CrashKind.POWER_FAILURE
    points = list(sweep(operation, seed, kind, again=False))
    assert [str(point) for point in points if point.problem] == []
    assert len(points) > 3


@pytest.mark.parametrize("kind", CrashKind)
def test_logs_survive_a_crash_at_each_step_of_a_recovery(kind):
    points = list(islice(sweep("checkpoint", 0, kind), 100))
    assert [str(point) for point in points if point.problem] == []
    assert any("write_at" in point.crashes[-1] for point in points if len(point.crashes) == 2), "no replay"


@pytest.mark.parametrize("mutant", CRASH_MUTANTS, ids=lambda mutant: mutant.bug.name)
def test_a_bug_of_a_released_version_is_found(mutant):
    assert mutant.first_catch(range(1, 20)) is not None
