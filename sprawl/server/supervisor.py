"""Runs and supervises several broker processes on one host.

It prepares the directories, checks that the ports are free, and relays the brokers' output with each line prefixed by
the broker's name. It reports how a broker exited, and restarts it if configured to, unless the broker exited with code
0 or was permanently excluded from the cluster. It notifies systemd on behalf of all brokers, and kills one that hangs.
Its own exit code is 0 if all brokers exited cleanly, 78 if all were excluded, and 1 otherwise.

Each broker's standard input is a pipe from the supervisor. The pipe carries the settings, and closes when the
supervisor exits, so no broker outlives it for long. Brokers have their own process groups, so Ctrl-C reaches only the
supervisor, which stops them in order.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import os
import re
import signal
import socket
import sys
from asyncio.subprocess import PIPE, STDOUT, Process
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Final, Literal

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.listeners import address
from sprawl.base.config.loading import Loaded
from sprawl.base.config.members import directory_of, handover, member_id, members_of
from sprawl.base.reporting import logs
from sprawl.base.reporting.service_manager import ServiceManager, watchdog_seconds
from sprawl.base.runtime import collector
from sprawl.base.runtime.pauses import Backoff, wait_for_event
from sprawl.base.runtime.real.network import notifier
from sprawl.base.runtime.tasks import cancel_all
from sprawl.node.collectors.cpu_limit import cpu_limit
from sprawl.server.data_directory import (
    check_may_create_cluster,
    must_join,
    must_move,
    prepare_all,
    with_ids_of_directories,
)
from sprawl.server.node_status import GIVEN_UP_EXIT_CODE, NodeStatusPipe
from sprawl.server.options import OTHER_PORTS
from sprawl.server.start_command import with_start_command

log = logging.getLogger(__name__)

NODE: Final = (sys.executable, "-P", "-m", "sprawl.server.child")
"""The command that runs a node. The node's name and directory follow, to be visible in the process list."""
_STOP_GRACE: Final = 25.0
"""Seconds beyond the drain before a stopping node is killed."""
_LONGEST_LINE: Final = 65_536
_LOUD: Final = {"unlimited": True}
"""Exempts log records from the rate limit, because every broker exit must be logged."""


def run(loaded: Loaded, nodes: int | Literal["auto"], *, restart: bool = False) -> int:
    """Runs several nodes until a stop is requested. With `auto`, there is one for each core, and dead ones are
    restarted. Returns the exit code. Raises `ConfigError` for invalid settings."""
    logs.configure(loaded.config.sprawl_log_level)
    restart = restart or nodes == "auto"
    try:
        if must_move(loaded.config) and not _in_child(partial(_move, loaded.config, nodes)):
            return 1
        check_may_create_cluster(loaded.config, nodes)
        config = with_ids_of_directories(loaded.config)
        if must_join(config):
            from sprawl.server.joining import join  # only the first start needs it

            config = join(config, cores() if nodes == "auto" else nodes)
    except (ConfigError, OSError) as problem:
        log.error("cannot start: %s", problem)
        return 1
    if nodes == "auto":
        nodes = nodes_for_cores(config.data_dir, config.id, cores(), config.sprawl_node_id_step)
    members = [with_start_command(each) for each in members_of(config, nodes, os.uname().nodename)]
    if loaded.warning:
        log.warning("%s", loaded.warning)
    if len(members[0].controller_endpoints) < len(config.controller_endpoints):
        told = (
            "controller listeners are disabled: their ports must be at least %d away from those of the other listeners"
        )
        log.warning(told, nodes)
    if not _in_child(partial(_prepare, config, members)):
        return 1
    collector.freeze_and_tune()
    return asyncio.run(Supervisor(members, restart=restart).run())


def cores() -> int:
    """Returns the number of whole cores that this process may use."""
    allowed = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    return max(1, int(min(allowed, cpu_limit())))


def nodes_for_cores(data_dir: str, first_id: int, count: int, step: int = 1) -> int:
    """Returns the number of cores, or of existing nodes if there are more: their partitions need them."""
    while Path(directory_of(data_dir, first_id + count * step)).exists():
        count += 1
    return count


class Supervisor:
    """Starts and watches the nodes. `command` runs a node and `write` takes its output; tests replace both."""

    def __init__(
        self,
        members: Sequence[BrokerConfig],
        *,
        restart: bool,
        command: Sequence[str] = NODE,
        backoff: Callable[[], Backoff] = Backoff,
        grace: float = _STOP_GRACE,
        write: Callable[[bytes], None] | None = None,
    ) -> None:
        self._members = members
        self._restart = restart
        self._command = command
        self._backoff = backoff
        self._grace = grace
        self._write = write or _to_stderr
        self._stop = asyncio.Event()
        self._kill = asyncio.Event()
        self._watchdog = watchdog_seconds(os.environ, os.getpid())
        self._manager = ServiceManager(notifier(os.environ), self._watchdog, lambda: True)
        self._starting = {member.id for member in members}
        """Nodes that have neither become ready nor ended yet."""
        self._given_up: set[int] = set()
        self._has_served = False
        self._is_ready = False

    async def run(self) -> int:
        """Runs until SIGTERM or SIGINT, or until no node is left. The second signal kills the nodes."""
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self._on_signal, number)
        log.info("starting %s", ", ".join(f"{_name(one)} on {','.join(one.listeners)}" for one in self._members))
        clean = await asyncio.gather(*(self._keep(one) for one in self._members))
        self._manager.close()
        if not self._stop.is_set():
            log.error("all brokers have exited")
        else:
            log.info("stopped" if all(clean) else "stopped, but not all brokers exited cleanly")
        if len(self._given_up) == len(self._members):
            return GIVEN_UP_EXIT_CODE
        return 0 if all(clean) else 1

    def _on_signal(self, number: signal.Signals) -> None:
        if self._stop.is_set():
            log.warning("received %s again: killing the brokers; their next start recovers the logs", number.name)
            self._kill.set()
        else:
            log.info("%s: stopping the brokers", number.name)
            self._stop.set()
            self._manager.stopping()

    def _record_start(self, member: BrokerConfig, *, ready: bool) -> None:
        """Reports readiness when no node is starting. A node that cannot start must not take the others with it."""
        self._starting.discard(member.id)
        self._has_served |= ready
        if self._has_served and not self._starting and not self._is_ready and not self._stop.is_set():
            self._is_ready = True
            self._manager.ready(f"{len(self._members)} brokers")

    async def _keep(self, member: BrokerConfig) -> bool:
        """Runs a node until it is no longer needed. Returns True if its last run ended cleanly."""
        name, backoff, loop = _name(member), self._backoff(), asyncio.get_running_loop()
        while True:
            began = loop.time()
            with closing(NodeStatusPipe(self._watchdog)) as status:
                code = await self._once(member, status)
            self._record_start(member, ready=False)
            if self._stop.is_set():
                # A signal that arrives before the node handles it ends the process, which has changed nothing by then.
                return code in (0, -signal.SIGTERM)
            lived = loop.time() - began
            if code == 0:
                log.warning("%s stopped on request after %.1f s; not restarting it", name, lived, extra=_LOUD)
                return True
            if code == GIVEN_UP_EXIT_CODE:
                log.error("%s was removed from its cluster; not restarting it", name, extra=_LOUD)
                self._given_up.add(member.id)
                return False
            if not self._restart:
                told = "%s %s after %.1f s; not restarting it. To start it again: %s"
                log.error(told, name, _ending(code), lived, member.sprawl_start_command, extra=_LOUD)
                return False
            delay = backoff.after(lived)
            log.error("%s %s after %.1f s; restarting it in %g s", name, _ending(code), lived, delay, extra=_LOUD)
            if await wait_for_event(self._stop, delay):
                return False

    async def _once(self, member: BrokerConfig, status: NodeStatusPipe) -> int:
        """Starts a node and waits for its end. Returns its exit code, or the negative number of the signal that ended
        it."""
        name = _name(member)
        try:
            node = await asyncio.create_subprocess_exec(
                *self._command,
                name,
                member.data_dir,
                stdin=PIPE,
                stdout=PIPE,
                stderr=STDOUT,
                process_group=0,
                pass_fds=(status.node_end, *_pipe_of_users(member)),
                env=status.environment(os.environ),
            )
        except OSError as problem:
            log.error("%s cannot be started: %s", name, problem, extra=_LOUD)
            return 1
        assert node.stdin is not None and node.stdout is not None, "both are pipes"
        log.debug("%s is process %d", name, node.pid)
        status.watch(lambda: self._record_start(member, ready=True), lambda: self._kill_hung(node, member))
        relaying = asyncio.create_task(self._relay(node.stdout, f"{name} | ".encode()))
        try:
            node.stdin.write(handover(member))
            await self._until_ended(node, member)
            return await node.wait()
        finally:
            node.stdin.close()
            await asyncio.wait([relaying], timeout=1.0)
            relaying.cancel()  # another process may still hold the pipe

    def _kill_hung(self, node: Process, member: BrokerConfig) -> None:
        log.error("%s has not responded for %g s; killing it", _name(member), self._watchdog, extra=_LOUD)
        with suppress(ProcessLookupError):
            node.kill()

    async def _until_ended(self, node: Process, member: BrokerConfig) -> None:
        """Returns when the process has ended by itself, or was stopped or killed on request."""
        ended, stop, kill = (asyncio.create_task(each.wait()) for each in (node, self._stop, self._kill))
        try:
            await asyncio.wait((ended, stop), return_when=asyncio.FIRST_COMPLETED)
            if ended.done():
                return
            with suppress(ProcessLookupError):
                node.terminate()
            timeout = member.sprawl_shutdown_timeout_ms / 1000 + self._grace
            done, _ = await asyncio.wait((ended, kill), timeout=timeout, return_when=asyncio.FIRST_COMPLETED)
            if not done:
                log.error("%s did not stop within %g s; killing it", _name(member), timeout, extra=_LOUD)
            if not ended.done():
                with suppress(ProcessLookupError):
                    node.kill()
        finally:
            await cancel_all((ended, stop, kill))

    async def _relay(self, source: asyncio.StreamReader, prefix: bytes) -> None:
        """Relays the output of a node line by line. Overlong lines are split."""
        rest = b""
        while piece := await source.read(_LONGEST_LINE):
            *lines, rest = (rest + piece).split(b"\n")
            if len(rest) >= _LONGEST_LINE:
                lines, rest = [*lines, rest], b""
            if lines:
                self._write(b"".join(prefix + line + b"\n" for line in lines))
        if rest:
            self._write(prefix + rest + b"\n")


def _in_child(prepare: Callable[[], bool]) -> bool:
    """Prepares the directories in a separate process, so that the memory for it is freed."""
    preparing = os.fork()
    if preparing:
        return os.waitstatus_to_exitcode(os.waitpid(preparing, 0)[1]) == 0
    done = False
    try:
        done = prepare()
    except (ConfigError, OSError) as problem:
        log.error("cannot start: %s", problem)
    except BaseException:  # the child process must never continue as the parent
        log.exception("data directories not prepared; this is a bug")
    finally:
        os._exit(0 if done else 1)


def _move(config: BrokerConfig, nodes: int | Literal["auto"]) -> bool:
    """Moves a single broker's files. It checks the ports first, because the move cannot be undone."""
    from sprawl.server.first_member import become_first_member  # only one start needs it

    count = cores() if nodes == "auto" else nodes
    if not _has_ports(members_of(config, count, "")):
        return False
    become_first_member(config, count)
    return True


def _has_ports(members: Sequence[BrokerConfig]) -> bool:
    if taken := ports_in_use(members):
        log.error("cannot start: %s in use by another process. %s", taken, OTHER_PORTS)
    return not taken


def _prepare(config: BrokerConfig, members: Sequence[BrokerConfig]) -> bool:
    first, *_ = prepare_all(config, members)
    if not _has_ports(members):
        return False
    log.info("cluster %s: %d brokers in %s", first.cluster_id, len(members), config.data_dir)
    another = directory_of(config.data_dir, member_id(config, len(members)))
    if Path(another).exists():
        log.warning("%s exists, but its broker was not started: increase --nodes", another)
    return True


def ports_in_use(members: Sequence[BrokerConfig]) -> str:
    """Returns the addresses that another process uses; empty if there are none.

    One node without its port would keep the others of a new cluster waiting for it.
    """
    taken: list[str] = []
    for member in members:
        required = member.without_http() if member.http_is_optional else member
        http = [(one.host, one.port) for one in required.http_listeners]
        for host, port in [*((one.host, one.port) for one in member.endpoints), *http]:
            with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as one:
                one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                try:
                    one.bind((host, port))
                except OSError as problem:  # the node itself reports other problems
                    if problem.errno == errno.EADDRINUSE:
                        taken.append(address(host, port))
    return f"{', '.join(taken)} {'is' if len(taken) == 1 else 'are'}" if taken else ""


def _ending(code: int) -> str:
    if code >= 0:
        return f"exited with code {code}"
    try:
        return f"was killed by {signal.Signals(-code).name}"
    except ValueError:
        return f"was killed by signal {-code}"


def _pipe_of_users(member: BrokerConfig) -> tuple[int, ...]:
    """Returns the descriptor of the initial users if they come from `<(...)`. The node that creates the cluster is the
    only one that reads them."""
    found = re.fullmatch(r"/(?:dev|proc/self)/fd/(\d+)", member.sprawl_initial_users_file)
    return (int(found[1]),) if found else ()


def _name(member: BrokerConfig) -> str:
    return f"node-{member.id}"


def _to_stderr(text: bytes) -> None:
    with suppress(OSError, AttributeError):  # a closed standard error must not end the nodes
        sys.stderr.buffer.write(text)
        sys.stderr.buffer.flush()
