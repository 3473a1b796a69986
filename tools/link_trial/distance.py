"""Moves a topic under load from an Apache Kafka that is 30 ms away, and back: `python -m tools.link_trial.distance`.

In each case, producers without settings write at Sprawl all the time. Their records are passed on, then the topic is
promoted and they are written back, then it returns. Ends with 1 if the median wait of passed-on records is 150 ms or
more, if the way back is more than a second behind, or if a record is lost, doubled or out of order on either side. It
shows the CPU time of each process, because a busy machine can be the cause. Needs Java.
"""

from __future__ import annotations

import argparse
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

import psutil
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic, OffsetSpec

from tools.bench.kafka_dist import KafkaDist, KafkaServer, obtain
from tools.harness.ports import leased_port
from tools.harness.server import call, cpu_seconds, family
from tools.harness.sprawl_server import SprawlServer
from tools.link_trial.clients import TrialError
from tools.link_trial.course import LINK, until
from tools.link_trial.sides import say

_CASES: Final = ("librdkafka,1,12,10000", "java,1,12,10000", "librdkafka,4,1,1000", "java,4,1,1000")
_LONGEST_MEDIAN_MS: Final = 150
_LONGEST_WAY_BACK: Final = 1.0
_WARMING: Final = 5.0
"""Seconds at the beginning of a case that are not measured, because Java compiles its code."""
Log = Mapping[tuple[int, int], tuple[str, int]]
"""The producer's name and the record's number, by partition and offset."""


@dataclass(frozen=True, slots=True)
class DistanceCase:
    library: str
    producers: int
    partitions: int
    rate: int
    """Records per second, of all producers."""

    @classmethod
    def parse(cls, text: str) -> DistanceCase:
        library, *numbers = text.split(",")
        if library not in ("java", "librdkafka") or len(numbers) != 3:
            raise ValueError(text)
        return cls(library, *map(int, numbers))

    @property
    def topic(self) -> str:
        return f"{self.library}-{self.producers}-{self.partitions}-{self.rate}"


class SentRecord(NamedTuple):
    number: int
    partition: int
    offset: int
    sent_ms: int
    answered_ms: int


class DistanceTrial:
    def __init__(self, dist: KafkaDist, directory: Path, stack: ExitStack, round_trip_ms: int, seconds: float) -> None:
        self._dist = dist
        self._stack = stack
        self._seconds = seconds
        kafka = KafkaServer(dist, directory / "kafka", heap="512M", short_lived=True)
        near_port, proxied_port, proxy_port = kafka.port, leased_port(), leased_port()
        kafka.settings["listeners"] += f",FAR://127.0.0.1:{proxied_port}"
        kafka.settings |= {
            "advertised.listeners": f"PLAINTEXT://127.0.0.1:{near_port},FAR://127.0.0.1:{proxy_port}",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,FAR:PLAINTEXT",
        }
        arguments = map(str, (proxy_port, proxied_port, round_trip_ms))
        proxy = self._start([sys.executable, "-m", "tools.link_trial.delaying_proxy", *arguments])
        self._kafka = stack.enter_context(kafka)
        following = {"sprawl.follow": f"127.0.0.1:{proxy_port}"}
        self._sprawl = stack.enter_context(SprawlServer(directory / "sprawl", settings=following))
        self._pids = {"Sprawl": [self._sprawl.pid], "Kafka": [kafka.pid], "proxy": [proxy.pid]}
        self._admins = {
            side: AdminClient({"bootstrap.servers": side.bootstrap, "log_level": 0}) for side in (kafka, self._sprawl)
        }
        until(lambda: call(self._sprawl.http_port, "GET", "/v1/links"), lambda: "Sprawl has no link")
        call(self._sprawl.http_port, "PATCH", LINK, {"settings": {"writes": "forward"}})

    def _start(self, command: Sequence[str]) -> subprocess.Popen[str]:
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        return process

    def run(self, case: DistanceCase) -> Iterator[str]:
        """Yields the problems."""
        say(f"{case.producers} x {case.library}, {case.rate} records/s, {case.partitions} partitions")
        self._admins[self._kafka].create_topics([NewTopic(case.topic, case.partitions)])[case.topic].result()
        until(lambda: self._follows(case.topic), lambda: f"Sprawl does not follow {case.topic}")
        producers = self._start_producers(case)
        time.sleep(_WARMING)
        began_ms = time.time() * 1000
        with self._showing_cpu("passing on"):
            time.sleep(self._seconds)
        ended_ms = time.time() * 1000
        if refusal := self._change("promote", case.topic, quiet=0):
            yield refusal
        else:
            yield from self._way_back(case)
        time.sleep(1)
        for process in producers.values():
            process.stdin.close()
        sent = {name: _records_of(process) for name, process in producers.items()}
        yield from _wait_problems([record for records in sent.values() for record in records], began_ms, ended_ms)
        self._admins[self._sprawl].list_topics(case.topic, 60)  # learns the new leader epochs
        with suppress(TrialError):  # the comparison names the side
            until(lambda: self._total(self._sprawl, case) == self._total(self._kafka, case), str)
        for name, side in (("Kafka", self._kafka), ("Sprawl", self._sprawl)):
            yield from (f"{name}: {problem}" for problem in _log_problems(_read(side.bootstrap, case), sent))

    def _follows(self, topic: str) -> bool:
        mirrors = call(self._sprawl.http_port, "GET", LINK)["topics"]
        return any(mirror["topic"] == topic and mirror["lag"] == 0 for mirror in mirrors)

    def _start_producers(self, case: DistanceCase) -> dict[str, subprocess.Popen[str]]:
        command = [sys.executable, "-m", "tools.link_trial.steady_producer"]
        if case.library == "java":
            command = self._dist.command("SteadyProducer", options=self._dist.short_lived)
            classes = self._dist.compiled(Path(__file__).with_name("SteadyProducer.java"))
            command[command.index("-cp") + 1] += f":{classes}"
        producers = {
            name: self._start([*command, self._sprawl.bootstrap, case.topic, name, str(case.rate / case.producers)])
            for name in (f"producer-{number}" for number in range(case.producers))
        }
        for name, process in producers.items():
            if "ready\n" not in process.stdout:
                raise TrialError(f"{name} did not start")
        self._pids["producers"] = [process.pid for process in producers.values()]
        return producers

    @contextmanager
    def _showing_cpu(self, phase: str) -> Iterator[None]:
        processes = {name: family(*pids) for name, pids in self._pids.items()}
        before = {name: cpu_seconds(group) for name, group in processes.items()}
        began = time.monotonic()
        psutil.cpu_percent()
        yield
        machine = psutil.cpu_percent() / 100 * psutil.cpu_count()
        seconds = time.monotonic() - began
        used = {name: (cpu_seconds(group) - before[name]) / seconds for name, group in processes.items()}
        used |= {"other programs": max(machine - sum(used.values()), 0), "idle": psutil.cpu_count() - machine}
        print(f"  {phase}, in parts of a core: {', '.join(f'{name} {part:.0%}' for name, part in used.items())}")

    def _change(self, action: str, topic: str, **fields: object) -> str:
        """Returns the reason why the home was not changed."""
        began = time.monotonic()
        body = {"topics": [topic], "plan": False, **fields}
        try:
            problem = call(self._sprawl.http_port, "POST", f"{LINK}/{action}", body)[0]["problem"]
        except OSError as refusal:
            problem = str(refusal)
        print(f"  {action}: {problem or 'done'}, in {time.monotonic() - began:.2f} s")
        return problem and f"{action}: {problem}"

    def _way_back(self, case: DistanceCase) -> Iterator[str]:
        self._admins[self._sprawl].list_topics(case.topic, 60)
        with self._showing_cpu("writing back"):
            delays = self._way_back_delays(case)
        print(f"  the way back is behind by {statistics.median(delays):.2f} s, at most {max(delays):.2f} s")
        if max(delays) > _LONGEST_WAY_BACK:
            yield f"the way back was {max(delays):.2f} s behind"
        if refusal := self._change("return", case.topic):
            yield refusal

    def _way_back_delays(self, case: DistanceCase) -> list[float]:
        """Measures again and again how long it takes until Kafka has as many records as Sprawl had."""
        delays = []
        end = time.monotonic() + self._seconds
        while time.monotonic() < end:
            began = time.monotonic()
            total = self._total(self._sprawl, case)
            while self._total(self._kafka, case) < total and time.monotonic() < end + self._seconds:
                time.sleep(0.02)
            delays.append(time.monotonic() - began)
            time.sleep(0.2)
        return delays

    def _total(self, side: KafkaServer | SprawlServer, case: DistanceCase) -> int:
        latest = {TopicPartition(case.topic, index): OffsetSpec.latest() for index in range(case.partitions)}
        return sum(answer.result().offset for answer in self._admins[side].list_offsets(latest).values())


def _records_of(producer: subprocess.Popen[str]) -> list[SentRecord]:
    """Returns what a producer has sent, once it has ended."""
    return [SentRecord(*map(int, line.split())) for line in producer.stdout if line[0].isdigit()]


def _wait_problems(records: Sequence[SentRecord], began_ms: float, ended_ms: float) -> Iterator[str]:
    waits = sorted(record.answered_ms - record.sent_ms for record in records if began_ms <= record.sent_ms < ended_ms)
    median = waits[len(waits) // 2]
    longest = max(record.answered_ms - record.sent_ms for record in records if record.sent_ms >= ended_ms)
    print(f"  {len(waits) * 1000 / (ended_ms - began_ms):.0f} records/s were passed on, and waited {median} ms", end="")
    print(f" (99%: {waits[len(waits) * 99 // 100]} ms); longest wait from the promotion on: {longest} ms")
    if median >= _LONGEST_MEDIAN_MS:
        yield f"the median wait was {median} ms"


def _read(bootstrap: str, case: DistanceCase) -> Log:
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "verdict", "enable.partition.eof": True})
    consumer.assign([TopicPartition(case.topic, index, OFFSET_BEGINNING) for index in range(case.partitions)])
    log = {}
    unread = set(range(case.partitions))
    end = time.monotonic() + 120
    while unread and time.monotonic() < end:
        for record in consumer.consume(10_000, 0.2):
            if record.error() is None:
                name, number, _ = record.value().decode().split()
                log[record.partition(), record.offset()] = name, int(number)
            elif record.error().code() == KafkaError._PARTITION_EOF:
                unread.discard(record.partition())
    consumer.close()
    return log


def _log_problems(log: Log, sent: Mapping[str, Sequence[SentRecord]]) -> Iterator[str]:
    """Each record must be in the log once, at the offset of its answer, and in its producer's order."""
    wrong = Counter[str]()
    for name, records in sent.items():
        offsets: dict[int, int] = {}
        for record in sorted(records):
            if record.offset < 0:
                wrong["got an error"] += 1
            elif log.get((record.partition, record.offset)) != (name, record.number):
                wrong["are not at their offset"] += 1
            elif record.offset < offsets.get(record.partition, 0):
                wrong["are out of order"] += 1
            offsets[record.partition] = record.offset
    wrong["are doubled"] = len(log) - len(set(log.values()))
    return (f"{count} records {what}" for what, count in wrong.items() if count)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "cases",
        nargs="*",
        type=DistanceCase.parse,
        default=[DistanceCase.parse(text) for text in _CASES],
        metavar="LIBRARY,PRODUCERS,PARTITIONS,RATE",
        help=f"default: {' '.join(_CASES)}",
    )
    parser.add_argument("--round-trip", type=int, default=30, metavar="MS")
    parser.add_argument("--seconds", type=float, default=15, help="for each direction")
    options = parser.parse_args()
    directory = Path(tempfile.mkdtemp(prefix="link-distance-"))
    say(f"logs are in {directory}")
    with ExitStack() as stack:
        trial = DistanceTrial(obtain(), directory, stack, options.round_trip, options.seconds)
        problems = [f"{case.topic}: {problem}" for case in options.cases for problem in trial.run(case)]
    print(*problems or ["no problem"], sep="\n")
    if problems:
        sys.exit(1)
    shutil.rmtree(directory)


if __name__ == "__main__":
    main()
