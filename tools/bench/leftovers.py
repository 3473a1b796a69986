"""Measures what a broker pays for IDs that applications generate for each start, and never use again.

It creates them on one new broker, and then measures memory, idle CPU time, a metrics scrape, the doctor and the longest
stall of the event loop. The last line of the output is a summary, and the exit code is 1 if a target is missed.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import psutil

from sprawl_protocol import messages as m
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Request
from sprawl_protocol.messages.embedded import ConsumerProtocolSubscription
from sprawl_protocol.records import Record, build_batch
from tools.bench.raw_client import RawClient, require_success
from tools.harness.server import exact_cpu_seconds
from tools.harness.sprawl_server import SPRAWL, SprawlServer

_TOPIC: Final = "events"
_PARTITIONS: Final = 3
_CONNECTIONS: Final = 48
_SETTLING_SECONDS: Final = 30.0
_IDLE_SECONDS: Final = 60.0
_STALL_PROBE: Final = Path(__file__).resolve().parents[1] / "fleet" / "probe"
_MIN_STALL_SECONDS: Final = 0.1
"""To detect shorter stalls, the probe would need a timer that distorts the idle CPU time."""
_MAX_BYTES: Final = 450e6
_MAX_IDLE_CORES: Final = 0.06
_MAX_STALL_SECONDS: Final = 0.25


async def _ask_until_served(client: RawClient, request: Request, version: int) -> Any:
    """Retries while the coordinator is loading."""
    while ErrorCode((response := await client.ask(request, version)).error_code).retriable:
        await asyncio.sleep(0.2)
    return require_success(response)


async def _commit(client: RawClient, group: str, member: str, generation: int) -> None:
    offsets = [
        m.OffsetCommitRequestPartition(partition_index=index, committed_offset=0) for index in range(_PARTITIONS)
    ]
    topics = [m.OffsetCommitRequestTopic(name=_TOPIC, partitions=offsets)]
    commit = m.OffsetCommitRequest(
        group_id=group, generation_id_or_member_epoch=generation, member_id=member, topics=topics
    )
    require_success((await client.ask(commit, 9)).topics[0].partitions[0])


async def _classic_group(client: RawClient, number: int) -> None:
    group = f"console-consumer-{number}"
    subscription = bytes(2) + b"".join(ConsumerProtocolSubscription(topics=[_TOPIC]).build(0))
    protocols = [m.JoinGroupRequestProtocol(name="range", metadata=subscription)]
    join = m.JoinGroupRequest(
        group_id=group,
        session_timeout_ms=45_000,
        rebalance_timeout_ms=300_000,
        protocol_type="consumer",
        protocols=protocols,
    )
    joined = await _ask_until_served(client, join, 3)
    member, generation = joined.member_id, joined.generation_id
    require_success(await client.ask(m.SyncGroupRequest(group_id=group, generation_id=generation, member_id=member), 2))
    await _commit(client, group, member, generation)
    require_success(await client.ask(m.LeaveGroupRequest(group_id=group, member_id=member), 2))


async def _consumer_group(client: RawClient, number: int) -> None:
    group = f"console-consumer-{number}"
    member = f"member-{number}"
    join = m.ConsumerGroupHeartbeatRequest(
        group_id=group,
        member_id=member,
        member_epoch=0,
        rebalance_timeout_ms=300_000,
        subscribed_topic_names=[_TOPIC],
        topic_partitions=[],
    )
    joined = await _ask_until_served(client, join, 1)
    await _commit(client, group, member, joined.member_epoch)
    require_success(
        await client.ask(m.ConsumerGroupHeartbeatRequest(group_id=group, member_id=member, member_epoch=-1), 1)
    )


async def _produce(client: RawClient, number: int, **producer: int) -> None:
    batch = bytes(build_batch([Record(0, int(time.time() * 1000), None, b"x", [])], **producer))
    data = [m.PartitionProduceData(index=number % _PARTITIONS, records=batch)]
    request = m.ProduceRequest(
        acks=-1, timeout_ms=60_000, topic_data=[m.TopicProduceData(name=_TOPIC, partition_data=data)]
    )
    require_success((await client.ask(request, 7)).responses[0].partition_responses[0])


async def _transactional_id(client: RawClient, number: int) -> None:
    request = m.InitProducerIdRequest(transactional_id=f"job-{number:012}", transaction_timeout_ms=60_000)
    await _ask_until_served(client, request, 1)


async def _producer_id(client: RawClient, number: int) -> None:
    producer = await _ask_until_served(client, m.InitProducerIdRequest(transactional_id=None), 1)
    await _produce(
        client, number, producer_id=producer.producer_id, producer_epoch=producer.producer_epoch, base_sequence=0
    )


async def _client_id(client: RawClient, number: int) -> None:
    client.client_id = f"client-{number:012}"
    await _produce(client, number)
    wanted = [m.FetchPartition(partition=number % _PARTITIONS, fetch_offset=0, partition_max_bytes=1)]
    fetch = m.FetchRequest(replica_id=-1, max_bytes=1, topics=[m.FetchTopic(topic=_TOPIC, partitions=wanted)])
    require_success((await client.ask(fetch, 11)).responses[0].partitions[0])


@dataclass(frozen=True, slots=True)
class LeftoverKind:
    title: str
    create: Callable[[RawClient, int], Awaitable[None]]


KINDS: Final = {
    "groups": LeftoverKind("empty groups", _classic_group),
    "consumer-groups": LeftoverKind("empty groups of the consumer protocol", _consumer_group),
    "transactional-ids": LeftoverKind("transactional IDs", _transactional_id),
    "producer-ids": LeftoverKind("producer IDs", _producer_id),
    "client-ids": LeftoverKind("client IDs", _client_id),
}


async def _prepare(port: int) -> None:
    client = await RawClient.connect(port)
    topic = m.CreatableTopic(name=_TOPIC, num_partitions=_PARTITIONS, replication_factor=1)
    require_success((await client.ask(m.CreateTopicsRequest(topics=[topic], timeout_ms=60_000), 4)).topics[0])
    for key_type in 0, 1:  # groups and transactions
        await _ask_until_served(client, m.FindCoordinatorRequest(key="any", key_type=key_type), 2)
    client.close()


async def _create(port: int, kind: LeftoverKind, numbers: Iterator[int]) -> None:
    async def on_one_connection() -> None:
        client = await RawClient.connect(port)
        for number in numbers:
            await kind.create(client, number)
        client.close()

    await asyncio.gather(*(on_one_connection() for _ in range(_CONNECTIONS)))


def _cpu_seconds_of(pid: int, action: Callable[[], object]) -> float:
    before = exact_cpu_seconds(pid)
    action()
    return exact_cpu_seconds(pid) - before


def _scrape(server: SprawlServer) -> None:
    with urllib.request.urlopen(f"http://127.0.0.1:{server.http_port}/metrics", timeout=120) as response:
        response.read()


def _doctor(server: SprawlServer) -> int:
    """Returns the exit code, which is 0 only if all checks have run and passed."""
    command = [SPRAWL.with_name("sprawl-admin"), "--bootstrap-server", server.bootstrap, "cluster", "doctor"]
    return subprocess.run(command, stdout=subprocess.DEVNULL, timeout=300, check=False).returncode


def _trial(directory: Path, kind: LeftoverKind, count: int) -> bool:
    stalls = directory / "stalls"
    server = SprawlServer(directory, settings={"group.initial.rebalance.delay.ms": "0"})
    python_path = os.pathsep.join(filter(None, [str(_STALL_PROBE), os.environ.get("PYTHONPATH")]))
    server.environment = {
        "PYTHONPATH": python_path,
        "STALLS_FILE": str(stalls),
        "STALLS_SECONDS": str(_MIN_STALL_SECONDS),
    }
    with server:
        broker = psutil.Process(server.pid)
        asyncio.run(_prepare(server.port))
        time.sleep(_SETTLING_SECONDS / 10)
        empty_bytes = broker.memory_info().rss
        began = time.monotonic()
        asyncio.run(_create(server.port, kind, iter(range(count))))

        time.sleep(_SETTLING_SECONDS)
        idle_cores = _cpu_seconds_of(server.pid, lambda: time.sleep(_IDLE_SECONDS)) / _IDLE_SECONDS
        scrape_seconds = _cpu_seconds_of(server.pid, lambda: _scrape(server))
        doctor_code = _doctor(server)
        used_bytes = broker.memory_info().rss

    records = map(json.loads, stalls.read_text().splitlines())
    stall = max(
        (record for record in records if record["ended"] > began),
        key=lambda record: record["cpu_seconds"],
        default=None,
    )
    stall_seconds = 0.0 if stall is None else stall["cpu_seconds"]
    stall_text = (
        f"{stall_seconds:.2f} s" if stall_seconds >= _MIN_STALL_SECONDS else f"less than {_MIN_STALL_SECONDS} s"
    )
    if stall is not None and stall["stacks"]:
        print("The longest stall:", " < ".join(stall["stacks"][0][0][:6]))
    print(
        f"With {count:,} {kind.title}, a broker used {used_bytes / 1e6:.0f} MB, or "
        f"{(used_bytes - empty_bytes) / count / 1000:.1f} KB for each, and {idle_cores:.3f} idle cores. "
        f"A metrics scrape took {scrape_seconds:.2f} s of CPU time, and the longest stall {stall_text}. "
        + (f"The doctor exited with code {doctor_code}." if doctor_code else "All checks of the doctor passed.")
    )
    is_cheap = used_bytes <= _MAX_BYTES and idle_cores <= _MAX_IDLE_CORES
    return is_cheap and stall_seconds <= _MAX_STALL_SECONDS and not doctor_code


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tools.bench.leftovers", description=__doc__)
    parser.add_argument("kind", choices=KINDS)
    parser.add_argument("--count", type=int, default=50_000)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="leftovers-") as directory:
        sys.exit(0 if _trial(Path(directory), KINDS[options.kind], options.count) else 1)


if __name__ == "__main__":
    main()
