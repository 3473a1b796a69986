"""Money that is moved between accounts. Each partition is an account, and its unconsumed records are coins.

A mover consumes coins, writes them to other accounts and commits its offsets, all in one transaction.

An audit kills all movers and then counts: each coin must be in exactly one account.
"""

from __future__ import annotations

import logging
import sys
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import ClassVar, Final

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

from tools.bench.kafka_dist import obtain
from tools.exactly_once.applications import Application, Fleet, compiled, java_command
from tools.exactly_once.reading import read_committed
from tools.exactly_once.workload import ExactlyOnceWorkload, WorkloadPlace

ACCOUNTS: Final = "accounts"
GROUP: Final = "movers"
PARTITIONS: Final = 4
_COINS: Final = 500
_MOVERS: Final = {"librdkafka": 2, "java": 2}
_AUDIT_SECONDS: Final = 180.0
_quiet: Final = logging.getLogger("librdkafka")


class Coins(ExactlyOnceWorkload):
    kill_seconds: ClassVar[float] = 15.0
    audit_every: ClassVar[float] = 40.0
    """Seconds between two audits."""

    def __init__(self, place: WorkloadPlace) -> None:
        super().__init__(place)
        self._coins = Counter(b"%d:%d" % (number, number % 97 + 1) for number in range(_COINS))
        self._names = [f"{library}-{number}" for library, count in _MOVERS.items() for number in range(1, count + 1)]
        self._classpath = compiled(Path(__file__).with_name("CoinMover.java"), obtain().classpath)
        self._next_audit = time.monotonic() + self.audit_every
        self._audits = 0
        self._moved = 0

    def begin(self) -> Sequence[Application]:
        self.place.observer.create(ACCOUNTS, PARTITIONS, 3, {"min.insync.replicas": "2"})
        settings = {"bootstrap.servers": self.place.bootstrap, "enable.idempotence": True, "log_level": 0}
        producer = Producer(settings, logger=_quiet)
        for number, coin in enumerate(self._coins):
            producer.produce(ACCOUNTS, coin, partition=number % PARTITIONS)
        if left := producer.flush(60):
            raise RuntimeError(f"{left} coins were not written")
        return [Application(name, self._command(name), self.place.directory) for name in self._names]

    def poll(self, fleet: Fleet) -> list[str]:
        if time.monotonic() < self._next_audit:
            return []
        with fleet.all_killed():
            problems = self.verdict()
        self._next_audit = time.monotonic() + self.audit_every
        return problems

    def unfinished(self) -> list[str]:
        return []

    def verdict(self) -> list[str]:
        """Counts all coins. No mover runs."""
        limit = time.monotonic() + _AUDIT_SECONDS
        while True:
            try:
                found = self._count()
            except (KafkaException, TimeoutError) as error:  # the audit itself meets the faults of the nodes
                if time.monotonic() > limit:
                    return [f"the coins could not be counted within {_AUDIT_SECONDS:.0f} s: {error}"]
            else:
                self._audits += 1
                return difference(self._coins, found)

    def figures(self) -> Mapping[str, int]:
        return {"audits": self._audits, "coins": _COINS, "coins moved": self._moved}

    def _count(self) -> Counter[bytes]:
        for name in self._names:
            _end_transaction(self.place.bootstrap, name)
        found: Counter[bytes] = Counter()
        consumed = self._consumed()
        for partition, offset in consumed.items():
            found.update(read_committed(self.place.bootstrap, ACCOUNTS, partition, offset))
        self._moved = max(self._moved, sum(consumed.values()))
        return found

    def _consumed(self) -> dict[int, int]:
        consumer = Consumer({"bootstrap.servers": self.place.bootstrap, "group.id": GROUP, "log_level": 0})
        try:
            accounts = [TopicPartition(ACCOUNTS, each) for each in range(PARTITIONS)]
            return {each.partition: max(each.offset, 0) for each in consumer.committed(accounts, timeout=60)}
        finally:
            consumer.close()

    def _command(self, name: str) -> list[str]:
        arguments = (self.place.bootstrap, ACCOUNTS, str(PARTITIONS), GROUP, name)
        if name.startswith("java"):
            return java_command("CoinMover", *arguments, classpath=self._classpath)
        return [sys.executable, "-m", "tools.exactly_once.coin_mover", *arguments]


def difference(expected: Counter[bytes], found: Counter[bytes]) -> list[str]:
    """Describes the coins that are not in exactly one account."""
    if expected == found:
        return []
    lost, doubled = expected - found, found - expected
    return [
        f"the total is {_total(found)} instead of {_total(expected)}: "
        f"{lost.total()} coins are lost ({sorted(lost)[:5]}), {doubled.total()} too many ({sorted(doubled)[:5]})"
    ]


def _total(coins: Counter[bytes]) -> int:
    return sum(int(coin.split(b":")[1]) * count for coin, count in coins.items())


def _end_transaction(bootstrap: str, transactional_id: str) -> None:
    """Ends the transaction that a killed producer left, as its successor would. Raises `KafkaException`."""
    settings = {"bootstrap.servers": bootstrap, "transactional.id": transactional_id, "log_level": 0}
    Producer(settings, logger=_quiet).init_transactions(60)
