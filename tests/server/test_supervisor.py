"""A cluster on one machine: what the parent does for its nodes. Most tests have a stand-in for the node's process."""

from __future__ import annotations

import asyncio
import logging
import os
import re
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable
from pathlib import Path

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.members import members_of
from sprawl.base.runtime.pauses import Backoff
from sprawl.server.data_directory import prepare, prepare_all
from sprawl.server.first_member import become_first_member
from sprawl.server.supervisor import Supervisor, cores, nodes_for_cores, ports_in_use
from tests.installed import Start, run
from tools.harness.waiting import SECONDS, until

STAND_IN = """
import json, os, signal, sys
name, directory = sys.argv[1:]
line = sys.stdin.buffer.raw.readline()
settings = {key: value for key, (value, _) in json.loads(line).items()}
def say(*words):
    os.write(1, (" ".join(map(str, words)) + "\\n").encode())  # print may not be interrupted by a print
def told(*_):
    say("told")
    os._exit(0)
signal.signal(signal.SIGTERM, told)
def serve():
    say("up")
    while os.read(0, 100):
        pass
    say("alone")
    os._exit(3)
"""
"""Reads its settings and then does what a test adds."""


class Watched:
    """A supervisor of stand-ins, what was said through it, and what to do once something was said."""

    def __init__(
        self, script: str, nodes: int = 2, *, restart: bool = False, grace: float = 60.0, users: str = ""
    ) -> None:
        base = {"listeners": "PLAINTEXT://127.0.0.1:9092", "log.dirs": "/d", "sprawl.shutdown.timeout.ms": "0"}
        self._members = members_of(BrokerConfig.of({**base, "sprawl.initial.users.file": users}), nodes, "here")
        self._command = (sys.executable, "-S", "-E", "-c", STAND_IN + script)
        self._restart = restart
        self._grace = grace
        self._reactions: list[tuple[str, int, Callable[[], None]]] = []
        self.said = ""

    def when(self, words: str, react: Callable[[], None], *, times: int = 1) -> Watched:
        self._reactions.append((words, times, react))
        return self

    def run(self) -> int:
        async def main() -> int:
            async with asyncio.timeout(30):
                supervisor = Supervisor(
                    self._members,
                    restart=self._restart,
                    command=self._command,
                    backoff=lambda: Backoff(first=0.01),
                    grace=self._grace,
                    write=self._heard,
                )
                return await supervisor.run()

        return asyncio.run(main())

    def lines(self) -> list[str]:
        return sorted(self.said.splitlines())

    def _heard(self, text: bytes) -> None:
        self.said += text.decode()
        for reaction in self._reactions[:]:
            words, times, react = reaction
            if self.said.count(words) >= times:
                self._reactions.remove(reaction)
                react()


def stop() -> None:
    os.kill(os.getpid(), signal.SIGTERM)


@pytest.fixture(autouse=True)
def logged(caplog: pytest.LogCaptureFixture) -> pytest.LogCaptureFixture:
    caplog.set_level(logging.INFO, "sprawl.server.supervisor")
    return caplog


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_to_the_parent_stops_all_nodes_cleanly(number: signal.Signals) -> None:
    cluster = Watched("serve()", 3).when("up", lambda: os.kill(os.getpid(), number), times=3)
    assert cluster.run() == 0
    assert cluster.lines() == [f"node-{n} | {word}" for n in (1, 2, 3) for word in ("told", "up")]


def test_each_node_is_told_its_settings_and_named_in_the_process_list() -> None:
    cluster = Watched('say(name, directory, settings["node.id"], settings["listeners"], settings["sprawl.seeds"])')
    cluster.run()
    assert cluster.lines() == [
        "node-1 | node-1 /d/node-1 1 PLAINTEXT://127.0.0.1:9092 127.0.0.1:9093",
        "node-2 | node-2 /d/node-2 2 PLAINTEXT://127.0.0.1:9093 127.0.0.1:9092",
    ]


def test_first_users_may_come_from_a_pipe() -> None:
    reading, writing = os.pipe()
    os.write(writing, b"admin:nimda")
    os.close(writing)
    cluster = Watched('say(open(settings["sprawl.initial.users.file"]).read())', 1, users=f"/dev/fd/{reading}")
    cluster.run()
    os.close(reading)
    assert cluster.lines() == ["node-1 | admin:nimda"]


def test_supervisor_prefixes_each_output_line_with_node_name() -> None:
    cluster = Watched('print("an error", file=sys.stderr, flush=True); say("x" * 200_000); print("no end", end="")', 1)
    cluster.run()
    lines = cluster.said.splitlines()
    assert lines[0] == "node-1 | an error"
    assert lines[-1] == "node-1 | no end"
    assert all(line.startswith("node-1 | ") for line in lines)
    assert "".join(line.removeprefix("node-1 | ") for line in lines[1:-1]) == "x" * 200_000


CRASH_OF_THE_SECOND = """
if name == "node-2":
    say("crash")
    os.kill(os.getpid(), signal.SIGKILL)
serve()
"""


def test_a_node_that_dies_leaves_the_others_running_and_stays_dead(logged: pytest.LogCaptureFixture) -> None:
    class Death(logging.Handler):
        """The parent is stopped only once it has said how the node ended, and the other one serves."""

        def emit(self, record: logging.LogRecord) -> None:
            if "was killed by" in record.getMessage():
                seen.append("died")
                end()

    seen: list[str] = []

    def end() -> None:
        if len(seen) == 2:
            stop()

    def up() -> None:
        seen.append("up")
        end()

    handler = Death()
    logging.getLogger("sprawl.server.supervisor").addHandler(handler)
    try:
        cluster = Watched(CRASH_OF_THE_SECOND).when("node-1 | up", up)
        assert cluster.run() == 1
    finally:
        logging.getLogger("sprawl.server.supervisor").removeHandler(handler)
    assert cluster.said.count("crash") == 1
    assert "node-1 | told" in cluster.said, "it was alive when the parent was told to stop"
    assert re.search(r"node-2 was killed by SIGKILL after [\d.]+ s; not restarting it", logged.text)


def test_with_restart_a_node_that_dies_is_started_again_each_time_later(logged: pytest.LogCaptureFixture) -> None:
    cluster = Watched('say("up"); sys.exit(7)', 1, restart=True).when("up", stop, times=4)
    cluster.run()
    waits = re.findall(r"node-1 exited with code 7 after [\d.]+ s; restarting it in ([\d.]+) s", logged.text)
    assert waits[:3] == ["0.01", "0.02", "0.04"]


def test_nodes_that_were_given_up_are_restarted_by_neither_supervisor_nor_systemd() -> None:
    cluster = Watched('say("refused"); sys.exit(78)', restart=True)
    assert cluster.run() == 78
    assert cluster.said.count("refused") == 2
    for unit in ("sprawl.service", "sprawl@.service"):
        assert "\nRestartPreventExitStatus=78\n" in (Path(__file__).parents[2] / "deploy/systemd" / unit).read_text()


def test_a_stop_ends_the_waiting_for_a_restart(logged: pytest.LogCaptureFixture) -> None:
    class Long(Backoff):
        def after(self, lived: float) -> float:
            asyncio.get_running_loop().call_soon(stop)
            return 1e6

    async def main() -> int:
        supervisor = Supervisor(
            members_of(BrokerConfig(), 1, "here"),
            restart=True,
            command=(sys.executable, "-S", "-c", "raise SystemExit(1)"),
            backoff=Long,
        )
        async with asyncio.timeout(30):
            return await supervisor.run()

    assert asyncio.run(main()) == 1
    assert "restarting it in 1e+06 s" in logged.text


def test_supervisor_does_not_restart_node_that_exited_normally(logged: pytest.LogCaptureFixture) -> None:
    cluster = Watched('say("up")', restart=True)
    assert cluster.run() == 0
    assert cluster.lines() == ["node-1 | up", "node-2 | up"]
    assert "all brokers have exited" in logged.text


def test_a_parent_whose_nodes_are_all_dead_ends_with_1(logged: pytest.LogCaptureFixture) -> None:
    assert Watched("sys.exit(9)").run() == 1
    assert "node-2 exited with code 9" in logged.text


def test_a_node_that_does_not_stop_cleanly_makes_the_exit_code_1() -> None:
    script = 'signal.signal(signal.SIGTERM, lambda *_: os._exit(1 if name == "node-2" else 0)); serve()'
    assert Watched(script).when("up", stop, times=2).run() == 1


def test_a_node_that_does_not_stop_is_killed(logged: pytest.LogCaptureFixture) -> None:
    script = "signal.signal(signal.SIGTERM, signal.SIG_IGN); serve()"
    assert Watched(script, 1, grace=0.05).when("up", stop).run() == 1
    assert "node-1 did not stop within 0.05 s; killing it" in logged.text


def test_a_second_signal_kills_at_once() -> None:
    script = 'signal.signal(signal.SIGTERM, lambda *_: say("not yet")); serve()'
    assert Watched(script, 1).when("up", stop).when("not yet", stop).run() == 1


def test_there_is_a_node_for_each_core_and_for_each_directory(tmp_path: Path) -> None:
    assert nodes_for_cores(str(tmp_path), 1, 2) == 2
    for number in (1, 2, 3, 4, 6):
        (tmp_path / f"node-{number}").mkdir()
    assert nodes_for_cores(str(tmp_path), 1, 2) == 4, "on a smaller machine, all partitions are still there"
    assert nodes_for_cores(str(tmp_path), 1, 8) == 8
    assert 1 <= cores() <= (os.cpu_count() or 1)


def test_a_port_in_use_is_found_before_any_node_starts() -> None:
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        members = members_of(BrokerConfig.of({"listeners": f"PLAINTEXT://127.0.0.1:{port}"}), 1, "here")
        assert ports_in_use(members) == f"127.0.0.1:{port} is"
    assert ports_in_use(members) == ""


def test_a_command_that_cannot_be_run_is_told(logged: pytest.LogCaptureFixture) -> None:
    supervisor = Supervisor(members_of(BrokerConfig(), 1, "here"), restart=False, command=("/no/such/command",))
    assert asyncio.run(supervisor.run()) == 1
    assert "node-1 cannot be started" in logged.text


def test_nodes_do_not_get_the_signals_of_the_parents_terminal() -> None:
    cluster = Watched("say(os.getpgrp() == os.getpid())", 1)
    cluster.run()
    assert cluster.lines() == ["node-1 | True"]


PARENT = """
import asyncio, sys
from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.members import members_of
from sprawl.server.supervisor import Supervisor
members = members_of(BrokerConfig(), 2, "here")
asyncio.run(Supervisor(members, restart=False, command=(sys.executable, "-S", "-c", sys.argv[1])).run())
"""
CONNECTED = """
import socket
line = socket.create_connection(("127.0.0.1", PORT))
line.sendall(b".")
try:
    serve()
finally:
    os._exit(3)
"""


def test_nodes_notice_that_their_parent_was_killed() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(SECONDS)
        script = STAND_IN + CONNECTED.replace("PORT", str(server.getsockname()[1]))
        with subprocess.Popen([sys.executable, "-c", PARENT, script], stderr=subprocess.DEVNULL) as parent:
            nodes = [server.accept()[0] for _ in range(2)]
            try:
                for node in nodes:
                    node.settimeout(SECONDS)
                    assert node.recv(1) == b"."
                parent.kill()
                assert [node.recv(1) for node in nodes] == [b"", b""], "their ends close as they end"
            finally:
                for node in nodes:
                    node.close()
                parent.kill()


NOTIFYING = """
os.write(int(os.environ["NODE_STATUS_FD"]), b"READY=1")
serve()
"""


def test_systemd_hears_of_readiness_although_one_node_cannot_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(SECONDS)
        messages: list[bytes] = []

        def stop_when_ready() -> None:
            messages.append(systemd.recv(4096))
            stop()

        listening = threading.Thread(target=stop_when_ready)
        listening.start()
        Watched(f"if name == 'node-2': sys.exit(1){NOTIFYING}").run()
        listening.join()
        messages.append(systemd.recv(4096))
    assert [message.split()[0] for message in messages] == [b"READY=1", b"STOPPING=1"]


def test_a_node_without_signs_of_life_is_killed_and_restarted(
    monkeypatch: pytest.MonkeyPatch, logged: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setenv("WATCHDOG_USEC", "500000")
    Watched(f"say('begun'){NOTIFYING}", 1, restart=True).when("begun", stop, times=2).run()
    assert "node-1 has not responded for 0.5 s; killing it" in logged.text


def test_backoff_grows_to_a_limit_and_starts_over_after_a_long_life() -> None:
    backoff = Backoff(first=1.0, longest=5.0, healthy=10.0)
    assert [backoff.after(lived) for lived in (0, 0, 0, 0, 0)] == [1, 2, 4, 5, 5]
    assert [backoff.after(lived) for lived in (10, 9)] == [1, 2]


# -- with real nodes ----------------------------------------------------------------------------------------


def ready(port: int) -> bool:
    return run("sprawl", "status", "--http", f"127.0.0.1:{port}").returncode == 0


@pytest.mark.long
def test_two_real_nodes_start_and_stop(start_sprawl: Start, tmp_path: Path) -> None:
    parent = start_sprawl(nodes=2)
    parent.wait_ready()
    assert ready(parent.http_port) and ready(parent.http_port + 1)
    assert sorted(path.name for path in (tmp_path / "data").iterdir()) == ["node-1", "node-2"]
    assert parent.stop() == 0, parent.said()
    secrets = {(tmp_path / "data" / name / "cluster.secret").read_bytes() for name in ("node-1", "node-2")}
    assert len(secrets) == 1
    assert "node-2 | " in parent.said()


@pytest.mark.long
def test_real_nodes_stop_cleanly_once_their_parent_was_killed(start_sprawl: Start, tmp_path: Path) -> None:
    parent = start_sprawl(nodes=2)
    parent.wait_ready()
    parent.process.kill()
    parent.process.wait()
    command = ["format", "--nodes", "2", "--data-dir", str(tmp_path / "data")]
    until("the nodes end", lambda: run("sprawl", *command).returncode == 0)  # it is refused while a node is running


@pytest.mark.long
def test_single_node_becomes_the_first_of_several(start_sprawl: Start, tmp_path: Path) -> None:
    top = tmp_path / "data"
    single = start_sprawl()
    single.wait_ready()
    assert run("sprawl-admin", "-b", f"127.0.0.1:{single.port}", "topic", "create", "node", "-p", "3").returncode == 0
    with pytest.raises(ConfigError, match="a running broker is using"):
        become_first_member(BrokerConfig.of({"log.dirs": str(top)}), 2)
    assert single.stop() == 0
    (top / "tables").mkdir()
    with pytest.raises(ConfigError, match=f"Set sprawl.table.url=file://{top}/tables"):
        become_first_member(BrokerConfig.of({"log.dirs": str(top)}), 2)
    (top / "server.properties").write_text(f"sprawl.table.url=file://{top}/tables")
    parent = start_sprawl("--config", str(top / "server.properties"), nodes=2)
    parent.wait_ready()
    assert run("sprawl-admin", "-b", f"127.0.0.1:{parent.port + 1}", "topic", "describe", "node").returncode == 0
    assert parent.stop() == 0, parent.said()
    names = {path.name for path in top.iterdir()}
    assert names == {".lock", "tables", "cluster.secret", "node-1", "node-2", "server.properties"}
    refused = start_sprawl()
    assert refused.ended() == 1
    assert "Add --nodes 2" in refused.said()
    for directory, reason in (("node-1", "the cluster already has a broker 2"), ("node-2", "Add --node-id 2")):
        with pytest.raises(ConfigError, match=reason):
            become_first_member(BrokerConfig.of({"log.dirs": str(top / directory)}), 2)


def test_interrupted_move_keeps_a_single_node_out_until_it_is_completed(tmp_path: Path) -> None:
    config = BrokerConfig.of({"log.dirs": str(tmp_path)})
    identity = prepare(config)
    (tmp_path / "node-1.moving").mkdir()
    (tmp_path / "node.sqlite").rename(tmp_path / "node-1.moving" / "node.sqlite")
    with pytest.raises(ConfigError, match="was interrupted"):
        prepare(config)
    become_first_member(config, 2)
    assert prepare_all(config, members_of(config, 2, ""))[0] == identity
