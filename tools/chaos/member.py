"""A program with one librdkafka group member, which keeps a journal and commits once a second.

It prints its counters once a second, and ends with its standard input.
"""

from __future__ import annotations

import argparse
import logging
import sys
import threading
import time
from logging.handlers import RotatingFileHandler
from pathlib import Path
from typing import Final

from confluent_kafka import Consumer, KafkaException, Message, TopicPartition

from tools.chaos.journal import Journal
from tools.chaos.librdkafka import ClientTally, print_counters, value_of

_COMMIT_SECONDS: Final = 1.0
_LOG_BYTES: Final = 5 * 1024 * 1024
_MAX_POLL_RECORDS: Final = 500
"""The maximum number of records in one journal entry."""


class ChaosMember:
    """Records what it consumes in its journal, before it commits those offsets."""

    def __init__(self, settings: argparse.Namespace, tally: ClientTally) -> None:
        self._topic = settings.topic
        self._tally = tally
        group = "librdkafka-group"
        about = {"kind": "group consumer", "group": group}
        self._journal = Journal(settings.directory, f"librdkafka-member-{settings.number}", about)
        self._uncommitted: dict[int, int] = {}
        """Offsets to commit."""
        self._batch: list[tuple[int, int, int]] = []
        self._consumer = Consumer(
            {
                "bootstrap.servers": settings.bootstrap,
                "group.id": group,
                "auto.offset.reset": "earliest",
                "enable.auto.commit": False,
                "check.crcs": True,
                "session.timeout.ms": 10_000,
                "heartbeat.interval.ms": 1_000,
                "max.poll.interval.ms": 60_000,
                "partition.assignment.strategy": "cooperative-sticky",
                "fetch.wait.max.ms": 200,
                "socket.timeout.ms": 10_000,
                "socket.connection.setup.timeout.ms": 5_000,
                "reconnect.backoff.max.ms": 1_000,
                "topic.metadata.refresh.interval.ms": 10_000,
                "debug": "cgrp",
                "log_level": 7,
                "error_cb": lambda _: None,
            },
            logger=_rotating_logger(settings.directory / f"librdkafka-member-{settings.number}.log"),
        )

    def run(self, end: threading.Event) -> None:
        self._consumer.subscribe([self._topic], on_assign=self._assigned, on_revoke=self._revoked, on_lost=self._lost)
        committed = time.monotonic()
        while not end.is_set():
            self._take(self._consumer.poll(0.2))
            for _ in range(_MAX_POLL_RECORDS):
                if (message := self._consumer.poll(0)) is None:
                    break
                self._take(message)
            self._record_polled()
            if self._uncommitted and time.monotonic() - committed > _COMMIT_SECONDS:
                committed = time.monotonic()
                self._commit()
        self._consumer.close()
        self._journal.close()

    def _take(self, message: Message | None) -> None:
        if message is not None and message.error() is None:
            partition, offset = message.partition(), message.offset()
            assert partition is not None and offset is not None, "what was read has a place"
            self._batch.append((partition, offset, value_of(message.value())))

    def _record_polled(self) -> None:
        """Writes the polled records to the journal. Rebalance callbacks, which run inside a poll, call it first."""
        if self._batch:
            self._journal.observe("poll", self._batch)
            self._tally.add("polled", len(self._batch))
            self._uncommitted.update({partition: offset + 1 for partition, offset, _ in self._batch})
            self._batch = []

    def _commit(self) -> None:
        self._journal.flush()  # so that the journal has every committed record, even after a kill
        wanted = [TopicPartition(self._topic, partition, offset) for partition, offset in self._uncommitted.items()]
        try:
            done = self._consumer.commit(offsets=wanted, asynchronous=False)
        except KafkaException:
            self._tally.add("commit errors")
            return
        accepted = [[each.partition, each.offset] for each in done or [] if each.error is None]
        self._journal.observe("commit", accepted)
        for partition, offset in accepted:
            if self._uncommitted.get(partition) == offset:
                del self._uncommitted[partition]

    def _assigned(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        self._record_polled()
        self._journal.observe("assign", [each.partition for each in partitions])

    def _revoked(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        self._record_polled()
        if self._uncommitted:
            self._commit()
        self._release(partitions, lost=False)

    def _lost(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        self._record_polled()
        self._release(partitions, lost=True)

    def _release(self, partitions: list[TopicPartition], *, lost: bool) -> None:
        self._journal.observe("revoke", [each.partition for each in partitions], lost)
        for each in partitions:
            self._uncommitted.pop(each.partition, None)


def _rotating_logger(path: Path) -> logging.Logger:
    """Returns a logger that keeps the last 10 MB of group debug output, to explain a member that stops consuming."""
    handler = RotatingFileHandler(path, maxBytes=_LOG_BYTES, backupCount=1)
    handler.setFormatter(logging.Formatter("%(asctime)s %(message)s"))
    logger = logging.Logger(path.stem)
    logger.addHandler(handler)
    return logger


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--bootstrap", required=True)
    parser.add_argument("--topic", required=True)
    parser.add_argument("--directory", type=Path, required=True)
    parser.add_argument("--number", type=int, required=True)
    tally, end = ClientTally(), threading.Event()
    threading.Thread(target=_await_end_of_input, args=(end,), daemon=True).start()
    reporting = threading.Thread(target=_report_progress, args=(tally, end), daemon=True)
    reporting.start()
    ChaosMember(parser.parse_args(), tally).run(end)
    reporting.join()
    print_counters({**tally.counts})


def _await_end_of_input(end: threading.Event) -> None:
    sys.stdin.read()
    end.set()


def _report_progress(tally: ClientTally, end: threading.Event) -> None:
    while not end.wait(1.0):
        print_counters({**tally.counts})


if __name__ == "__main__":
    main()
