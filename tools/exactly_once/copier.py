"""Kafka's `TransactionalMessageCopier` in three instances: the output must equal the input, once each and in order."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from confluent_kafka import Consumer, KafkaException, TopicPartition

from tools.exactly_once.applications import Application, java_command
from tools.exactly_once.feeder import Feeder
from tools.exactly_once.reading import read_committed
from tools.exactly_once.workload import ExactlyOnceWorkload, WorkloadPlace

_INPUT: Final = "input"
_OUTPUT: Final = "output"
_GROUP: Final = "copiers"
_PARTITIONS: Final = 4
_INSTANCES: Final = 3
_RECORDS_PER_SECOND: Final = 300
_SHARE_OF_FEEDING: Final = 0.9
"""Share of the time with faults in which input is written."""


class Copier(ExactlyOnceWorkload):
    def __init__(self, place: WorkloadPlace) -> None:
        super().__init__(place)
        seconds = place.seconds * _SHARE_OF_FEEDING
        self._feeder = Feeder(place.bootstrap, _INPUT, _PARTITIONS, per_second=_RECORDS_PER_SECOND, seconds=seconds)

    def begin(self) -> Sequence[Application]:
        for topic in (_INPUT, _OUTPUT):
            self.place.observer.create(topic, _PARTITIONS, 3, {"min.insync.replicas": "2"})
        self._feeder.start()
        return [self._application(f"copier-{number}") for number in range(1, _INSTANCES + 1)]

    def unfinished(self) -> list[str]:
        if self._feeder.is_alive():
            return ["the input is still being written"]
        consumer = Consumer({"bootstrap.servers": self.place.bootstrap, "group.id": _GROUP, "log_level": 0})
        try:
            at = consumer.committed([TopicPartition(_INPUT, each) for each in range(_PARTITIONS)], timeout=20)
            ends = [consumer.get_watermark_offsets(each, timeout=20)[1] for each in at]
        except KafkaException as error:
            return [f"no offsets: {error}"]
        finally:
            consumer.close()
        left = sum(end - max(each.offset, 0) for each, end in zip(at, ends, strict=True))
        return [f"{left} records are not copied yet"] if left else []

    def verdict(self) -> list[str]:
        problems = self._feeder.errors[:5]
        for partition in range(_PARTITIONS):
            found = [int(value) for value in read_committed(self.place.bootstrap, _OUTPUT, partition)]
            expected = list(range(partition, self._feeder.written, _PARTITIONS))
            if found != expected:
                missing = sorted(set(expected) - set(found))
                problems.append(
                    f"{_OUTPUT}-{partition} has {len(found)} records, {len(set(found))} different ones, "
                    f"instead of {len(expected)}; {len(missing)} missing: {missing[:10]}; "
                    f"in order: {found == sorted(found)}"
                )
        return problems

    def figures(self) -> Mapping[str, int]:
        return {"records": self._feeder.written}

    def _application(self, name: str) -> Application:
        command = java_command(
            "org.apache.kafka.tools.TransactionalMessageCopier",
            *("--broker-list", self.place.bootstrap, "--input-topic", _INPUT, "--input-partition", "0"),
            *("--output-topic", _OUTPUT, "--consumer-group", _GROUP, "--transactional-id", name),
            *("--transaction-size", "200", "--transaction-timeout", "30000"),
            *("--enable-random-aborts", "--group-mode", "--use-group-metadata"),
        )
        return Application(name, command, self.place.directory)
