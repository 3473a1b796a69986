"""A cluster inside the test's own process: real nodes on loopback ports, each with its own thread and directory.

At the end of its block, the cluster leaves no thread, port or file behind. A cluster that is never stopped ends with
the process.
"""

from __future__ import annotations

import asyncio
import atexit
import os
import shutil
import tempfile
import time
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Final, TypeVar
from uuid import UUID

from sprawl.config.broker import BrokerConfig
from sprawl.config.identity import new_secret
from sprawl.quorum.voter_changes import wanted_size
from sprawl.runtime.real import RealRuntime
from sprawl.server.data_directory import prepare, read_secret
from sprawl.testing.control import ClusterError, ClusterView, Control, NotReadyError, PartitionView, RefusedError
from sprawl.testing.faults import Faults
from sprawl.testing.killable import SystemClock
from sprawl.testing.member import ClusterNode, GroupView
from sprawl.testing.settings import HOST, ReservedPort, given, members
from sprawl.wire.client import ClientError
from sprawl_protocol.identifiers import new_uuid, text_of

R = TypeVar("R")

_ASK_TIMEOUT: Final = 15.0
_LOOK_SECONDS: Final = 0.01
_CLOCK: Final = SystemClock()
_IN_MEMORY: Final = Path("/dev/shm")  # noqa: S108 - a directory of its own is made in it
_ENOUGH_MEMORY: Final = 512 * 1024 * 1024


class Cluster:
    """Runs a cluster: `with Cluster(3) as cluster:`, or `async with`. Without a block, call `start` and `stop`.

    `settings` are broker settings by Kafka's names. Keywords are the same with underscores for dots
    (`num_partitions=4`). `in_memory` acknowledges records immediately and keeps files in memory where the system
    supports it. `directory` holds the data of the nodes and is kept.
    """

    def __init__(
        self,
        nodes: int = 1,
        settings: Mapping[str, object] | None = None,
        *,
        in_memory: bool = False,
        directory: str | Path | None = None,
        timeout: float = 30.0,
        **keywords: object,
    ) -> None:
        if nodes < 1:
            raise ValueError(f"a cluster needs at least one node, not {nodes}")
        self.faults = Faults()
        """Injects faults for clients."""
        self._size = nodes
        self._settings = given(settings, keywords)
        if in_memory:
            self._settings.setdefault("sprawl.durability", "memory")
        self._in_memory = in_memory
        self._keep = None if directory is None else Path(directory).absolute()
        self._directory: Path | None = None
        self._timeout = timeout
        self._ports: list[ReservedPort] = []
        self._nodes: dict[int, ClusterNode] = {}
        self._process = 0
        """The process that started the cluster. A forked one has no nodes."""
        self.id = ""
        """The cluster id; empty before the start."""

    # -- lifecycle ----------------------------------------------------------------------------------------------------

    def start(self) -> Cluster:
        """Returns once every node serves clients and knows all others. Raises `ClusterError`, `ConfigError`."""
        if self._nodes:
            raise ClusterError("the cluster has already been started")
        self._process = os.getpid()
        atexit.register(self._end_with_process)
        try:
            self._prepare()
            for node in self._nodes.values():
                node.start(timeout=None)
            self.wait_until_ready()
        except BaseException:
            self.stop()
            raise
        return self

    def stop(self) -> None:
        """Stops all nodes and removes their data. Repeated calls have no effect."""
        self._stop(kill=self._keep is None)  # a clean stop takes longer, and the data is removed anyway

    def _end_with_process(self) -> None:
        if os.getpid() == self._process:
            self._stop(kill=True)  # a clean stop needs new threads, which an ending interpreter refuses

    def _stop(self, *, kill: bool) -> None:
        atexit.unregister(self._end_with_process)
        nodes, self._nodes = list(self._nodes.values()), {}
        try:
            for node in nodes:
                node.begin_end(kill=kill)
            for node in nodes:
                node.stop()
        finally:
            ports, self._ports = self._ports, []
            for port in ports:
                port.release()
            directory, self._directory = self._directory, None
            if directory is not None and self._keep is None:
                shutil.rmtree(directory, ignore_errors=True)

    def __enter__(self) -> Cluster:
        return self.start()

    def __exit__(self, *_: object) -> None:
        self.stop()

    async def __aenter__(self) -> Cluster:
        return await asyncio.to_thread(self.start)

    async def __aexit__(self, *_: object) -> None:
        await asyncio.to_thread(self.stop)

    def _prepare(self) -> None:
        parent = _memory() if self._in_memory else None
        self._directory = self._keep or Path(tempfile.mkdtemp(prefix="sprawl-", dir=parent))
        self._ports = [ReservedPort(HOST) for _ in range(self._size)]
        configs = members(self._settings, str(self._directory), [port.number for port in self._ports])
        self.id, secret = _identity(configs)
        for config in configs:
            self._nodes[config.node_id] = ClusterNode(config, self.id, secret, self.faults)

    # -- nodes --------------------------------------------------------------------------------------------------------

    @property
    def bootstrap_servers(self) -> str:
        """`host:port` of every node, separated by commas, whether it runs or not."""
        return ",".join(node.address for node in self._nodes.values())

    @property
    def schema_registry_url(self) -> str:
        """Address of the cluster's schema registry, on the first node that runs. Raises `NotReadyError`."""
        running = next((node for node in self._nodes.values() if node.serving), None)
        if running is None:
            raise NotReadyError("no node is running")
        return running.schema_registry_url

    @property
    def nodes(self) -> list[ClusterNode]:
        return list(self._nodes.values())

    def node(self, number: int) -> ClusterNode:
        """Returns a node by its number, beginning with 1."""
        try:
            return self._nodes[number]
        except KeyError:
            raise ValueError(f"node {number} does not exist; nodes are {', '.join(map(str, self._nodes))}") from None

    def wait_until_ready(self, timeout: float | None = None) -> None:
        """Returns once every running node serves clients, sees exactly the running nodes, and has all replicas in sync.

        A paused node counts as lost. Raises `NotReadyError`, `NodeFailedError`.
        """
        deadline = _CLOCK.monotonic() + (self._timeout if timeout is None else timeout)
        running = [node for node in self.nodes if node.serving]
        for node in self.nodes:
            if node.started:
                node.wait_until_started(max(0.0, deadline - _CLOCK.monotonic()))
        expected = frozenset(node.id for node in running)
        for node in running:
            self._wait_for(lambda view: _well(view, expected), f"node {node.id} sees all", deadline, node)
        if running:
            self._wait_for_voters({node.id: node.directory_id for node in running}, running[0].voters_max, deadline)

    def heal(self) -> None:
        """Removes all faults and starts or resumes every node. Raises `NotReadyError`, `NodeFailedError`."""
        self.faults.clear()
        disturbed = False
        for node in self.nodes:
            if not node.serving:
                disturbed = True
                node.resume()
                node.start(timeout=None)
        if disturbed:
            self.wait_until_ready()

    # -- topics and partitions ----------------------------------------------------------------------------------------

    def create_topic(
        self,
        name: str,
        partitions: int = -1,
        replication_factor: int = -1,
        config: Mapping[str, object] | None = None,
    ) -> None:
        """Creates a topic. Returns once every running node knows it and each partition has a leader. -1: the default.

        Raises `RefusedError`, `NotReadyError`.
        """
        settings = given(config, {})
        self._ask(lambda control: control.create_topic(name, partitions, replication_factor, settings))
        deadline = _CLOCK.monotonic() + self._timeout
        for node in self.nodes:
            if node.serving:
                self._wait_for(lambda view: _led(view, name), f"node {node.id} knows topic {name}", deadline, node)

    def delete_topic(self, name: str) -> None:
        """Deletes a topic. Raises `RefusedError`."""
        self._ask(lambda control: control.delete_topic(name))

    def topics(self) -> list[str]:
        """Returns the names of all topics except internal ones."""
        return sorted(name for name in self._ask(Control.view).topics if not name.startswith("__"))

    def leader(self, topic: str, partition: int = 0) -> ClusterNode | None:
        """Returns the node that leads a partition; None if it has no leader."""
        return self._nodes.get(self.partition(topic, partition).leader)

    def partition(self, topic: str, partition: int = 0) -> PartitionView:
        """Returns leader, replicas and in-sync replicas, as one of the running nodes sees them."""
        return _partition(self._ask(Control.view), topic, partition)

    def move_leader(self, topic: str, partition: int = 0, to: int | None = None) -> ClusterNode:
        """Moves the leadership of a partition to node `to`, or to the next in-sync replica, and returns that node.

        A node without a replica gets one, replacing the present leader's. Raises `RefusedError`, `NotReadyError`.
        """
        before = self.partition(topic, partition)
        target = _next_leader(before) if to is None else self.node(to).id
        others = [replica for replica in before.replicas if replica != target]
        if target not in before.replicas:
            others = [replica for replica in others if replica != before.leader]
        wanted = [target, *others]
        self._ask(lambda control: control.reassign(topic, partition, wanted))
        deadline = _CLOCK.monotonic() + self._timeout

        def moved(view: ClusterView) -> bool:
            seen = _partition(view, topic, partition)
            return seen.replicas == tuple(wanted) and target in seen.in_sync

        what = f"partition {partition} of {topic} is led by node {target}"
        self._wait_for(moved, what, deadline)
        self._ask(lambda control: control.elect_first_replica(topic, partition))
        self._wait_for(lambda view: _partition(view, topic, partition).leader == target, what, deadline)
        return self._nodes[target]

    # -- groups -------------------------------------------------------------------------------------------------------

    def groups(self) -> list[GroupView]:
        """Returns the groups of every kind, sorted by name. Omits groups whose coordinator is changing."""
        views: list[GroupView] = []
        for node in self.nodes:
            if node.serving:
                with suppress(NotReadyError):  # another thread stops or starts it
                    views += node.groups(_ASK_TIMEOUT)
        return sorted(views, key=lambda view: view.name)

    def group(self, name: str) -> GroupView | None:
        """Returns type, state, members and lag of a group; None if no running node coordinates it."""
        return next((view for view in self.groups() if view.name == name), None)

    def wait_until_read(self, group: str, timeout: float = 30.0) -> None:
        """Waits until a group exists, has partitions, and has no lag in them. Raises `NotReadyError`."""

        def lacking() -> str:
            view = self.group(group)
            if view is None:
                return "no consumer has joined the group"
            if view.lag is None:
                return "the group has no partitions yet, or their lag is not known"
            return f"lag {view.lag}" if view.lag else ""

        _wait(lacking, f"for group {group!r} to read all records", _CLOCK.monotonic() + timeout)

    def drop_connections(self) -> int:
        """Closes all client connections of all nodes. Returns their number."""
        return sum(node.drop_connections() for node in self.nodes)

    # -- requests to the nodes ----------------------------------------------------------------------------------------

    def _ask(self, question: Callable[[Control], Coroutine[Any, Any, R]], node: ClusterNode | None = None) -> R:
        """Asks a node, or any running one. Raises `RefusedError`, `NotReadyError`."""
        candidates = [node] if node is not None else [node for node in self.nodes if node.serving]
        if not candidates:
            raise NotReadyError("no node is running")
        problem: Exception | None = None
        for candidate in candidates:
            try:
                return candidate.ask(question, _ASK_TIMEOUT)
            except (ClientError, TimeoutError, NotReadyError) as trouble:
                problem = trouble
        raise NotReadyError(f"no answer: {problem}") from problem

    def _wait_for_voters(self, running: Mapping[int, UUID], limit: int, deadline: float) -> None:
        """Waits until the metadata quorum has its full number of voters. Before, losing one node could lose the
        quorum."""

        def lacking() -> str:
            try:
                voters = self._ask(Control.voters)
            except RefusedError as trouble:
                return str(trouble)
            current = all(running.get(node, directory) == directory for node, directory in voters.items())
            return "" if current and len(voters) >= wanted_size(len(running), limit) else f"voters are {sorted(voters)}"

        _wait(lacking, "for the voters of the metadata quorum", deadline)

    def _wait_for(
        self, seen: Callable[[ClusterView], bool], what: str, deadline: float, node: ClusterNode | None = None
    ) -> None:
        def lacking() -> str:
            view = self._ask(Control.view, node)
            return "" if seen(view) else str(view)

        _wait(lacking, f"until {what}", deadline)


def _wait(lacking: Callable[[], str], what: str, deadline: float) -> None:
    """Waits until `lacking` returns no problem."""
    while True:
        try:
            problem = lacking()
        except NotReadyError as trouble:
            problem = str(trouble)
        if not problem:
            return
        if _CLOCK.monotonic() > deadline:
            raise NotReadyError(f"timed out waiting {what}; last state: {problem}")
        time.sleep(_LOOK_SECONDS)


def _identity(configs: Sequence[BrokerConfig]) -> tuple[str, bytes]:
    """Returns the id and the secret of the cluster whose data are there, or new ones. Raises `ConfigError`."""
    for config in configs:
        if Path(config.secret_file).exists():
            return prepare(config).cluster_id, read_secret(config.secret_file)
    with closing(RealRuntime()) as runtime:
        return text_of(new_uuid(runtime.token_bytes)), new_secret(runtime)


def _memory() -> Path | None:
    if os.access(_IN_MEMORY, os.W_OK) and shutil.disk_usage(_IN_MEMORY).free >= _ENOUGH_MEMORY:
        return _IN_MEMORY
    return None


def _well(view: ClusterView, expected: frozenset[int]) -> bool:
    return view.brokers == expected and all(
        partition.leader in expected and expected.issuperset(partition.in_sync)
        and set(partition.in_sync) == expected.intersection(partition.replicas)
        for partitions in view.topics.values()
        for partition in partitions.values()
    )  # fmt: skip


def _led(view: ClusterView, topic: str) -> bool:
    partitions = view.topics.get(topic)
    return bool(partitions) and all(partition.leader >= 0 for partition in (partitions or {}).values())


def _partition(view: ClusterView, topic: str, partition: int) -> PartitionView:
    try:
        return view.topics[topic][partition]
    except KeyError:
        raise ValueError(f"partition {partition} of topic {topic!r} does not exist") from None


def _next_leader(partition: PartitionView) -> int:
    others = [replica for replica in partition.in_sync if replica != partition.leader]
    if not others:
        raise ValueError("no other replica is in sync; pass the target node as `to`")
    return others[0]
