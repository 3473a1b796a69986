"""Runs three members of a group until it is killed: `python_members.py BOOTSTRAP CLIENT NAME [SETTING=VALUE]`.

Each handled record is a line with its partition and offset. The clients commit as they do by default.
"""

import asyncio
import logging
import os
import sys
import threading

BOOTSTRAP, CLIENT, NAME, *SETTINGS = sys.argv[1:]


def handle(partition, offset):
    os.write(1, b"%d %d\n" % (partition, offset))


def librdkafka_member(number, more=()):
    from confluent_kafka import Consumer

    settings = dict(setting.format(number).split("=") for setting in (*SETTINGS, *more))
    if "group.protocol" not in settings:
        settings["heartbeat.interval.ms"] = 300
    consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": NAME, "auto.offset.reset": "earliest", **settings})
    consumer.subscribe([NAME])
    return consumer


def confluent(number):
    consumer = librdkafka_member(number)
    while True:
        if (message := consumer.poll(1)) is not None:
            handle(message.partition(), message.offset())


def transactional(number):
    from confluent_kafka import Producer, TopicPartition

    producer = Producer({"bootstrap.servers": BOOTSTRAP, "transactional.id": f"{NAME}-{number}"})
    producer.init_transactions()
    consumer = librdkafka_member(number, ["enable.auto.commit=false"])
    while True:
        if (message := consumer.poll(1)) is not None:
            producer.begin_transaction()
            offsets = [TopicPartition(NAME, message.partition(), message.offset() + 1)]
            producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata())
            producer.commit_transaction()
            handle(message.partition(), message.offset())


def share(number):
    from confluent_kafka import ShareConsumer

    consumer = ShareConsumer({"bootstrap.servers": BOOTSTRAP, "group.id": NAME})
    consumer.subscribe([NAME])
    while True:
        for message in consumer.poll(0.2):
            handle(message.partition(), message.offset())


PYTHON = {
    "bootstrap_servers": BOOTSTRAP,
    "group_id": NAME,
    "auto_offset_reset": "earliest",
    "heartbeat_interval_ms": 300,
}


def kafka_python(number):
    from kafka import KafkaConsumer
    from kafka.errors import RetriableError

    settings = dict(setting.replace(".", "_").split("=") for setting in SETTINGS)
    consumer = KafkaConsumer(NAME, **PYTHON | settings)
    while True:
        try:
            for message in consumer:
                handle(message.partition, message.offset)
        except RetriableError as error:
            # kafka-python 3.0 raises this if FindCoordinator and the next Metadata request both go to a dead broker.
            logging.warning("polling again after %r", error)


def aiokafka(number):
    from aiokafka import AIOKafkaConsumer

    async def read():
        async with AIOKafkaConsumer(NAME, **PYTHON) as consumer:
            async for message in consumer:
                handle(message.partition, message.offset)

    asyncio.run(read())


def exit_process(failure):
    """A member whose thread has ended would keep its partitions, because its client still sends heartbeats."""
    threading.__excepthook__(failure)
    os._exit(1)


logging.basicConfig()
threading.excepthook = exit_process
for member in range(3):
    threading.Thread(target=globals()[CLIENT], args=(member,)).start()
