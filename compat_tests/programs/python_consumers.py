"""Python's consumers for `cluster/test_consumer_moves.py`, which describes the arguments and the output."""

import asyncio
import os
import sys
import threading

BOOTSTRAP = sys.argv[1]
TOPIC = "feed"


def report(group, event, details=""):
    os.write(1, f"{group} {event} {' '.join(str(details).split())}\n".encode())


def rebalance_listener(base, group):
    class Listener(base):
        def on_partitions_revoked(self, revoked):
            pass

        def on_partitions_assigned(self, assigned):
            report(group, "rebalance")

    return Listener()


def librdkafka(group, is_sync):
    from confluent_kafka import Consumer

    settings = {"bootstrap.servers": BOOTSTRAP, "group.id": group, "enable.auto.commit": not is_sync, "log_level": 0}
    consumer = Consumer(settings | ({"group.protocol": "consumer"} if group.endswith("-848") else {}))
    consumer.subscribe([TOPIC], on_assign=lambda *_: report(group, "rebalance"))
    while True:
        record = consumer.poll()
        if record.error():
            report(group, "error", record.error())
            continue
        report(group, "record", int(record.value()))
        if is_sync:
            consumer.commit(record, asynchronous=False)


def kafka_python(group, is_sync):
    from kafka import ConsumerRebalanceListener, KafkaConsumer

    consumer = KafkaConsumer(bootstrap_servers=BOOTSTRAP.split(","), group_id=group, enable_auto_commit=not is_sync)
    consumer.subscribe([TOPIC], listener=rebalance_listener(ConsumerRebalanceListener, group))
    for record in consumer:
        report(group, "record", int(record.value))
        if is_sync:
            consumer.commit()


async def aiokafka(group, is_sync):
    from aiokafka import AIOKafkaConsumer, ConsumerRebalanceListener

    consumer = AIOKafkaConsumer(bootstrap_servers=BOOTSTRAP, group_id=group, enable_auto_commit=not is_sync)
    consumer.subscribe([TOPIC], listener=rebalance_listener(ConsumerRebalanceListener, group))
    async with consumer:
        async for record in consumer:
            report(group, "record", int(record.value))
            if is_sync:
                await consumer.commit()


def consume(group):
    is_sync = group.endswith("-sync")
    if group.startswith("librdkafka"):
        librdkafka(group, is_sync)
    elif group.startswith("kafka-python"):
        kafka_python(group, is_sync)
    else:
        asyncio.run(aiokafka(group, is_sync))


if __name__ == "__main__":
    threading.excepthook = lambda failure: report(failure.thread.name, "error", repr(failure.exc_value))
    threads = [threading.Thread(target=consume, args=(group,), name=group) for group in sys.argv[2:]]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
