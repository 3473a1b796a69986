"""One broker of a test cluster. Each run of the broker has its own thread and event loop.

Clients and other brokers reach it only over TCP, as if it were a separate process. All methods are thread-safe, and
return once the action is complete.
"""

from __future__ import annotations

import asyncio
import json
import logging
import threading
from collections import Counter
from collections.abc import Callable, Coroutine, Mapping
from concurrent.futures import CancelledError
from contextlib import suppress
from dataclasses import dataclass, field
from http import HTTPStatus
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.contract.schemas import RestRequest, RestResponse
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.real import loop_factory
from sprawl.base.runtime.tasks import unless_stopped
from sprawl.base.security.access import ANONYMOUS, Principal
from sprawl.base.wire.client import ClientError
from sprawl.broker.groups.health.consumer_lag import NextRead
from sprawl.node.node import BrokerNode
from sprawl.node.services import Services
from sprawl.registry.subject_access import RegistryCaller
from sprawl.server.data_directory import prepare
from sprawl.server.features import INSTALLED_FEATURES
from sprawl.testing.control import ClusterError, Control, NodeFailedError, NotReadyError
from sprawl.testing.faults import Faults
from sprawl.testing.killable import KillableRuntime
from sprawl.testing.records import has_unread
from sprawl_protocol.errors import ApiError
from sprawl_protocol.identifiers import uuid_of

if TYPE_CHECKING:
    from sprawl.base.reporting.http import HttpRequest
    from sprawl.base.reporting.status_server import StatusServer

log = logging.getLogger(__name__)

_STOP_GRACE: Final = 20.0
"""Seconds to wait for a broker's thread, in addition to the drain time."""


class ClusterNode:
    """A node of a `Cluster`, returned by `cluster.node(1)`."""

    def __init__(
        self,
        config: BrokerConfig,
        cluster_id: str,
        secret: bytes,
        faults: Faults,
        nodes: Mapping[int, ClusterNode] = MappingProxyType({}),
        *,
        console: bool = False,
    ) -> None:
        """Prepares the broker's data directory. `nodes` must contain all brokers before the first one starts."""
        self.id = config.node_id
        self.host, self.port = config.endpoints[0].host, config.endpoints[0].port
        self._config = config
        self._cluster_id = cluster_id
        self._secret = secret
        self._faults = faults
        self._nodes = nodes
        self._console = console
        self.is_cut_off = False
        self._current_run: _NodeRun | None = None
        self._registry_port: int | None = None
        """Stays the same when the node starts again. None until it is asked for."""
        self.directory_id = uuid_of(prepare(config, cluster_id, secret).directory_id)

    @property
    def address(self) -> str:
        return f"{self.host}:{self.port}"

    @property
    def http_url(self) -> str:
        """Address of the node's console, HTTP API and schema registry. Raises `ClusterError` without a console."""
        if not self._console or self._config.http is None:
            raise ClusterError("the brokers serve no HTTP: use Cluster(console=True), or pytest --sprawl-console")
        return f"http://{self.host}:{self._config.http.port}"

    @property
    def directory(self) -> str:
        """The data directory, which remains when the node stops."""
        return self._config.data_dir

    @property
    def voters_max(self) -> int:
        return self._config.sprawl_quorum_voters_max

    @property
    def running(self) -> bool:
        """True from the start until the node is stopped, killed or has failed; also while it is paused."""
        return self._current_run is not None and not self._current_run.ended

    @property
    def started(self) -> bool:
        """True if the node was started and not stopped or killed: it runs, or has failed."""
        return self._current_run is not None

    @property
    def serving(self) -> bool:
        """True if the node runs and is not paused."""
        return self.running and self._current_run is not None and not self._current_run.paused

    def __repr__(self) -> str:
        return f"<node {self.id} at {self.address}, {'running' if self.running else 'stopped'}>"

    def start(self, timeout: float | None = 30.0) -> None:
        """Starts the node and returns once it serves clients. Has no effect if it runs. `timeout` None: returns
        immediately.

        Raises `NodeFailedError`, `NotReadyError`.
        """
        if not self.running:
            self._join()
            self._current_run = _NodeRun(
                self._config, self._faults, self._registry_port, self._is_behind_cut, console=self._console
            )
        if timeout is not None:
            self.wait_until_started(timeout)

    def wait_until_started(self, timeout: float = 30.0) -> None:
        """Blocks until the broker is ready. Raises `NodeFailedError`, `NotReadyError`."""
        self._started_run().wait_until_ready(timeout)

    def stop(self) -> None:
        """Stops the node like SIGTERM: it hands over its leaders and finishes requests. Has no effect if it does not
        run.

        Raises nothing for a failed node; its log has the reason.
        """
        self.begin_end(kill=False)
        self._join()

    def begin_end(self, *, kill: bool) -> None:
        """Begins `stop` or `kill` without waiting for the end."""
        if self._current_run is not None:
            self._current_run.end(kill=kill)

    def kill(self) -> None:
        """Kills the node like kill -9: it notifies no other node and finishes nothing. Written data is there at the
        next start."""
        self.begin_end(kill=True)
        self._join()

    def restart(self, timeout: float | None = 30.0) -> None:
        self.stop()
        self.start(timeout)

    def pause(self) -> None:
        """Pauses the node like SIGSTOP: its connections stay open, but it answers nothing until `resume`."""
        if self._current_run is not None and self.running:
            self._current_run.pause()

    def resume(self) -> None:
        if self._current_run is not None:
            self._current_run.resume()

    def cut_off(self) -> None:
        """Cuts the network between this node and all other nodes, until `reconnect`. Clients still reach the node."""
        self.is_cut_off = True
        for node in self._nodes.values():
            if (run := node._current_run) is not None:
                run.close_across_cuts(_STOP_GRACE)

    def reconnect(self) -> None:
        self.is_cut_off = False

    def _is_behind_cut(self, port: int) -> bool:
        return any(
            node.port == port and node is not self and (node.is_cut_off or self.is_cut_off)
            for node in self._nodes.values()
        )

    def wipe(self) -> None:
        """Kills the node and deletes its data. Its next start has an empty directory."""
        self.kill()
        runtime = KillableRuntime()
        try:
            runtime.files.remove_tree(self.directory)
        finally:
            runtime.release()
        self.directory_id = uuid_of(prepare(self._config, self._cluster_id, self._secret).directory_id)

    def drop_connections(self) -> int:
        """Closes all client connections, like a restarted load balancer. Returns their number.

        Those of a paused node stay open.
        """
        with suppress(NotReadyError):  # another thread ends it, and so its connections
            if self.serving:
                return self._started_run().drop_connections(_STOP_GRACE)
        return 0

    def ask[R](self, question: Callable[[Control], Coroutine[Any, Any, R]], timeout: float) -> R:
        """Runs `question` with a connection to this node.

        Raises `TimeoutError`, `ClientError`, `NotReadyError` if the node does not run, and the errors of `question`.
        """
        return self._started_run().ask(question, self.host, self.port, timeout)

    def groups(self, timeout: float) -> list[GroupView]:
        """Returns the groups that this node coordinates. Raises `TimeoutError`, and `NotReadyError` if it does not
        run."""
        return self._started_run().groups(timeout)

    def delete_schemas(self, timeout: float) -> None:
        """Deletes all subjects of the cluster's registry for good. Raises `ClusterError`, `TimeoutError`."""
        self._started_run().delete_schemas(timeout)

    @property
    def schema_registry_url(self) -> str:
        """Address of the schema registry on this node, which it serves once this address has been requested.

        Raises `NotReadyError` if the node does not run.
        """
        if self._registry_port is None:
            self._registry_port = self._started_run().serve_registry(_STOP_GRACE)
        return f"http://{self.host}:{self._registry_port}"

    def _started_run(self) -> _NodeRun:
        """Returns the current run. Raises `NotReadyError` if the broker is stopped, possibly by another thread."""
        run = self._current_run
        if run is None:
            raise NotReadyError(f"broker {self.id} is not running")
        return run

    def _join(self) -> None:
        life, self._current_run = self._current_run, None
        if life is not None:
            life.join(self._config.sprawl_shutdown_timeout_ms / 1000 + _STOP_GRACE)


class _NodeRun:
    """One run of a node, from its start to its end."""

    def __init__(
        self,
        config: BrokerConfig,
        faults: Faults,
        registry_port: int | None,
        is_behind_cut: Callable[[int], bool],
        *,
        console: bool,
    ) -> None:
        self._console = console
        self._config = config
        self._registry_port = registry_port
        self._registry: StatusServer | None = None
        self._faults = faults
        self._ready = threading.Event()
        """Set when the node is ready, or has failed before."""
        self._problem: BaseException | None = None
        self._resumed: threading.Event | None = None
        self._services: Services | None = None
        self._runtime = KillableRuntime(is_behind_cut)
        self._loop = loop_factory()()
        self._ending = asyncio.Event()
        self._thread = threading.Thread(target=self._run, name=f"sprawl-node-{config.node_id}", daemon=True)
        self._thread.start()

    @property
    def ended(self) -> bool:
        return not self._thread.is_alive() or self._problem is not None

    @property
    def paused(self) -> bool:
        return self._resumed is not None

    def wait_until_ready(self, timeout: float) -> None:
        node = f"node {self._config.node_id}"
        if not self._ready.wait(timeout):
            raise NotReadyError(f"{node} is not ready after {timeout:g} s")
        if self._problem is not None:
            raise NodeFailedError(f"{node}: {self._problem}") from self._problem

    def end(self, *, kill: bool) -> None:
        if kill:
            self._runtime.life.end()  # also kills a paused node
        self.resume()
        with suppress(RuntimeError):  # the node has ended by itself
            self._loop.call_soon_threadsafe(self._die if kill else self._ending.set)

    def pause(self) -> None:
        if self._resumed is None:
            stopped, self._resumed = threading.Event(), threading.Event()
            resumed = self._resumed

            def stop() -> None:
                stopped.set()
                resumed.wait()

            self._loop.call_soon_threadsafe(stop)
            if not stopped.wait(_STOP_GRACE):
                self.resume()  # otherwise it would pause later and never resume
                raise NotReadyError(f"broker {self._config.node_id} could not be paused within {_STOP_GRACE:g} s")

    def resume(self) -> None:
        resumed, self._resumed = self._resumed, None
        if resumed is not None:
            resumed.set()

    def serve_registry(self, timeout: float) -> int:
        """Starts the schema registry, and returns its port. Raises `NotReadyError`, `TimeoutError`."""
        return self._wait_for(self._serve_registry(0), timeout)

    def drop_connections(self, timeout: float) -> int:
        async def drop() -> int:
            clients = self._runtime.reachable.clients()
            for connection in clients:
                connection.abort()
            return len(clients)

        return self._wait_for(drop(), timeout)

    def close_across_cuts(self, timeout: float) -> None:
        """Closes the node's connections to nodes that it is partitioned from. A paused node does so when it resumes."""

        async def close() -> None:
            self._runtime.reachable.close_across_cuts()

        if self.paused:
            self._loop.call_soon_threadsafe(self._runtime.reachable.close_across_cuts)
        else:
            with suppress(NotReadyError):  # it has ended, and so have its connections
                self._wait_for(close(), timeout)

    def ask[R](self, question: Callable[[Control], Coroutine[Any, Any, R]], host: str, port: int, timeout: float) -> R:
        async def asked() -> R:
            async with Control(self._runtime, host, port) as control:
                return await question(control)

        return self._wait_for(asked(), timeout)

    def groups(self, timeout: float) -> list[GroupView]:
        services, endpoint = self._built_services(), self._config.endpoints[0]
        return self.ask(lambda control: coordinated_groups(services, control), endpoint.host, endpoint.port, timeout)

    def delete_schemas(self, timeout: float) -> None:
        self._wait_for(delete_subjects(self._built_services()), timeout)

    def _built_services(self) -> Services:
        if self._services is None:
            raise NotReadyError(f"broker {self._config.node_id} is still starting")
        return self._services

    def _wait_for[R](self, work: Coroutine[Any, Any, R], timeout: float) -> R:
        """Runs `work` on the node's thread. Raises `TimeoutError`, and `NotReadyError` if the node ends meanwhile."""
        ended = NotReadyError(f"broker {self._config.node_id} has exited")
        try:
            future = asyncio.run_coroutine_threadsafe(work, self._loop)
        except RuntimeError:  # its loop is closed
            work.close()
            raise ended from None
        try:
            return future.result(timeout)
        except TimeoutError:
            future.cancel()
            raise
        except CancelledError:
            raise ended from None

    def join(self, timeout: float) -> None:
        self._thread.join(timeout)
        if self._thread.is_alive():
            raise NotReadyError(f"broker {self._config.node_id} did not exit within {timeout:g} s")

    # -- on the node's thread -----------------------------------------------------------------------------------------

    def _run(self) -> None:
        self._runtime.life.begin()
        try:
            with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
                self._loop.set_exception_handler(self._unless_killed)
                runner.run(self._live())
        except BaseException as problem:  # noqa: BLE001 - reported to the threads that wait for the node
            if not self._runtime.life.over:
                self._problem = problem
                log.error("broker %d: %r", self._config.node_id, problem)
        finally:
            self._runtime.release()
            self._ready.set()

    async def _live(self) -> None:
        node = BrokerNode(self._config, self._runtime, INSTALLED_FEATURES)
        node.on_built(self._observe_services)
        node.intercept(self._faults.standing_before(self._config.node_id))
        http = None
        if self._console:
            from sprawl.testing.node_http import NodeHttp  # most tests need none

            http = NodeHttp(node, self._config, self._runtime)
        try:
            if await unless_stopped(node.start(), self._ending) and not self._ending.is_set():
                if self._registry_port is not None:
                    await self._serve_registry(self._registry_port)
                if http is not None:
                    await http.start()
                self._ready.set()
                if await unless_stopped(node.failed(), self._ending) and not self._ending.is_set():
                    raise NodeFailedError("the broker has failed; see its log for the reason")
        finally:
            if not self._runtime.life.over:
                if self._registry is not None:
                    await self._registry.stop()
                if http is not None:
                    await http.stop()
                await node.stop()

    async def _serve_registry(self, port: int) -> int:
        host = self._config.endpoints[0].host
        self._registry, port = await serve_registry(self._built_services(), self._runtime, host, port)
        return port

    def _observe_services(self, services: Services, *_: object) -> None:
        self._services = services

    def _die(self) -> None:
        """Cancels the tasks after each has begun, so that no handler stays unawaited."""
        for task in asyncio.all_tasks(self._loop):
            self._loop.call_soon(task.cancel)
        self._runtime.die()

    def _unless_killed(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        if not self._runtime.life.over:
            loop.default_exception_handler(context)


@dataclass(frozen=True, slots=True)
class GroupView:
    """A group as its coordinator sees it."""

    name: str
    type: str
    """`classic`, `consumer`, `share` or `streams`."""
    state: str
    members: int
    lag: int | None
    """Records that the group has not finished; None if that is not known of all its partitions, or if it has none."""
    positions: frozenset[NextRead] = field(default=frozenset(), repr=False, compare=False)
    """The group's offset in each of its partitions."""


async def coordinated_groups(services: Services, control: Control) -> list[GroupView]:
    """Returns the groups that a node coordinates."""
    measured = await services.groups.consumer_lag.measure()
    lags: Counter[str] = Counter()
    for read in measured.reads:
        lags[read.group] += await _lag(control, read, measured.ends[read.key], measured.starts.get(read.key, 0))
    return [
        GroupView(
            group.group_id,
            group.group_type,
            group.state,
            group.members,
            None if group.group_id in measured.unknown else lags.get(group.group_id),
            frozenset(read for read in measured.reads if read.group == group.group_id),
        )
        for group in services.groups.service.coordinator.list_groups()[0]
    ]


async def _lag(control: Control, read: NextRead, end: int, start: int) -> int:
    """Returns the lag in one partition; 0 if only the markers of transactions and aborted records are left."""
    lag = read.lag(end, start)
    if lag and not read.finished:
        with suppress(ApiError, ClientError):  # if the leader does not respond, the lag stands
            if not await has_unread(control, read.topic, read.partition, max(read.offset, start), end):
                return 0
    return lag


async def delete_subjects(services: Services) -> None:
    """Deletes all subjects of the registry. Raises `ClusterError`."""

    async def ask(method: str, path: str, query: str = "") -> RestResponse:
        request = RestRequest(method, path, query=query)
        try:
            return await services.registry.service.answer(RegistryCaller(ANONYMOUS), request)
        except (ApiError, ClientError) as problem:
            raise NotReadyError(f"the schema registry does not respond: {problem}") from problem

    listed = await ask("GET", "/subjects", "deleted=true")
    if listed.status != HTTPStatus.OK:
        raise ClusterError(f"the schema registry does not list its subjects: {listed.body}")
    subjects: list[str] = json.loads(listed.body)
    while subjects:  # a subject that others refer to is deleted in a later round
        refusals: dict[str, str] = {}
        for subject in subjects:
            path = f"/subjects/{quote(subject, safe='')}"
            await ask("DELETE", path)  # fails if the test has done this first step itself
            answer = await ask("DELETE", path, "permanent=true")
            if answer.status != HTTPStatus.OK:
                refusals[subject] = answer.body
        if len(refusals) == len(subjects):
            raise ClusterError(f"the schema registry could not delete subjects: {refusals}")
        subjects = list(refusals)


async def serve_registry(services: Services, runtime: Runtime, host: str, port: int) -> tuple[StatusServer, int]:
    """Serves the schema registry, which needs no login, like the cluster itself.

    Returns the server and its port. `port` 0: any free one. Raises `OSError`.
    """
    from sprawl.base.reporting.status_server import StatusServer
    from sprawl.server.api.front import HttpFront  # most tests need none
    from sprawl.server.registry_http import RegistryHttp

    async def anonymous(_: HttpRequest) -> Principal:
        return ANONYMOUS

    registry = RegistryHttp(lambda: services.registry.service, anonymous, alone=True)
    server = StatusServer(runtime, {}, HttpFront(registry, local=True))
    return server, await server.start(host, port)
