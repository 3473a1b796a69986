"""Producers and consumers that replay encoded requests, so that one core of client saturates a broker.

A producer encodes its requests once, and only updates their sequence numbers and checksums. Consumers use fetch
sessions and read nothing but batch headers. Both use the last versions with fixed-size fields, and fail on errors.
"""

from __future__ import annotations

import random
import select
import socket
import struct
import time
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from crc32c import crc32c

from sprawl_protocol import messages as m
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Request
from sprawl_protocol.records import Record, build_batch
from tools.harness.waiting import until

_PRODUCE_VERSION: Final = 8
_FETCH_VERSION: Final = 11
_TIMEOUT_SECONDS: Final = 300.0
_RECORD_BYTES: Final = 1000
_INT32: Final = struct.Struct(">i")
_CRC: Final = struct.Struct(">I")
_CRC_AT, _ATTRIBUTES_AT, _SEQUENCE_AT = 17, 21, 53
_PRODUCED_ROW_BYTES: Final = 36
_FETCHED_ROW: Final = struct.Struct(">ih24xi4xi")
_BATCH_HEADER: Final = struct.Struct(">qi11xi")
_FETCH_ROW: Final = struct.Struct(">iiqqi")


class ReplayError(Exception):
    """The broker has returned an error or closed a connection, so the measurement is void."""


@dataclass(frozen=True, slots=True)
class ReplayLoad:
    batch_bytes: int
    batches_per_request: int
    producers: int
    bytes_per_second: float | None = None
    """None: as fast as the broker responds."""
    consumers: int = 0
    in_flight: int = 5
    """Requests per connection. With at most five, the producers are idempotent."""


@dataclass(frozen=True, slots=True)
class ReplayResult:
    seconds: float
    produced_bytes: int
    consumed_bytes: int
    latencies: list[float]
    """Seconds from the time at which each request was due until its response, so that a stalled broker cannot hide."""
    client_cpu_seconds: float

    @property
    def megabytes_per_second(self) -> float:
        return self.produced_bytes / self.seconds / 1e6


def _frame(version: int, request: Request) -> bytes:
    header = struct.pack(">hhih6s", request.API_KEY, version, 1, 6, b"replay") + b"\0" * request.is_flexible(version)
    body = header + request.encode(version)
    return _INT32.pack(len(body)) + body


def ask(port: int, version: int, request: Request) -> Any:
    with socket.create_connection(("127.0.0.1", port), _TIMEOUT_SECONDS) as line, line.makefile("rb") as incoming:
        line.sendall(_frame(version, request))
        frame = incoming.read(int.from_bytes(incoming.read(4), "big"))
    return request.RESPONSE.parse(frame, version, 4 + request.RESPONSE.header_version(version))


def log_ends(port: int, topic: str) -> dict[int, dict[int, int]] | None:
    """Returns the end offsets by the leader's port and by partition, or None while any partition is unavailable."""
    metadata = ask(port, 9, m.MetadataRequest(topics=[m.MetadataRequestTopic(name=topic)]))
    ports = {broker.node_id: broker.port for broker in metadata.brokers}
    led: dict[int, list[m.ListOffsetsPartition]] = {}
    for partition in metadata.topics[0].partitions:
        if partition.leader_id not in ports or len(partition.isr_nodes) < len(partition.replica_nodes):
            return None
        wanted = m.ListOffsetsPartition(partition_index=partition.partition_index, timestamp=-1)
        led.setdefault(ports[partition.leader_id], []).append(wanted)
    ends = {}
    for leader, partitions in led.items():
        request = m.ListOffsetsRequest(replica_id=-1, topics=[m.ListOffsetsTopic(name=topic, partitions=partitions)])
        rows = ask(leader, 5, request).topics[0].partitions
        if any(row.error_code for row in rows):
            return None
        ends[leader] = {row.partition_index: row.offset for row in rows}
    return ends or None


def _producer_id(port: int) -> int:
    def granted() -> Any:
        response = ask(port, 4, m.InitProducerIdRequest(transactional_id=None))
        return None if response.error_code else response

    return int(until("a producer ID", granted, _TIMEOUT_SECONDS, pause=0.1).producer_id)


class _Line(ABC):
    """A non-blocking connection that passes each response to `on_response`."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.setblocking(False)
        self.unsent = memoryview(b"")
        self.completed_bytes = 0
        self._received = bytearray()

    def fileno(self) -> int:
        return self.socket.fileno()

    def send(self, data: bytes | memoryview) -> None:
        self.unsent = memoryview(data)
        try:
            self.unsent = self.unsent[self.socket.send(self.unsent) :]
        except BlockingIOError:
            return  # the loop sends the rest

    def receive(self, scratch: memoryview) -> None:
        if not (size := self.socket.recv_into(scratch)):
            raise ReplayError("the broker closed a connection")
        received = self._received
        received += scratch[:size]
        while len(received) >= 4 and len(received) >= (end := 4 + _INT32.unpack_from(received)[0]):
            self.on_response(received)
            del received[:end]

    @abstractmethod
    def on_response(self, frame: bytearray) -> None: ...


class _ReplayProducer(_Line):
    def __init__(self, port: int, topic: str, partitions: Sequence[int], load: ReplayLoad, rng: random.Random) -> None:
        super().__init__(port)
        self.due: deque[float] = deque()
        self.latencies: list[float] = []
        self._topic = topic
        self._rng = rng
        self._is_idempotent = load.in_flight <= 5
        self._records = max(load.batch_bytes // _RECORD_BYTES, 1)
        self._sequences = dict.fromkeys(partitions, 0)
        self._width = min(load.batches_per_request, len(partitions))
        self._upcoming: list[int] = []
        now_ms = int(time.time() * 1000)
        value_bytes = max(load.batch_bytes // self._records - 20, 1)
        records = [Record(n, now_ms, b"%08d" % n, rng.randbytes(value_bytes)) for n in range(self._records)]
        identity = {"producer_id": _producer_id(port), "producer_epoch": 0, "base_sequence": 0}
        batch = bytes(build_batch(records, **(identity if self._is_idempotent else {})))
        rows = [m.PartitionProduceData(index=0, records=batch)] * self._width
        topics = [m.TopicProduceData(name=topic, partition_data=rows)]
        request = m.ProduceRequest(acks=-1, timeout_ms=int(_TIMEOUT_SECONDS * 1000), topic_data=topics)
        self._request = memoryview(bytearray(_frame(_PRODUCE_VERSION, request)))
        self._batch_bytes = len(batch)
        self.request_bytes = len(batch) * self._width

    def produce(self, due: float) -> None:
        """Sends a batch to each of the next partitions, which come in random order."""
        if len(self._upcoming) < self._width:
            self._upcoming = self._rng.sample(list(self._sequences), len(self._sequences))
        request, size = self._request, self._batch_bytes
        for start in range(len(request) - size, len(request) - self._width * (size + 8), -size - 8):
            partition = self._upcoming.pop()
            _INT32.pack_into(request, start - 8, partition)
            if self._is_idempotent:
                _INT32.pack_into(request, start + _SEQUENCE_AT, self._sequences[partition])
                self._sequences[partition] += self._records
                _CRC.pack_into(request, start + _CRC_AT, crc32c(request[start + _ATTRIBUTES_AT : start + size]))
        self.due.append(due)
        self.send(request)

    def on_response(self, frame: bytearray) -> None:
        first_error = 22 + len(self._topic)
        low_bytes = frame[first_error + 1 : first_error + self._width * _PRODUCED_ROW_BYTES : _PRODUCED_ROW_BYTES]
        if code := next(filter(None, low_bytes), 0):
            raise ReplayError(f"a batch for {self._topic} was rejected with error code {code}")
        self.latencies.append(time.monotonic() - self.due.popleft())
        self.completed_bytes += self.request_bytes


class _ReplayConsumer(_Line):
    def __init__(self, port: int, topic: str, offsets: Mapping[int, int]) -> None:
        super().__init__(port)
        self._topic = struct.pack(">h", len(topic)) + topic.encode()
        self._offsets = dict(offsets)
        self._epoch = 0
        self._fetch(0, list(offsets))

    def _fetch(self, session_id: int, changed: Sequence[int]) -> None:
        parts = [
            struct.pack(
                ">hhih6siiiibii", 1, _FETCH_VERSION, 1, 6, b"replay", -1, 500, 1, 50 << 20, 0, session_id, self._epoch
            )
        ]
        parts += [_INT32.pack(1), self._topic, _INT32.pack(len(changed))] if changed else [_INT32.pack(0)]
        parts += [_FETCH_ROW.pack(partition, -1, self._offsets[partition], -1, 1 << 20) for partition in changed]
        parts.append(bytes(6))  # no forgotten topics, no rack
        body = b"".join(parts)
        self._epoch += 1
        self.send(_INT32.pack(len(body)) + body)

    def on_response(self, frame: bytearray) -> None:
        error, session_id, topics = struct.unpack_from(">hii", frame, 12)
        if error or not session_id:
            raise ReplayError(f"the fetch session has failed with {ErrorCode(error).name}")
        position, changed = 26 + len(self._topic), []
        for _ in range(_INT32.unpack_from(frame, position - 4)[0] if topics else 0):
            partition, error, aborted, size = _FETCHED_ROW.unpack_from(frame, position)
            if error or aborted > 0:
                raise ReplayError(f"the fetch of partition {partition} has failed with {ErrorCode(error).name}")
            position += _FETCHED_ROW.size
            end, offset = position + max(size, 0), self._offsets[partition]
            while position + _BATCH_HEADER.size <= end:
                base_offset, length, last_delta = _BATCH_HEADER.unpack_from(frame, position)
                if position + 12 + length > end:
                    break  # Kafka may cut off the last batch
                if base_offset != offset:
                    raise ReplayError(f"partition {partition} returned offset {base_offset} instead of {offset}")
                offset += last_delta + 1
                position += 12 + length
                self.completed_bytes += 12 + length
            position = end
            if offset != self._offsets[partition]:
                self._offsets[partition] = offset
                changed.append(partition)
        self._fetch(session_id, changed)


def replay(port: int, topic: str, load: ReplayLoad, seconds: float, lead_in: float = 0.0) -> ReplayResult:
    """Runs the load for `lead_in` seconds without measuring, and then for `seconds`. Raises `ReplayError`.

    Each producer and consumer connects to every leader of the topic.
    """
    ends = until(f"the leaders of {topic}", lambda: log_ends(port, topic), _TIMEOUT_SECONDS, pause=0.5)
    rng = random.Random(1)
    producers = [
        _ReplayProducer(leader, topic, list(led), load, rng)
        for leader, led in ends.items()
        for _ in range(load.producers)
    ]
    consumers = [
        _ReplayConsumer(leader, topic, dict(share))
        for leader, led in ends.items()
        for number in range(load.consumers)
        if (share := list(led.items())[number :: load.consumers])
    ]
    lines = [*producers, *consumers]
    try:
        _run(producers, lines, load, lead_in)
        for line in lines:
            line.completed_bytes = 0
        for producer in producers:
            producer.latencies.clear()
        began, cpu = time.monotonic(), time.process_time()
        _run(producers, lines, load, seconds)
    finally:
        for line in lines:
            line.socket.close()
    return ReplayResult(
        seconds=time.monotonic() - began,
        produced_bytes=sum(producer.completed_bytes for producer in producers),
        consumed_bytes=sum(consumer.completed_bytes for consumer in consumers),
        latencies=[latency for producer in producers for latency in producer.latencies],
        client_cpu_seconds=time.process_time() - cpu,
    )


def _run(producers: Sequence[_ReplayProducer], lines: Sequence[_Line], load: ReplayLoad, seconds: float) -> None:
    """Sends requests for `seconds`, and waits for their responses."""
    scratch = memoryview(bytearray(1 << 20))
    interval = producers[0].request_bytes / load.bytes_per_second if load.bytes_per_second else 0.0
    next_due = time.monotonic()
    end, in_turn = next_due + seconds, deque(producers)
    while (now := time.monotonic()) < end or any(producer.due for producer in producers):
        skipped = 0
        while next_due <= now < end and skipped < len(in_turn):
            in_turn.rotate()
            if in_turn[0].unsent or len(in_turn[0].due) >= load.in_flight:
                skipped += 1
            else:
                in_turn[0].produce(next_due if interval else now)
                next_due += interval
                skipped = 0
        timeout = next_due - now if now < next_due < end else 0.05
        readable, writable, _ = select.select(lines, [line for line in lines if line.unsent], [], timeout)
        for line in writable:
            line.send(line.unsent)
        for line in readable:
            line.receive(scratch)
