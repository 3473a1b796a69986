"""Inter-broker encryption, over real local connections that are treated as remote."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.runtime.real import RealRuntime
from sprawl.base.security.cluster_secrets import ClusterSecrets
from sprawl.base.security.logins import LoginDelays
from sprawl.base.security.peers import PeerIdentity
from sprawl.base.wire.admission import ConnectionLimits
from sprawl.base.wire.certificates import Certificates
from sprawl.base.wire.client import ClientError, NotConnectedError, NotListeningError
from sprawl.base.wire.dispatch import ConnectionState, Dispatcher, Handler, RequestContext
from sprawl.base.wire.listener import KafkaListener
from sprawl.base.wire.memory import RequestMemory, ResponseMemory
from sprawl.base.wire.node_encryption import NodeEncryption
from sprawl.base.wire.peers import PeerConnections, PeerRefusedError
from sprawl.broker.handlers.api_versions import ApiVersionsHandlers
from sprawl.broker.handlers.login import LoginHandlers
from sprawl.broker.handlers.node_logins import NodeLogins
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.node.services import UNAUTHENTICATED
from sprawl_protocol.api import ApiKey
from sprawl_protocol.messages import HeartbeatRequest, HeartbeatResponse
from tools.harness.certificates import Authority

SECRET = bytes(range(32))
CLUSTER = "MkU3OEVBNTcwNTJENDM2Qk"
ONE, TWO = PeerIdentity(1, "one", CLUSTER), PeerIdentity(2, "two", CLUSTER)


def elsewhere(_: str) -> bool:
    return False


class Cluster:
    """Node 2 serves, node 1 asks."""

    def __init__(
        self, runtime: RealRuntime, *, plaintext_server: bool = False, certificates: Path | None = None
    ) -> None:
        self.runtime = runtime
        self.seen: list[ConnectionState] = []
        tls = None if certificates is None else listener_tls(certificates, runtime)
        server = None if plaintext_server else NodeEncryption(lambda: tls, is_local=elsewhere)
        self.routes: dict[ApiKey, Handler] = {
            **LoginHandlers(
                [NodeLogins(TWO, ClusterSecrets(SECRET), runtime, "FIRST", server)], runtime.clock, LoginDelays(0.1)
            ).routes(),
            **ApiVersionsHandlers(lambda _: self.routes, lambda: MetadataImage(CLUSTER), 2).routes(),
            ApiKey.HEARTBEAT: self.heartbeat,
        }
        self.listener = KafkaListener(
            "FIRST",
            "127.0.0.1",
            0,
            network=runtime.network,
            clock=runtime.clock,
            dispatcher=Dispatcher(self.routes, unauthenticated=UNAUTHENTICATED),
            limits=ConnectionLimits(),
            memory=RequestMemory(1 << 20),
            response_memory=ResponseMemory(1 << 20),
            ids=itertools.count(1),
            tls=tls,
        )
        self.encryption = NodeEncryption(lambda: tls, lambda *_: tls is not None, elsewhere)

    def heartbeat(self, context: RequestContext, request: HeartbeatRequest) -> HeartbeatResponse:
        self.seen.append(context.connection)
        return HeartbeatResponse(throttle_time_ms=len(request.group_id))

    async def ask(self, secret: bytes = SECRET, encryption: NodeEncryption | None = None) -> ConnectionState:
        """Sends requests of node 1, and returns the connection as node 2 sees it."""
        address = ("127.0.0.1", self.listener.port)
        peers = PeerConnections(
            self.runtime, ONE, ClusterSecrets(secret), lambda _: address, encryption or self.encryption
        )
        try:
            for size in (1, 30_000):
                request = HeartbeatRequest(group_id="g" * size)
                answer = await peers.request(2, request, expect=HeartbeatResponse, timeout=10.0)
                assert answer.throttle_time_ms == size
            return self.seen[-1]
        finally:
            await peers.close()


def listener_tls(directory: Path, runtime: RealRuntime):  # type: ignore[no-untyped-def]
    authority = Authority()
    config = BrokerConfig.of(
        {
            "ssl.keystore.location": authority.sign("node").pem(directory / "node.pem"),
            "ssl.truststore.location": authority.file(directory / "ca.pem"),
            "ssl.principal.mapping.rules": "RULE:CN=client-(.*)/$1/",
        }
    )
    return Certificates(config, runtime).of_listener("FIRST", "required")


@pytest.fixture(autouse=True)
def _time_to_connect(monkeypatch: pytest.MonkeyPatch) -> None:
    """Handshakes of TLS take any time on a busy machine."""
    monkeypatch.setattr("sprawl.base.wire.peers.CONNECT_SECONDS", 60.0)


@asynccontextmanager
async def cluster(**options: object) -> AsyncIterator[Cluster]:
    runtime = RealRuntime()
    found = Cluster(runtime, **options)  # type: ignore[arg-type]
    await found.listener.open()
    found.listener.serve()
    try:
        yield found
    finally:
        await found.listener.stop()
        runtime.close()


async def test_nodes_encrypt_on_a_listener_for_plain_text() -> None:
    async with cluster() as nodes:
        connection = await nodes.ask()
        assert connection.peer == ONE and connection.certificate_hash
        assert not (await nodes.ask(encryption=NodeEncryption())).certificate_hash, "within one machine"


async def test_nodes_use_a_tls_listener_with_certificates_of_their_own(tmp_path: Path) -> None:
    async with cluster(certificates=tmp_path) as nodes:
        connection = await nodes.ask()
        assert connection.peer == ONE and connection.certificate_hash


async def test_remote_node_that_offers_no_encryption_is_rejected() -> None:
    async with cluster(plaintext_server=True) as nodes:
        with pytest.raises(ClientError, match="not a Sprawl broker"):
            await nodes.ask()


async def test_peer_with_a_wrong_cluster_secret_is_rejected_over_tls() -> None:
    async with cluster() as nodes:
        with pytest.raises(PeerRefusedError, match="different cluster secrets"):
            await nodes.ask(bytes(32))
        await asyncio.sleep(0)
        assert not nodes.seen


async def test_peer_detects_a_changed_tls_mode_on_the_second_attempt(tmp_path: Path) -> None:
    async with cluster(certificates=tmp_path) as nodes:
        outdated = NodeEncryption(expected=lambda *_: False, own=nodes.encryption._listener_tls, is_local=elsewhere)
        with pytest.raises(ClientError):
            await nodes.ask(encryption=outdated)
        assert (await nodes.ask(encryption=outdated)).peer == ONE
    async with cluster() as nodes:
        outdated = NodeEncryption(expected=lambda *_: True, is_local=elsewhere)
        with pytest.raises(ClientError):
            await nodes.ask(encryption=outdated)
        assert (await nodes.ask(encryption=outdated)).peer == ONE


async def test_concurrent_failed_attempts_still_detect_a_switch_to_tls(tmp_path: Path) -> None:
    async with cluster(certificates=tmp_path) as nodes:
        outdated = NodeEncryption(expected=lambda *_: False, own=nodes.encryption._listener_tls, is_local=elsewhere)
        failed = await asyncio.gather(*(nodes.ask(encryption=outdated) for _ in range(2)), return_exceptions=True)
        assert all(isinstance(each, ClientError) for each in failed)
        assert (await nodes.ask(encryption=outdated)).peer == ONE


async def test_peer_crash_during_connect_does_not_switch_the_tls_mode() -> None:
    runtime, encryption = RealRuntime(), NodeEncryption(is_local=elsewhere)
    dying = await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0)
    host, port = dying.sockets[0].getsockname()
    for expected in (NotConnectedError, NotListeningError):
        peers = PeerConnections(runtime, ONE, ClusterSecrets(SECRET), lambda _: None, encryption)
        with pytest.raises(expected):
            await peers.identity_at(host, port)
        await peers.close()
        dying.close()
    assert not encryption.speaks_tls(host, port)
    runtime.close()
