"""Sends the HTTP API's Kafka requests to the broker's own handlers, or to the broker that is responsible.

If another broker is the leader or coordinator, the request is forwarded with the caller's principal, and the handlers
there check access. Any broker can therefore respond for the whole cluster.
"""

from __future__ import annotations

import asyncio
import itertools
import math
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Final
from uuid import UUID

from sprawl.base.config.http_settings import AlertSilence
from sprawl.base.contract.alerts import ALERTS, Alert
from sprawl.base.contract.brokers import BrokerRow
from sprawl.base.contract.calls import NodeCall, NoQuery
from sprawl.base.contract.client_facts import HTTP_CLIENT_ID
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.groups import OneGroup
from sprawl.base.contract.loads import BACKUP, LOAD, ClusterBackup, LoadRow
from sprawl.base.contract.network import NetworkHealth
from sprawl.base.contract.replica_status import ReplicaReport
from sprawl.base.contract.secret_rotation import SecretRotation
from sprawl.base.contract.topics import SEGMENTS, LocatedSegment, SegmentsQuery
from sprawl.base.contract.traffic_drops import TRAFFIC_DROPS, TrafficDrop
from sprawl.base.contract.verdicts import VERDICTS, Verdict, VerdictQuery
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import CLUSTER, Operation, check_access
from sprawl.base.wire.client import ClientError
from sprawl.base.wire.dispatch import Handler, RequestContext, response_of
from sprawl.broker.any_node.tunnels import ABOUT_ONE_BROKER
from sprawl.broker.coordinators.topic import CoordinatorKind
from sprawl.broker.groups.records import TOPIC as OFFSETS_TOPIC
from sprawl.broker.handlers.encoded_metadata import plain
from sprawl.broker.handlers.forwarder import NOBODY
from sprawl.broker.handlers.served_by import ActiveController
from sprawl.cluster.calls.replica_reports import collect_reports
from sprawl.cluster.metadata.cluster_state import STATE_TOPICS
from sprawl.node.services import APIS, Services
from sprawl.operations.cluster.alerts import merged
from sprawl.operations.cluster.backup import NO_BACKUP, backup_row, bytes_by_topic, usage_in
from sprawl.operations.cluster.loads import load_row
from sprawl.operations.cluster.port_probe import is_port_closed
from sprawl.operations.cluster_queries import Vantage
from sprawl.operations.errors import ClusterRefusedError
from sprawl.operations.http.declarations import Caller
from sprawl.operations.http.decoded_records import RequestReaders
from sprawl.operations.http.problems import Problem
from sprawl.operations.http.visible_topics import VisibleTopics
from sprawl.operations.offsets import Partition, known_offsets
from sprawl.operations.retries import refusal_of, with_retries
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.invalid_fields import naming_invalid_field
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import REQUESTS, ApiVersionsRequest, ApiVersionsResponse

_BY_NAME: Final[Mapping[ApiKey, int]] = {
    ApiKey.PRODUCE: 12,
    ApiKey.FETCH: 12,
    ApiKey.OFFSET_COMMIT: 9,
    ApiKey.OFFSET_FETCH: 9,
}
"""The last versions that identify topics by name."""
_CHANNELS: Final = 16
"""Connections per broker that forwarded requests share. Requests on one connection wait for each other, so fetches
have as many again, and never delay a forwarded Produce."""
_LONG_POLL_MS: Final = 1000
"""A fetch that may wait longer has a connection of its own."""
_TIMEOUT: Final = 10.0
_SILENT_SECONDS: Final = 2.0
"""Time after which a broker counts as unresponsive."""
_VERDICTS_PER_ITERATION: Final = 100
_SILENCE_KEPT: Final = 2.0
"""Seconds for which the list of silent nodes is reused."""


class ClusterClient:
    def __init__(self, services: Services, routes: Mapping[ApiKey, Handler], runtime: Runtime, listener: str) -> None:
        """Routes each Kafka API to the broker that serves it. Raises `ConfigError`."""
        self.services = services
        self.runtime = runtime
        self.budget = services.long_requests
        self.calls = services.metadata.calls
        self.authorizer = services.metadata.authorizer
        self.visible = VisibleTopics(services.image, self.authorizer)
        self.readers = RequestReaders(services, runtime)
        self._listener = listener
        self._me = services.identity.node_id
        self._forwarder = services.forwarder(any_node=True)
        self._numbers = itertools.cycle(range(-_CHANNELS, 0))
        self._silent: frozenset[int] = frozenset()
        self._asked_at = -math.inf
        self._asking_all = asyncio.Lock()
        self._handlers = routes
        """Handlers for this broker only. `_routes` first finds the responsible broker."""
        self._routes = {key: APIS[key].served_by.route(routes[key], self._forwarder) for key in routes}

    def of(self, caller: Caller) -> CallerQueries:
        """Returns the interface for operations of this caller."""
        return CallerQueries(self, caller)

    def require(self, caller: Caller, operation: Operation) -> None:
        """Checks that the caller may perform the operation on the cluster. Raises `Problem`."""
        if not self.authorizer.authorize(caller, operation, CLUSTER):
            wanted = operation.name.replace("_", " ").lower()
            raise Problem(403, f"{caller.principal} needs {wanted} on the cluster", "CLUSTER_AUTHORIZATION_FAILED")

    def leaders(self, caller: Caller, name: str) -> dict[Partition, int]:
        """Returns the leader of each partition of a topic; -1: none. Raises `Problem`."""
        partitions = self.visible.one(caller, name).topic.partitions
        return {(name, partition.index): partition.leader for partition in partitions}

    async def offsets(
        self, caller: Caller, leaders: Mapping[Partition, int], timestamp: int, *, committed: bool = False
    ) -> dict[int, int]:
        """Returns offsets by partition, without partitions whose leader did not respond.

        `committed`: the latest offset is that of the first record of an open transaction.
        """
        known = await known_offsets(self.of(caller), leaders, timestamp, committed=committed)
        return {partition: offset for (_, partition), offset in known.items()}

    def silences(self) -> tuple[AlertSilence, ...]:
        settings = self.services.settings.broker(self.services.image())
        return tuple(map(AlertSilence.parse, settings.sprawl_alerts_silenced))

    def active_nodes(self) -> list[int]:
        return sorted(self._forwarder.alive())

    def registered_nodes(self) -> list[int]:
        return sorted(self.services.image().brokers)

    def coordinator_of(self, kind: CoordinatorKind, key: str) -> int:
        """Returns the coordinator's broker ID. Raises `ClusterRefusedError` while there is none."""
        node_id = self._forwarder.coordinator_of(kind, key)
        if node_id == NOBODY:
            raise ClusterRefusedError.of(key, ErrorCode.COORDINATOR_NOT_AVAILABLE, None)
        return node_id

    async def ask[R: Response](self, caller: Caller, request: Request, expect: type[R]) -> R:
        """Executes a Kafka request on the caller's behalf. Raises `ApiError`, `ClientError`, `InvalidFieldError`."""
        key = ApiKey(type(request).API_KEY)
        context = self._context(caller, key)
        if isinstance(APIS[key].served_by, ActiveController):
            # The controller's own broker must reject what other brokers could not forward, such as `User:` plus a name
            # of the maximum length.
            with naming_invalid_field(request):
                request.build(context.api_version)
        answer = await response_of(self._routes[key](context, request))
        if key is ApiKey.METADATA:
            answer = plain(answer)
        assert isinstance(answer, expect), f"the response to {key.name} is no {expect.__name__}"
        return answer

    async def ask_node[R: Response](
        self, caller: Caller, node: int, request: Request, expect: type[R], version: int | None = None
    ) -> R:
        """Sends a request to one specific broker. Raises `ApiError`, `ClientError`."""
        if node not in self.services.image().brokers:
            raise ApiError(ErrorCode.BROKER_ID_NOT_REGISTERED, f"broker {node} does not exist")
        key = ApiKey(type(request).API_KEY)
        context = self._context(caller, key)
        context.is_forwarded = key in ABOUT_ONE_BROKER  # or this node would answer for all, with `sprawl.routing=any`
        if version is not None:
            context.api_version = min(version, context.api_version)
        waits = getattr(request, "max_wait_ms", getattr(request, "timeout_ms", 0)) / 1000
        timeout = max(_TIMEOUT, waits + 5.0)
        if node != self._me and getattr(request, "max_wait_ms", 0) > _LONG_POLL_MS:
            answer = await self._forwarder.long_poll(node, context, request, timeout)
        else:
            answer = await self._forwarder.ask(node, self._handlers[key], context, request, timeout)
        assert isinstance(answer, expect), f"the response to {key.name} is no {expect.__name__}"
        return answer

    async def ask_coordinator[G: OneGroup, A](self, call: NodeCall[G, A], query: G, caller: Caller) -> A:
        """Asks the coordinator of the query's group. Raises `ApiError`, `ClientError`."""
        node = self._forwarder.coordinator_of(CoordinatorKind.GROUP, query.group)
        return await self.calls.ask_node(node, call, query, caller)

    async def silent(self) -> frozenset[int]:
        """Returns the active brokers that do not respond to this one, because they hang or are partitioned.

        The controller fences such brokers once their session has expired.
        """
        async with self._asking_all:
            now = self.runtime.clock.monotonic()
            if now >= self._asked_at + _SILENCE_KEPT:
                others = [node_id for node_id in self.active_nodes() if node_id != self._me]
                answers = await asyncio.gather(*map(self._answers, others))
                self._silent = frozenset(node for node, answer in zip(others, answers, strict=True) if not answer)
                self._asked_at = self.runtime.clock.monotonic()
            return self._silent

    async def _answers(self, node: int) -> bool:
        try:
            await self.services.peers.request(
                node, ApiVersionsRequest(), expect=ApiVersionsResponse, timeout=_SILENT_SECONDS, channel="silence"
            )
        except ClientError:
            return False
        return True

    async def segments(self, caller: Caller, topic: str, partition: int) -> list[LocatedSegment]:
        """Asks the leader of the partition. Raises `ApiError`, `ClientError`."""
        leader = self._forwarder.leader_of(topic, UUID(int=0), partition)
        if leader < 0:
            raise ApiError(ErrorCode.LEADER_NOT_AVAILABLE, f"{topic}-{partition} currently has no leader: retry later")
        return await self.calls.ask_node(leader, SEGMENTS, SegmentsQuery(topic, partition), caller)

    def _context(self, caller: Caller, key: ApiKey) -> RequestContext:
        version = _BY_NAME.get(key, REQUESTS[key].MAX_VERSION)
        number = next(self._numbers) - (_CHANNELS if key is ApiKey.FETCH else 0)
        context = RequestContext(version, HTTP_CLIENT_ID, caller.client_host, caller.principal, self._listener, number)
        context.connection.sees_all_brokers = True
        return context


_WAIT_LIMIT_SECONDS: Final = 5.0


class CallerQueries:
    """The cluster as one caller may use it (`ClusterQueries`)."""

    timeout_ms = 30_000

    def __init__(self, cluster: ClusterClient, caller: Caller) -> None:
        self._cluster = cluster
        self._caller = caller
        self.missed: set[int] = set()
        """Brokers whose part is missing in what an operation has returned."""

    async def ask[R: Response](
        self, message: Request, answer: type[R], broker: int | None = None, *, version: int | None = None
    ) -> R:
        """Sends a request to `broker`, or routes it if that is None. Raises `ClusterRefusedError`."""
        await sleep(0)  # local handlers never yield, and an operation may cover thousands of partitions
        try:
            if broker is None:
                return await self._cluster.ask(self._caller, message, answer)
            return await self._cluster.ask_node(self._caller, broker, message, answer, version)
        except ApiError as refusal:
            name = "the cluster" if broker is None else f"broker {broker}"
            raise ClusterRefusedError.of(name, int(refusal.code), refusal.message) from None
        except ClientError as problem:
            raise refusal_of(problem) from problem

    async def brokers(self) -> list[int]:
        return self._cluster.active_nodes()

    def now_ms(self) -> int:
        return self._cluster.runtime.clock.wall_ms()

    async def silent(self, brokers: Sequence[int]) -> list[int]:
        silent = await self._cluster.silent()
        return [broker for broker in brokers if broker in silent]

    def refused_certificates(self) -> Mapping[int, str]:
        return {}  # a node does not connect as a client

    async def prefer_broker_with_controller(self) -> None:
        """Does nothing, because an HTTP request asks for this broker's view."""

    async def vantage(self, brokers: Sequence[BrokerRow]) -> Vantage:
        return Vantage(self._cluster.services.identity.node_id)

    async def network(self) -> NetworkHealth:
        """Raises `ApiError` if the caller may not describe the cluster."""
        check_access(self._cluster.authorizer, self._caller, Operation.DESCRIBE, CLUSTER)
        return self._cluster.services.link_health.health()

    async def coordinator(self, group: str) -> int:
        """Returns the broker ID of a group's coordinator. Raises `ClusterRefusedError`."""
        if OFFSETS_TOPIC not in self._cluster.services.image().topics:
            message = f"group {group!r} does not exist: the cluster has no groups yet"
            raise ClusterRefusedError.of(f"group {group}", ErrorCode.GROUP_ID_NOT_FOUND, message)
        return self._cluster.coordinator_of(CoordinatorKind.GROUP, group)

    async def coordinator_of_transaction(self, name: str) -> int:
        """Returns the broker ID of a transaction coordinator. Raises `ClusterRefusedError`."""
        return self._cluster.coordinator_of(CoordinatorKind.TRANSACTION, name)

    async def with_retries[T](self, work: Callable[[], Awaitable[T]], *, only_reads: bool = False) -> T:
        return await with_retries(work, _WAIT_LIMIT_SECONDS, only_reads=only_reads)

    def offers(self, request: type[Request]) -> bool:
        return True

    def version_of(self, request: type[Request]) -> int:
        return request.MAX_VERSION

    def must_offer(self, request: type[Request]) -> None:
        """Does nothing, because this node knows all requests."""

    async def alerts(self) -> list[Alert]:
        """Returns the alerts of all nodes. Raises `ApiError` if the caller may not describe the cluster."""
        answers = await self._cluster.calls.ask(ALERTS, NoQuery(), self._caller)
        self.missed.update(answers.silent)
        return merged(answers.rows(), self._cluster.silences(), self.now_ms())

    async def of_each_node[A](self, call: NodeCall[NoQuery, A], failure: str) -> dict[int, A | str]:
        """Returns the response of each registered broker, or the reason why it has none. Raises `ApiError`."""
        answers = await self._cluster.calls.ask(call, NoQuery(), self._caller)
        silent = await self.silent(answers.silent) if answers.silent else []
        self.missed.update(silent)
        outcomes: dict[int, A | str] = dict.fromkeys(self._cluster.registered_nodes(), "is not active")
        outcomes |= dict.fromkeys(answers.silent, f"{failure}: it may be overloaded")
        outcomes |= dict.fromkeys(silent, "does not respond")
        return {**outcomes, **answers.by_node}

    async def loads(self) -> list[LoadRow]:
        """Returns each broker's load. Raises `ApiError` if the caller may not describe the cluster."""
        failure = "did not report its load"
        loads = await self.of_each_node(LOAD, failure)
        return [load_row(node, load or failure) for node, load in loads.items()]

    async def backup(self) -> ClusterBackup:
        """Collects the backup status from all brokers. Raises `ApiError` if the caller may not describe the cluster."""
        cluster, services = self._cluster, self._cluster.services
        nodes = cluster.active_nodes() if services.tiers.service is not None else [services.identity.node_id]
        answers = await cluster.calls.ask(BACKUP, NoQuery(), self._caller, nodes=nodes)
        if services.tiers.service is None:
            return NO_BACKUP
        self.missed.update(await self.silent(answers.silent) if answers.silent else ())
        image, leaderless, left_out = services.image(), list[str](), list[str]()
        visible = {health.topic.name for health in await cluster.visible.all(self._caller)}
        async for name, topic in cooperatively(image.topics.items()):
            if name in STATE_TOPICS:
                continue
            if not services.settings.topic(image, name).is_backed_up:
                left_out += [name] if name in visible else []
            elif any(partition.leader < 0 for partition in topic.partitions):
                leaderless.append(f"a partition of {name if name in visible else 'another topic'}")
        names = {topic.id: name for name, topic in image.topics.items() if name in visible}
        parts = list(map(answers.by_node.get, nodes))
        trash = None if leaderless else bytes_by_topic((part.trash_bytes if part else None for part in parts), names)
        usage = usage_in(parts)
        old_versions = bytes_by_topic([None if usage is None else usage.old_version_bytes], names)
        cache = bytes_by_topic((part.cache_bytes if part else None for part in parts), names)
        return with_fields(
            backup_row(answers.by_node, nodes, leaderless, left_out),
            trash_bytes=trash,
            cache_bytes=cache,
            old_version_bytes=old_versions,
        )

    async def secret_rotation(self) -> SecretRotation:
        return await self._cluster.services.secret.rotation(self._caller)

    async def replica_reports(self) -> list[ReplicaReport]:
        """Returns the offline and damaged replicas of the topics that the caller may describe. Raises `Problem`."""
        cluster = self._cluster
        cluster.require(self._caller, Operation.DESCRIBE)
        visible = await cluster.visible.all(self._caller)
        topics = (health.topic for health in visible if health.leaderless)
        offline = [(topic, partition) for topic in topics for partition in topic.partitions if partition.leader < 0]
        reports = await collect_reports(cluster.calls, cluster.services.image(), offline, with_damaged=True)

        topic_ids = {health.topic.id for health in visible}
        return [
            with_fields(report, replicas=tuple(status for status in report.replicas if status.topic_id in topic_ids))
            for report in reports
        ]

    async def traffic_drops(self) -> list[TrafficDrop]:
        answers = await self._cluster.calls.ask(TRAFFIC_DROPS, NoQuery(), self._caller)
        self.missed.update(await self.silent(answers.silent) if answers.silent else ())
        return sorted(answers.rows(), key=lambda drop: (drop.level.rank, drop.topic))

    async def verdicts(self, group: str | None = None) -> list[Verdict]:
        """Returns lag diagnoses, omitting groups whose coordinator does not respond."""
        nodes = None if group is None else [await self.coordinator(group)]
        answers = await self._cluster.calls.ask(VERDICTS, VerdictQuery(group), self._caller, nodes=nodes)
        self.missed.update(await self.silent(answers.silent) if answers.silent else ())
        verdicts = []
        async for verdict in cooperatively(answers.rows(), _VERDICTS_PER_ITERATION):
            if verdict.key is not None and self._cluster.readers.hides_key(self._caller, verdict.topic):
                verdict = with_fields(verdict, key=None)
            verdicts.append(with_fields(verdict, cause=verdict.full_cause))
        return sorted(verdicts, key=lambda verdict: (verdict.group, verdict.topic))

    async def is_port_closed(self, host: str, port: int) -> bool:
        return await is_port_closed(self._cluster.runtime.network, host, port)

    def random_bytes(self, count: int) -> bytes:
        return self._cluster.runtime.token_bytes(count)


_SHARE: Final = 0.1
"""Maximum fraction of time spent on collecting."""
_CALLERS: Final = 16


class RecentFacts[F]:
    """Caches facts about all partitions, because collecting them may take seconds.

    One collection runs at a time. Its facts serve all requests of the same caller for ten times as long as it took. The
    caller's host is part of the cache key, because ACLs may refer to it.
    """

    def __init__(self, now: Callable[[], float], is_whole: Callable[[F], bool] = lambda _: True) -> None:
        """Creates an empty cache. `now` returns monotonic seconds. Only results that pass `is_whole` are cached."""
        self._now = now
        self._is_whole = is_whole
        self._kept: dict[Caller, tuple[float, F]] = {}
        """The expiry time and the facts, by caller."""
        self._collecting = asyncio.Lock()

    async def of(self, caller: Caller, collect: Callable[[], Awaitable[F]]) -> F:
        """Returns the caller's cached result, or calls `collect` and propagates its errors."""
        async with self._collecting:
            began = self._now()
            if caller in self._kept and began < self._kept[caller][0]:
                return self._kept[caller][1]
            facts = await collect()
            ended = self._now()
            self._kept.pop(caller, None)
            if not self._is_whole(facts):
                return facts
            self._kept[caller] = ended + (ended - began) / _SHARE, facts
            if len(self._kept) > _CALLERS:
                del self._kept[next(iter(self._kept))]
            return facts
