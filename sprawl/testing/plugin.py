"""The pytest plugin: clusters as fixtures, configured by the marker `sprawl`.

`@pytest.mark.sprawl(nodes=3, **settings)` takes the arguments of `Cluster`. The fixture `sprawl_cluster` is a cluster
for one test. `sprawl_session` is a cluster shared by all tests, and `sprawl_topic` a topic in it for one test. The
broker is imported only when a test requests a cluster.
"""

from __future__ import annotations

import itertools
import re
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from importlib.machinery import ModuleSpec, PathFinder
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from sprawl.testing import Cluster

_MARKER = "sprawl"
_TOPIC_NAME = 200
"""Longest name of a test's topic; Kafka allows 249 characters."""
_NUMBERS = pytest.StashKey[Iterator[int]]()
"""Keeps topics of a session apart, because their names cannot contain all characters of test parameters."""


class _WithoutAssertionRewriting:
    """Finds Sprawl's modules before pytest's import hook does.

    pytest rewrites the assertions in every module of a distribution that has a plugin. For the broker, that would
    triple the time to start the first cluster in a new environment, because the installer's bytecode goes unused.
    """

    def find_spec(self, name: str, path: Sequence[str] | None = None, target: object = None) -> ModuleSpec | None:
        return PathFinder.find_spec(name, path) if name.partition(".")[0] in ("sprawl", "sprawl_protocol") else None


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    finder = _WithoutAssertionRewriting()
    sys.meta_path.insert(0, finder)
    early_config.add_cleanup(lambda: sys.meta_path.remove(finder))


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line(
        "markers",
        f"{_MARKER}(nodes=1, settings=None, **keywords): configures this test's sprawl_cluster fixture; arguments "
        "as for sprawl.testing.Cluster",
    )


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addini("sprawl_session_nodes", "number of brokers of the sprawl_session cluster", default="1")
    parser.addini(
        "sprawl_session_settings",
        "broker settings of the sprawl_session cluster, one KEY=VALUE per line",
        type="linelist",
    )
    parser.addini(
        "sprawl_session_reset",
        "delete the topics, groups and schemas of the sprawl_session cluster after each test",
        type="bool",
    )
    parser.addoption(
        "--sprawl-console",
        action="store_true",
        help="keep a failed test's Sprawl cluster running until you press Enter, and print its console URL",
    )


def pytest_exception_interact(node: pytest.Item | pytest.Collector) -> None:
    """Shows the console of a failed test's cluster, before the fixtures end."""
    if not node.config.getoption("sprawl_console") or not isinstance(node, pytest.Function):
        return
    fixtures = node.funcargs or {}
    clusters: list[Any] = [fixtures[name] for name in ("sprawl_cluster", "sprawl_session") if name in fixtures]
    addresses = [f"{member.http_url}/console/" for cluster in clusters for member in cluster.nodes if member.serving]
    if not addresses:
        return
    capture = node.config.pluginmanager.getplugin("capturemanager")
    if capture is not None:
        capture.suspend(in_=True)  # pytest resumes it for the test's teardown
    sys.stdout.write(f"\n{node.nodeid} failed. Sprawl's console: {' '.join(addresses)}\nPress Enter to continue.\n")
    sys.stdout.flush()
    with suppress(OSError):  # there is no standard input
        sys.stdin.readline()


@pytest.fixture
def sprawl_cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A cluster for this test only."""
    from sprawl.testing import Cluster

    arguments, keywords = _marker_arguments(request)
    keywords.setdefault("console", request.config.getoption("sprawl_console"))
    with Cluster(*arguments, **keywords) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def _sprawl_session(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    from sprawl.base.config.loading import parse_pair
    from sprawl.testing import Cluster

    config = request.config
    settings = {setting.key: setting.value for setting in map(parse_pair, config.getini("sprawl_session_settings"))}
    nodes = int(config.getini("sprawl_session_nodes"))
    with Cluster(nodes, settings, console=config.getoption("sprawl_console")) as cluster:
        yield cluster


@pytest.fixture
def sprawl_session(request: pytest.FixtureRequest, _sprawl_session: Cluster) -> Iterator[Cluster]:
    """A cluster shared by all tests. After each test it is healed, or reset with `sprawl_session_reset`."""
    _sprawl_session.begin_test()
    yield _sprawl_session
    if request.config.getini("sprawl_session_reset"):
        _sprawl_session.reset()
    else:
        _sprawl_session.heal()


@pytest.fixture
def sprawl_topic(request: pytest.FixtureRequest, sprawl_session: Cluster) -> Iterator[str]:
    """The name of a topic of `sprawl_session` for this test only."""
    number = next(request.config.stash.setdefault(_NUMBERS, itertools.count(1)))
    name = f"{re.sub('[^A-Za-z0-9._-]', '-', request.node.name)[:_TOPIC_NAME]}-{number}"
    sprawl_session.create_topic(name)
    yield name
    sprawl_session.heal()
    if name in sprawl_session.topics():
        sprawl_session.delete_topic(name)


def _marker_arguments(request: pytest.FixtureRequest) -> tuple[tuple[Any, ...], dict[str, Any]]:
    """Returns the marker's arguments. The marker closest to the test wins, key by key."""
    keywords: dict[str, Any] = {}
    arguments: tuple[Any, ...] = ()
    for marker in reversed(list(request.node.iter_markers(_MARKER))):
        arguments = marker.args or arguments
        keywords.update(marker.kwargs)
    if arguments:
        keywords.pop("nodes", None)
    return arguments, keywords
