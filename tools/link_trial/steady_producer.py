"""A producer of librdkafka without settings, at a steady rate: `BOOTSTRAP TOPIC NAME RATE`.

It prints `ready`, and produces until its input ends. Then it prints a line for each record: `NUMBER PARTITION OFFSET
SENT ANSWERED`, with times in milliseconds since 1970, and the offset -1 after an error. A record's value begins with
`NAME NUMBER`. `SteadyProducer.java` does the same.
"""

from __future__ import annotations

import sys
import threading
import time
from functools import partial

from confluent_kafka import KafkaError, Message, Producer


def main(bootstrap: str, topic: str, name: str, rate: str) -> None:
    lines: list[str] = []

    def note(number: int, sent: float, error: KafkaError | None, record: Message) -> None:
        offset = -1 if error else record.offset()
        lines.append(f"{number} {record.partition()} {offset} {sent * 1000:.0f} {time.time() * 1000:.0f}")

    producer = Producer({"bootstrap.servers": bootstrap})
    producer.list_topics(topic, 60)
    reading = threading.Thread(target=sys.stdin.read)
    reading.start()
    print("ready", flush=True)
    began = time.monotonic()
    number = 0
    while reading.is_alive():
        while number < (time.monotonic() - began) * float(rate):
            value = f"{name} {number} {'x' * 200}"
            producer.produce(topic, value, f"k{number % 997}", on_delivery=partial(note, number, time.time()))
            number += 1
        producer.poll(0)
        time.sleep(0.002)
    producer.flush()
    print(*lines, sep="\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
