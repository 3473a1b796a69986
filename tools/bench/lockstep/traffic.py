"""Keyed traffic in lockstep: 100 partitions, four idempotent producers, four consumers, records of 1 KB.

In a round, one producer sends a batch to each of some partitions, and the consumers take these batches. Every round is
checked: the offsets are right, and each consumer gets exactly the new batches.
"""

from __future__ import annotations

import random
import socket
import struct
import time
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Final

from sprawl_protocol import messages as m
from sprawl_protocol.message import Request
from sprawl_protocol.records import Record, build_batch, headers
from tools.harness.waiting import until

PARTITIONS: Final = 100
_CLIENTS: Final = 4
_TOPIC: Final = "lockstep"
_PATIENCE_SECONDS: Final = 120.0


@dataclass(frozen=True, slots=True)
class TrafficShape:
    about: str
    request_per_batch: bool = False
    fetch_sessions: bool = True
    replicas: int = 1
    commits: bool = False
    batches: int = 12
    """Batches in a round."""
    through_any: bool = False
    """True if the clients use a follower, with `sprawl.routing=any`."""
    value_bytes: int = 1000

    @property
    def settings(self) -> dict[str, str]:
        return {"sprawl.routing": "any"} if self.through_any else {}


SHAPES: Final = {
    "java": TrafficShape("many batches per request, fetch sessions"),
    "java-60": TrafficShape("like java, with 60 batches per request instead of 12", batches=60),
    "librdkafka": TrafficShape("one batch per request, sessionless", request_per_batch=True, fetch_sessions=False),
    "follower": TrafficShape("like java, with replication factor 2", replicas=2),
    "commits": TrafficShape("like java, with an offset commit after every poll", commits=True),
    "lone": TrafficShape("one batch at a time, with replication factor 3", replicas=3, batches=1),
    "any": TrafficShape("like lone, through a follower (routing=any)", replicas=3, batches=1, through_any=True),
}


class _LockstepLine:
    """One connection, with the state of the producer or consumer that uses it."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), _PATIENCE_SECONDS)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.incoming = self.socket.makefile("rb")
        self.producer_id = -1
        self.sequences = [0] * PARTITIONS
        self.session_id = 0
        self.session_epoch = -1

    def send(self, version: int, *requests: Request) -> None:
        frames = bytearray()
        for request in requests:
            head = struct.pack(">hhih1s", request.API_KEY, version, 1, 1, b"c") + b"\0" * request.is_flexible(version)
            body = head + request.encode(version)
            frames += struct.pack(">i", len(body)) + body
        self.socket.sendall(frames)

    def receive(self, kind: Any, version: int) -> Any:
        frame = self.incoming.read(int.from_bytes(self.incoming.read(4), "big"))
        return kind.parse(frame, version, 4 + kind.header_version(version))

    def ask(self, version: int, request: Request) -> Any:
        self.send(version, request)
        return self.receive(request.RESPONSE, version)

    def close(self) -> None:
        self.incoming.close()
        self.socket.close()


class LockstepTraffic:
    """Creates the topic, which the node at `port` leads, and leaves the consumers waiting for records."""

    def __init__(self, port: int, shape: TrafficShape) -> None:
        self._shape = shape
        self._random = random.Random(1)
        self._ends = [0] * PARTITIONS
        self._rounds = 0
        port += shape.through_any
        self._admin = _LockstepLine(port)
        self._producers = [_LockstepLine(port) for _ in range(_CLIENTS)]
        self._consumers = [_LockstepLine(port) for _ in range(_CLIENTS)]
        self._create_topic()
        topics = [m.MetadataRequestTopic(name=_TOPIC)]
        self._topic_id = self._admin.ask(12, m.MetadataRequest(topics=topics)).topics[0].topic_id
        for producer in self._producers:
            until(
                "a producer id", lambda producer=producer: self._get_producer_id(producer), _PATIENCE_SECONDS, pause=0.1
            )
        if shape.commits:
            self._admin.ask(4, m.FindCoordinatorRequest(coordinator_keys=[_TOPIC]))
            until("the group coordinator", lambda: self._commit([0]), _PATIENCE_SECONDS, pause=0.1)
        for number, consumer in enumerate(self._consumers):
            if shape.fetch_sessions:
                consumer.session_epoch = 0
                self._fetch(consumer, _assigned(number), wait_ms=0)
                consumer.session_id = consumer.receive(m.FetchResponse, 16).session_id
            self._fetch(consumer, [] if shape.fetch_sessions else _assigned(number))

    def close(self) -> None:
        for line in (self._admin, *self._producers, *self._consumers):
            line.close()

    def round(self, batches: int) -> None:
        self._rounds += 1
        partitions = self._random.sample(range(PARTITIONS), batches)
        self._produce(self._producers[self._rounds % _CLIENTS], partitions)
        for number, consumer in enumerate(self._consumers):
            unread = set(partitions).intersection(_assigned(number))
            while unread:
                taken = self._take(consumer)
                assert unread.issuperset(taken), f"records in partitions {taken}, but only {unread} have new ones"
                unread.difference_update(taken)
                self._fetch(consumer, taken if self._shape.fetch_sessions else _assigned(number))
                if self._shape.commits and taken:
                    assert self._commit(_assigned(number)), "an offset commit was rejected"

    def _create_topic(self) -> None:
        def brokers() -> list[Any]:
            return self._admin.ask(0, m.DescribeClusterRequest()).brokers

        # Through one address, only Java's clients are told of all brokers.
        self._admin.ask(3, m.ApiVersionsRequest(client_software_name="apache-kafka-java", client_software_version="4"))
        until("all nodes", lambda: len(brokers()) == self._shape.replicas, _PATIENCE_SECONDS, pause=0.1)
        replicas = sorted(broker.broker_id for broker in brokers())  # the first node has the least id
        places = [m.CreatableReplicaAssignment(partition_index=p, broker_ids=replicas) for p in range(PARTITIONS)]
        topic = m.CreatableTopic(name=_TOPIC, num_partitions=-1, replication_factor=-1, assignments=places)
        created = self._admin.ask(7, m.CreateTopicsRequest(timeout_ms=60_000, topics=[topic])).topics[0]
        assert not created.error_code, created
        ends = [m.ListOffsetsPartition(partition_index=p, timestamp=-1) for p in range(PARTITIONS)]
        listing = m.ListOffsetsRequest(replica_id=-1, topics=[m.ListOffsetsTopic(name=_TOPIC, partitions=ends)])
        until(
            "leaders",
            lambda: not any(p.error_code for p in self._admin.ask(7, listing).topics[0].partitions),
            _PATIENCE_SECONDS,
            pause=0.1,
        )

    def _get_producer_id(self, producer: _LockstepLine) -> bool:
        producer.producer_id = producer.ask(4, m.InitProducerIdRequest(transactional_id=None)).producer_id
        return producer.producer_id >= 0

    def _produce(self, producer: _LockstepLine, partitions: list[int]) -> None:
        now = int(time.time() * 1000)
        key = b"customer-%05d" % self._random.randrange(100_000)
        record = Record(0, now, key, bytes(self._shape.value_bytes), [("traceparent", b"t" * 55)])
        by_sequence = {
            sequence: build_batch([record], producer_id=producer.producer_id, producer_epoch=0, base_sequence=sequence)
            for sequence in {producer.sequences[partition] for partition in partitions}
        }
        batches = []
        for partition in partitions:
            batch = by_sequence[producer.sequences[partition]]
            batches.append(m.PartitionProduceData(index=partition, records=batch))
            producer.sequences[partition] += 1
        parts = [[batch] for batch in batches] if self._shape.request_per_batch else [batches]
        topics = [m.TopicProduceData(topic_id=self._topic_id, partition_data=part) for part in parts]
        producer.send(13, *(m.ProduceRequest(acks=-1, timeout_ms=60_000, topic_data=[topic]) for topic in topics))
        for _ in parts:
            for answer in producer.receive(m.ProduceResponse, 13).responses[0].partition_responses:
                assert (answer.error_code, answer.base_offset) == (0, self._ends[answer.index]), answer

    def _fetch(self, consumer: _LockstepLine, partitions: Iterable[int], wait_ms: int = 600_000) -> None:
        wanted = [
            m.FetchPartition(
                partition=p, fetch_offset=self._ends[p], partition_max_bytes=1 << 20, current_leader_epoch=0
            )
            for p in partitions
        ]
        request = m.FetchRequest(
            max_wait_ms=wait_ms,
            min_bytes=1,
            max_bytes=50 << 20,
            session_id=consumer.session_id,
            session_epoch=consumer.session_epoch,
            topics=[m.FetchTopic(topic_id=self._topic_id, partitions=wanted)] if wanted else [],
        )
        consumer.send(16, request)
        if self._shape.fetch_sessions:
            consumer.session_epoch += 1

    def _take(self, consumer: _LockstepLine) -> list[int]:
        """Reads one response, and returns the partitions that had a batch."""
        response = consumer.receive(m.FetchResponse, 16)
        assert not response.error_code, response
        taken = []
        for topic in response.responses:
            for answer in topic.partitions:
                assert not answer.error_code, answer
                if answer.records:
                    offsets = [header.base_offset for _, header in headers(answer.records)]
                    assert offsets == [self._ends[answer.partition_index]] == [answer.high_watermark - 1], answer
                    self._ends[answer.partition_index] += 1
                    taken.append(answer.partition_index)
        return taken

    def _commit(self, partitions: Iterable[int]) -> bool:
        offsets = [
            m.OffsetCommitRequestPartition(partition_index=p, committed_offset=self._ends[p]) for p in partitions
        ]
        topic = m.OffsetCommitRequestTopic(name=_TOPIC, partitions=offsets)
        response = self._admin.ask(9, m.OffsetCommitRequest(group_id=_TOPIC, topics=[topic]))
        return not any(partition.error_code for partition in response.topics[0].partitions)


def _assigned(consumer: int) -> range:
    return range(consumer, PARTITIONS, _CLIENTS)
