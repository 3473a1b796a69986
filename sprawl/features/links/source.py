"""Connections to the brokers of a link's source.

Requests go to a specific broker or to any, and fail with `ClientError`. Each broker has one connection per channel,
because a long-polling fetch blocks later requests on its connection.

Every new connection must report the source's cluster ID, because operators migrate clients by pointing the source's DNS
name at this cluster. Connections reauthenticate before their session expires (KIP-368).
"""

from __future__ import annotations

import asyncio
import logging
import math
import ssl
from asyncio.tasks import sleep
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from hashlib import blake2b
from typing import Final, Protocol, cast

from sprawl.base.client.topic_client import Leader, Place, fetch_of
from sprawl.base.config import listeners
from sprawl.base.contract.client_facts import LINK_CLIENT_PREFIX
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.cooperative import InThread
from sprawl.base.security.key_stores import client_context
from sprawl.base.wire.client import ClientError, KafkaClient, NotConnectedError, UnsupportedError
from sprawl.base.wire.sasl import SaslError
from sprawl.cluster.metadata.image import ConfigKind, MetadataImage
from sprawl.cluster.metadata.link_settings import LinkSettings
from sprawl.features.links.facts import SourceIdentity, source_identity
from sprawl.features.links.login import LinkLogin
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import (
    DescribeConfigsRequest,
    DescribeConfigsResource,
    DescribeConfigsResponse,
    DescribeConfigsResult,
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponse,
)

log = logging.getLogger(__name__)

ANY: Final = -1
"""Stands for any broker."""
OPTIONAL: Final = "optional"
"""Channel for requests that a managed service may answer by closing the connection."""
_CONNECT_SECONDS: Final = 10.0
_REQUEST_TIMEOUT_SECONDS: Final = 30.0
_RESOURCES_PER_REQUEST: Final = 200
_RENEWAL_FRACTION: Final = 0.5
"""Fraction of a SASL session's lifetime after which it is renewed. The rest is for in-flight requests."""


def settings_requests(
    resources: Sequence[str], names: Iterable[str] | None, kind: ConfigKind = ConfigKind.TOPIC
) -> list[DescribeConfigsRequest]:
    """Returns requests for the settings with these names, or for all settings."""
    keys = None if names is None else sorted(names)
    return [
        DescribeConfigsRequest(
            resources=[
                DescribeConfigsResource(resource_type=kind, resource_name=resource, configuration_keys=keys)
                for resource in resources[start : start + _RESOURCES_PER_REQUEST]
            ]
        )
        for start in range(0, len(resources), _RESOURCES_PER_REQUEST)
    ]


class SourceObserver(Protocol):
    problem: str
    """Reason why the latest poll failed."""

    async def poll(self) -> None:
        """Polls the source once. Raises `ApiError`, `ClientError`."""


async def keep_polling(observer: SourceObserver, pause: float, consequence: str) -> None:
    """Polls until it is cancelled. Logs each new problem once, with its consequence."""
    while True:
        try:
            await observer.poll()
            observer.problem = ""
        except (ApiError, ClientError) as problem:
            if observer.problem != str(problem):
                log.warning("%s, retrying: %s", consequence, problem)
            observer.problem = str(problem)
        await sleep(pause)


class WrongClusterError(NotConnectedError):
    """An address of the source leads to another cluster."""


@dataclass(slots=True)
class _SourceConnection:
    client: KafkaClient
    host: str
    renew_at: float = math.inf
    """Time from which the login must be renewed before the next request."""


class SourceCluster:
    def __init__(
        self,
        link: str,
        settings: LinkSettings,
        runtime: Runtime,
        image: Callable[[], MetadataImage] | None = None,
        in_thread: InThread | None = None,
    ) -> None:
        """Creates the client without connecting.

        `image` provides this cluster's ID, and the source's identity once the link exists.
        """
        self.settings = settings
        self._link = link
        self._runtime = runtime
        self.in_thread: InThread = in_thread or runtime.in_thread
        self._image = image
        self._addresses: dict[int, tuple[str, int]] = {}
        """Addresses of the brokers, from the latest metadata."""
        self._connections: dict[tuple[int, str], _SourceConnection] = {}
        self._channel_locks: defaultdict[tuple[int, str], asyncio.Lock] = defaultdict(asyncio.Lock)
        """Locks that keep a channel's requests in order during a reconnect or a reauthentication."""
        self._for_client = settings.for_client()
        self._login = LinkLogin(self._for_client, runtime) if settings.uses_sasl else None
        self._context: ssl.SSLContext | None = None
        self._closed = False
        self._response_digests: dict[str, bytes] = {}
        """Digests of the latest responses, by subject."""
        self.wrong_addresses: dict[tuple[str, int], str] = {}
        """Addresses that led to another cluster at the latest attempt, each with a description."""

    async def ask[R: Response](
        self,
        request: Request,
        expect: type[R],
        broker: int = ANY,
        *,
        channel: str = "",
        timeout: float = _REQUEST_TIMEOUT_SECONDS,
        version: int | None = None,
    ) -> R:
        """Sends a request with `version` or an older one. Raises `ClientError`."""
        client = await self._client(broker, channel)
        newest = client.version_for(type(request))
        version = newest if version is None else min(version, newest)
        return await client.request(request, version, expect=expect, timeout=timeout)

    async def read[R: Response, T](
        self, request: Request, read: Callable[[R], T], broker: int = ANY, *, channel: str = ""
    ) -> T:
        """Sends a request, and returns its response as converted by the function `read`.

        Parsing and `read` run in a thread, because both are slow for thousands of topics. Raises `ClientError`.
        """
        return await self._parse_in_thread(request, *await self._request_bytes(request, broker, channel), read)

    async def news[R: Response, T](self, subject: str, request: Request, read: Callable[[R], T]) -> T | None:
        """Like `read`, but returns None if the response for this `subject` is unchanged. Raises `ClientError`."""
        body, version = await self._request_bytes(request, ANY, "")
        digest = blake2b(body, digest_size=16).digest()
        if self._response_digests.get(subject) == digest:
            return None
        news = await self._parse_in_thread(request, body, version, read)
        self._response_digests[subject] = digest
        return news

    async def _request_bytes(self, request: Request, broker: int, channel: str) -> tuple[bytes, int]:
        client = await self._client(broker, channel)
        version = client.version_for(type(request))
        return bytes(await client.request_bytes(request, version, _REQUEST_TIMEOUT_SECONDS)), version

    async def _parse_in_thread[R: Response, T](
        self, request: Request, body: bytes, version: int, read: Callable[[R], T]
    ) -> T:
        def parse() -> T:
            return read(cast("R", type(request).RESPONSE.parse(memoryview(body), version)))

        try:
            return cast("T", await self.in_thread(parse))
        except ProtocolError as problem:
            raise ClientError(f"the source sent a malformed response: {problem}") from problem

    def clear_response_digests(self) -> None:
        """Clears the digests, so that `news` treats every response as changed."""
        self._response_digests.clear()

    async def version_of(self, request: type[Request], broker: int = ANY) -> int:
        """Returns the newest version of a request that both sides support, or -1. Raises `ClientError`."""
        client = await self._client(broker, "")
        try:
            return client.version_for(request)
        except UnsupportedError:
            return -1

    async def brokers(self) -> list[int]:
        """Refreshes the metadata, and returns the source's broker IDs. Raises `ClientError`."""
        await self.metadata(())
        return sorted(self._addresses)

    async def metadata(self, topics: Iterable[str] | None, *, with_rights: bool = False) -> MetadataResponse:
        """Returns the metadata of these topics, or of all. `with_rights` adds what the link's user may do with them.

        Raises `ClientError`."""
        wanted = None if topics is None else [MetadataRequestTopic(name=topic) for topic in topics]
        request = MetadataRequest(topics=wanted, allow_auto_topic_creation=False)
        request.include_topic_authorized_operations = with_rights
        answer = await self.ask(request, MetadataResponse)
        self.observe_brokers(answer)
        return answer

    def observe_brokers(self, answer: MetadataResponse) -> None:
        self._addresses = {broker.node_id: (broker.host, broker.port) for broker in answer.brokers}

    async def topic_settings(self, topics: Sequence[str], names: Iterable[str]) -> list[DescribeConfigsResult]:
        """Returns these settings of each topic, or an error for it. Raises `ClientError`."""
        results = []
        for request in settings_requests(topics, names):
            results += (await self.ask(request, DescribeConfigsResponse)).results
        return results

    async def ends_at(self, place: Place, broker: int, offset: int) -> bool:
        """Returns True if a partition is certain to have no record from `offset` on, not even one that is not committed
        yet.

        ListOffsets reports only the high watermark. Raises `ApiError`, `ClientError`.
        """
        answer = await fetch_of(self, {place: Leader(broker)}, {place: offset + 1}, committed=False, partition_bytes=1)
        return answer[place].error_code == ErrorCode.OFFSET_OUT_OF_RANGE

    async def connect(self, broker: int, client_id: str = "") -> tuple[KafkaClient, float]:
        """Opens a connection that the caller closes. Returns it with the time until which its login may be used.

        Raises `ClientError`."""
        connection = await self._open(broker, client_id)
        return connection.client, connection.renew_at

    async def close(self) -> None:
        self._closed = True
        connections = list(self._connections.values())
        self._connections.clear()
        for connection in connections:
            connection.client.abort()
            await connection.client.close()

    # -- connections ------------------------------------------------------------------------------------------------

    async def _client(self, broker: int, channel: str) -> KafkaClient:
        """Returns a channel's client, after reconnecting or reauthenticating if necessary. Raises `ClientError`."""
        key = broker, channel
        async with self._channel_locks[key]:
            connection = self._connections.get(key)
            if connection is not None and self._runtime.clock.monotonic() >= connection.renew_at:
                await self._reauthenticate(connection)
            if connection is None or not connection.client.connected:
                connection = self._connections[key] = await self._open(broker)
            return connection.client

    async def _reauthenticate(self, connection: _SourceConnection) -> None:
        """Reauthenticates. On failure it closes the connection, and the reconnect reports the reason."""
        try:
            await self._authenticate(connection)
        except (SaslError, ClientError) as problem:
            log.debug("link %s: reauthentication failed, reconnecting: %s", self._link, problem)
            connection.client.abort()
        except asyncio.CancelledError:
            connection.client.abort()  # the broker accepts no other request in the middle of a login
            raise

    async def _authenticate(self, connection: _SourceConnection) -> None:
        """Authenticates a connection, and sets its reauthentication time. Raises `SaslError`, `ClientError`."""
        if self._login is not None:
            began = self._runtime.clock.monotonic()
            lifetime_ms = await self._login.prove(connection.client, connection.host)
            connection.renew_at = (
                began + max(_RENEWAL_FRACTION * lifetime_ms / 1000, 1.0) if lifetime_ms > 0 else math.inf
            )

    async def _open(self, broker: int, client_id: str = "") -> _SourceConnection:
        """Connects to the first address that leads to the source. Raises `ClientError`."""
        problems: list[str] = []
        tls = await self._tls()
        for host, port in self._candidates(broker):
            client = KafkaClient(
                self._runtime, client_id=client_id or LINK_CLIENT_PREFIX + self._link, timeout=_CONNECT_SECONDS, tls=tls
            )
            connection = _SourceConnection(client, host)
            try:
                await client.connect(host, port, partial(self._authenticate, connection))
                await self._check_cluster(client, host, port)
            except SaslError as problem:
                problems.append(f"{listeners.address(host, port)}: {problem}")
            except ClientError as problem:
                problems.append(str(problem))
            else:
                return connection
        raise NotConnectedError("; ".join(problems))

    async def _check_cluster(self, client: KafkaClient, host: str, port: int) -> None:
        """Closes a connection that does not lead to the source. Raises `ClientError`."""
        try:
            request = MetadataRequest(topics=[], allow_auto_topic_creation=False)
            cluster_id = (await client.request(request, expect=MetadataResponse)).cluster_id
            if self._closed:
                raise NotConnectedError("the link is closed")
            self.wrong_addresses.pop((host, port), None)
            if other := self._other_cluster(cluster_id):
                description = self.wrong_addresses[host, port] = f"{listeners.address(host, port)} leads to {other}"
                raise WrongClusterError(f"{description}: specify the source's own brokers as its address")
        except BaseException:
            client.abort()
            raise

    def _other_cluster(self, cluster_id: str | None) -> str:
        """Describes a cluster that is not the source. Returns an empty text for the source."""
        if self._image is not None and cluster_id == self._image().cluster_id:
            return "this cluster itself"
        identity = self._identity()
        if identity is not None and cluster_id != identity.cluster_id:
            return f"the cluster {cluster_id}, but the link mirrors {identity.cluster_id}"
        return ""

    def _identity(self) -> SourceIdentity | None:
        return None if self._image is None else source_identity(self._image(), self._link)

    def _candidates(self, broker: int) -> Sequence[tuple[str, int]]:
        """Returns the addresses to try for a broker. Raises `NotConnectedError`."""
        if broker == ANY:
            identity = self._identity()
            known = self._addresses.values() or (() if identity is None else identity.brokers)
            return list(dict.fromkeys((*self.settings.addresses, *known)))
        if broker not in self._addresses:
            raise NotConnectedError(f"the source currently has no broker {broker}")
        return [self._addresses[broker]]

    async def _tls(self) -> ssl.SSLContext | None:
        if self.settings.encrypted and self._context is None:
            self._context = await self.in_thread(partial(client_context, self._for_client))
        return self._context
