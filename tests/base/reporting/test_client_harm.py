"""Clients that do harm are named; ordinary ones are not."""

from __future__ import annotations

import asyncio
import struct
from pathlib import Path
from types import SimpleNamespace

import pytest

from sprawl.base.reporting import client_harm
from sprawl.base.reporting.client_harm import ClientHarm, Validity
from sprawl.base.security.key_stores import client_context
from sprawl.base.wire.client import KafkaClient
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import InitProducerIdRequest, InitProducerIdResponse
from tests.node.alerts.staged import holding
from tests.node.collectors.watched import watched
from tools.harness.certificates import Authority

DAY = 86_400


def client(client_id: str = "shop", host: str = "10.0.0.1") -> SimpleNamespace:
    return SimpleNamespace(client_id=client_id, principal="User:ann", client_host=host)


def texts(harm: ClientHarm, now: float) -> list[str]:
    return [f"{held.cause}; {held.step}" for conditions in harm.poll(now, now).values() for held in conditions]


def test_a_producer_for_each_record_is_named_although_its_client_id_counts_up() -> None:
    harm = ClientHarm()
    for poll in range(4):
        for number in range(200):
            harm.new_producer(client(f"producer-{poll * 200 + number}"))
        harm.new_producer(client("innocent"))
        named = texts(harm, poll * 10)
    assert [text.split(" in 5 minutes")[0] for text in named] == [
        "client producer-N (User:ann on 10.0.0.1), along with that user's other clients on the host, "
        "has allocated 804 new producer IDs"
    ]
    assert not texts(harm, 400)


def test_a_fleet_that_starts_does_no_harm() -> None:
    harm = ClientHarm()
    for _ in range(2000):
        harm.new_producer(client())
    for poll in range(30):
        for host in range(500):
            harm.disconnected(client(host=f"10.0.1.{host}"))
        assert not texts(harm, poll * 10)


@pytest.mark.parametrize(("code", "count"), [(ErrorCode.MESSAGE_TOO_LARGE, 1), (ErrorCode.NOT_ENOUGH_REPLICAS, 0)])
def test_refusals_are_named_if_they_go_on_and_a_retry_does_not_help(code: ErrorCode, count: int) -> None:
    harm, named = ClientHarm(), []
    for poll in range(3):
        assert not named
        harm.refused(client(), "photos", ApiError(code, "may quote the record"))
        named = texts(harm, poll * 60)
    assert len(named) == count
    assert all("client shop" in text and "max.message.bytes" in text and "quote" not in text for text in named)


def test_a_rolling_restart_fences_many_producers_without_harm() -> None:
    harm = ClientHarm()
    for poll in range(30):
        for _ in range(6000 if poll == 0 else 1):
            harm.producer_refused(client(), f"job-{poll}", ErrorCode.INVALID_PRODUCER_EPOCH)
        assert not texts(harm, poll * 10)


@pytest.mark.parametrize(
    ("code", "count"), [(ErrorCode.INVALID_TRANSACTION_TIMEOUT, 1), (ErrorCode.CONCURRENT_TRANSACTIONS, 0)]
)
def test_lasting_refusals_of_a_coordinator_are_named_although_the_id_changes(code: ErrorCode, count: int) -> None:
    harm = ClientHarm()
    for poll in range(3):
        harm.producer_refused(client(), f"job-{poll}", code)
        named = texts(harm, poll * 10)
    assert len(named) == count


def test_one_refusal_is_named_if_the_library_then_stops_sending() -> None:
    harm = ClientHarm()
    harm.refused(client(), "photos", ApiError(ErrorCode.MESSAGE_TOO_LARGE, ""), "kafka-python")
    harm.refused(client(), "videos", ApiError(ErrorCode.MESSAGE_TOO_LARGE, ""), "apache-kafka-java")
    (text,) = texts(harm, 0)
    assert text.startswith("photos has rejected 1 batch from client shop")
    assert "sends nothing until it is restarted" in text
    assert not texts(harm, 301)


def test_a_certificate_is_named_near_its_end_until_it_is_renewed() -> None:
    harm, now = ClientHarm(), 360 * DAY
    harm.has_certificate(client(host="short-lived"), Validity(now - 3600, now + DAY), now)
    harm.has_certificate(client(), Validity(0, 365 * DAY), now)
    (text,) = texts(harm, now)
    assert "client shop (User:ann on 10.0.0.1) expires in 5.0 days" in text
    harm.has_certificate(client(), Validity(now, now + 365 * DAY), now)
    harm.has_certificate(client(), Validity(0, 365 * DAY), now)
    assert not texts(harm, now)


async def test_a_node_counts_new_producers_and_connections(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client_harm, "_FLOOD", 5)
    async with watched(tmp_path) as world:
        for _ in range(5):
            once = KafkaClient(world.runtime)
            await once.connect("127.0.0.1", world.node.addresses[0][2])
            request = InitProducerIdRequest(transactional_id=None)
            assert not (await once.request(request, expect=InitProducerIdResponse, version=4)).error_code
            await once.close()
        while sum(world.built[2].connections().values()) > 1:
            await asyncio.sleep(0.01)
        await world.watch.measure()
        assert {state.alert.kind for state in world.watch.alerts.firing} >= {
            "SprawlProducerChurn",
            "SprawlConnectionChurn",
        }
        assert world.values()['sprawl_harmful_clients{harm="producers"}'] == 1


async def test_a_node_sees_the_certificate_of_a_client(tmp_path: Path) -> None:
    authority = Authority("Test CA")
    trusted = authority.file(tmp_path / "ca.pem")
    settings = {
        "listeners": "PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0",
        "ssl_keystore_location": authority.sign("broker", "127.0.0.1").pem(tmp_path / "broker.pem"),
        "ssl_truststore_location": trusted,
        "ssl_client_auth": "required",
    }
    own = authority.sign("ann", days=3, age=90).pem(tmp_path / "ann.pem")
    context = client_context({"ssl.truststore.location": trusted, "ssl.keystore.location": own})
    async with watched(tmp_path, **settings) as world:
        reader, writer = await asyncio.open_connection("127.0.0.1", world.node.addresses[1][2], ssl=context)
        writer.write(struct.pack(">ihhih4s", 14, ApiKey.API_VERSIONS, 0, 1, 4, b"shop"))
        await reader.readexactly(4)
        writer.close()
        while world.built[2].connections()["SSL"]:
            await asyncio.sleep(0.01)
        await world.watch.measure()
        (alert,) = holding("SprawlClientCertificateExpiring", world.watch)
        assert "client shop (User:CN=ann on 127.0.0.1) expires in 3.0 days" in alert.text
