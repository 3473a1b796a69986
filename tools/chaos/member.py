"""One librdkafka member of a group, as a program: it reads all, and commits once a second what it read.

In: addresses, a topic, where to keep its journal; the end of standard input is its end. Out: the journal
(`journal.py`), and on standard output a line of JSON per second with how much it read.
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
from tools.chaos.librdkafka import ClientTally, say, value_of

_COMMIT_EVERY: Final = 1.0
_LOG_BYTES: Final = 5 * 1024 * 1024
_MAXIMUM: Final = 500
"""Records that are noted together."""


class ChaosMember:
    """Reads, writes down what it read, commits that."""

    def __init__(self, settings: argparse.Namespace, tally: ClientTally) -> None:
        self._topic = settings.topic
        self._tally = tally
        group = "librdkafka-group"
        about = {"kind": "group consumer", "group": group}
        self._journal = Journal(settings.directory, f"librdkafka-member-{settings.number}", about)
        self._read: dict[int, int] = {}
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
            logger=_newest_words(settings.directory / f"librdkafka-member-{settings.number}.log"),
        )

    def run(self, end: threading.Event) -> None:
        self._consumer.subscribe([self._topic], on_assign=self._assigned, on_revoke=self._revoked, on_lost=self._lost)
        committed = time.monotonic()
        while not end.is_set():
            self._take(self._consumer.poll(0.2))
            for _ in range(_MAXIMUM):
                if (message := self._consumer.poll(0)) is None:
                    break
                self._take(message)
            self._observe()
            if self._read and time.monotonic() - committed > _COMMIT_EVERY:
                committed = time.monotonic()
                self._commit()
        self._consumer.close()
        self._journal.close()

    def _take(self, message: Message | None) -> None:
        if message is not None and message.error() is None:
            partition, offset = message.partition(), message.offset()
            assert partition is not None and offset is not None, "what was read has a place"
            self._batch.append((partition, offset, value_of(message.value())))

    def _observe(self) -> None:
        """Writes the entry first, because partitions come and go in the middle of polling."""
        if self._batch:
            self._journal.observe("poll", self._batch)
            self._tally.add("polled", len(self._batch))
            self._read.update({partition: offset + 1 for partition, offset, _ in self._batch})
            self._batch = []

    def _commit(self) -> None:
        self._journal.flush()  # so that nothing is committed that the journal does not have, should this be the end
        wanted = [TopicPartition(self._topic, partition, offset) for partition, offset in self._read.items()]
        try:
            done = self._consumer.commit(offsets=wanted, asynchronous=False)
        except KafkaException:
            self._tally.add("commit errors")
            return
        kept = [[each.partition, each.offset] for each in done or [] if each.error is None]
        self._journal.observe("commit", kept)
        for partition, offset in kept:
            if self._read.get(partition) == offset:
                del self._read[partition]

    def _assigned(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        self._observe()
        self._journal.observe("assign", [each.partition for each in partitions])

    def _revoked(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        self._observe()
        if self._read:
            self._commit()
        self._gone(partitions, lost=False)

    def _lost(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        self._observe()
        self._gone(partitions, lost=True)

    def _gone(self, partitions: list[TopicPartition], *, lost: bool) -> None:
        self._journal.observe("revoke", [each.partition for each in partitions], lost)
        for each in partitions:
            self._read.pop(each.partition, None)


def _newest_words(path: Path) -> logging.Logger:
    """Keeps the last ten megabytes of a member's log about its group, to explain a member that falls silent."""
    handler = RotatingFileHandler(path, maxBytes=_LOG_BYTES, backupCount=1)
    handler.setFormatter(logging.Formatter("%(asctime)s %(message)s"))
    found = logging.Logger(path.stem)
    found.addHandler(handler)
    return found


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--bootstrap", required=True)
    parser.add_argument("--topic", required=True)
    parser.add_argument("--directory", type=Path, required=True)
    parser.add_argument("--number", type=int, required=True)
    tally, end = ClientTally(), threading.Event()
    threading.Thread(target=_listen, args=(end,), daemon=True).start()
    telling = threading.Thread(target=_tell, args=(tally, end), daemon=True)
    telling.start()
    ChaosMember(parser.parse_args(), tally).run(end)
    telling.join()
    say({**tally.counts})


def _listen(end: threading.Event) -> None:
    sys.stdin.read()
    end.set()


def _tell(tally: ClientTally, end: threading.Event) -> None:
    while not end.wait(1.0):
        say({**tally.counts})


if __name__ == "__main__":
    main()
