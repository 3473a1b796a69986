"""Reads a partition's start and end offsets with librdkafka, which does not retry this request."""

from __future__ import annotations

from typing import Final

from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition

from tools.harness.waiting import SECONDS, until

_DURING_A_LEADER_CHANGE: Final = (
    KafkaError.NOT_LEADER_FOR_PARTITION,
    KafkaError.LEADER_NOT_AVAILABLE,
    KafkaError.OFFSET_NOT_AVAILABLE,
    KafkaError.FENCED_LEADER_EPOCH,
    KafkaError.UNKNOWN_LEADER_EPOCH,
)


def watermarks(consumer: Consumer, partition: TopicPartition) -> tuple[int, int]:
    """Waits until the partition has a leader whose high watermark is established. Raises `KafkaException`."""

    def ask() -> tuple[int, int] | None:
        try:
            return consumer.get_watermark_offsets(partition, timeout=SECONDS)
        except KafkaException as problem:
            if problem.args[0].code() not in _DURING_A_LEADER_CHANGE:
                raise
            return None

    return until(f"a leader of {partition.topic}-{partition.partition}", ask, pause=0.1)
