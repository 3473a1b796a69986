"""The requests of the bystander and of the bursts."""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from sprawl_protocol import messages as m
from sprawl_protocol.records import Record, build_batch
from tools.bench.raw_client import RawClient

PRODUCE_VERSION: Final = 7
LIST_OFFSETS_VERSION: Final = 6


def produce_request(topic: str, partitions: Iterable[int], record_bytes: int) -> m.ProduceRequest:
    batch = bytes(build_batch([Record(0, int(time.time() * 1000), None, bytes(record_bytes), [])]))
    data = [m.PartitionProduceData(index=index, records=batch) for index in partitions]
    return m.ProduceRequest(
        acks=-1, timeout_ms=60_000, topic_data=[m.TopicProduceData(name=topic, partition_data=data)]
    )


def latest_offsets_request(partitions: Mapping[str, Iterable[int]]) -> m.ListOffsetsRequest:
    topics = [
        m.ListOffsetsTopic(
            name=name, partitions=[m.ListOffsetsPartition(partition_index=index, timestamp=-1) for index in indexes]
        )
        for name, indexes in partitions.items()
    ]
    return m.ListOffsetsRequest(replica_id=-1, topics=topics)


async def partitions_by_port(client: RawClient, topics: Sequence[str]) -> dict[int, dict[str, list[int]]]:
    """Returns the partitions of these topics by the port of their leader."""
    metadata = await client.ask(m.MetadataRequest(topics=[m.MetadataRequestTopic(name=name) for name in topics]), 9)
    ports = {broker.node_id: broker.port for broker in metadata.brokers}
    led: dict[int, dict[str, list[int]]] = {}
    for topic in metadata.topics:
        for partition in topic.partitions:
            led.setdefault(ports[partition.leader_id], {}).setdefault(topic.name, []).append(partition.partition_index)
    return led
