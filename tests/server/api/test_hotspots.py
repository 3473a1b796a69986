"""The causes of hotspots: keys only for their readers, clients with their shares, and no sample without a question."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, patch

import pytest

from sprawl.base.contract.calls import NodeAnswers
from sprawl.base.reporting.node_load import LoopUse
from sprawl.base.security.access import ANONYMOUS
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.partitions.client_tally import PartitionClientCounters
from sprawl.intelligence.feature import IntelligenceFeature
from sprawl.intelligence.load.meter import PartitionTraffic, Span
from sprawl.intelligence.load.present import CurrentLoad
from sprawl.intelligence.load.report import pack, parse
from sprawl.storage.files.volume import PressureGauge
from sprawl_protocol.compression import Codec
from sprawl_protocol.messages import PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData
from sprawl_protocol.records import Record, build_batch
from tests.server.api.asked import RESTRICTED, Asked, asked
from tests.server.api.group_members import deny


@asynccontextmanager
async def with_orders(directory: Path, **settings: str) -> AsyncIterator[Asked]:
    async with asked(directory, **settings) as api:
        await api.world.create("orders", partitions=3)
        yield api


async def hotspots(api: Asked, key: bytes, reads: int = 0, origin: bytes = b"") -> Any:
    """Asks while partition 0 is far above the others. The traffic takes the place of the sample's wait."""
    services, now_ms, present = api.world.built[0], api.world.runtime.clock.wall_ms(), CurrentLoad()
    topic = services.image().topics["orders"]
    carried = {
        (topic.id, index): PartitionTraffic(size, 0, 60) for index, size in enumerate((18_000_000, 10**6, 10**6))
    }
    present.take(parse(pack(services.identity.node_id, now_ms // 60_000 - 1, Span(60, 1.0, carried))))

    async def traffic(_: float) -> None:
        headers = [("__connect.errors.topic", origin)] if origin else []
        keys = [key if number % 10 else bytes([number]) * len(key) for number in range(100)]
        records = [Record(offset, now_ms, name, bytes(100), headers) for offset, name in enumerate(keys)]
        batch = PartitionProduceData(index=0, records=bytes(build_batch(records, compression=Codec.ZSTD)))
        request = ProduceRequest(acks=-1, topic_data=[TopicProduceData(name="orders", partition_data=[batch])])
        await api.world.client.request(request, version=9, expect=ProduceResponse)
        for _read in range(reads):
            await api.get("/v1/topics/orders/partitions/0/records?offset=0")

    with (
        patch.object(
            services.feature(IntelligenceFeature).load_monitor,
            "outlook",
            lambda: present.outlook(now_ms, services.image()),
        ),
        patch("sprawl.intelligence.hotspots.hotspot_samples.sleep", traffic),
    ):
        return await api.get("/v1/hotspots")


@pytest.mark.parametrize(("reads", "made_by"), [(0, "writes"), (3, "reads")])
async def test_steady_hot_key_is_named_before_any_forecast(tmp_path: Path, reads: int, made_by: str) -> None:
    async with with_orders(tmp_path) as api:
        answer = await hotspots(api, b"tenant-42", reads)
        assert api.world.built[0].records.partitions.find("orders", 0).tally is None
    (hotspot,) = answer["hotspots"]
    assert (answer["at"], hotspot["partition"], hotspot["topic_share"]) == (None, 0, 0.9)
    cause = hotspot["cause"]
    assert (cause["made_by"], cause["keys"]) == (made_by, [{"key": "tenant-42", "share": 0.9}])
    assert [(client["writes"], client["share"]) for client in cause["clients"]] == [(True, 1), (False, 1)][: 1 + reads]
    assert str(answer).count("tenant-42") == 1


@pytest.mark.parametrize(
    ("mask", "denied", "is_shown"),
    [
        ("", ("orders", "read"), False),
        ("orders:key", ("orders", "alter"), False),
        ("payments:key", ("payments", "alter"), False),
        ("orders:value", ("orders", "alter"), True),
    ],
)
async def test_key_follows_rights_and_masks(tmp_path: Path, mask: str, denied: tuple[str, str], is_shown: bool) -> None:
    async with with_orders(tmp_path, **RESTRICTED, sprawl_masked_fields=mask) as api:
        await deny(api, "topic", *denied)
        answer = await hotspots(api, b"tenant-42", origin=b"payments")
    assert answer["hotspots"][0]["cause"]["keys"][0]["share"] == 0.9
    assert ("tenant-42" in str(answer)) == is_shown


async def test_key_is_decoded_by_its_schema(tmp_path: Path) -> None:
    async with with_orders(tmp_path) as api:
        schema = {"type": "record", "name": "Key", "fields": [{"name": "tenant", "type": "long"}]}
        schema_id = await api.register("orders-key", schema)
        answer = await hotspots(api, schema_id.to_bytes(5) + bytes([2 * 42]))
    assert answer["hotspots"][0]["cause"]["keys"][0]["key"] == '{"tenant": 42}'


@pytest.mark.long
async def test_query_is_no_traffic_of_a_partition(tmp_path: Path) -> None:
    async with with_orders(tmp_path) as api:
        await hotspots(api, b"tenant-42")
        _, answer = await api.ask("POST", "/v1/sql", {"query": "SELECT count(*) FROM orders"})
        assert answer["topics"][0]["records"] == 100
        assert api.world.built[0].records.partitions.find("orders", 0).bytes_out == 0


@pytest.mark.parametrize("disk_wait", [0.0, 30.0])
async def test_hotspots_doctor_and_alert_give_one_explanation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, disk_wait: float
) -> None:
    """An import fills the broker evenly, before there is any minute report or forecast."""
    monkeypatch.setattr("sprawl.node.alerts.load.BUSY_SECONDS", 0.0)
    monkeypatch.setattr("sprawl.intelligence.hotspots.hotspot_samples._SAMPLE_SECONDS", 0.01)
    async with with_orders(tmp_path) as api:
        world = api.world
        monkeypatch.setattr("sprawl.base.reporting.load_attribution._MAX_SECONDS_PER_BYTE", 1.0)
        world.loop_use = LoopUse(busy=0.97, cores=0.6, longest_lag=0.2, usual_lag=0.1)
        await world.watch.measure()
        records = bytes(build_batch([Record(0, world.runtime.clock.wall_ms(), None, bytes(900_000), [])]))
        batches = [PartitionProduceData(index=index, records=records) for index in range(3)]
        request = ProduceRequest(acks=-1, topic_data=[TopicProduceData(name="orders", partition_data=batches)])
        await world.client.request(request, version=9, expect=ProduceResponse)
        volume = world.built[0].logs.volume
        volume._fsync_gauge = PressureGauge()  # without the real waits of the test's host
        volume.record_wait(world.runtime.clock.monotonic() - disk_wait)
        await world.watch.measure()
        answer, [alert] = await api.get("/v1/hotspots"), await api.get("/v1/alerts?of=cluster")
        [finding] = [finding for finding in await api.get("/v1/doctor") if finding["check"] == "load"]
    (broker,) = answer["brokers"]
    assert broker["attribution"]["limit"] == ("disk" if disk_wait else "cpu")
    assert broker["attribution"]["causes"][0]["kind"] == ("disk" if disk_wait else "heavy-producer")
    assert broker["diagnosis"]["cause"] == alert["cause"] == finding["message"]
    assert broker["diagnosis"]["step"] == alert["step"] == finding["step"]
    rows = sorted((row["partition"], row["fills_leader"], row["diagnosis"]["level"]) for row in answer["hotspots"])
    assert rows == [(index, True, "warning") for index in range(3)]


async def test_silent_broker_is_not_reported_as_having_spare_capacity(tmp_path: Path) -> None:
    async with with_orders(tmp_path) as api:
        api.world.loop_use = LoopUse(busy=0.01, cores=0.01, longest_lag=0.0, usual_lag=0.0)
        await api.world.watch.measure()
        assert "spare capacity" in (await api.get("/v1/hotspots"))["summary"]
        with patch.object(api.world.built[0].metadata.calls, "ask", AsyncMock(return_value=NodeAnswers({}, [2]))):
            answer = await api.get("/v1/hotspots")
    assert (answer["silent_brokers"], "spare capacity" in answer["summary"]) == ([2], False)


async def test_only_reads_beyond_the_writes_are_attributed_to_a_consumer(tmp_path: Path) -> None:
    async with with_orders(tmp_path) as api:
        api.world.loop_use = LoopUse(busy=0.5, cores=0.0, longest_lag=0.0, usual_lag=0.0)
        await api.world.produce("orders", 1)
        consumers = []
        for reads in (1, 3):
            for _ in range(reads):
                await api.get("/v1/topics/orders/partitions/0/records?offset=0")
            await api.world.watch.measure()
            consumers.append(sum(not client.writes for client in api.world.watch.load.latest.attribution.clients))
    assert consumers == [0, 1]


def test_tally_keeps_the_large_client_among_thousands() -> None:
    tally = PartitionClientCounters()
    for number in range(3000):
        for client in ("large", f"small-{number}"):
            tally.add(RequestContext(9, client, "10.0.0.1", ANONYMOUS, "", 1), 100, writes=True)
    largest = tally.largest()[0]
    assert (largest.client_id, largest.bytes / tally.written.bytes) == ("large", 0.5)
    assert len(tally._clients) <= 256
