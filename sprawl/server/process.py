"""Runs one broker as a process: signals, readiness, status pages and the exit code.

The exit code is 0 after a clean shutdown, 1 after a failure, and 78 if the cluster has permanently excluded the broker.
The first SIGTERM or SIGINT lets in-flight requests finish, and the second exits immediately.

A supervised broker has a lifeline, a file descriptor that closes when the supervisor exits and triggers a clean
shutdown. It ignores a second signal, because the supervisor decides when to kill it.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import os
import resource
import signal
import sys
from asyncio.tasks import sleep
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.listeners import address
from sprawl.base.config.loading import Loaded
from sprawl.base.config.pitfalls import pitfalls
from sprawl.base.config.quotas import OPEN_FILES
from sprawl.base.reporting import logs
from sprawl.base.reporting.metrics import Registry
from sprawl.base.reporting.service_manager import HealthStatus, ServiceManager, watchdog_seconds
from sprawl.base.runtime import Clock, Runtime, collector
from sprawl.base.runtime.build import IS_COMPILED
from sprawl.base.runtime.interface import is_full
from sprawl.base.runtime.real import RealRuntime, stalls
from sprawl.base.runtime.real import run as run_on_loop
from sprawl.base.runtime.real.heap import tend_heap
from sprawl.base.runtime.real.network import notifier
from sprawl.base.runtime.tasks import cancel_all, restarting, unless_stopped
from sprawl.base.wire.proxy_protocol import ProxyGate
from sprawl.node.collectors.process import ProcessMetrics, capacity_seconds, seconds_since_start
from sprawl.server.data_directory import check_single, check_startable, must_join
from sprawl.server.features import INSTALLED_FEATURES
from sprawl.server.node_status import GIVEN_UP_EXIT_CODE, notifier_of_supervisor
from sprawl.server.options import OTHER_PORTS
from sprawl.server.start_command import with_start_command
from sprawl.storage.files.reserve import DiskReserve
from sprawl_protocol.errors import ApiError

if TYPE_CHECKING:
    from sprawl.base.reporting.status_server import StatusServer
    from sprawl.server.http_server import HttpServer

log = logging.getLogger(__name__)

_STOP_GRACE: Final = 19.0
"""Seconds beyond `sprawl.shutdown.timeout.ms`, for uploads, forwarding and closing files. The chart allows 20."""


_SWITCH_INTERVAL: Final = 0.0005
"""Seconds for which a busy thread holds the GIL while the event loop waits for it. Python's default is 5 ms."""
_LONG_START: Final = 10.0
_ROOM_PAUSE: Final = 1.0
_NO_LIMIT: Final = 1024 * 1024
"""Requested limit of open files if the system sets none."""


def run(loaded: Loaded, lifeline: int | None = None) -> int:
    """Serves until a stop is requested. Returns the exit code."""
    sys.setswitchinterval(_SWITCH_INTERVAL)
    logs.configure(loaded.config.sprawl_log_level)
    config = leave_files_for_segments(with_start_command(loaded.config), allow_open_files())
    if not config.sprawl_host:
        config = config.changed(sprawl_host=os.uname().nodename)
    if loaded.warning:
        log.warning("%s", loaded.warning)
    for pitfall in pitfalls(config):
        log.warning("%s", pitfall)
    if config.exposed:
        log.warning(_BANNER, "; ".join(config.exposed))
    if not IS_COMPILED:
        log.info("the data path is not compiled, so small batches use more CPU time (see docs/packaging.md)")
    try:
        check_single(config)
        if must_join(config):
            from sprawl.server.joining import join  # only the first start needs it

            join(config, None)
        check_startable(config)
    except (ConfigError, OSError) as problem:
        log.error("cannot start: %s", problem)
        return 1
    while True:
        try:
            code = run_on_loop(_serve(config, RealRuntime(), lifeline))
        except _DefaultHttpRefused as refusal:
            log.warning(
                "the console, schema registry, SQL and metrics are unavailable: %s. Choose another address with --http",
                refusal,
            )
            config = config.without_http()
            continue
        if code is not None:
            return code
        log.warning("starting again")


class _DefaultHttpRefused(Exception):
    """The broker cannot listen on the default HTTP address. It has opened nothing else yet."""


def leave_files_for_segments(config: BrokerConfig, open_files: int) -> BrokerConfig:
    """Limits connections to half of the file descriptors, because the broker needs the rest for segments."""
    maximum = open_files // 2
    if config.max_connections <= maximum:
        return config
    sources = {**config.sources, "max.connections": OPEN_FILES}
    return BrokerConfig.of({**config.given, "max.connections": str(maximum)}, sources)


def allow_open_files() -> int:
    """Increases the open file limit as far as the system allows, and returns it."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY:
        return _NO_LIMIT
    wanted = _NO_LIMIT if hard == resource.RLIM_INFINITY else hard
    while soft < wanted:
        for maximum in (hard, wanted):  # some systems report no hard limit, but reject setting it
            with suppress(OSError, ValueError):
                resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, maximum))
                return wanted
        wanted //= 2  # macOS reports no hard limit, but rejects more than kern.maxfilesperproc
    return soft


_BANNER: Final = (
    "INSECURE: unprotected listeners are reachable from other hosts: %s. Anyone who can connect can read records, "
    "and may be able to write and delete them. See docs/security.md for a secure setup"
)


async def _serve(config: BrokerConfig, runtime: Runtime, lifeline: int | None) -> int | None:
    """Returns the exit code; None if the node can start again now, as when a full disk has free space again."""
    process = _NodeProcess(config, runtime, lifeline)
    try:
        return await process.run() if await process.start() else await process.stop()
    except (ApiError, ConfigError, OSError) as problem:
        return await process.explain(problem)
    except _DefaultHttpRefused:
        raise
    except Exception:
        log.exception("broker failed unexpectedly; this is a bug")
        return await process.fail()
    finally:
        await process.close()


class _NodeProcess:
    """A node from its start to its end, and its state behind the status pages."""

    def __init__(self, config: BrokerConfig, runtime: Runtime, lifeline: int | None) -> None:
        from sprawl.node.node import BrokerNode
        from sprawl.server.http_server import HttpServer

        self._config, self._runtime, self._began = config, runtime, runtime.clock.monotonic()
        self._stop = _on_signals(supervised=lifeline is not None)
        if lifeline is not None:
            _watch(lifeline, self._stop)
        metrics = Registry(max_series=config.sprawl_metrics_series_max)
        counts = self._process_metrics = ProcessMetrics(metrics)
        self._node = BrokerNode(
            config, runtime, INSTALLED_FEATURES, metrics=metrics, counts=counts.counts, cpu_seconds=capacity_seconds
        )
        self._started = self._stopping = self._failed = False
        self._waiting = ""
        """The reason why a start waits."""
        self._http_server = HttpServer(self._node, config, runtime, counts.loop_use, os.environ)
        self._pages: StatusServer | None = None
        self._heap: asyncio.Task[None] | None = None
        self._stalls: stalls.StallWatch | None = None
        send = notifier(os.environ) if lifeline is None else notifier_of_supervisor(os.environ)
        self._manager = ServiceManager(send, watchdog_seconds(os.environ, os.getpid()), lambda: not self._failed)
        self._telling = asyncio.create_task(tell_long_start(self._step, runtime.clock))

    async def start(self) -> bool:
        """Starts the broker. Returns False if a stop was requested. Raises `ApiError`, `ConfigError`, `OSError`."""
        self._pages = await self._serve_pages(self._http_server)
        self._http_server.watch_start(self._step)
        self._process_metrics.start()
        if not await unless_stopped(self._node.start(), self._stop):
            log.info("stop requested during startup")
            return False
        self._started = True
        await self._http_server.start()
        self._telling.cancel()
        collector.freeze_and_tune()
        self._heap = restarting(partial(tend_heap, self._runtime.in_disk_thread), "heap")
        self._stalls = stalls.log_stalls()
        self._process_metrics.forget_start()
        where = ", ".join(f"{name}://{address(host, port)}" for name, host, port in self._node.addresses)
        log.info("ready in %.2f s: %s", seconds_since_start() or self._runtime.clock.monotonic() - self._began, where)
        self._manager.ready(where)
        return True

    async def run(self) -> int | None:
        """Waits for a stop request or a broker failure. Returns the same as `_serve`."""
        if not await unless_stopped(self._node.failed(), self._stop):
            log.info("stopping: finishing requests in progress, accepting no new ones")
            self._stopping = True
            self._manager.stopping()
            return await self.stop()
        if self._node.successor or self._node.may_start_again:
            return await self._replaced()
        log.error("broker failed; stopping")
        return await self.fail()

    async def stop(self) -> int:
        """Stops the node and returns the exit code."""
        try:
            async with asyncio.timeout(self._config.sprawl_shutdown_timeout_ms / 1000 + _STOP_GRACE):
                await self._node.stop()
        except TimeoutError:
            log.error("broker did not stop in time; the next start recovers its logs")
            return 1
        log.info("stopped")
        return 0

    async def fail(self) -> int:
        self._failed = True
        await self.stop()
        return GIVEN_UP_EXIT_CODE if self._node.is_given_up else 1

    async def close(self) -> None:
        self._telling.cancel()
        self._process_metrics.stop()
        if self._stalls is not None:
            self._stalls.stop()
        await cancel_all([self._heap])
        await self._http_server.stop()
        self._manager.close()
        if self._pages is not None:
            await self._pages.stop()

    async def explain(self, problem: Exception) -> int | None:
        """Logs why the node cannot start, and waits if the cause may be transient. Returns as `_serve`."""
        taken = isinstance(problem, OSError) and problem.errno == errno.EADDRINUSE
        log.error("cannot start: %s%s", problem, f". {OTHER_PORTS}" if taken else "")
        if self._node.successor or self._node.may_start_again:
            self._started = True  # so that its status pages show the reason, and no service manager starts it again
            self._telling.cancel()
            return await self._replaced()
        if self._node.is_given_up:
            return await self.fail()
        code, directory = await self.stop(), self._config.data_dir
        if not isinstance(problem, OSError) or not is_full(problem):
            return 1
        if DiskReserve(self._runtime.files, directory).release():
            log.error("disk of %s is full: starting with the reserved space", directory)
            return None
        log.error("disk of %s is full: the broker will start automatically once you free up space", directory)
        self._waiting = "waiting for free disk space"
        if not await unless_stopped(_room(self._config, self._runtime), self._stop):
            return code
        log.warning("disk has free space again")
        return None

    async def _replaced(self) -> int | None:
        """Ends a node that lost its state in the object store. Returns as `_serve`."""
        code = await self.stop()
        if self._node.successor:
            await self._stop.wait()  # a restart would take the state back from the successor, and so on for ever
        return code if self._stop.is_set() else None

    def _step(self) -> str:
        return self._waiting or self._node.start_step

    def _ready(self) -> HealthStatus:
        if self._failed or self._stopping or not self._started:
            why = "failed" if self._failed else "stopping" if self._stopping else f"starting: {self._step()}"
            return HealthStatus(False, why)
        if stall := self._node.stall():
            return HealthStatus(False, stall)
        return HealthStatus(self._node.ready, self._node.successor or "not ready", "; ".join(self._node.faults()))

    async def _serve_pages(self, http_server: HttpServer) -> StatusServer | None:
        """Serves the status pages, from before the recovery until after the stop. Raises `ConfigError`, `OSError`."""
        if self._config.http is None:
            return None
        from sprawl.base.reporting.http import status_pages
        from sprawl.base.reporting.status_server import StatusServer
        from sprawl.server.console.pages import PATH, console_pages, with_prefix

        status = status_pages(
            live=lambda: HealthStatus(not self._failed, "the broker has failed"),
            started=lambda: HealthStatus(self._started, f"starting: {self._step()}"),
            ready=self._ready,
        )
        tls, runtime, where = http_server.read_certificate(), self._runtime, self._config.http
        own = {**console_pages(runtime.files), **status}
        pages = with_prefix({**own, **http_server.stop_pages(self._ready)}, self._config.http_path_prefix)
        server = StatusServer(runtime, pages, http_server.front, tls, is_long=http_server.is_long)
        of_listeners = (self._config.for_listener(endpoint.name) for endpoint in self._config.endpoints)
        balancers = ProxyGate(proxy for listener in of_listeners for proxy in listener.sprawl_trusted_proxies)
        try:
            port = await server.start(where.host, where.port, balancers.skip_header)
        except OSError as problem:
            if self._config.http_is_optional:
                raise _DefaultHttpRefused(f"{where} is not available ({problem.strerror})") from problem
            raise
        url = replace(where, port=port).url
        log.info("HTTP API and metrics on %s and the console on %s%s", url, url, PATH)
        return server


async def tell_long_start(step: Callable[[], str], clock: Clock) -> None:
    """Logs what startup is waiting for, because it may wait for other brokers indefinitely."""
    began, told = clock.monotonic(), ""
    while True:
        await sleep(_LONG_START)
        if (present := step()) != told:
            told = present
            log.info("still starting after %.0f s: %s", clock.monotonic() - began, present)


async def _room(config: BrokerConfig, runtime: Runtime) -> None:
    """Returns once the disk has enough space for writes."""
    while True:
        await sleep(_ROOM_PAUSE)
        if runtime.files.free_bytes(config.data_dir) > config.sprawl_disk_reserve_bytes:
            return


def _on_signals(*, supervised: bool) -> asyncio.Event:
    """Returns an event set by the first SIGTERM or SIGINT. The second signal ends the process, unless it is supervised.

    A service manager may signal the supervisor and its nodes. The supervisor then signals the nodes again.
    """
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()

    def on_signal(number: signal.Signals) -> None:
        if stop.is_set():
            if supervised:
                return
            log.warning("received %s again: exiting immediately; the next start recovers the logs", number.name)
            os._exit(1)
        log.info("%s", number.name)
        stop.set()

    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, on_signal, number)
    return stop


def _watch(lifeline: int, stop: asyncio.Event) -> None:
    """Sets `stop` when the supervisor's end of the pipe `lifeline` closes."""
    loop = asyncio.get_running_loop()

    def readable() -> None:
        if os.read(lifeline, 4096):
            return
        loop.remove_reader(lifeline)
        if not stop.is_set():
            log.warning("the supervisor has exited; stopping")
            stop.set()

    loop.add_reader(lifeline, readable)
