"""Plays the troubled applications with one Python client: `python -m tools.troubles.applications CLIENT BOOTSTRAP`.

Each group has the name of its role and of the client, such as `billing-librdkafka`. Clients keep their default settings
unless the trouble needs another one. The process runs until it is killed.
"""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from functools import partial
from itertools import islice
from typing import Any, Final, NamedTuple

import confluent_kafka
import kafka

_POISON: Final = 50
_STALLED: Final = 2
_KAFKA_PYTHON_POLL_MS: Final = 8000
"""Outlasts a rebalance, because kafka-python 3.0 can lose an assignment that arrives between two polls."""


class RecordPlace(NamedTuple):
    partition: int
    offset: int


class LibrdkafkaReader:
    def __init__(self, topic: str, settings: dict[str, Any]) -> None:
        if settings.pop("max.poll.records", None):
            settings |= {"queued.min.messages": 1, "fetch.queue.backoff.ms": 50}
        self._topic = topic
        self._consumer = confluent_kafka.Consumer(settings)
        self._consumer.subscribe([topic])

    def __iter__(self) -> Iterator[RecordPlace]:
        while True:
            record = self._consumer.poll(1)
            if record is not None and not record.error():
                yield RecordPlace(record.partition(), record.offset())

    def commit(self, place: RecordPlace) -> None:
        offset = confluent_kafka.TopicPartition(self._topic, place.partition, place.offset + 1)
        with suppress(confluent_kafka.KafkaException):  # the member was removed, or the coordinator has moved
            self._consumer.commit(offsets=[offset], asynchronous=False)

    def pause(self, partition: int) -> None:
        self._consumer.pause([confluent_kafka.TopicPartition(self._topic, partition)])

    def close(self) -> None:
        self._consumer.close()


class KafkaPythonReader:
    def __init__(self, topic: str, settings: dict[str, Any]) -> None:
        self._topic = topic
        self._consumer = kafka.KafkaConsumer(topic, **_as_keywords(settings))

    def __iter__(self) -> Iterator[RecordPlace]:
        while True:
            for records in self._consumer.poll(_KAFKA_PYTHON_POLL_MS).values():
                yield from (RecordPlace(record.partition, record.offset) for record in records)

    def commit(self, place: RecordPlace) -> None:
        offset = kafka.OffsetAndMetadata(place.offset + 1, "", -1)
        with suppress(kafka.errors.KafkaError):  # the member was removed, or the coordinator has moved
            self._consumer.commit({kafka.TopicPartition(self._topic, place.partition): offset})

    def pause(self, partition: int) -> None:
        self._consumer.pause(kafka.TopicPartition(self._topic, partition))

    def close(self) -> None:
        self._consumer.close()


def _as_keywords(settings: dict[str, Any]) -> dict[str, Any]:
    keywords = {name.replace(".", "_"): value for name, value in settings.items()}
    return keywords | {"bootstrap_servers": settings["bootstrap.servers"].split(",")}


class TroubledApplications:
    def __init__(self, client: str, bootstrap: str) -> None:
        self._client = client
        self._bootstrap = bootstrap
        self._is_librdkafka = client.startswith("librdkafka")

    def roles(self) -> list[Callable[[], None]]:
        return [
            *(partial(self._audit, kind) for kind in ("", "-tiered", "-diskless")),
            *(self._indexer, self._billing, self._shipping, self._ledger, self._healthy, self._etl, self._camera),
            *[self._reports] * 2,
            *[self._scoring] * 3,
        ]

    def _reader(self, role: str, topic: str, **changes: Any) -> LibrdkafkaReader | KafkaPythonReader:
        settings = {"bootstrap.servers": self._bootstrap, "group.id": f"{role}-{self._client}"}
        settings |= {"auto.offset.reset": "earliest"} | {key.replace("_", "."): value for key, value in changes.items()}
        if self._client.endswith("-new"):
            settings["group.protocol"] = "consumer"
            settings.pop("session.timeout.ms", None)
        return (LibrdkafkaReader if self._is_librdkafka else KafkaPythonReader)(topic, settings)

    def _producer(self, **changes: Any) -> Any:
        settings = {"bootstrap.servers": self._bootstrap} | {
            key.replace("_", "."): value for key, value in changes.items()
        }
        if self._is_librdkafka:
            return confluent_kafka.Producer(settings)
        return kafka.KafkaProducer(**_as_keywords(settings))

    def _send(self, producer: Any, topic: str, value: bytes) -> None:
        (producer.produce if self._is_librdkafka else producer.send)(topic, value)
        producer.flush()

    def _audit(self, kind: str) -> None:
        with closing(self._reader(f"audit{kind}", f"logins{kind}")) as reader:
            list(islice(reader, 20))

    def _indexer(self) -> None:
        small = {"max_poll_records": 5, "max_partition_fetch_bytes": 1000}
        for _ in self._reader("indexer", "pages", auto_offset_reset="latest", **small):
            time.sleep(1)

    def _billing(self) -> None:
        while True:
            with closing(self._reader("billing", "invoices", enable_auto_commit=False)) as reader:
                for place in reader:
                    if place.offset == _POISON:
                        break
                    reader.commit(place)
            time.sleep(20)

    def _shipping(self) -> None:
        reader = self._reader("shipping", "parcels")
        for place in reader:
            if place.partition == _STALLED and place.offset >= 10:
                reader.pause(_STALLED)

    def _reports(self) -> None:
        limits = {"max_poll_interval_ms": 10_000, "session_timeout_ms": 10_000, "max_poll_records": 1}
        reader = self._reader("reports", "parcels", enable_auto_commit=False, **limits)
        for place in reader:
            if place.offset >= 10:
                time.sleep(13)
            reader.commit(place)

    def _scoring(self) -> None:
        for _ in self._reader("scoring", "clicks", max_poll_records=10):
            time.sleep(0.5)

    def _ledger(self) -> None:
        for _ in self._reader("ledger", f"postings-{self._client}", isolation_level="read_committed"):
            pass

    def _healthy(self) -> None:
        for _ in self._reader("healthy", "parcels"):
            pass

    def _etl(self) -> None:
        producer = self._producer(transactional_id=f"etl-{self._client}", transaction_timeout_ms=900_000)
        producer.init_transactions()
        producer.begin_transaction()
        self._send(producer, f"postings-{self._client}", b"x")
        threading.Event().wait()

    def _camera(self) -> None:
        """Starts again now and then, because the only refusal of kafka-python may be on the node that is killed."""
        while True:
            producer = self._producer(client_id=f"camera-{self._client}")
            for _ in range(50):
                self._send(producer, f"photos-{self._client}", b"x" * 5000)
                time.sleep(2)


if __name__ == "__main__":
    for role in TroubledApplications(*sys.argv[1:]).roles():
        threading.Thread(target=role).start()
    threading.Event().wait()
