"""Writes and checks the state that protects records and placement: pins, pauses, the trash and the bucket ID.

The archives include it from format 10 (version 0.7.0) on.
"""

from __future__ import annotations

import json
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import Any, Final

from confluent_kafka import Consumer, Producer, TopicPartition

from tools.harness.sprawl_server import SPRAWL, SprawlServer
from tools.harness.waiting import until

FIRST_FORMAT: Final = 10
_LAST_FORMAT_WITHOUT_COMMIT: Final = 13
TRASH_SETTINGS: Final = {"sprawl.tier.trash.ms": str(50 * 365 * 86_400_000), "sprawl.tier.delete.grace.ms": "1000"}
STARTED_TOPIC: Final = "started"
_PINNED_TOPIC: Final = "plain"
_PAUSED_GROUP: Final = "of-paused"
_START_OFFSET: Final = 3


def admin(server: SprawlServer, *arguments: str) -> bytes:
    """Runs `sprawl-admin` against the server, and returns its output."""
    addresses = {"SPRAWL_BOOTSTRAP": server.bootstrap, "SPRAWL_HTTP": f"127.0.0.1:{server.http_port}"}
    command = [str(SPRAWL.with_name("sprawl-admin")), *arguments]
    return subprocess.check_output(
        command, stderr=subprocess.PIPE, env={**os.environ, **server.environment, **addresses}
    )


def write_pin_and_pause(server: SprawlServer) -> None:
    """Pins a topic, and pauses a group that started in the middle of a partition."""
    admin(server, "balancer", "pin", _PINNED_TOPIC)

    _produce(server)
    with closing(_member(server)) as member:
        until("the member reaches the log end", lambda: member.poll(1) is not None, 60)
        member.commit(offsets=[TopicPartition(STARTED_TOPIC, 0, _START_OFFSET)], asynchronous=False)
        _produce(server)
        with ThreadPoolExecutor() as threads:
            pause = threads.submit(admin, server, "group", "pause", _PAUSED_GROUP)
            while not pause.done():
                member.poll(0.1)
            pause.result()


def check_pin_and_pause(server: SprawlServer, stored_format: int) -> None:
    """Checks the pin, and that the resumed group returns to its start offset instead of the log end."""
    assert json.loads(admin(server, "balancer", "status", "-o", "json"))["pinned"] == [_PINNED_TOPIC]

    with closing(_member(server)) as member:
        if stored_format <= _LAST_FORMAT_WITHOUT_COMMIT:
            _seek_as_advised(server)
        admin(server, "group", "resume", _PAUSED_GROUP)
        message = member.poll(60)
    assert message is not None
    assert (message.error(), message.offset()) == (None, _START_OFFSET)


def _seek_as_advised(server: SprawlServer) -> None:
    """Checks that a group without a commit stays paused, and moves it to the offset in the error."""
    try:
        admin(server, "group", "resume", _PAUSED_GROUP)
    except subprocess.CalledProcessError as error:
        advice = " ".join(error.stderr.decode().split())
    else:
        raise AssertionError("the group resumed without a commit")
    assert f"the log ended at {_START_OFFSET}" in advice, advice
    place = f"{STARTED_TOPIC}:0"
    admin(
        server, "group", "seek", _PAUSED_GROUP, "--topic", place, "--to-offset", str(_START_OFFSET), "--live", "--yes"
    )


def _produce(server: SprawlServer) -> None:
    producer = Producer({"bootstrap.servers": server.bootstrap, "enable.idempotence": True})
    for number in range(_START_OFFSET):
        producer.produce(STARTED_TOPIC, str(number))
    assert producer.flush(60) == 0


def _member(server: SprawlServer) -> Consumer:
    consumer = Consumer({
        "bootstrap.servers": server.bootstrap,
        "group.id": _PAUSED_GROUP,
        "client.id": "paused-member",
        "auto.offset.reset": "latest",
        "enable.auto.commit": False,
        "enable.partition.eof": True,
    })  # fmt: skip
    consumer.subscribe([STARTED_TOPIC])
    return consumer


def write_trash(server: SprawlServer) -> None:
    """Lowers the retention of the topic `tiered`, so that its first segment moves to the trash."""
    admin(server, "config", "alter", "topic", "tiered", "--set", "retention.bytes=2500000", "--yes")
    until("a segment in the trash", lambda: json.loads(admin(server, "tier", "trash", "-o", "json")), 120, pause=3)


def bucket_id(client: Any, bucket: str) -> str:
    marker = json.load(client.get_object(Bucket=bucket, Key="sprawl/cluster.json")["Body"])
    return str(marker["bucket_id"])
