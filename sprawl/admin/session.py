"""Connects a command to the cluster, sends its requests, and maps failures to exit codes.

A request for a specific broker goes to its advertised address. If that address is unreachable or leads to another
broker, the request is tunneled (`sprawl/broker/any_node/tunnels.py`). Requests that fail during an election are retried
until the timeout.
"""

from __future__ import annotations

import asyncio
import struct
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from typing import Any, Final, NamedTuple
from urllib.parse import urlencode

from sprawl.admin.errors import fail, fail_by
from sprawl.admin.http_api import OlderNodeError, address_at, request
from sprawl.admin.target import Target as Target
from sprawl.admin.target import bootstrap_address
from sprawl.admin.vantage import addresses_for_clients, first_with_controller, serving_brokers
from sprawl.base.config import listeners
from sprawl.base.contract.alerts import Alert
from sprawl.base.contract.brokers import BrokerRow
from sprawl.base.contract.loads import ClusterBackup, LoadRow
from sprawl.base.contract.network import NETWORK_ROUTE, NetworkHealth
from sprawl.base.contract.replica_status import ReplicaReport
from sprawl.base.contract.secret_rotation import SecretRotation
from sprawl.base.contract.traffic_drops import TrafficDrop
from sprawl.base.contract.verdicts import Verdict
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.pauses import backoff_delay
from sprawl.base.runtime.real import RealRuntime
from sprawl.base.wire.client import (
    ClientError,
    KafkaClient,
    NotConnectedError,
    UntrustedBrokerError,
    VersionRange,
)
from sprawl.base.wire.sasl import SaslError, prove
from sprawl.base.wire.tunnels import open_tunnel
from sprawl.operations.cluster.port_probe import is_port_closed
from sprawl.operations.cluster_queries import Vantage
from sprawl.operations.errors import (
    DENIED,
    FOR_A_MOMENT,
    NOT_FOUND,
    USAGE,
    ClusterRefusedError,
    NoAnswerError,
    must_succeed,
)
from sprawl.operations.listings import registered_brokers
from sprawl.operations.retries import refusal_of, with_retries
from sprawl_protocol.invalid_fields import naming_invalid_field
from sprawl_protocol.layout import UnsupportedField
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import (
    ApiVersionsRequest,
    ApiVersionsResponse,
    DescribeGroupsRequest,
    DescribeGroupsResponse,
    DescribeTransactionsRequest,
    DescribeTransactionsResponse,
    FindCoordinatorRequest,
    FindCoordinatorResponse,
    MetadataRequest,
    MetadataResponse,
)
from sprawl_protocol.primitives import INT32_MAX
from sprawl_protocol.text import InvalidFieldError

_VERDICT_SECONDS: Final = 5.0
"""Timeout after which a group is described without its diagnosis, as when a firewall blocks the HTTP port."""
_MIN_HTTP_SECONDS: Final = 30.0
"""Minimum HTTP timeout, because computing a balancer plan takes a while."""
_SEVERAL_COORDINATORS: Final = 4
"""First version in which FindCoordinator takes a list."""
_GROUP: Final = 0
_TRANSACTION: Final = 1
"""FindCoordinator's key types."""
_TLS_STEPS: Final = (
    ("certificate has expired", "Replace the certificate of the broker"),
    ("certificate is not yet valid", "Set the clock of this host, or replace the certificate of the broker"),
    (
        "mismatch, certificate is not valid for",
        "Connect to a host name that the certificate covers, or issue a new certificate",
    ),
    (
        "certificate verify failed",
        "Add the CA that issued the certificate to the trust store (ssl.truststore.location)",
    ),
    ("WRONG_VERSION_NUMBER", "This listener does not use TLS: choose another listener or security.protocol"),
)
"""TLS handshake errors, by OpenSSL's text, with their fixes. The first match wins."""
_SILENCE: Final = 2.0
"""Seconds after which a broker counts as unresponsive."""
_DIRECT_SECONDS: Final = 1.0
"""Time for a connection to a broker's own address. Then a tunnel is tried."""
_MIN_BACKOFF: Final = 0.2
_MAX_BACKOFF: Final = 10.0


class _TunnelFailure(NamedTuple):
    """Delays the next tunnel to an offline broker, because each attempt opens a connection to a healthy one."""

    reason: str
    repeats: int
    retry_at: float


class Session:
    """One command's connections: to the bootstrap broker, and to other brokers on demand."""

    def __init__(self, client: KafkaClient, target: Target, runtime: Runtime) -> None:
        self._client = client
        self._target = target
        self._timeout = timeout = target.timeout
        self._runtime = runtime
        self._others: dict[int, KafkaClient] = {}
        self._addresses: dict[int, tuple[str, int]] = {}
        self._connecting: defaultdict[int, asyncio.Lock] = defaultdict(asyncio.Lock)
        """One lock per broker, so that a hung broker does not block requests to others."""
        self._reconnecting = asyncio.Lock()
        self._closed = False
        self._is_greeted = False
        self._entry_node: int | None = None
        """The node of the first connection; None if it offers no tunnels."""
        self._cluster_id: str | None = None
        self._http: dict[int, str | None] = {}
        """HTTP addresses of brokers; None for a broker without HTTP."""
        self._refused_certificates: dict[int, str] = {}
        self._tunneled: set[int] = set()
        """Brokers whose own address failed at the latest attempt."""
        self._passed_over = ""
        self._failed_tunnels: dict[tuple[int, tuple[str, int]], _TunnelFailure] = {}
        """By the target broker and the address that was connected to."""
        self.timeout_ms = int(min(timeout * 1000, INT32_MAX))

    async def ask[R: Response](
        self,
        message: Request,
        answer: type[R],
        broker: int | None = None,
        *,
        version: int | None = None,
        timeout: float | None = None,
    ) -> R:
        """Asks as `ClusterQueries.ask` does. `timeout` replaces the session's."""
        try:
            client = await self._any() if broker is None else await self._at(broker)
            newest = client.version_for(type(message))
            chosen = newest if version is None else min(version, newest)
            with naming_invalid_field(message):
                return await client.request(message, chosen, timeout=timeout, expect=answer)
        except InvalidFieldError as problem:
            raise ClusterRefusedError(str(problem), USAGE) from None
        except UnsupportedField as problem:
            raise ClusterRefusedError(f"The broker is too old for this command: {problem}.") from None
        except ClientError as problem:
            raise refusal_of(problem) from problem

    @property
    def local_host(self) -> str | None:
        return self._client.local_host

    async def brokers(self) -> list[int]:
        """Returns the brokers that serve clients. Raises `ClusterRefusedError`."""
        answer = await self.ask(MetadataRequest(topics=[], allow_auto_topic_creation=False), MetadataResponse)
        self._cluster_id = answer.cluster_id
        self._addresses = {broker.node_id: (broker.host, broker.port) for broker in answer.brokers}
        return sorted(self._addresses)

    async def with_retries[T](self, work: Callable[[], Awaitable[T]], *, only_reads: bool = False) -> T:
        return await with_retries(work, self._timeout, only_reads=only_reads)

    async def silent(self, brokers: Sequence[int]) -> list[int]:
        async def answers(broker: int) -> bool:
            if broker in self._refused_certificates and broker in self._others:
                await self._others.pop(broker).close()  # the broker may have a new certificate by now
            try:
                async with asyncio.timeout(_DIRECT_SECONDS + _SILENCE):
                    await self.ask(ApiVersionsRequest(), ApiVersionsResponse, broker, timeout=_SILENCE)
            except ClusterRefusedError, TimeoutError:
                return False
            return True

        found = await asyncio.gather(*map(answers, brokers))
        return [broker for broker, answer in zip(brokers, found, strict=True) if not answer]

    def refused_certificates(self) -> Mapping[int, str]:
        return dict(self._refused_certificates)

    async def prefer_broker_with_controller(self) -> None:
        """Raises `ClusterRefusedError`."""
        await self.brokers()
        if self._entry_node is None:
            return
        current = self._client.address
        known = dict.fromkeys((*map(bootstrap_address, self._target.bootstrap), *self._addresses.values()))
        others = [address for address in known if address not in (current, self._addresses.get(self._entry_node))]
        chosen = await first_with_controller(self._connect, current, others)
        if chosen is not None and chosen != current:
            self._passed_over = listeners.address(*current)
            self._target = replace(self._target, bootstrap=(listeners.address(*chosen), *self._target.bootstrap))
            for client in (self._client, *self._others.values()):
                await client.close()
            await self.brokers()

    async def vantage(self, brokers: Sequence[BrokerRow]) -> Vantage:
        addresses = {broker.id: (broker.host, broker.port) for broker in brokers}
        uses = Counter(addresses.values())
        own = {broker: address for broker, address in addresses.items() if uses[address] == 1}
        fenced = {broker.id: own[broker.id] for broker in brokers if not broker.is_active and broker.id in own}
        tunneled = {
            broker: own[broker]
            for broker in self._tunneled & own.keys() & self._others.keys()
            if self._others[broker].connected and broker not in {*fenced, *self._refused_certificates}
        }
        serving = await serving_brokers(self._connect, fenced | tunneled)
        given = await addresses_for_clients(self._connect, self._client.address) if tunneled else None
        unreachable = {
            broker: listeners.address(*address)
            for broker, address in tunneled.items()
            if broker not in serving and address in (given or ())
        }
        return Vantage(self._entry_node, self._passed_over, frozenset(serving & fenced.keys()), unreachable)

    async def network(self) -> NetworkHealth | None:
        return await self.get_if_served(NETWORK_ROUTE, NetworkHealth)

    async def _connect(self, host: str, port: int) -> KafkaClient:
        return await _connect(self._runtime, self._target, host, port)

    async def coordinator(self, group: str) -> int:
        """Returns the coordinator of a group. Raises `ClusterRefusedError`."""

        async def loads(broker: int) -> int:
            """Returns the error code if the coordinator is loading. Other errors surface in the actual request."""
            probe = await self.ask(DescribeGroupsRequest(groups=[group]), DescribeGroupsResponse, broker)
            return probe.groups[0].error_code

        return await self.with_retries(lambda: self._coordinator(_GROUP, group, f"group {group}", loads))

    async def coordinator_of_transaction(self, name: str) -> int:
        """Returns the broker ID of a transaction coordinator, with retries. Raises `ClusterRefusedError`."""
        self.must_offer(DescribeTransactionsRequest)

        async def loads(broker: int) -> int:
            question = DescribeTransactionsRequest(transactional_ids=[name])
            probe = await self.ask(question, DescribeTransactionsResponse, broker)
            return probe.transaction_states[0].error_code

        return await self.with_retries(lambda: self._coordinator(_TRANSACTION, name, f"transaction {name}", loads))

    async def _coordinator(self, kind: int, key: str, what: str, loads: Callable[[int], Awaitable[int]]) -> int:
        """Returns the coordinator once it has loaded its state. There is none while its topic is being created."""
        several = self._client.version_for(FindCoordinatorRequest) >= _SEVERAL_COORDINATORS
        question = FindCoordinatorRequest(key="" if several else key, key_type=kind)
        if several:
            question.coordinator_keys = [key]
        answer = await self.ask(question, FindCoordinatorResponse)
        found = answer.coordinators[0] if answer.coordinators else answer
        must_succeed(what, found)
        self._addresses[found.node_id] = (found.host, found.port)
        code = await loads(found.node_id)
        if code in FOR_A_MOMENT:
            raise ClusterRefusedError.of(what, code, None)
        return found.node_id

    async def address(self, broker: int) -> tuple[str, int]:
        """Returns the address that a broker advertises. Raises `ClusterRefusedError` unless the broker is active."""
        if broker not in self._addresses or self._cluster_id is None:
            await self.brokers()
        if broker in self._addresses:
            return self._addresses[broker]
        raise ClusterRefusedError(f"broker {broker} is not active; see `broker list`", NOT_FOUND)

    async def host_of(self, broker: int) -> str:
        """Returns the host by which this machine reaches a broker's other ports. Raises `ClusterRefusedError`."""
        is_connected = broker == self._entry_node and broker in self._others
        host, _ = self._others[broker].address if is_connected else await self.address(broker)
        return host

    def now_ms(self) -> int:
        return self._runtime.clock.wall_ms()

    async def alerts(self) -> list[Alert] | None:
        """Returns the firing alerts, or None if no broker serves HTTP. Raises `ClusterRefusedError`."""
        if await self._http_address(None) is None:
            return None
        return await self.http("GET", "/v1/alerts?of=cluster", answer=list[Alert])

    async def loads(self) -> list[LoadRow] | None:
        """Returns each broker's load, or None if no broker serves HTTP. Raises `ClusterRefusedError`."""
        if await self._http_address(None) is None:
            return None
        return await self.http("GET", "/v1/load", answer=list[LoadRow])

    async def backup(self) -> ClusterBackup | None:
        return await self.get_if_served("/v1/backup", ClusterBackup)

    async def secret_rotation(self) -> SecretRotation | None:
        return await self.get_if_served("/v1/secret", SecretRotation)

    async def replica_reports(self) -> list[ReplicaReport] | None:
        return await self.get_if_served("/v1/replica-reports", list[ReplicaReport])

    async def traffic_drops(self) -> list[TrafficDrop]:
        return await self.get_if_served("/v1/traffic-drops", list[TrafficDrop]) or []

    async def verdicts(self, group: str | None = None) -> list[Verdict] | None:
        seconds = None if group is None else min(self._timeout, _VERDICT_SECONDS)
        query = "" if group is None else f"?{urlencode({'group': group})}"
        return await self.get_if_served(f"/v1/verdicts{query}", list[Verdict], seconds)

    async def get_if_served[A](self, path: str, answer: type[A], seconds: float | None = None) -> A | None:
        """Sends a GET request.

        Returns None if no broker serves HTTP, or all are of an earlier release. Raises `ClusterRefusedError`.
        """
        if await self._http_address(None) is None:
            return None
        try:
            return await self.http("GET", path, timeout=seconds, answer=answer)
        except OlderNodeError:
            return None

    async def is_port_closed(self, host: str, port: int) -> bool:
        """Probes a port, also through the connected broker, because the address may be unreachable from this host."""
        is_closed = await is_port_closed(self._runtime.network, host, port)
        if not is_closed or self._entry_node is None:
            return is_closed
        _, brokers = await registered_brokers(self)
        for broker in brokers:
            if (broker.host, broker.port) == (host, port):
                return await self._is_gone(broker.broker_id)
        return True

    async def _is_gone(self, broker: int) -> bool:
        """Returns True if a tunnel fails immediately. A broker that hangs lets the tunnel wait."""
        self._failed_tunnels.pop((broker, self._client.address), None)  # the result must be current
        try:
            async with asyncio.timeout(_SILENCE):
                client = await self._tunnel(broker, self._client.address, is_own=False)
        except TimeoutError:
            return False
        except ClientError:
            return True
        await client.close()
        return False

    async def http[A](
        self,
        method: str,
        path: str,
        body: Any = None,
        *,
        answer: type[A],
        broker: int | None = None,
        timeout: float | None = None,
    ) -> A:
        """Asks the HTTP API of this broker; of any, if this one serves none. Without a `broker`, asks the others if the
        first one is too old for the operation. Raises `ClusterRefusedError`."""
        address = await self._http_address(broker)
        if address is None:
            raise ClusterRefusedError(
                "no broker is reachable over HTTP from this host: start the brokers with --http HOST:PORT "
                "(sprawl.http.listener), or specify an address with --http",
                USAGE,
            )
        seconds = timeout or self._timeout
        try:
            return await asyncio.to_thread(
                request, self._target, address, method, path, body, answer=answer, timeout=seconds
            )
        except OlderNodeError:
            for other in await self.brokers() if broker is None else ():
                if (newer := await self._http_address(other)) is not None and newer != address:
                    with suppress(OlderNodeError):
                        return await asyncio.to_thread(
                            request, self._target, newer, method, path, body, answer=answer, timeout=seconds
                        )
            raise

    async def _http_address(self, wanted: int | None) -> str | None:
        """Returns an HTTP address, or None if no broker serves HTTP. Raises `ClusterRefusedError`."""
        if self._target.http:
            return self._target.http
        for broker in sorted(await self.brokers(), key=lambda broker: (broker != self._entry_node, broker != wanted)):
            if broker not in self._http:
                self._http[broker] = await address_at(self, broker)
            if address := self._http[broker]:
                return address
        return None

    def random_bytes(self, count: int) -> bytes:
        return self._runtime.token_bytes(count)

    @property
    def apis(self) -> frozenset[int]:
        """The API keys that the broker advertises."""
        return frozenset(self._client.versions)

    async def versions(self, broker: int) -> Mapping[int, VersionRange]:
        """Returns the served versions by API key. Raises `ClusterRefusedError` for an unknown broker."""
        try:
            return (await self._at(broker)).versions
        except ClientError as problem:
            raise refusal_of(problem) from problem

    def offers(self, request: type[Request]) -> bool:
        """Returns True if the broker announces this request."""
        return int(request.API_KEY) in self._client.versions

    def version_of(self, request: type[Request]) -> int:
        """Returns the newest version of a request that both sides know. Raises `ClusterRefusedError`."""
        self.must_offer(request)
        return self._client.version_for(request)

    def must_offer(self, request: type[Request]) -> None:
        """Checks that the broker advertises an API, because it would not respond to an unsupported one.

        Raises `ClusterRefusedError`.
        """
        try:
            self._client.version_for(request)
        except ClientError as problem:
            raise refusal_of(problem) from problem

    async def close(self) -> None:
        """Closes all connections. Later requests fail, so that background work cannot open new ones."""
        self._closed = True
        for client in (self._client, *self._others.values()):
            await client.close()

    async def _any(self) -> KafkaClient:
        """Returns the first connection. If that broker has died, returns one to another given or known address."""
        async with self._reconnecting:
            if not self._client.connected:
                await self._client.close()
                known = (listeners.address(host, port) for host, port in self._addresses.values())
                addresses = tuple(dict.fromkeys((*self._target.bootstrap, *known)))
                self._client = await self._kept(_first(self._runtime, replace(self._target, bootstrap=addresses)))
                self._is_greeted = False
            if not self._is_greeted:
                had_tunnels = self._entry_node is not None
                self._entry_node = await open_tunnel(self._client)
                self._is_greeted = True
                if had_tunnels != (self._entry_node is not None):  # the ids of brokers have another meaning now
                    for client in self._others.values():
                        client.abort()
            return self._client

    async def _at(self, broker: int) -> KafkaClient:
        async with self._connecting[broker]:  # concurrent requests must not open two connections
            if broker in self._others and not self._others[broker].connected:
                await self._others.pop(broker).close()
            if broker not in self._others:
                self._others[broker] = await self._kept(self._connect_to(broker))
            return self._others[broker]

    async def _connect_to(self, broker: int) -> KafkaClient:
        """Connects to a broker directly or, failing that, through another broker.

        Raises `ClientError`, `ClusterRefusedError`.
        """
        address = await self.address(broker)
        self._refused_certificates.pop(broker, None)
        self._tunneled.discard(broker)
        if self._entry_node is None:
            return await _connect(self._runtime, self._target, *address)
        try:
            async with asyncio.timeout(None if address == self._client.address else _DIRECT_SECONDS):
                return await self._tunnel(broker, address, is_own=True)
        except TimeoutError:
            direct_problem = f"{listeners.address(*address)}: no response within {_DIRECT_SECONDS:g} s"
        except ClientError as problem:
            direct_problem = str(problem)
            if isinstance(problem, UntrustedBrokerError):
                self._refused_certificates[broker] = direct_problem
        self._tunneled.add(broker)
        try:
            return await self._tunnel(broker, (await self._any()).address, is_own=False)
        except ClientError as problem:
            message = (
                f"broker {broker} is unreachable, both directly ({direct_problem}) and through another broker "
                f"({problem})"
            )
            raise NotConnectedError(message) from None

    async def _tunnel(self, broker: int, address: tuple[str, int], *, is_own: bool) -> KafkaClient:
        """Connects to a broker by an address. Kafka has no tunnels, and needs none at the broker's own address.

        Raises `ClientError`, `ClusterRefusedError`.
        """
        now = self._runtime.clock.monotonic()
        failure = self._failed_tunnels.get((broker, address))
        if failure is not None and now < failure.retry_at:
            raise NotConnectedError(failure.reason)

        client = await _connect(self._runtime, self._target, *address)
        async with AsyncExitStack() as on_failure:
            on_failure.push_async_callback(client.close)
            try:
                if await open_tunnel(client, broker, self._cluster_id) is None and not is_own:
                    raise NotConnectedError("that broker does not forward requests")
            except ClientError as problem:
                repeats = 0 if failure is None else failure.repeats + 1
                retry_at = now + backoff_delay(repeats, _MIN_BACKOFF, _MAX_BACKOFF)
                self._failed_tunnels[broker, address] = _TunnelFailure(str(problem), repeats, retry_at)
                raise
            on_failure.pop_all()
        self._forget_failed_tunnels(broker)
        return client

    def _forget_failed_tunnels(self, broker: int) -> None:
        self._failed_tunnels = {key: failure for key, failure in self._failed_tunnels.items() if key[0] != broker}

    async def _kept(self, connecting: Awaitable[KafkaClient]) -> KafkaClient:
        """Closes a connection that opens after the session has ended."""
        client = await connecting
        if self._closed:
            await client.close()
            raise NotConnectedError("the session has ended")
        return client


def run[T](target: Target, work: Callable[[Session], Awaitable[T]], *, once: bool = False) -> T:
    """Connects, does the work and disconnects. Ends the command with a message if that fails.

    Retries the work after retriable errors, unless it may run only `once` because it prints or reads as it goes.
    """
    try:
        return run_or_raise(target, work, once=once)
    except ClusterRefusedError as problem:
        if isinstance(problem, NoAnswerError) and problem.lost and target.credentials is None:
            fail(f"{problem}. If the listener requires SASL, add credentials with --command-config", problem.exit_code)
        fail_by(problem)
    except struct.error as problem:
        fail(f"a number is out of range for the Kafka protocol: {problem}", USAGE)


def run_or_raise[T](target: Target, work: Callable[[Session], Awaitable[T]], *, once: bool = False) -> T:
    """Like `run`, but raises `ClusterRefusedError` instead of ending the command."""

    async def whole() -> T:
        session = await connected(target)
        try:
            return await (work(session) if once else session.with_retries(lambda: work(session)))
        finally:
            await session.close()

    return asyncio.run(whole())


async def connected(target: Target) -> Session:
    """Connects to the first address that responds. Raises `ClusterRefusedError`."""
    runtime = RealRuntime()
    try:
        return Session(await _first(runtime, target), target, runtime)
    except ClientError as problem:
        raise refusal_of(problem) from problem


async def _first(runtime: Runtime, target: Target) -> KafkaClient:
    """Connects to the first reachable bootstrap server. Raises `NotConnectedError`, `ClusterRefusedError`."""
    problems: list[str] = []
    for text in target.bootstrap:
        try:
            host, port = bootstrap_address(text)
        except ValueError as problem:
            raise ClusterRefusedError(str(problem), USAGE) from None
        try:
            return await _connect(runtime, target, host, port)
        except ClientError as problem:
            problems.append(str(problem))
    told = "; ".join(problems)
    step = next(
        (step for fault, step in _TLS_STEPS if fault in told), "Check the address (--bootstrap-server HOST:PORT)"
    )
    raise NotConnectedError(f"no broker could be reached: {told}. {step}")


async def _connect(runtime: Runtime, target: Target, host: str, port: int) -> KafkaClient:
    """Connects and authenticates. Raises `ClusterRefusedError` if authentication fails."""
    client = KafkaClient(runtime, client_id="sprawl-admin", timeout=target.timeout, tls=target.tls)
    credentials = target.credentials
    if credentials is None:
        return await client.connect(host, port)
    try:
        return await client.connect(host, port, lambda: prove(client, credentials, runtime.token_bytes(32)))
    except SaslError as problem:
        raise ClusterRefusedError(f"{listeners.address(host, port)}: {problem}", DENIED) from None


def ask[A](
    where: Target,
    method: str,
    path: str,
    body: Any = None,
    min_seconds: float = _MIN_HTTP_SECONDS,
    *,
    answer: type[A],
) -> A:
    """Sends a request to the HTTP API. Ends the command if there is no response, or an error."""
    seconds = max(where.timeout, min_seconds)
    if not where.http:
        return run(where, lambda session: session.http(method, path, body, answer=answer, timeout=seconds), once=True)
    try:
        return request(where, where.http, method, path, body, answer=answer, timeout=seconds)
    except ClusterRefusedError as problem:
        fail_by(problem)
