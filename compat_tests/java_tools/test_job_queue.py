"""Java's share consumer works on a job queue."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from compat_tests import brokers
from tools.bench.kafka_dist import obtain
from tools.harness.server import call
from tools.harness.sprawl_server import SprawlServer


@pytest.mark.feature("share groups")
def test_worker_keeps_key_order_and_rejects_the_invalid_record(tmp_path: Path) -> None:
    if brokers.is_kafka():
        pytest.skip("Apache Kafka has no order by key")
    with SprawlServer(tmp_path, settings=brokers.SETTINGS) as broker:
        values = ["first", "broken", "last"]
        records = [{"key": "ada", "value": value} for value in values]
        call(broker.http_port, "POST", "/v1/queues", {"name": "invoices"})
        call(broker.http_port, "POST", "/v1/topics/invoices/records", {"records": records})

        command = ["java", "-cp", obtain().classpath, Path(__file__).with_name("QueueWorker.java"), broker.bootstrap]
        with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True) as worker:
            try:
                printed = (line.split()[1] for line in worker.stdout or () if line.startswith("ada "))
                assert [next(printed) for _ in values] == values
                letters = call(broker.http_port, "GET", "/v1/topics/dlq.invoices/partitions/0/records?wait_ms=30000")
                assert [letter["value"] for letter in letters["records"]] == ["broken"]
            finally:
                worker.kill()
