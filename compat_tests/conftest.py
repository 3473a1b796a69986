"""Fixtures every client's tests share: a broker for the whole session, brokers with settings of their own, fresh
topics."""

from __future__ import annotations

import gc
import itertools
import re
import warnings
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from confluent_kafka.admin import AdminClient, NewTopic

from compat_tests import brokers
from compat_tests.balanced import ABOUT_ONE_NODE
from compat_tests.brokers import Server
from compat_tests.matrix import Matrix

MakeTopic = Callable[..., str]
StartBroker = Callable[..., Server]
HERE = Path(__file__).resolve().parent
_numbers = itertools.count(1)
_TOGETHER = {
    "java_tools/test_streams.py": "streams",
    "java_tools/": "java",
    "logins/": "java",
    "security/test_acls.py": "java",
    "admin/": "kafka",
    "cluster/test_clients.py": "clients",
    "cluster/test_refusals.py": "clients",
}
"""Groups of tests that need the same JVM, Apache Kafka or cluster, by the beginning of their path."""
_FIRST = (
    *("cluster/test_rotations.py", "programs/test_pauses.py"),
    *("chaos/test_short_run.py", "cluster/test_failures.py", "cluster/test_upgrade.py", "clients", "java", "streams"),
    *("console/test_pretended_cluster.py", "tiers/test_second_region.py", "tiers/test_restore_cluster.py", "kafka"),
    *(
        "tiers/test_restore.py",
        "tiers/test_end_to_end.py",
        "cluster/test_balancer.py",
        "cluster/test_scaling.py",
        "objects/test_refusals.py",
    ),
    *("tiers/test_refusals.py", "confluent/test_kill_nine.py", "node", "sarama"),
    *("cluster/test_one_machine.py", "compaction/test_compacted_topics.py", "raw/test_bad_input.py"),
)
"""The longest groups. One that began last would keep one process busy while the others have nothing to do."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--write-matrix", action="store_true", help="write the results to docs/compatibility.md")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "feature(name): which row of the compatibility matrix this test is about")
    config.pluginmanager.register(Matrix(), "compatibility-matrix")


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Keeps the tests of a group in one process with `--dist loadgroup`, and begins with the longest groups."""
    for item in items:
        if HERE in item.path.parents and item.get_closest_marker("xdist_group") is None:
            item.add_marker(pytest.mark.xdist_group(_group_of(item.path.relative_to(HERE).as_posix())))
        for beginning, reason in ABOUT_ONE_NODE.items() if brokers.TARGET == "balanced" else ():
            if item.name.startswith(beginning):
                item.add_marker(pytest.mark.skip(reason=f"needs a single node: {reason}"))
    items.sort(key=_place)


def _group_of(path: str) -> str:
    """Tests of one file share a broker, and so a process."""
    return next((group for beginning, group in _TOGETHER.items() if path.startswith(beginning)), path)


def _place(item: pytest.Item) -> int:
    marker = item.get_closest_marker("xdist_group")
    return _FIRST.index(marker.args[0]) if marker and marker.args[0] in _FIRST else len(_FIRST)


@pytest.fixture(scope="package", autouse=True)
def _finalize_clients() -> Iterator[None]:
    """Clients leave sockets to the garbage collector. Their warnings must not fail the unit tests that run next."""
    yield
    with warnings.catch_warnings(action="ignore"):
        gc.collect()


@pytest.fixture(scope="session")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """The broker that most tests share. No test may stop it."""
    with brokers.server(tmp_path_factory.mktemp("broker")) as running:
        yield running


@pytest.fixture(scope="session")
def bootstrap(broker: Server) -> str:
    return broker.bootstrap


@pytest.fixture
def start_broker(tmp_path: Path) -> Iterator[StartBroker]:
    """Starts a broker of one's own with some settings; stopped at the test's end."""
    running: list[Server] = []

    def start(settings: dict[str, str] | None = None) -> Server:
        one = brokers.server(tmp_path / f"broker-{len(running)}", settings)
        running.append(one)
        one.start()
        return one

    yield start
    for one in running:
        one.stop()


@pytest.fixture(scope="session")
def admin(bootstrap: str) -> AdminClient:
    return AdminClient({"bootstrap.servers": bootstrap, "log_level": 2})


@pytest.fixture
def new_name(request: pytest.FixtureRequest) -> Callable[[], str]:
    """Names for topics and groups: unique, and telling which test they belong to."""
    test = re.sub(r"\W+", "-", request.node.name).strip("-")[:80]
    return lambda: f"{test}-{next(_numbers)}"


@pytest.fixture
def new_topic(admin: AdminClient, new_name: Callable[[], str]) -> MakeTopic:
    """Creates a topic: `new_topic(partitions=3, config={"retention.ms": "1000"})` gives its name."""

    def create(partitions: int = 1, config: dict[str, str] | None = None) -> str:
        return create_topic(admin, new_name(), partitions, config)

    return create


@pytest.fixture
def topic(new_topic: MakeTopic) -> str:
    """A topic of one partition."""
    return new_topic()


@pytest.fixture
def group(new_name: Callable[[], str]) -> str:
    return new_name()


def create_topic(admin: AdminClient, name: str, partitions: int = 1, config: dict[str, str] | None = None) -> str:
    wanted = NewTopic(name, num_partitions=partitions, replication_factor=1, config=config or {})
    admin.create_topics([wanted], request_timeout=20)[name].result(20)
    return name
