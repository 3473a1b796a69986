"""Producers and consumers of librdkafka. `clients.py` describes the commands and the answers."""

from __future__ import annotations

import os
import sys
import threading
from functools import partial

from confluent_kafka import Consumer, KafkaError, Message, Producer

from tools.chaos.librdkafka import offset_told


def say(*words: object) -> None:
    os.write(sys.stdout.fileno(), f"{' '.join(map(str, words))}\n".encode())


def delivered(name: str, value: str, error: KafkaError | None, record: Message) -> None:
    if error is None:
        say("ack", name, value, offset_told(record.offset()))
    else:
        say("unknown", name, value, error)


def produce(name: str, producer: Producer, closed: threading.Event) -> None:
    while not closed.is_set() or len(producer):
        producer.poll(0.5)
    say("closed", name)


def consume(name: str, consumer: Consumer, closed: threading.Event) -> None:
    while not closed.is_set():
        record = consumer.poll(0.5)
        if record is not None and record.error():
            print(name, record.error(), file=sys.stderr)
        elif record is not None:
            say("poll", name, record.topic(), record.partition(), record.offset(), int(record.value()))
    consumer.close()
    say("closed", name)


def main() -> None:
    producers: dict[str, Producer] = {}
    closed: dict[str, threading.Event] = {}
    for line in sys.stdin:
        match line.split():
            case ["producer", name, bootstrap, kind]:
                producers[name] = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": kind == "idempotent"})
                closed[name] = threading.Event()
                threading.Thread(target=produce, args=(name, producers[name], closed[name]), daemon=True).start()
            case ["send", name, topic, partition, key, value]:
                producers[name].produce(topic, value, key, int(partition), on_delivery=partial(delivered, name, value))
            case ["consumer", name, bootstrap, group, topics, protocol]:
                settings = {"group.id": group, "group.protocol": protocol, "auto.offset.reset": "earliest"}
                consumer = Consumer({"bootstrap.servers": bootstrap, **settings})
                consumer.subscribe(topics.split(","))
                closed[name] = threading.Event()
                threading.Thread(target=consume, args=(name, consumer, closed[name]), daemon=True).start()
            case ["close", name]:
                producers.pop(name, None)
                closed.pop(name).set()
    os._exit(0)


if __name__ == "__main__":
    main()
