"""`topic produce` and `topic consume` work on chunks of records, without delaying a single one."""

from __future__ import annotations

import json
import os
import select
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from typing import Any

import pytest

from sprawl.base.runtime.real import RealRuntime
from sprawl.operations.errors import USAGE
from sprawl.records.schemas.compiled import CompiledSchemas
from sprawl.testing import Cluster
from tests.admin.session import run_topic_command

ORDER = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": ["null", "long"]}]}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    """Has one schema, with ID 1."""
    with Cluster(1, in_memory=True) as running:
        body = json.dumps({"schema": json.dumps(ORDER)}).encode()
        url = f"{running.schema_registry_url}/subjects/orders/versions"
        urllib.request.urlopen(urllib.request.Request(url, body, {"Content-Type": "application/json"})).close()
        yield running


def count_calls(monkeypatch: pytest.MonkeyPatch, owner: type, method: str) -> list[None]:
    calls: list[None] = []
    original = getattr(owner, method)

    def counted(*arguments: Any, **options: Any) -> Any:
        calls.append(None)
        return original(*arguments, **options)

    monkeypatch.setattr(owner, method, counted)
    return calls


def test_schemas_and_threads_are_not_requested_per_record(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster.create_topic("many", partitions=1)
    lookups = count_calls(monkeypatch, CompiledSchemas, "codec")
    switches = count_calls(monkeypatch, RealRuntime, "in_thread")
    lines = "".join(f'{{"id":{number}}}\n' for number in range(2000))
    done = run_topic_command(cluster, "produce", "many", "--value-schema", "orders", given=f'{lines}{{"id":"x"}}\n{{}}')
    assert done.exit_code == USAGE
    assert "record 2001: the value does not match schema orders: id: 'x' is not a 64-bit integer" in done.stderr
    assert run_topic_command(cluster, "consume", "many").stdout == lines
    assert 0 < len(lookups) < 10
    assert 0 < len(switches) < 500


@pytest.mark.long
def test_keys_that_look_like_schema_ids_do_not_keep_a_value_from_being_decoded(cluster: Cluster) -> None:
    cluster.create_topic("binary", partitions=1)
    for number in range(110):
        cluster.produce("binary", "plain", key=b"\0" + (1000 + number).to_bytes(4) + b"rest")
    cluster.produce("binary", b"\0\0\0\0\x01\x02\x0e")
    assert run_topic_command(cluster, "consume", "binary").stdout == "plain\n" * 110 + '{"id":7}\n'
    assert run_topic_command(cluster, "consume", "binary", "--contains", '"id":7').stdout == '{"id":7}\n'


@pytest.mark.long
def test_a_line_passes_from_pipe_to_pipe_before_the_next_one_arrives(cluster: Cluster) -> None:
    cluster.create_topic("slow", partitions=1)
    topic = [sys.executable, "-m", "sprawl.admin.cli", "-b", cluster.bootstrap_servers, "--timeout", "60", "topic"]
    buffered = {name: value for name, value in os.environ.items() if name != "PYTHONUNBUFFERED"}
    with (
        subprocess.Popen([*topic, "produce", "slow", "--value-schema", "1"], stdin=subprocess.PIPE) as producer,
        subprocess.Popen([*topic, "consume", "slow", "--follow"], stdout=subprocess.PIPE, env=buffered) as consumer,
    ):
        assert producer.stdin is not None and consumer.stdout is not None
        try:
            for line in (b'{"id":1}\n', b'{"id":null}\n'):
                os.write(producer.stdin.fileno(), line)
                assert select.select([consumer.stdout], [], [], 120)[0], "the line is still in a buffer"
                assert consumer.stdout.readline() == line
        finally:
            producer.kill()
            consumer.kill()
