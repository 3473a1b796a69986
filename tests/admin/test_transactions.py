"""`sprawl-admin txn`: transactions that a coordinator knows, and those that none will end."""

from __future__ import annotations

import asyncio
import json
from typing import Any

from click.testing import CliRunner

from sprawl.admin import cli
from sprawl.base.runtime.real import RealRuntime
from sprawl.base.wire.client import KafkaClient
from sprawl.testing import Cluster
from sprawl_protocol.messages import PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData
from sprawl_protocol.records import Record, build_batch


async def open_unknown(bootstrap: str) -> None:
    """Begins a transaction behind the coordinator's back, as a late record did before KIP-890."""
    client = KafkaClient(RealRuntime())
    host, port = bootstrap.split(":")
    await client.connect(host, int(port))
    batch = build_batch(
        [Record(0, 1_000, None, b"late")], producer_id=7, producer_epoch=0, base_sequence=0, transactional=True
    )
    data = [PartitionProduceData(index=0, records=bytes(batch))]
    request = ProduceRequest(
        transactional_id="ghost",
        acks=-1,
        timeout_ms=30_000,
        topic_data=[TopicProduceData(name="orders", partition_data=data)],
    )
    answer = await client.request(request, version=11, expect=ProduceResponse)
    assert not answer.responses[0].partition_responses[0].error_code, answer
    await client.close()


def test_the_preview_of_an_abort_says_that_records_are_discarded(monkeypatch) -> None:
    monkeypatch.setattr("sprawl.admin.commands.txn.run", lambda *_: None)
    monkeypatch.setattr("sprawl.admin.commands.txn.show_one", lambda *_: None)
    assert "discards" in CliRunner().invoke(cli.app, ["txn", "abort", "pay", "-b", "127.0.0.1:1"]).stderr


def test_a_hanging_transaction_is_found_and_aborted() -> None:
    settings = {"transaction.partition.verification.enable": "false"}
    with Cluster(1, settings=settings, in_memory=True) as cluster:

        def admin(*arguments: str) -> Any:
            done = CliRunner().invoke(cli.app, ["txn", *arguments, "-b", cluster.bootstrap_servers, "-o", "json"])
            assert done.exit_code == 0, done.output
            return json.loads(done.stdout)

        cluster.create_topic("orders")
        asyncio.run(open_unknown(cluster.bootstrap_servers))
        (found,) = admin("hanging")
        assert (found["topic"], found["partition"], found["open_since_offset"], found["producer"]) == (
            "orders",
            0,
            0,
            7,
        )
        assert admin("hanging", "--idle", "2000000000") == []
        admin("abort", "--hanging", "orders:0:0", "--yes")
        assert admin("hanging") == []
