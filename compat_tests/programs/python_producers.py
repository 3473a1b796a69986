"""Python's producers for `cluster/test_leader_moves.py`, which describes the arguments and the output."""

import asyncio
import itertools
import os
import sys
import threading
import time

BOOTSTRAP = sys.argv[1]
INTERVAL = 0.1


def report(topic, number, error=None):
    os.write(1, f"{topic} {number} {'ok' if error is None else ' '.join(repr(error).split())}\n".encode())


def librdkafka(topic):
    from confluent_kafka import Producer

    settings = {"acks": topic[-1]} if "-acks" in topic else {}
    producer = Producer({"bootstrap.servers": BOOTSTRAP, **settings})
    for number in itertools.count():
        producer.produce(topic, str(number), on_delivery=lambda error, _, number=number: report(topic, number, error))
        time.sleep(INTERVAL)
        producer.poll(0)


def kafka_python(topic):
    from kafka import KafkaProducer

    producer = KafkaProducer(bootstrap_servers=BOOTSTRAP.split(","))
    for number in itertools.count():
        result = producer.send(topic, b"%d" % number)
        result.add_callback(lambda _, number=number: report(topic, number))
        result.add_errback(lambda error, number=number: report(topic, number, error))
        time.sleep(INTERVAL)


async def aiokafka(topic):
    from aiokafka import AIOKafkaProducer

    async with AIOKafkaProducer(bootstrap_servers=BOOTSTRAP) as producer:
        for number in itertools.count():
            result = await producer.send(topic, b"%d" % number)
            result.add_done_callback(lambda done, number=number: report(topic, number, done.exception()))
            await asyncio.sleep(INTERVAL)


def produce(topic):
    if topic.startswith("librdkafka"):
        librdkafka(topic)
    elif topic.startswith("kafka-python"):
        kafka_python(topic)
    else:
        asyncio.run(aiokafka(topic))


if __name__ == "__main__":
    threads = [threading.Thread(target=produce, args=(topic,)) for topic in sys.argv[2:]]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
