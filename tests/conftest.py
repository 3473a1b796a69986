"""Coroutine tests run on a fresh event loop each.

Property tests have no limits of time, because machines may be busy. They try the same examples in each run, so that no
test fails by chance. `make search` tries new ones.
"""

from __future__ import annotations

import asyncio
import gc
import inspect
import logging
import os
import pkgutil
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from importlib import import_module
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

from sprawl.base.runtime import collector
from tools.harness.sprawl_server import SprawlServer

# pytest explains a failed assertion only in test modules, unless the packages of their helpers are registered.
_PACKAGES = [f"tests.{module.name}" for module in pkgutil.iter_modules([str(Path(__file__).parent)]) if module.ispkg]
pytest.register_assert_rewrite(*(package for package in _PACKAGES if package not in sys.modules))

settings.register_profile(
    "search", deadline=None, suppress_health_check=[HealthCheck.too_slow], derandomize=False, print_blob=True
)
settings.register_profile("same-examples", settings.get_profile("search"), derandomize=True, database=None)
settings.load_profile(os.environ.get("HYPOTHESIS_PROFILE", "same-examples"))
if settings().derandomize:
    # Hypothesis also draws the constants of all imported modules. These depend on the earlier tests of a worker, and
    # their search takes five seconds. It has no setting for that.
    providers._get_local_constants = lambda: providers._local_constants


@pytest.hookimpl(wrapper=True)
def pytest_collection(session: pytest.Session) -> Iterator[None]:
    """Collects without searching for garbage: modules and tests stay until the end. Then collects as a node."""
    gc.disable()
    _compile_a_share(session.config)
    result = yield
    collector.freeze_and_tune()
    gc.enable()
    return result


def _compile_a_share(config: pytest.Config) -> None:
    """Imports other modules first in each worker.

    Each worker imports all modules. In a fresh clone, pytest rewrites the assertions of each module for 20 s in total.
    All workers would do so at once, if they imported the modules in the same order.
    """
    worker = getattr(config, "workerinput", None)
    if worker is None:
        return
    tests = Path(__file__).parent
    selected = {config.invocation_params.dir / argument.partition("::")[0] for argument in config.args}
    modules = sorted(path for path in tests.rglob("test_*.py") if not selected.isdisjoint([path, *path.parents]))
    for path in modules[int(worker["workerid"].removeprefix("gw")) :: worker["workercount"]]:
        with suppress(Exception, pytest.skip.Exception):  # collection reports it
            import_module(".".join(path.relative_to(tests.parent).with_suffix("").parts))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol() -> Iterator[None]:
    """Takes back the logging that a test's command has set up. Later tests would log to its closed stream."""
    root = logging.getLogger()
    level, handlers = root.level, list(root.handlers)
    try:
        return (yield)
    finally:
        root.setLevel(level)
        root.handlers[:] = handlers


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    if not inspect.iscoroutinefunction(pyfuncitem.obj):
        return None
    arguments = {name: pyfuncitem.funcargs[name] for name in pyfuncitem._fixtureinfo.argnames}
    asyncio.run(pyfuncitem.obj(**arguments))
    return True


@pytest.fixture(scope="module", params=["direct", "any"])
def routing(request: pytest.FixtureRequest) -> str:
    """Runs the tests of a cluster of several nodes with each value of `sprawl.routing`."""
    return str(request.param)


@pytest.fixture
def start_sprawl(tmp_path: Path) -> Iterator[Callable[..., SprawlServer]]:
    """Runs `sprawl start` with some options, and does not wait. All starts of a test have one directory and one log."""
    with ExitStack() as ending:

        def start(*options: str, port: int | None = None, nodes: int = 1) -> SprawlServer:
            server = SprawlServer(tmp_path, port=port, nodes=nodes, options=options)
            ending.callback(server.kill)
            server.start(wait=False)
            return server

        yield start
