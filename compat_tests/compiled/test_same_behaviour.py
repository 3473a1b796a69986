"""Compiled code checks type annotations at runtime. These tests cover code paths that ordinary clients do not reach."""

from __future__ import annotations

import os
import socket
import struct
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from random import Random

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from compat_tests.raw.wire import ClosedByBrokerError, Connection
from sprawl_protocol import messages as m
from sprawl_protocol.compression import Codec
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.records import build_batch
from tools.fuzz.arbitrary_messages import message, versions_of
from tools.fuzz.mutation import changed
from tools.fuzz.targets.batches import sample_records, with_checksums
from tools.harness.server import call
from tools.harness.sprawl_server import SprawlServer

pytestmark = [pytest.mark.needs("compiler"), pytest.mark.timeout(900)]

TOP = Path(__file__).parents[2]
SOURCE = TOP / "protocol"


def output_of(program: str, packages: Path) -> list[str]:
    """Runs a program that imports Sprawl from `packages`, and the tools from the checkout."""
    check = f"from sprawl.base.runtime.build import IS_COMPILED; assert IS_COMPILED == {packages != SOURCE}"
    environment = os.environ | {"PYTHONPATH": f"{packages}:{TOP}", "PYTHONHASHSEED": "0"}
    done = subprocess.run(
        [sys.executable, "-P", "-c", f"{check}\n{program}"], env=environment, capture_output=True, text=True
    )
    assert done.returncode == 0, done.stderr[-4000:]
    assert "TypeError" not in done.stderr and "AttributeError" not in done.stderr, done.stderr[:4000]
    return done.stdout.splitlines()


WORLDS = """
from tools.simulate.run import simulate
from tools.simulate.world import WorldPlan
for story, seed, workloads in (("faults", 1, None), ("diskless", 2, None), ("faults", 3, ["share-group", "delays"])):
    outcome = simulate(WorldPlan(story, seed, 5, workloads, {"pace": "dense"}))
    assert outcome.checked.total() and not outcome.problem, outcome.problem
    print(outcome.events, outcome.checked, outcome.digest)
"""


def test_a_simulated_world_has_the_same_history_in_both_builds(build: Path) -> None:
    histories = output_of(WORLDS, build)
    assert len(set(histories)) == 3
    assert histories == output_of(WORLDS, SOURCE)


PARSERS = """
from random import Random
from tools.fuzz import verdicts
from tools.fuzz.mutation import Mutator
from tools.fuzz.targets import TARGETS
verdicts.MOST_SECONDS = 100
for name in ("stored-batches", "write-ahead-log", "requests", "rows"):
    mutator = Mutator(TARGETS[name].sample, Random(name))
    for number in range(500):
        print(name, number, verdicts.examine(TARGETS[name], mutator.next()).valid)
"""


def test_both_builds_accept_the_same_fuzzed_files(build: Path) -> None:
    assert output_of(PARSERS, build) == output_of(PARSERS, SOURCE)


@pytest.mark.parametrize("file", ["testing/test_faults.py", "protocol/test_row_codec.py", "protocol/test_framing.py"])
def test_unit_tests_pass_on_the_compiled_build(build: Path, file: str) -> None:
    """Users run `sprawl.testing` from compiled wheels, and rows have other classes there."""
    arguments = ["-q", "-x", "-p", "no:cacheprovider", "-o", "pythonpath=", "--import-mode=importlib"]
    tests = str(TOP / "tests" / file)
    output_of(f"import pytest; raise SystemExit(pytest.main({[*arguments, tests]}))", build)


TOPICS = {"plain": {}, "compacted": {"cleanup.policy": "compact"}, "gzip": {"compression.type": "gzip"}}
REQUESTS = [m.ProduceRequest] * 5 + [m.FetchRequest] * 4
REQUESTS += [m.ListOffsetsRequest, m.OffsetForLeaderEpochRequest, m.DescribeProducersRequest, m.DeleteRecordsRequest]
USUAL = {
    "acks": (-1, -1, 1),
    "transactional_id": (None,),
    "index": (0, 1),
    "partition": (0, 1),
    "partition_index": (0, 1),
    "current_leader_epoch": (-1, 0),
    "last_fetched_epoch": (-1, 0),
    "fetch_offset": (0, 1, 30, 500),
    "offset": (0, 1),
    "replica_id": (-1,),
    "cluster_id": (None,),
    "isolation_level": (0, 1),
    "session_id": (0,),
    "session_epoch": (-1, 0),
    "max_bytes": (1, 1 << 20),
    "partition_max_bytes": (1, 1 << 20),
}
"""Values with which a request gets past the first checks."""


def fuzzed_batch(rng: Random) -> bytes:
    records = sample_records(rng)
    producer_id = rng.choice((-1, -1, rng.randrange(1000)))
    sequence = rng.choice((0, 0, 1, 2**31 - 1)) if producer_id >= 0 else -1
    batch = build_batch(
        records,
        compression=rng.choice(list(Codec)),
        producer_id=producer_id,
        producer_epoch=min(producer_id, 0),
        base_sequence=sequence,
    )
    return bytes(with_checksums(changed(rng, bytes(batch))))


def aim(rng: Random, part: object, topic_ids: dict) -> None:
    """Points most fields of a random request at things that exist, and keeps all waits short."""
    topic = rng.choice(list(topic_ids))
    usual = USUAL | {"name": (topic,), "topic": (topic,), "topic_id": (topic_ids[topic],)}
    for field in part.FIELDS:
        value = getattr(part, field.name)
        if field.name in ("max_wait_ms", "timeout_ms"):
            setattr(part, field.name, min(value, 2))
        elif field.name == "records" and rng.random() < 0.9:
            part.records = fuzzed_batch(rng)
        elif field.name in usual and (value != field.default or field.ignorable) and rng.random() < 0.9:
            setattr(part, field.name, rng.choice(usual[field.name]))
        elif isinstance(value, list):
            for item in value:
                if hasattr(item, "FIELDS"):
                    aim(rng, item, topic_ids)


def frame_of(request: object, version: int, rng: Random | None = None) -> bytes:
    head = struct.pack(">hhih4s", request.API_KEY, version, 1, 4, b"fuzz") + b"\0" * request.is_flexible(version)
    body = request.encode(version)
    body = head + (changed(rng, body) if rng else body)
    return struct.pack(">i", len(body)) + body


def ask(connection: Connection, request: object, version: int) -> object:
    connection.send_bytes(frame_of(request, version))
    return request.RESPONSE.parse(connection.receive_frame(), version, 4 + request.RESPONSE.header_version(version))


def error_codes(part: object) -> list[int]:
    if isinstance(part, list):
        return [code for item in part for code in error_codes(item)]
    if not hasattr(part, "FIELDS"):
        return []
    inner = [code for field in part.FIELDS for code in error_codes(getattr(part, field.name))]
    return [part.error_code, *inner] if hasattr(part, "error_code") else inner


def test_fuzzed_requests_and_batches_do_not_harm_a_compiled_node(
    build: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYTHONPATH", str(build))
    rng = Random(int(os.environ.get("FUZZ_SEED", "1")))
    with SprawlServer(tmp_path) as node:
        assert [load["compiled"] for load in call(node.http_port, "GET", "/v1/load")] == [True]
        with Connection(node.port) as connection:
            topics = [
                m.CreatableTopic(name, 2, 1, configs=[m.CreatableTopicConfig(*pair) for pair in settings.items()])
                for name, settings in (TOPICS | {"spared": {}}).items()
            ]
            created = ask(connection, m.CreateTopicsRequest(topics=topics, timeout_ms=60_000), 7).topics
        topic_ids = {topic.name: topic.topic_id for topic in created if topic.name in TOPICS}
        codes = []
        for _ in range(3000):
            kind = rng.choice(REQUESTS)
            version = rng.choice(versions_of(kind))
            request = message(rng, kind, version)
            aim(rng, request, topic_ids)
            with Connection(node.port) as connection, suppress(ClosedByBrokerError, ConnectionError):
                if rng.random() < 0.25 or getattr(request, "acks", 1) == 0:  # no answer is certain
                    connection.send_bytes(frame_of(request, version, rng) * 2)
                    with suppress(OSError):  # the node may have hung up already
                        connection.socket.shutdown(socket.SHUT_WR)
                    connection.receive_frame()
                else:
                    codes += error_codes(ask(connection, request, version))
        assert {ErrorCode.NONE, ErrorCode.CORRUPT_MESSAGE, ErrorCode.INVALID_RECORD} <= set(codes)
        assert ErrorCode.UNKNOWN_SERVER_ERROR not in codes, node.log_path.read_text()[-4000:]

        producer = Producer({"bootstrap.servers": node.bootstrap, "enable.idempotence": True})
        producer.produce("spared", b"still here", partition=0)
        assert producer.flush(60) == 0
        consumer = Consumer({"bootstrap.servers": node.bootstrap, "group.id": "reader", "enable.auto.commit": False})
        consumer.assign([TopicPartition("spared", 0, 0)])
        assert consumer.poll(60).value() == b"still here"
        consumer.close()
    log = node.log_path.read_text()
    assert "Traceback" not in log, log[log.find("Traceback") :][:4000]
