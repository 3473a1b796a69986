"""One node as one process: readiness, signals, exit codes; with a stand-in for the node."""

from __future__ import annotations

import asyncio
import errno
import http.client
import logging
import os
import resource
import signal
import sys
import types
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.loading import Loaded
from sprawl.base.reporting.metrics import Registry
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.real.directories import RealFileSystem
from sprawl.server import process, supervisor
from sprawl_protocol.errors import ApiError, ErrorCode
from tools.simulated_runtime import Simulation


class StandIn:
    """A node that does what a test tells it, and records what was done to it."""

    on_start: Callable[[], None] = staticmethod(lambda: None)
    start_blocks = False
    stop_blocks = False
    stop_seconds = 0.0
    fails = False
    start_step = "waiting for the test"
    successor = ""
    may_start_again = False
    is_given_up = False
    made: list[StandIn]

    def __init__(
        self, config: BrokerConfig, runtime: Runtime, features: object = (), *, metrics: Registry, **_: object
    ) -> None:
        self.config = config
        self.metrics = metrics
        self.ready = False
        self.stopped = False
        self.addresses = (("PLAINTEXT", "127.0.0.1", 9092),)
        type(self).made.append(self)

    def faults(self) -> tuple[str, ...]:
        return ()

    def stall(self) -> str:
        return ""

    def on_built(self, callback: object) -> None:
        """It builds nothing."""

    async def start(self) -> None:
        type(self).on_start()
        if self.start_blocks:
            await asyncio.Event().wait()
        self.ready = True

    async def failed(self) -> None:
        if not self.fails:
            await asyncio.Event().wait()

    async def stop(self) -> None:
        if self.stop_blocks:
            await asyncio.Event().wait()
        await asyncio.sleep(self.stop_seconds)
        self.stopped = True


@pytest.fixture
def node(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[type[StandIn]]:
    monkeypatch.chdir(tmp_path)  # where the data directory is, unless a test says otherwise

    class Node(StandIn):
        made: list[StandIn] = []  # noqa: RUF012 - a fresh list per test

    module = types.ModuleType("sprawl.node.node")
    module.BrokerNode = Node  # type: ignore[attr-defined]
    monkeypatch.setitem(sys.modules, "sprawl.node.node", module)
    root = logging.getLogger()
    before, level = root.handlers[:], root.level
    yield Node
    root.handlers[:] = before
    root.setLevel(level)
    logging.raiseExceptions = True


def run(**given: str) -> int:
    return process.run(Loaded(BrokerConfig.of({key.replace("_", "."): value for key, value in given.items()}), ()))


def soon(signal_number: signal.Signals) -> None:
    asyncio.get_running_loop().call_soon(os.kill, os.getpid(), signal_number)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_stops_the_node_cleanly(
    node: type[StandIn], number: signal.Signals, capsys: pytest.CaptureFixture[str]
) -> None:
    node.on_start = staticmethod(lambda: soon(number))
    assert run() == 0
    assert node.made[0].stopped
    said = capsys.readouterr().err
    assert "ready in" in said
    assert "PLAINTEXT://127.0.0.1:9092" in said
    assert said.rstrip().endswith("stopped")


def test_a_signal_while_starting_stops_the_start(node: type[StandIn]) -> None:
    node.start_blocks = True
    node.on_start = staticmethod(lambda: soon(signal.SIGTERM))
    assert run() == 0
    assert node.made[0].stopped


def process_around(node: StandIn, config: BrokerConfig) -> process._NodeProcess:
    """Returns one that has taken no signals."""
    around = object.__new__(process._NodeProcess)
    around._node, around._config = node, config  # type: ignore[assignment]
    return around


def test_a_node_that_fails_ends_the_process_with_1(node: type[StandIn]) -> None:
    node.fails = True
    assert run() == 1
    assert node.made[0].stopped


def test_a_node_that_was_taken_over_waits_and_tells_the_reason(
    node: type[StandIn], capsys: pytest.CaptureFixture[str]
) -> None:
    node.fails, node.successor = True, "another broker has taken over"
    reasons = list[str]()

    async def stop(stopped: StandIn) -> None:
        stopped.ready = False
        around = process_around(stopped, BrokerConfig.of({}))
        around._started, around._stopping, around._failed = True, False, False
        reasons.append(around._ready().reason)
        asyncio.get_running_loop().call_later(0, os.kill, os.getpid(), signal.SIGTERM)

    node.stop = stop  # type: ignore[method-assign, assignment]
    assert run() == 0
    assert reasons == ["another broker has taken over"]
    assert "broker failed" not in capsys.readouterr().err


def test_stalled_controller_is_not_ready(node):
    node.fails = True
    node.stall = lambda _: "controller 1 has not committed"
    statuses = []

    async def stop(stopped):
        around = process_around(stopped, BrokerConfig.of({}))
        around._started, around._stopping, around._failed = True, False, False
        statuses.append((stopped.ready, around._ready().ok, around._ready().reason))

    node.stop = stop
    run()
    assert statuses == [(True, False, "controller 1 has not committed")]


def test_a_node_that_is_taken_over_during_its_start_takes_nothing_back(node: type[StandIn]) -> None:
    """Two nodes that start for long would take over from each other for ever."""

    def reject() -> None:
        node.successor = "another broker has taken over"
        asyncio.get_running_loop().call_later(0.01, os.kill, os.getpid(), signal.SIGTERM)
        raise OSError(node.successor)

    node.on_start = staticmethod(reject)
    assert run() == 0
    assert len(node.made) == 1


def test_a_node_whose_successor_gave_up_starts_again(node: type[StandIn]) -> None:
    def start() -> None:
        node.fails = node.may_start_again = len(node.made) == 1
        if not node.fails:
            soon(signal.SIGTERM)

    node.on_start = staticmethod(start)
    assert run() == 0
    assert len(node.made) == 2


@pytest.mark.parametrize(
    "problem",
    [OSError(98, "address already in use"), ApiError(ErrorCode.KAFKA_STORAGE_ERROR, "the disk is gone")],
)
def test_a_node_that_cannot_start_says_why_and_ends_with_1(
    node: type[StandIn], problem: Exception, capsys: pytest.CaptureFixture[str]
) -> None:
    def reject() -> None:
        raise problem

    node.on_start = staticmethod(reject)
    assert run() == 1
    assert "cannot start" in capsys.readouterr().err


def test_a_bug_is_logged_whole_and_ends_with_1(node: type[StandIn], capsys: pytest.CaptureFixture[str]) -> None:
    node.on_start = staticmethod(lambda: {}["missing"])
    assert run() == 1
    assert node.made[0].stopped
    said = capsys.readouterr().err
    assert "this is a bug" in said
    assert "KeyError: 'missing'" in said


def test_a_stop_that_hangs_ends_with_1(
    node: type[StandIn], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(process, "_STOP_GRACE", 0.01)
    node.stop_blocks = True
    node.on_start = staticmethod(lambda: soon(signal.SIGTERM))
    assert run(sprawl_shutdown_timeout_ms="1") == 1
    assert "did not stop in time" in capsys.readouterr().err


def test_a_stop_that_is_slow_on_a_busy_machine_ends_with_0(node: type[StandIn]) -> None:
    """All nodes of a cluster that stop at once wait for each other, and then share the CPU."""
    config = BrokerConfig.of({})

    async def stop() -> int:
        slow = node(config, None, metrics=Registry())  # type: ignore[arg-type]
        slow.stop_seconds = 18.0
        return await process_around(slow, config).stop()

    with Simulation(1) as world:
        assert world.run(stop()) == 0


def test_a_long_start_tells_once_what_it_waits_for(caplog: pytest.LogCaptureFixture) -> None:
    async def story() -> None:
        told = asyncio.create_task(process.tell_long_start(lambda: "waiting for the controller", node.runtime.clock))
        await asyncio.sleep(60)
        told.cancel()

    caplog.set_level(logging.INFO)
    with Simulation(1) as world:
        node = world.node("localhost")
        world.run(story(), on=node)
    assert caplog.text.count("still starting after 10 s: waiting for the controller") == 1
    assert caplog.text.count("still starting after") == 1


def test_the_supervisor_gives_nodes_more_time_than_they_take() -> None:
    assert supervisor._STOP_GRACE > process._STOP_GRACE + 5


def test_the_second_signal_ends_the_process_at_once(node: type[StandIn], monkeypatch: pytest.MonkeyPatch) -> None:
    def end(code: int) -> None:
        ended.append(code)
        asyncio.get_running_loop().stop()

    ended: list[int] = []
    monkeypatch.setattr(process.os, "_exit", end)
    node.stop_blocks = True

    def twice() -> None:
        loop = asyncio.get_running_loop()
        loop.call_soon(os.kill, os.getpid(), signal.SIGTERM)
        loop.call_later(0.05, os.kill, os.getpid(), signal.SIGTERM)

    node.on_start = staticmethod(twice)
    with pytest.raises(RuntimeError, match="stopped before"):
        run()
    assert ended == [1]


def test_status_pages_tell_the_stages_of_a_life(node: type[StandIn], capsys: pytest.CaptureFixture[str]) -> None:
    seen: dict[str, int] = {}
    seen_by_other_site: dict[str, int] = {}

    def ask(port: int) -> None:
        for path in ("/livez", "/startupz", "/readyz", "/metrics"):
            connection = http.client.HTTPConnection("127.0.0.1", port, timeout=5)
            connection.request("GET", path)
            seen[path] = connection.getresponse().status
            connection.close()
            connection.request("GET", path, headers={"Host": "other.test", "Connection": "keep-alive"})
            seen_by_other_site[path] = connection.getresponse().status
            connection.close()

    class Ready(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            if record.getMessage().startswith("ready in"):
                tasks.append(asyncio.get_running_loop().create_task(question()))

    async def question() -> None:
        port = int(capsys.readouterr().err.split("http://127.0.0.1:")[1].split()[0])
        try:
            await asyncio.to_thread(ask, port)
        finally:
            os.kill(os.getpid(), signal.SIGTERM)

    tasks: list[asyncio.Task[None]] = []
    handler = Ready()
    logging.getLogger("sprawl.server.process").addHandler(handler)
    try:
        assert run(sprawl_http_listener="127.0.0.1:0") == 0
    finally:
        logging.getLogger("sprawl.server.process").removeHandler(handler)
    assert seen == {"/livez": 200, "/startupz": 200, "/readyz": 200, "/metrics": 200}
    assert seen_by_other_site == {**seen, "/metrics": 421}


def test_a_status_port_in_use_is_told(node: type[StandIn], capsys: pytest.CaptureFixture[str]) -> None:
    import socket

    with socket.create_server(("127.0.0.1", 0)) as taken:
        assert run(sprawl_http_listener=f"127.0.0.1:{taken.getsockname()[1]}") == 1
    assert "cannot start" in capsys.readouterr().err


def test_insecurity_and_keys_without_effect_are_told_at_start(
    node: type[StandIn], capsys: pytest.CaptureFixture[str]
) -> None:
    from sprawl.base.config.loading import load, parse_pair

    node.on_start = staticmethod(lambda: soon(signal.SIGTERM))
    given = ("sprawl.insecure=true", "num.io.threads=8", "listeners=PLAINTEXT://broker.example:9092")
    assert process.run(load(arguments=map(parse_pair, given))) == 0
    said = capsys.readouterr().err
    assert "INSECURE" in said
    assert "1 setting has no effect: num.io.threads (--set)" in said


def test_a_node_stops_when_its_lifeline_ends(node: type[StandIn], capsys: pytest.CaptureFixture[str]) -> None:
    end, held = os.pipe()
    node.on_start = staticmethod(lambda: os.close(held))
    try:
        assert process.run(Loaded(BrokerConfig(), ()), lifeline=end) == 0
    finally:
        os.close(end)
    assert node.made[0].stopped
    assert "the supervisor has exited; stopping" in capsys.readouterr().err


def test_a_supervised_node_leaves_the_second_signal_to_its_supervisor(node: type[StandIn]) -> None:
    class Slow(node):  # type: ignore[valid-type, misc]
        async def stop(self) -> None:
            os.kill(os.getpid(), signal.SIGTERM)
            await asyncio.sleep(0.05)  # the signal is handled meanwhile
            self.stopped = True

    sys.modules["sprawl.node.node"].BrokerNode = Slow  # type: ignore[attr-defined]
    node.on_start = staticmethod(lambda: soon(signal.SIGTERM))
    end, held = os.pipe()
    try:
        assert process.run(Loaded(BrokerConfig(), ()), lifeline=end) == 0
    finally:
        os.close(end)
        os.close(held)


def test_a_node_knows_the_machine_it_is_on(node: type[StandIn]) -> None:
    node.on_start = staticmethod(lambda: soon(signal.SIGTERM))
    assert run() == 0
    assert run(sprawl_host="rack-3") == 0
    assert [one.config.sprawl_host for one in node.made] == [os.uname().nodename, "rack-3"]


def test_a_new_node_gets_a_secret_and_one_with_seeds_needs_one(
    node: type[StandIn], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    node.on_start = staticmethod(lambda: soon(signal.SIGTERM))
    assert run() == 0
    secret = tmp_path / "data" / "cluster.secret"
    assert secret.stat().st_mode & 0o777 == 0o600
    assert run(log_dirs="other", sprawl_seeds="192.0.2.7:9092") == 1
    assert "Copy cluster.secret" in capsys.readouterr().err
    assert not (tmp_path / "other").exists()
    secret.write_text("short")
    assert run() == 1
    assert "cluster secret=data/cluster.secret: must be at least 16 bytes in base64" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("limits", "wanted"),
    [
        ((1024, 524_288), (524_288, 524_288)),
        ((1024, 4096), (4096, 4096)),
        ((1024, resource.RLIM_INFINITY), (1_048_576, resource.RLIM_INFINITY)),
        ((524_288, 524_288), None),
        ((resource.RLIM_INFINITY, resource.RLIM_INFINITY), None),
    ],
)
def test_a_node_may_open_as_many_files_as_the_system_allows(
    node: type[StandIn],
    monkeypatch: pytest.MonkeyPatch,
    limits: tuple[int, int],
    wanted: tuple[int, int] | None,
) -> None:
    asked: list[tuple[int, int]] = []
    monkeypatch.setattr(resource, "getrlimit", lambda _: limits)
    monkeypatch.setattr(resource, "setrlimit", lambda _, pair: asked.append(pair))
    node.on_start = staticmethod(lambda: soon(signal.SIGTERM))
    assert run() == 0
    assert asked == ([] if wanted is None else [wanted])


def test_a_node_that_finds_the_disk_full_starts_once_there_is_room(
    node: type[StandIn], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(process, "_ROOM_PAUSE", 0.01)
    free = iter([0, 0, 1 << 30])
    monkeypatch.setattr(RealFileSystem, "free_bytes", lambda self, path: next(free))

    def start() -> None:
        if len(node.made) == 1:
            raise OSError(errno.ENOSPC, "No space left on device")
        soon(signal.SIGTERM)

    node.on_start = staticmethod(start)
    assert run() == 0
    assert [each.stopped for each in node.made] == [True, True]
    said = capsys.readouterr().err
    assert "free up space" in said
    assert "ready in" in said
