"""Reads what is committed in a partition, to its end."""

from __future__ import annotations

import logging
import time
from typing import Final

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, TopicPartition

from tools.harness.watermarks import watermarks

_SECONDS: Final = 120.0
_quiet: Final = logging.getLogger("librdkafka")


def read_committed(bootstrap: str, topic: str, partition: int, start: int = 0) -> list[bytes]:
    """Returns the values. Raises as `committed_messages` does."""
    return [message.value() or b"" for message in committed_messages(bootstrap, topic, partition, start)]


def committed_messages(bootstrap: str, topic: str, partition: int, start: int = 0) -> list[Message]:
    """Raises `KafkaException`, `TimeoutError`."""
    consumer = Consumer(
        {
            "bootstrap.servers": bootstrap,
            "group.id": "reader",
            "enable.auto.commit": False,
            "enable.partition.eof": True,
            "auto.offset.reset": "error",
            "log_level": 0,
        },
        logger=_quiet,
    )
    limit = time.monotonic() + _SECONDS
    found: list[Message] = []
    try:
        # A new leader may not know yet how far the partition is replicated, and then reports an end that is too early.
        # It does not answer this question before it knows.
        _, end = watermarks(consumer, TopicPartition(topic, partition))
        consumer.assign([TopicPartition(topic, partition, start)])
        while time.monotonic() < limit:
            for message in consumer.consume(5000, 1.0):
                error = message.error()
                if error is None:
                    found.append(message)
                elif error.code() == KafkaError._PARTITION_EOF:
                    if (message.offset() or 0) >= end:
                        return found
                elif not error.retriable():
                    raise KafkaException(error)
    finally:
        consumer.close()
    raise TimeoutError(
        f"{topic}-{partition} was not read to its end within {_SECONDS:.0f} s; {len(found)} records came"
    )
