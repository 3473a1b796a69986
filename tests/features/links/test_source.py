"""Connections to a source: its identity, and logins. The source is a small server in this process."""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import json
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any
from urllib.parse import quote

import pytest

from sprawl.base.runtime.real import RealRuntime
from sprawl.base.wire.client import ClientError
from sprawl.base.wire.sasl import SaslError
from sprawl.cluster.metadata.link_settings import LinkSettings
from sprawl.features.links import facts
from sprawl.features.links.aws_login import AwsSigner
from sprawl.features.links.source import SourceCluster
from sprawl_protocol.api import ApiKey
from sprawl_protocol.messages import (
    ApiVersion,
    ApiVersionsResponse,
    MetadataResponse,
    MetadataResponseBroker,
    SaslAuthenticateRequest,
    SaslAuthenticateResponse,
    SaslHandshakeResponse,
)
from tests.features.links.following_cluster import SETTINGS, Cluster

PLAIN = {
    "security.protocol": "SASL_PLAINTEXT",
    "sasl.mechanism": "PLAIN",
    "sasl.jaas.config": "username=link password=word",
}


class SmallBroker:
    def __init__(self, cluster_id: str, lifetime_ms: int) -> None:
        self.cluster_id = cluster_id
        self.lifetime_ms = lifetime_ms
        self.port = 0
        self.connections: list[Any] = []
        self.requests: list[int] = []
        self.logins: list[bytes] = []

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections.append(asyncio.current_task())
        with suppress(asyncio.IncompleteReadError, ConnectionError):
            while True:
                frame = await reader.readexactly(int.from_bytes(await reader.readexactly(4)))
                key, version, correlation, id_size = struct.unpack_from(">hhih", frame)
                self.requests.append(key)
                body = bytes(self.answer(key, frame[10 + id_size :]).encode(version))
                writer.write(struct.pack(">ii", len(body) + 4, correlation) + body)
        writer.close()
        with suppress(ConnectionError):
            await writer.wait_closed()

    def answer(self, key: int, body: bytes) -> Any:
        if key == ApiKey.API_VERSIONS:
            return ApiVersionsResponse(api_keys=[ApiVersion(api_key=ApiKey.METADATA, min_version=4, max_version=8)])
        if key == ApiKey.SASL_HANDSHAKE:
            return SaslHandshakeResponse()
        if key == ApiKey.SASL_AUTHENTICATE:
            self.logins.append(bytes(SaslAuthenticateRequest.parse(memoryview(body), 1).auth_bytes))
            return SaslAuthenticateResponse(session_lifetime_ms=self.lifetime_ms)
        me = MetadataResponseBroker(node_id=1, host="127.0.0.1", port=self.port)
        return MetadataResponse(cluster_id=self.cluster_id, brokers=[me])


@asynccontextmanager
async def serving(cluster_id: str = "there", lifetime_ms: int = 0) -> AsyncIterator[SmallBroker]:
    broker = SmallBroker(cluster_id, lifetime_ms)
    server = await asyncio.start_server(broker.serve, "127.0.0.1", 0)
    broker.port = server.sockets[0].getsockname()[1]
    try:
        yield broker
    finally:
        server.close()
        await asyncio.gather(*broker.connections)


@asynccontextmanager
async def source_at(broker: SmallBroker, cluster: Cluster, **more: str) -> AsyncIterator[SourceCluster]:
    settings = LinkSettings.of({"bootstrap.servers": f"127.0.0.1:{broker.port}", **more})
    source = SourceCluster("old", settings, RealRuntime(), lambda: cluster.image)
    try:
        yield source
    finally:
        await source.close()


def remember(cluster: Cluster, *brokers: tuple[str, int]) -> None:
    identity = facts.SourceIdentity((SETTINGS["bootstrap.servers"],), "there", brokers)
    cluster.change(lambda context: facts.remember_source(context.image, "old", identity))


@pytest.mark.parametrize(("other", "reason"), [("here", "this cluster itself"), ("staging", "the link mirrors there")])
async def test_an_address_of_another_cluster_is_not_used(other: str, reason: str) -> None:
    cluster = Cluster()
    remember(cluster)
    async with serving(other) as wrong, source_at(wrong, cluster) as source:
        with pytest.raises(ClientError, match=reason):
            await source.brokers()


async def test_a_link_uses_the_known_brokers_once_its_bootstrap_name_leads_here() -> None:
    cluster = Cluster()
    async with serving("here") as own, serving() as kafka, source_at(own, cluster) as source:
        remember(cluster, ("127.0.0.1", kafka.port))
        assert (await source.metadata(())).cluster_id == "there"
        assert list(source.wrong_addresses) == [("127.0.0.1", own.port)]


async def test_a_login_is_renewed_on_its_connection_with_no_request_in_between(monkeypatch: pytest.MonkeyPatch) -> None:
    async with serving(lifetime_ms=60_000) as broker, source_at(broker, Cluster(), **PLAIN) as source:
        await source.brokers()
        await source.brokers()
        assert len(broker.logins) == 1
        clock = type(RealRuntime().clock)
        later = RealRuntime().clock.monotonic() + 31
        monkeypatch.setattr(clock, "monotonic", lambda _: later)
        broker.requests.clear()
        await asyncio.gather(source.brokers(), source.brokers())
        assert broker.requests == [ApiKey.SASL_HANDSHAKE, ApiKey.SASL_AUTHENTICATE, ApiKey.METADATA, ApiKey.METADATA]
        assert len(broker.connections) == 1


def signature_of(login: dict[str, str], secret: str) -> str:
    """Signs as Signature Version 4 of AWS prescribes, without the library that the link uses."""
    names = ("Algorithm", "Credential", "Date", "Expires", "Security-Token", "SignedHeaders")
    query = [("Action", login["action"]), *((f"X-Amz-{name}", login[f"x-amz-{name.lower()}"]) for name in names)]
    encoded = "&".join(f"{name}={quote(value, safe='')}" for name, value in query)
    request = f"GET\n/\n{encoded}\nhost:{login['host']}\n\nhost\n{hashlib.sha256().hexdigest()}"
    scope = login["x-amz-credential"].partition("/")[2]
    signed = f"AWS4-HMAC-SHA256\n{login['x-amz-date']}\n{scope}\n{hashlib.sha256(request.encode()).hexdigest()}"
    key = f"AWS4{secret}".encode()
    for part in scope.split("/"):
        key = hmac.digest(key, part.encode(), "sha256")
    return hmac.digest(key, signed.encode(), "sha256").hex()


async def test_a_login_by_iam_is_a_signed_request_to_connect(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    jaas = 'x required username="INVENTED" password="not/a+secret" awsSessionToken="a/b=" awsRegion="eu-west-1";'
    iam = {**PLAIN, "sasl.mechanism": "AWS_MSK_IAM", "sasl.jaas.config": jaas}
    async with serving() as broker, source_at(broker, Cluster(), **iam) as source:
        await source.brokers()
    login = json.loads(broker.logins[0])
    assert (login["version"], login["host"], login["action"]) == ("2020_10_22", "127.0.0.1", "kafka-cluster:Connect")
    assert login["x-amz-credential"] == f"INVENTED/{login['x-amz-date'][:8]}/eu-west-1/kafka-cluster/aws4_request"
    assert login["x-amz-signature"] == signature_of(login, "not/a+secret")


def test_the_region_is_that_in_the_name_of_the_broker(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    signer = AwsSigner({"username": "INVENTED", "password": "invented"})  # only signs, and connects to nothing
    assert "/us-east-2/" in json.loads(signer.message("b-1.x.c2.kafka.us-east-2.amazonaws.com"))["x-amz-credential"]
    with pytest.raises(SaslError, match="awsRegion"):
        signer.message("127.0.0.1")
