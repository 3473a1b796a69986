"""Lint rejects helpers that come from test modules, and a second runner for simulated clusters."""

import pytest

from tools.lint.shared_helpers import violations


@pytest.mark.parametrize(
    "source",
    [
        "from tests.broker.test_fetch import Consumer",
        "from compat_tests.test_fetch import Consumer as Reader",
        "from tests.broker import test_fetch\ntest_fetch.Consumer()",
        "import tests.broker.test_fetch\ntests.broker.test_fetch.Consumer()",
    ],
)
def test_helper_from_a_test_module_is_reported(source):
    (message,) = violations("tests/test_x.py", source)
    assert "test_fetch.Consumer" in message


@pytest.mark.parametrize(
    "source",
    [
        "from tests.broker.fetching import Consumer",
        "from tests.broker import test_fetch\ntest_fetch.test_long_poll()",
        "from aiohttp import test_utils\ntest_utils.TestServer()",
        "run_cluster(lambda source: SimulatedCluster(source.world, 1))",
    ],
)
def test_helper_modules_and_calls_of_tests_are_allowed(source):
    assert not list(violations("tests/test_x.py", source))


def test_only_the_runner_creates_both_a_simulation_and_a_cluster():
    source = "with Simulation(1) as world:\n    SimulatedCluster(world, 3)"
    (message,) = violations("tests/test_x.py", source)
    assert "run_cluster" in message
    assert not list(violations("tests/simulated_cluster.py", source))
