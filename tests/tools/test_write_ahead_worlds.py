"""Some worlds of the write-ahead log, and its planted bugs. `python -m tools.simulate.write_ahead` runs more."""

import pytest

from tools.simulate.write_ahead import MUTANTS, first_catch, simulate

pytestmark = [pytest.mark.long, pytest.mark.cpu_bound]


@pytest.mark.parametrize("seed", range(4))
def test_logs_keep_what_they_acknowledged(seed):
    assert simulate(seed)["batches"]


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
def test_planted_bug_is_found_within_ten_seeds(mutant):
    assert first_catch(mutant, range(10)) is not None
