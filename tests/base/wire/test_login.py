"""SASL on a connection without a socket: requests before authentication, failures and session expiry."""

from __future__ import annotations

import asyncio
import gc
import struct
import weakref
from typing import Any

import pytest

from sprawl.base.config.access import ListenerLogins
from sprawl.base.runtime.real import RealRuntime
from sprawl.base.security.cluster_secrets import ClusterSecrets
from sprawl.base.security.logins import LoginDelays
from sprawl.base.security.peers import GOSSIP_MECHANISM, MECHANISM, PeerIdentity
from sprawl.base.security.scram import TokenPasswords
from sprawl.base.wire.admission import ConnectionLimits
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.handlers.login import ClientLogins, LoginHandlers, ScramCredentials
from sprawl.broker.handlers.node_logins import NodeLogins
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Response
from sprawl_protocol.messages import (
    ApiVersionsRequest,
    ApiVersionsResponse,
    MetadataRequest,
    MetadataResponse,
    SaslAuthenticateRequest,
    SaslAuthenticateResponse,
    SaslHandshakeRequest,
    SaslHandshakeResponse,
)
from tests.base.wire.connection_harness import Harness, settle
from tests.broker.groups.fakes import on_virtual_time

LIMITS = ConnectionLimits(linger=0.0).with_login(max_frame=65_536, seconds=10.0)


class Client:
    """A client of a listener that needs a login. Alice's password is `secret`."""

    def __init__(
        self, max_reauth_ms: int = 0, delay: float = 0.0, limits: ConnectionLimits = LIMITS, nodes_on: str = "NODES"
    ) -> None:
        self.asked: list[RequestContext] = []
        self.counted: list[str] = []
        runtime = RealRuntime()
        nodes = NodeLogins(PeerIdentity(1, "directory", "cluster"), ClusterSecrets(bytes(32)), runtime, nodes_on)
        plain = ListenerLogins({"PLAIN": max_reauth_ms}, {"alice": "secret"})
        logins = ClientLogins({"PLAINTEXT": plain}, runtime)
        logins.open(
            ScramCredentials(lambda: MetadataImage("cluster"), TokenPasswords(None), ClusterSecrets(b""), runtime)
        )
        self.harness = Harness(
            {
                **LoginHandlers([nodes, logins], runtime.clock, LoginDelays(delay), self.count).routes(),
                ApiKey.API_VERSIONS: lambda context, request: ApiVersionsResponse(),
                ApiKey.METADATA: self._metadata,
            },
            limits,
        )
        self.harness.now = runtime.clock.monotonic()

    def count(self, listener: str, mechanism: str, outcome: str) -> None:
        self.counted.append(f"{listener} {mechanism} {outcome}")

    def _metadata(self, context: RequestContext, request: MetadataRequest) -> Response:
        self.asked.append(context)
        return MetadataResponse()

    @property
    def closed(self) -> bool:
        return self.harness.transport.closed

    async def ask(self, request: Any, version: int) -> Any:
        """Returns None if there is no answer."""
        sent = self.harness.transport.sent
        sent.clear()
        self.harness.request(7, request, version)
        await settle()
        if not sent:
            return None
        kind = type(request).RESPONSE
        return kind.parse(memoryview(bytes(sent))[4 + (5 if kind.header_version(version) else 4) :], version)

    async def log_in(self, password: str = "secret", mechanism: str = "PLAIN") -> SaslAuthenticateResponse:
        begun: SaslHandshakeResponse = await self.ask(SaslHandshakeRequest(mechanism=mechanism), 1)
        assert begun.error_code == 0
        said = f"\0alice\0{password}".encode()
        answer: SaslAuthenticateResponse = await self.ask(SaslAuthenticateRequest(auth_bytes=said), 2)
        return answer


async def test_a_request_before_login_closes_the_connection_unanswered() -> None:
    client = Client()
    assert await client.ask(MetadataRequest(), 12) is None
    assert client.closed
    assert client.asked == []


@on_virtual_time
async def test_unauthenticated_request_closes_the_connection_after_a_delay() -> None:
    client = Client(limits=ConnectionLimits(linger=0.01).with_login(max_frame=65_536, seconds=10.0))
    assert await client.ask(MetadataRequest(), 12) is None
    assert (client.closed, client.harness.transport.reading) == (False, False)
    async with asyncio.timeout(5):
        while not client.closed:
            await asyncio.sleep(0.002)
    assert client.asked == []


async def test_after_login_requests_carry_the_user() -> None:
    client = Client()
    assert await client.ask(ApiVersionsRequest(), 3) is not None
    assert (await client.log_in()).error_code == 0
    assert await client.ask(MetadataRequest(), 12) is not None
    assert [str(each.principal) for each in client.asked] == ["User:alice"]


async def test_memory_before_login_is_limited() -> None:
    """CVE-2022-34917."""
    large, many = Client(), Client()
    large.harness.receive(struct.pack(">i", 65_537))
    await settle()
    assert large.closed
    many.harness.receive(struct.pack(">ihhi", 8, 18, 0, 1) * 1000)
    await settle()
    assert many.closed
    announced = Client()
    announced.harness.receive(struct.pack(">ih", 65_536, 36))
    assert announced.harness.memory.taken <= 16_384


async def test_cve_2022_34917_connections_without_a_login_leave_no_memory_behind() -> None:
    client = Client()
    gc.disable()
    try:
        connection = weakref.ref(client.harness.connection)
        client.harness.connection.connection_lost(None)
        client.harness.lost.clear()
        del client.harness.connection, client.harness.transport
        assert connection() is None
    finally:
        gc.enable()


async def test_a_login_has_a_time_limit() -> None:
    slow, quick = Client(), Client()
    await quick.log_in()
    for client in (slow, quick):
        client.harness.now += 11
        client.harness.connection.check_deadlines(client.harness.now)
    assert (slow.closed, quick.closed) == (True, False)


async def test_after_login_a_request_may_be_large() -> None:
    client = Client()
    await client.log_in()
    client.harness.receive(struct.pack(">i", 1 << 20))
    assert not client.closed


async def test_disabled_sasl_mechanism_is_rejected_with_the_enabled_ones_listed() -> None:
    client = Client()
    answer = await client.ask(SaslHandshakeRequest(mechanism="GSSAPI"), 1)
    assert (answer.error_code, answer.mechanisms) == (ErrorCode.UNSUPPORTED_SASL_MECHANISM, ["PLAIN"])
    assert client.closed


@pytest.mark.parametrize("mechanism", [MECHANISM, GOSSIP_MECHANISM])
async def test_client_listener_rejects_inter_broker_sasl_mechanisms(mechanism: str) -> None:
    """CVE-2018-1288: a client must not pose as a replica. The listener of the nodes has another name here."""
    client = Client()
    answer = await client.ask(SaslHandshakeRequest(mechanism=mechanism), 1)
    assert (answer.error_code, answer.mechanisms) == (ErrorCode.UNSUPPORTED_SASL_MECHANISM, ["PLAIN"])
    assert client.closed


async def test_early_peer_handshake_is_rejected_without_a_warning(caplog: pytest.LogCaptureFixture) -> None:
    client = Client(delay=60.0, nodes_on="PLAINTEXT")
    answer = await client.ask(SaslHandshakeRequest(mechanism=GOSSIP_MECHANISM), 1)
    assert (answer.error_code, client.closed) == (ErrorCode.UNSUPPORTED_SASL_MECHANISM, True)
    assert (caplog.messages, client.counted) == ([], [])


@on_virtual_time
async def test_failed_authentication_responds_after_a_delay_and_closes_the_connection() -> None:
    client = Client(delay=0.01)
    client.harness.request(1, SaslHandshakeRequest(mechanism="PLAIN"), 1)
    await settle()
    client.harness.transport.sent.clear()
    client.harness.request(2, SaslAuthenticateRequest(auth_bytes=b"\0alice\0wrong"), 2)
    client.harness.request(3, MetadataRequest(), 12)
    await settle()
    assert (bytes(client.harness.transport.sent), client.closed) == (b"", False)
    async with asyncio.timeout(5):
        while not client.closed:
            await asyncio.sleep(0.002)
    answer = SaslAuthenticateResponse.parse(memoryview(bytes(client.harness.transport.sent))[9:], 2)
    assert answer.error_code == ErrorCode.SASL_AUTHENTICATION_FAILED
    assert client.asked == []


async def test_request_after_the_sasl_session_lifetime_closes_the_connection() -> None:
    client = Client(max_reauth_ms=5000)
    assert (await client.log_in()).session_lifetime_ms == 5000
    client.harness.connection.check_deadlines(client.harness.now + 4)
    assert await client.ask(MetadataRequest(), 12) is not None
    client.harness.connection.check_deadlines(client.harness.now + 6)
    assert not client.closed, "an idle client may log in again"
    assert await client.ask(MetadataRequest(), 12) is None
    assert client.closed


@pytest.mark.parametrize("late", [False, True])
async def test_a_client_logs_in_again_on_the_same_connection(late: bool) -> None:
    client = Client(max_reauth_ms=5000)
    await client.log_in()
    if late:
        client.harness.connection.check_deadlines(client.harness.now + 6)
    assert (await client.log_in()).error_code == 0
    assert await client.ask(MetadataRequest(), 12) is not None


async def test_a_failed_login_ends_a_running_session() -> None:
    client = Client(max_reauth_ms=5000)
    await client.log_in()
    assert (await client.log_in("wrong")).error_code == ErrorCode.SASL_AUTHENTICATION_FAILED
    assert client.closed
    assert client.counted == ["PLAINTEXT PLAIN accepted", "PLAINTEXT PLAIN refused"]


async def test_sasl_handshake_v0_uses_raw_tokens() -> None:
    client = Client()
    assert (await client.ask(SaslHandshakeRequest(mechanism="PLAIN"), 0)).error_code == 0
    client.harness.transport.sent.clear()
    token = b"\0alice\0secret"
    client.harness.receive(struct.pack(">i", len(token)) + token)
    await settle()
    assert bytes(client.harness.transport.sent) == bytes(4), "an empty token"
    assert await client.ask(MetadataRequest(), 12) is not None


async def test_invalid_raw_sasl_token_closes_the_connection_without_a_response() -> None:
    client = Client()
    await client.ask(SaslHandshakeRequest(mechanism="PLAIN"), 0)
    client.harness.transport.sent.clear()
    client.harness.receive(struct.pack(">i", 5) + b"\0a\0bc")
    await settle()
    assert (bytes(client.harness.transport.sent), client.closed) == (b"", True)


async def test_authentication_timeout_starts_when_the_connection_is_admitted() -> None:
    client = Client()
    connection = client.harness.connection
    connection.queued = True
    assert await client.ask(ApiVersionsRequest(), 3) is None
    client.harness.now += 25
    connection.check_deadlines(client.harness.now)
    connection.queued = False
    connection.admit()
    connection.check_deadlines(client.harness.now)
    assert (await client.log_in()).error_code == 0
