"""A cluster in the test's own process: real brokers on loopback ports, each with its own thread and directory.

On leaving its `with` block, the cluster releases all threads, ports and files. A cluster that is never stopped exits
with the process.
"""

from __future__ import annotations

import asyncio
import atexit
import json
import os
import shutil
import tempfile
import time
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import closing, suppress
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote
from uuid import UUID

from sprawl.base.client.topic_client import LED_ELSEWHERE
from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.identity import new_secret
from sprawl.base.config.share_groups import LOCK_DURATION
from sprawl.base.runtime.real import RealRuntime
from sprawl.base.wire.client import ClientError
from sprawl.cluster.controller.voter_changes import wanted_size
from sprawl.cluster.metadata.image import SCHEMAS_TOPIC
from sprawl.server.data_directory import prepare, read_secret
from sprawl.testing.control import ClusterError, ClusterView, Control, NotReadyError, PartitionView, RefusedError
from sprawl.testing.faults import Faults
from sprawl.testing.killable import SystemClock
from sprawl.testing.member import ClusterNode, GroupView
from sprawl.testing.records import RecordHeaders, RecordView, new_records, read_records, write_records
from sprawl.testing.settings import HOST, ReservedPort, given, members
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.identifiers import new_uuid, text_of

_ASK_TIMEOUT: Final = 15.0
_POLL_SECONDS: Final = 0.01
_READ_AGAIN: Final = LED_ELSEWHERE | {
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.UNKNOWN_TOPIC_ID,
    ErrorCode.OFFSET_OUT_OF_RANGE,
}
_CLOCK: Final = SystemClock()
_IN_MEMORY: Final = Path("/dev/shm")  # noqa: S108 - a directory of its own is made in it
_ENOUGH_MEMORY: Final = 512 * 1024 * 1024


class Cluster:
    """Runs a cluster: `with Cluster(3) as cluster:`, or `async with`. Without a block, call `start` and `stop`.

    `settings` are broker settings by Kafka's names. Keywords are the same with underscores for dots
    (`num_partitions=4`). `in_memory` acknowledges records immediately and keeps files in memory where the system
    supports it. `directory` holds the data of the nodes and is kept. `console` gives each node an `http_url`.
    """

    def __init__(
        self,
        nodes: int = 1,
        settings: Mapping[str, object] | None = None,
        *,
        in_memory: bool = False,
        directory: str | Path | None = None,
        timeout: float = 30.0,
        console: bool = False,
        **keywords: object,
    ) -> None:
        if nodes < 1:
            raise ValueError(f"a cluster needs at least one broker, not {nodes}")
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
        self._console = console
        self._earlier_groups: dict[str, GroupView] = {}
        """Groups as earlier tests have left them."""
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
            self._stop(kill=True)  # a clean stop needs new threads, which cannot start during interpreter shutdown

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
        self._ports = [ReservedPort(HOST) for _ in range(self._size * (2 if self._console else 1))]
        ports = [port.number for port in self._ports]
        configs = members(self._settings, str(self._directory), ports[: self._size], ports[self._size :])
        self.id, secret = _identity(configs)
        for config in configs:
            self._nodes[config.node_id] = ClusterNode(
                config, self.id, secret, self.faults, self._nodes, console=self._console
            )

    # -- nodes --------------------------------------------------------------------------------------------------------

    @property
    def bootstrap_servers(self) -> str:
        """The comma-separated `host:port` of all brokers, including stopped ones."""
        return ",".join(node.address for node in self._nodes.values())

    @property
    def directory(self) -> str:
        """The directory with the data of all nodes. Raises `NotReadyError` before the start and after the stop."""
        if self._directory is None:
            raise NotReadyError("the cluster is not running")
        return str(self._directory)

    @property
    def schema_registry_url(self) -> str:
        """Address of the cluster's schema registry, on the first node that runs. Raises `NotReadyError`."""
        return self._any_node().schema_registry_url

    @property
    def http_url(self) -> str:
        """Address of the console and the HTTP API, on the first node that runs. Raises `ClusterError`."""
        return self._any_node().http_url

    @property
    def worker_url(self) -> str:
        """The URL for `sprawl_worker` and Celery, with all nodes. Raises `ClusterError` without `console=True`."""
        return "sprawl://" + ",".join(node.http_url.removeprefix("http://") for node in self.nodes)

    def _connected(self) -> list[ClusterNode]:
        """Returns the nodes that run, and are neither paused nor cut off."""
        return [node for node in self.nodes if node.serving and not node.is_cut_off]

    def _any_node(self) -> ClusterNode:
        connected = self._connected()
        if not connected:
            raise NotReadyError("no broker is running")
        return connected[0]

    @property
    def nodes(self) -> list[ClusterNode]:
        return list(self._nodes.values())

    def node(self, number: int) -> ClusterNode:
        """Returns a node by its number, beginning with 1."""
        try:
            return self._nodes[number]
        except KeyError:
            raise ValueError(
                f"broker {number} does not exist; brokers are {', '.join(map(str, self._nodes))}"
            ) from None

    def wait_until_ready(self, timeout: float | None = None) -> None:
        """Returns once every running node serves clients, sees exactly the running nodes, and has all replicas in sync.

        A node that is paused or cut off counts as lost. Raises `NotReadyError`, `NodeFailedError`.
        """
        deadline = _CLOCK.monotonic() + (self._timeout if timeout is None else timeout)
        running = self._connected()
        for node in self.nodes:
            if node.started and not node.is_cut_off:
                node.wait_until_started(max(0.0, deadline - _CLOCK.monotonic()))
        expected = frozenset(node.id for node in running)
        for node in running:
            self._wait_for(lambda view: _well(view, expected), f"node {node.id} sees all", deadline, node)
        if running:
            self._wait_for_voters({node.id: node.directory_id for node in running}, running[0].voters_max, deadline)

    async def wait_until_ready_async(self, timeout: float | None = None) -> None:
        await asyncio.to_thread(self.wait_until_ready, timeout)

    def heal(self) -> None:
        """Removes all faults and brings every node back. Raises `NotReadyError`, `NodeFailedError`."""
        self.faults.clear()
        disturbed = False
        for node in self.nodes:
            if not node.serving or node.is_cut_off:
                disturbed = True
                node.reconnect()
                node.resume()
                node.start(timeout=None)
        if disturbed:
            self.wait_until_ready()

    def reset(self) -> None:
        """Heals the cluster, and deletes all topics, all schemas, and the groups without members.

        Users, ACLs, quotas and changed broker settings stay. Raises `ClusterError`.
        """
        self.heal()
        topics = self._ask(Control.view).topics
        for name in topics:
            if not name.startswith("__") and name != SCHEMAS_TOPIC:
                self.delete_topic(name)
        if SCHEMAS_TOPIC in topics:
            self._any_node().delete_schemas(self._timeout)
        for node in self.nodes:
            self._delete_groups(node)

    def _delete_groups(self, node: ClusterNode) -> None:
        names = [group.name for group in node.groups(_ASK_TIMEOUT)]
        if names:
            self._ask(lambda control: control.delete_groups(names), node)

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
        for node in self._connected():
            self._wait_for(lambda view: _led(view, name), f"node {node.id} knows topic {name}", deadline, node)

    def create_queue(
        self, name: str, lock_seconds: float | None = None, config: Mapping[str, object] | None = None
    ) -> None:
        """Creates a job queue, or changes its lock or other group settings. Needs `console=True`.

        Raises `ClusterError`.
        """
        lock = {} if lock_seconds is None else {LOCK_DURATION: round(lock_seconds * 1000)}
        self._request("POST", "/v1/queues", {"name": name, "configs": given({**(config or {}), **lock}, {})})
        deadline = _CLOCK.monotonic() + self._timeout
        for node in self._connected():  # the delay topic is the last part
            self._wait_for(lambda view: _led(view, f"{name}.later"), f"node {node.id} has queue {name}", deadline, node)

    def deliver_delayed(self, queue: str) -> None:
        """Makes all delayed jobs of a queue due, and returns once they are in the queue. Raises `ClusterError`."""
        path = f"/v1/topics/{quote(queue, safe='')}.later/due"
        if problems := self._request("POST", path)["problems"]:
            raise NotReadyError(f"the delayed jobs of {queue!r} cannot be delivered: {problems}")

        def lacking() -> str:
            due = self._request("GET", path)
            return f"{due['records']} wait; problems: {due['problems']}" if due["records"] or due["problems"] else ""

        _wait(lacking, f"for the delayed jobs of {queue!r}", _CLOCK.monotonic() + self._timeout)

    def _request(self, method: str, path: str, body: object = None) -> Any:
        """Sends a request to the HTTP API. Raises `ClusterError`."""
        connection = HTTPConnection(self.http_url.removeprefix("http://"), timeout=self._timeout)
        try:
            data = None if body is None else json.dumps(body)
            connection.request(method, path, data, {"Content-Type": "application/json"})
            response = connection.getresponse()
            answer = json.load(response)
        except (OSError, HTTPException, ValueError) as problem:
            raise NotReadyError(f"no response: {problem}") from problem
        finally:
            connection.close()
        if response.status >= HTTPStatus.BAD_REQUEST:
            raise RefusedError(answer.get("error") or answer["title"], answer["detail"])
        return answer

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

        what = f"partition {partition} of {topic} is led by broker {target}"
        self._wait_for(moved, what, deadline)
        self._ask(lambda control: control.elect_first_replica(topic, partition))
        self._wait_for(lambda view: _partition(view, topic, partition).leader == target, what, deadline)
        return self._nodes[target]

    # -- records ------------------------------------------------------------------------------------------------------

    def produce(
        self,
        topic: str,
        *values: object,
        key: object = None,
        headers: RecordHeaders | None = None,
        partition: int | None = None,
    ) -> None:
        """Writes a record for each value, and returns once all in-sync replicas have them. Creates a missing topic.

        Text is written as UTF-8, and other values but bytes and None as JSON. The key chooses the partition as in
        Java's producer; without a key it is 0. Injected faults do not apply. Raises `RefusedError`, `NotReadyError`.
        """
        records = new_records(values, key, headers or {}, _CLOCK.wall_ms())
        if topic not in self._ask(Control.view).topics:
            try:
                self.create_topic(topic)
            except RefusedError as refusal:
                if refusal.code != ErrorCode.TOPIC_ALREADY_EXISTS.name:  # a client may have been faster
                    raise
                self._wait_for(lambda view: _led(view, topic), f"{topic} exists", _CLOCK.monotonic() + self._timeout)
        if not records:
            return
        try:  # one node only: a second try could write the records twice
            self._any_node().ask(
                lambda control: write_records(control, topic, records, partition, self._timeout),
                self._timeout + _ASK_TIMEOUT,
            )
        except ApiError as refusal:
            raise RefusedError(refusal.code.name, refusal.message) from None
        except (ClientError, TimeoutError) as problem:
            raise NotReadyError(f"no response; some records may have been written: {problem}") from problem

    def records(self, topic: str, at_least: int = 0, timeout: float = 30.0) -> list[RecordView]:
        """Returns the committed records of a topic, by partition and offset, once there are `at_least` that many.

        A topic that does not exist has no records. Raises `NotReadyError`, `RefusedError`.
        """
        records: list[RecordView] = []

        def lacking() -> str:
            try:
                records[:] = self._ask(lambda control: read_records(control, topic))
            except ApiError as refusal:
                if refusal.code not in _READ_AGAIN:
                    raise RefusedError(refusal.code.name, refusal.message) from None
                is_absent = topic not in self._ask(Control.view).topics
                records.clear()
                return "" if is_absent and not at_least else f"{refusal.code.name}: {refusal.message}"
            return "" if len(records) >= at_least else f"{len(records)} records"

        _wait(lacking, f"for {at_least or 'the'} records of topic {topic!r}", _CLOCK.monotonic() + timeout)
        return records

    async def records_async(self, topic: str, at_least: int = 0, timeout: float = 30.0) -> list[RecordView]:
        return await asyncio.to_thread(self.records, topic, at_least, timeout)

    # -- groups -------------------------------------------------------------------------------------------------------

    def groups(self) -> list[GroupView]:
        """Returns the groups of every kind, sorted by name. Omits groups whose coordinator is changing."""
        views: list[GroupView] = []
        for node in self._connected():
            with suppress(NotReadyError, ClientError):  # another thread stops or starts it
                views += node.groups(_ASK_TIMEOUT)
        return sorted(views, key=lambda view: view.name)

    def group(self, name: str) -> GroupView | None:
        """Returns type, state, members and lag of a group; None if no running node coordinates it."""
        return next((view for view in self.groups() if view.name == name), None)

    def begin_test(self) -> None:
        """Records the groups of earlier tests, so that `wait_until_read` waits until they are used again."""
        self._earlier_groups = {view.name: view for view in self.groups()}

    def wait_until_read(self, group: str, timeout: float = 30.0, *, topic: str | None = None) -> None:
        """Waits until a group exists, has partitions, and has no lag in them. Raises `NotReadyError`.

        With `topic`, it also waits until the group reads that topic.
        """

        def lacking() -> str:
            view = self.group(group)
            if view is None:
                return "no consumer has joined the group"
            if view.lag is None:
                return "the group has no partitions yet, or their lag is not known"
            if view.lag:
                return f"lag {view.lag}"
            if topic is not None:
                reads_topic = any(position.topic == topic for position in view.positions)
                return "" if reads_topic else f"the group does not read topic {topic!r}"
            earlier = self._earlier_groups.get(group)
            if earlier is not None and not view.members and view.positions <= earlier.positions:
                return "the group is left over from an earlier test, and has committed nothing in this one"
            return ""

        _wait(lacking, f"for group {group!r} to read all records", _CLOCK.monotonic() + timeout)

    async def wait_until_read_async(self, group: str, timeout: float = 30.0, *, topic: str | None = None) -> None:
        await asyncio.to_thread(self.wait_until_read, group, timeout, topic=topic)

    def drop_connections(self) -> int:
        """Closes all client connections of all nodes. Returns their number."""
        return sum(node.drop_connections() for node in self.nodes)

    # -- requests to the nodes ----------------------------------------------------------------------------------------

    def _ask[R](self, question: Callable[[Control], Coroutine[Any, Any, R]], node: ClusterNode | None = None) -> R:
        """Asks a node, or any running one. Raises `RefusedError`, `NotReadyError`."""
        candidates = [node] if node is not None else self._connected()
        if not candidates:
            raise NotReadyError("no broker is running")
        problem: Exception | None = None
        for candidate in candidates:
            try:
                return candidate.ask(question, _ASK_TIMEOUT)
            except (ClientError, TimeoutError, NotReadyError) as trouble:
                problem = trouble
        raise NotReadyError(f"no response: {problem}") from problem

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
        time.sleep(_POLL_SECONDS)


def _identity(configs: Sequence[BrokerConfig]) -> tuple[str, bytes]:
    """Returns the id and the secret of the cluster whose data is in the directory, or new ones.

    Raises `ConfigError`.
    """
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
        raise ValueError("no other replica is in sync; pass the target broker as `to`")
    return others[0]
