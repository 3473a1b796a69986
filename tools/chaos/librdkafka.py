"""A program with the librdkafka producers of a chaos test, which write numbered records and keep journals.

It prints its counters once a second. The line `halt` on standard input stops the producers, and the end of the input
ends the program.
"""

from __future__ import annotations

import argparse
import itertools
import json
import logging
import sys
import threading
import time
from collections import Counter
from pathlib import Path
from typing import Any, Final

from confluent_kafka import KafkaError, KafkaException, Message, Producer

from tools.chaos.journal import Journal

#: The records of one producer are numbered from its own multiple of this.
VALUES_PER_PRODUCER: Final = 1_000_000_000
_MAX_OUTSTANDING: Final = 60
"""The limit on unacknowledged records per partition, so that an unavailable partition does not block the others."""
_IDEMPOTENT_TIMEOUT_MS: Final = 120_000
_PLAIN_TIMEOUT_MS: Final = 15_000
#: Errors that prove that the record was never sent.
_NOT_SENT_ERRORS: Final = frozenset({KafkaError._QUEUE_FULL, KafkaError._PURGE_QUEUE, KafkaError.MSG_SIZE_TOO_LARGE})

_quiet = logging.getLogger("librdkafka")


class ClientTally:
    """Counts the results of all clients of this program."""

    def __init__(self) -> None:
        self.counts: Counter[str] = Counter()
        self._lock = threading.Lock()

    def add(self, what: str, number: int = 1) -> None:
        with self._lock:
            self.counts[what] += number


class ChaosWriter:
    """Produces to all partitions in turn at a fixed rate until it is halted, and then waits for all responses."""

    def __init__(self, settings: argparse.Namespace, number: int, *, idempotent: bool, tally: ClientTally) -> None:
        self._settings = settings
        self._idempotent = idempotent
        self._tally = tally
        kind = "idempotent" if idempotent else "plain"
        self._journal = Journal(settings.directory, f"librdkafka-{kind}-{number}", {"kind": f"{kind} producer"})
        self._values = itertools.count(number * VALUES_PER_PRODUCER)
        self._fatal = ""
        self._outstanding: Counter[int] = Counter()
        self._producer = self._new_producer()

    def _new_producer(self) -> Producer:
        self._fatal = ""
        return Producer(
            {
                "bootstrap.servers": self._settings.bootstrap,
                "acks": "all",
                "enable.idempotence": self._idempotent,
                "linger.ms": 5,
                "message.timeout.ms": _IDEMPOTENT_TIMEOUT_MS if self._idempotent else _PLAIN_TIMEOUT_MS,
                "socket.timeout.ms": 10_000,
                "request.timeout.ms": 8_000,
                "socket.connection.setup.timeout.ms": 5_000,
                "reconnect.backoff.ms": 50,
                "reconnect.backoff.max.ms": 1_000,
                "topic.metadata.refresh.interval.ms": 10_000,
                "log_level": 0,
                "error_cb": self._on_error,
            },
            logger=_quiet,
        )

    def run(self, halt: threading.Event) -> None:
        pause = 1.0 / self._settings.rate
        due = time.monotonic()
        for partition in itertools.cycle(range(self._settings.partitions)):
            if halt.is_set():
                break
            due = max(due + pause, time.monotonic() - 1.0)
            self._producer.poll(max(0.0, due - time.monotonic()))
            if self._fatal:
                self._replace_producer()
            if self._outstanding[partition] < _MAX_OUTSTANDING:
                self._send(partition)
        end = time.monotonic() + _IDEMPOTENT_TIMEOUT_MS / 1000 + 10
        while len(self._producer) and time.monotonic() < end and not self._fatal:
            self._producer.flush(0.5)
        if self._fatal or len(self._producer):
            self._replace_producer()
        self._journal.close()
        self._tally.add("halted")

    def _replace_producer(self) -> None:
        self._journal.observe("fatal", self._fatal)
        self._tally.add("fatal")
        self._producer.purge()
        self._producer.flush(5)
        self._producer = self._new_producer()

    def _send(self, partition: int) -> None:
        value = next(self._values)

        def done(error: KafkaError | None, message: Message) -> None:
            self._outstanding[partition] -= 1
            if error is None:
                self._journal.observe("ack", partition, value, acknowledged_offset(message.offset()))
                self._tally.add("acked")
            else:
                outcome = "fail" if error.code() in _NOT_SENT_ERRORS else "unknown"
                self._journal.observe(outcome, partition, value, str(error))
                self._tally.add(outcome)

        self._journal.observe("send", partition, value)
        self._tally.add("sent")
        self._outstanding[partition] += 1
        padding = " " * self._settings.padding
        try:
            self._producer.produce(
                self._settings.topic, f"{value}{padding}".encode(), partition=partition, on_delivery=done
            )
        except (BufferError, KafkaException) as error:
            self._outstanding[partition] -= 1
            self._journal.observe("fail", partition, value, str(error))
            self._tally.add("fail")

    def _on_error(self, error: KafkaError) -> None:
        if error.fatal():
            self._fatal = str(error)


def acknowledged_offset(offset: int | None) -> int:
    """Returns an acknowledged record's offset, or -1 for a duplicate whose acknowledgment has none."""
    return -1 if offset is None else offset


def value_of(payload: bytes | None) -> int:
    """Returns a record's number, or -1 if no producer of this test can have written it."""
    try:
        return int(payload or b"")
    except ValueError:
        return -1


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--bootstrap", required=True)
    parser.add_argument("--topic", required=True)
    parser.add_argument("--partitions", type=int, required=True)
    parser.add_argument("--directory", type=Path, required=True)
    parser.add_argument("--rate", type=float, default=50.0)
    parser.add_argument("--padding", type=int, default=0)
    parser.add_argument("--idempotent", type=int, default=2)
    parser.add_argument("--plain", type=int, default=1)
    settings = parser.parse_args()
    tally, halt, end = ClientTally(), threading.Event(), threading.Event()
    writers = [ChaosWriter(settings, each + 1, idempotent=True, tally=tally) for each in range(settings.idempotent)]
    first = settings.idempotent + 1
    writers += [ChaosWriter(settings, first + each, idempotent=False, tally=tally) for each in range(settings.plain)]
    threads = [threading.Thread(target=each.run, args=(halt,)) for each in writers]
    for thread in threads:
        thread.start()
    threading.Thread(target=_read_commands, args=(halt, end), daemon=True).start()
    while not end.wait(1.0):
        print_counters({**tally.counts, "writers": len(writers)})
    for thread in threads:
        thread.join(30)
    print_counters({**tally.counts, "writers": len(writers)})


def _read_commands(halt: threading.Event, end: threading.Event) -> None:
    for line in sys.stdin:
        if line.strip() == "halt":
            halt.set()
    halt.set()
    end.set()


def print_counters(counters: dict[str, Any]) -> None:
    sys.stdout.write(json.dumps(counters) + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    main()
