"""Connections to the brokers of a source.

In: requests, for one broker or for any. Out: answers, or a `ClientError`. Each broker has one connection for each lane,
because a fetch that waits holds up later requests on its connection.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from hashlib import blake2b
from typing import Final, Protocol, TypeVar, cast

from sprawl.links.login import LinkLogin
from sprawl.links.settings import LinkSettings
from sprawl.routing.topic_client import Leader, Place, fetch_of
from sprawl.runtime import Runtime
from sprawl.wire.client import ClientError, KafkaClient, NotConnectedError
from sprawl.wire.sasl import SaslError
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

R = TypeVar("R", bound=Response)
T = TypeVar("T")
ANY: Final = -1
"""Stands for any broker."""
_CONNECT_SECONDS: Final = 10.0
_ANSWER_SECONDS: Final = 30.0
_TOPIC: Final = 2
_LATEST: Final = -1
_DESCRIBED_AT_ONCE: Final = 200


def settings_requests(topics: Sequence[str], names: Iterable[str]) -> list[DescribeConfigsRequest]:
    keys = sorted(names)
    return [
        DescribeConfigsRequest(
            resources=[
                DescribeConfigsResource(resource_type=_TOPIC, resource_name=each, configuration_keys=keys)
                for each in topics[start : start + _DESCRIBED_AT_ONCE]
            ]
        )
        for start in range(0, len(topics), _DESCRIBED_AT_ONCE)
    ]


class SourceObserver(Protocol):
    problem: str
    """Reason why the latest look failed."""

    async def look(self) -> None:
        """Raises `ApiError`, `ClientError`."""


async def keep_looking(observer: SourceObserver, pause: float, consequence: str) -> None:
    """Looks until it is cancelled. Logs each new problem once, with its consequence."""
    while True:
        try:
            await observer.look()
            observer.problem = ""
        except (ApiError, ClientError) as problem:
            if observer.problem != str(problem):
                log.warning("%s, retrying: %s", consequence, problem)
            observer.problem = str(problem)
        await asyncio.sleep(pause)


class SourceCluster:
    def __init__(self, link: str, settings: LinkSettings, runtime: Runtime) -> None:
        self.settings = settings
        self._client_id = f"sprawl-link-{link}"
        self._runtime = runtime
        self._addresses: dict[int, tuple[str, int]] = {}
        """Addresses of the brokers, from the latest metadata."""
        self._clients: dict[tuple[int, str], KafkaClient] = {}
        self._connecting: defaultdict[tuple[int, str], asyncio.Lock] = defaultdict(asyncio.Lock)
        self._for_client = settings.for_client()
        self._login = LinkLogin(self._for_client, runtime) if settings.has_login else None
        self._context: ssl.SSLContext | None = None
        self._closed = False
        self._known_answers: dict[str, bytes] = {}
        """Digests of the latest answers, by subject."""

    async def ask(
        self,
        request: Request,
        expect: type[R],
        broker: int = ANY,
        *,
        lane: str = "",
        timeout: float = _ANSWER_SECONDS,
        version: int | None = None,
    ) -> R:
        """Uses no newer version than the given one. Raises `ClientError`."""
        client = await self._client(broker, lane)
        newest = client.version_for(type(request))
        version = newest if version is None else min(version, newest)
        return await client.request(request, version, expect=expect, timeout=timeout)

    async def news(self, subject: str, request: Request, read: Callable[[R], T]) -> T | None:
        """Asks the same question again and again. Returns None if the answer about this `subject` is as before.

        A thread parses the answer and calls `read`, because both take long for thousands of topics. Raises
        `ClientError`."""
        client = await self._client(ANY, "")
        version = client.version_for(type(request))
        body = bytes(await client.request_bytes(request, version, _ANSWER_SECONDS))
        digest = blake2b(body, digest_size=16).digest()
        if self._known_answers.get(subject) == digest:
            return None

        def parse() -> T:
            return read(cast("R", type(request).RESPONSE.parse(memoryview(body), version)))

        try:
            found = await self._runtime.in_thread(parse)
        except ProtocolError as problem:
            raise ClientError(f"the source sent an answer that cannot be read: {problem}") from problem
        self._known_answers[subject] = digest
        return found

    def forget_answers(self) -> None:
        """Lets `news` return all answers again."""
        self._known_answers.clear()

    async def version_of(self, request: type[Request], broker: int = ANY) -> int:
        """Returns the newest version of a request that both sides know. Raises `ClientError`."""
        return (await self._client(broker, "")).version_for(request)

    async def brokers(self) -> list[int]:
        """Raises `ClientError`."""
        await self.metadata(())
        return sorted(self._addresses)

    async def _client(self, broker: int, lane: str) -> KafkaClient:
        """Raises `ClientError`."""
        client = self._clients.get((broker, lane))
        return client if client is not None and client.connected else await self._connected(broker, lane)

    async def metadata(self, topics: Iterable[str] | None, *, with_rights: bool = False) -> MetadataResponse:
        """Returns the metadata of these topics, or of all. `with_rights` adds what the link's user may do with them.

        Raises `ClientError`."""
        asked = None if topics is None else [MetadataRequestTopic(name=each) for each in topics]
        request = MetadataRequest(topics=asked, allow_auto_topic_creation=False)
        request.include_topic_authorized_operations = with_rights
        answer = await self.ask(request, MetadataResponse)
        self.note_brokers(answer)
        return answer

    def note_brokers(self, answer: MetadataResponse) -> None:
        self._addresses = {each.node_id: (each.host, each.port) for each in answer.brokers}

    async def topic_settings(self, topics: Sequence[str], names: Iterable[str]) -> list[DescribeConfigsResult]:
        """Returns these settings of each topic, or an error for it. Raises `ClientError`."""
        found = []
        for request in settings_requests(topics, names):
            found += (await self.ask(request, DescribeConfigsResponse)).results
        return found

    async def ends_at(self, place: Place, broker: int, offset: int) -> bool:
        """Returns True if a partition surely has no record from `offset` on, not even one that is not committed yet.

        ListOffsets tells only the high watermark. Raises `ApiError`, `ClientError`."""
        answer = await fetch_of(self, {place: Leader(broker)}, {place: offset + 1}, committed=False, partition_bytes=1)
        return answer[place].error_code == ErrorCode.OFFSET_OUT_OF_RANGE

    async def close(self) -> None:
        self._closed = True
        clients = list(self._clients.values())
        self._clients.clear()
        for client in clients:
            client.abort()
            await client.close()

    async def _connected(self, broker: int, lane: str) -> KafkaClient:
        key = broker, lane
        async with self._connecting[key]:  # two questions at once must not open two connections
            known = self._clients.get(key)
            if known is not None and known.connected:
                return known
            client = await self._first_of(self._candidates(broker))
            if self._closed:
                await client.close()
                raise NotConnectedError("the link is closed")
            self._clients[key] = client
            return client

    def _candidates(self, broker: int) -> Sequence[tuple[str, int]]:
        """Raises `NotConnectedError`."""
        if broker == ANY:
            return list(dict.fromkeys((*self.settings.addresses, *self._addresses.values())))
        if broker not in self._addresses:
            raise NotConnectedError(f"the source has no broker {broker} now")
        return [self._addresses[broker]]

    async def _tls(self) -> ssl.SSLContext | None:
        if self.settings.encrypted and self._context is None:
            from sprawl.security.key_stores import client_context  # takes its time

            self._context = await self._runtime.in_thread(partial(client_context, self._for_client))
        return self._context

    async def _first_of(self, addresses: Sequence[tuple[str, int]]) -> KafkaClient:
        """Raises `ClientError`."""
        problems: list[str] = []
        tls = await self._tls()
        for host, port in addresses:
            client = KafkaClient(self._runtime, client_id=self._client_id, timeout=_CONNECT_SECONDS, tls=tls)
            authenticate = None if self._login is None else partial(self._login.prove, client)
            try:
                return await client.connect(host, port, authenticate)
            except SaslError as problem:
                problems.append(f"{host}:{port}: {problem}")
            except ClientError as problem:
                problems.append(str(problem))
        raise NotConnectedError("; ".join(problems))
