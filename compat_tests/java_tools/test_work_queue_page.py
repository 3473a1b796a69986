"""Runs the Java and Node workers from the work queue page. `tests/docs` runs its commands and its Python code."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import pytest

from compat_tests import brokers
from tools.bench.kafka_dist import obtain
from tools.harness.ports import leased_port
from tools.harness.sprawl_server import SprawlServer

PAGE = Path(__file__).parents[2] / "docs" / "how-to" / "work-queue.md"


@pytest.mark.feature("share groups")
@pytest.mark.parametrize(("language", "name"), [("java", "Worker.java"), ("js", "worker.mjs")])
def test_documented_worker_keeps_key_order_and_rejects_the_invalid_record(
    tmp_path: Path, language: str, name: str
) -> None:
    if brokers.is_kafka():
        pytest.skip("Apache Kafka has no order by key")
    port = leased_port()
    with SprawlServer(tmp_path, port=port, settings=brokers.SETTINGS) as broker:

        def ask(method: str, path: str, body: Any = None) -> Any:
            data = None if body is None else json.dumps(body).encode()
            address = f"http://127.0.0.1:{broker.http_port}/v1/{path}"
            with urlopen(Request(address, data, {"Content-Type": "application/json"}, method=method)) as answer:
                return json.loads(answer.read() or "null")

        page = PAGE.read_text()
        ask("POST", "topics", {"name": "jobs", "partitions": 1})
        ask("POST", "topics", {"name": "dlq.jobs", "configs": {"errors.deadletterqueue.group.enable": "true"}})
        group_command = page[page.index("config alter group") : page.index("sprawl-admin topic produce")]
        ask("PATCH", "groups/invoices/configs", dict(re.findall(r"--set (\S+)=(\S+)", group_command)))
        values = ["first", "broken", "last"]
        ask("POST", "topics/jobs/records", {"records": [{"key": "ada", "value": value} for value in values]})

        (source,) = re.findall(rf"```{language}\n(.*?)```", page, re.DOTALL)
        (tmp_path / name).write_text(source.replace(":9092", f":{port}").replace(":9644", f":{broker.http_port}"))
        command = ["java", "-cp", obtain().classpath, name] if language == "java" else ["node", name]
        with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True) as worker:
            try:
                printed = (line.split()[1] for line in worker.stdout or () if line.startswith("ada "))
                assert [next(printed) for _ in values] == values
                (letter,) = ask("GET", "topics/dlq.jobs/partitions/0/records?wait_ms=30000")["records"]
                assert letter["value"] == "broken"
            finally:
                worker.kill()
