"""Judges the trial: reads both clusters, and compares them with each other and with the journals of the clients."""

from __future__ import annotations

import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition

from tools.bench.tier import percentile
from tools.history.entries import Entry
from tools.history.judge import judge
from tools.link_trial.clients import FILLER, TrialError
from tools.link_trial.course import PARTITIONS, TrialTeam

Logs = Mapping[str, list[tuple[int, int]]]
"""The offsets and values of each partition."""
_READ_SECONDS: Final = 120.0
_LONGEST_WAIT: Final = 1.0


def read_logs(bootstrap: str, topics: Iterable[str]) -> Logs:
    """Returns the committed records."""
    places = [TopicPartition(topic, index, OFFSET_BEGINNING) for topic in topics for index in range(PARTITIONS)]
    logs: Logs = {f"{each.topic}/{each.partition}": [] for each in places}
    left, end = set(logs), time.monotonic() + _READ_SECONDS
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "verdict", "enable.partition.eof": True})
    consumer.assign(places)
    while left and time.monotonic() < end:
        for record in consumer.consume(1000, 0.2):
            partition, error = f"{record.topic()}/{record.partition()}", record.error()
            if error is not None and error.code() == KafkaError._PARTITION_EOF:
                left.discard(partition)
            elif error is None and int(record.value()) != FILLER:
                logs[partition].append((record.offset(), int(record.value())))
    consumer.close()
    if left:
        raise TrialError(f"{bootstrap}: {len(left)} partitions cannot be read, such as {min(left)}")
    return logs


def team_problems(team: TrialTeam, at_kafka: Logs, at_sprawl: Logs) -> Iterator[str]:
    reading: list[Entry] = [["client", "reader", {"kind": "reader"}]]
    last = _last_copies(team, at_sprawl)

    def stays(offset: int, value: int) -> bool:
        return offset >= last.get(value, 0)

    for partition in (f"{topic}/{index}" for topic in team.topics for index in range(PARTITIONS)):
        here, there = ([each for each in logs[partition] if stays(*each)] for logs in (at_sprawl, at_kafka))
        reading += [["poll", 0.0, [[partition, *each] for each in here]], ["end", 0.0, partition, len(here)]]
        if there != (here[: len(there)] if team.transactional else here):
            yield f"{partition} differs: Kafka has {len(there)} records, Sprawl {len(here)}"
    journals = {
        client.name: [each for each in client.journal if each[0] != "poll" or stays(*each[2][0][1:])]
        for client in team.clients
    }
    yield from judge({"reader": reading} | journals).problems
    for client in team.clients:
        errors = Counter(entry[-1] for entry in client.journal if entry[0] in ("unknown", "fatal"))
        yield from (f"{client.name} got an error {count} times: {error}" for error, count in errors.items())


def _last_copies(team: TrialTeam, logs: Logs) -> dict[int, int]:
    """Returns the last offset of each value that a producer without idempotence wrote to a compacted topic.

    Such a producer may write a record twice. Then each cluster removes the earlier copy at its own time."""
    plain = (each for each in team.clients if each.journal[0][2]["kind"] == "plain producer")
    values = {entry[3] for each in plain for entry in each.journal if entry[0] == "send"}
    compacted = (log for partition, log in logs.items() if team.topics.get(partition.split("/")[0]))
    return {value: offset for log in compacted for offset, value in log if value in values}


def repeated_reads(teams: Sequence[TrialTeam]) -> dict[str, int]:
    """Returns the number of records that each group has read again. That is allowed, for example after a failover."""
    reads: defaultdict[str, Counter[int]] = defaultdict(Counter)
    for client in (each for team in teams for each in team.clients if "group" in each.journal[0][2]):
        reads[client.journal[0][2]["group"]].update(entry[2][0][2] for entry in client.journal if entry[0] == "poll")
    return {group: values.total() - len(values) for group, values in reads.items() if values.total() > len(values)}


def wait_problems(
    teams: Sequence[TrialTeam], changes: Sequence[tuple[str, float, float]], outages: Sequence[tuple[float, float]]
) -> Iterator[str]:
    """Prints the times from sending to the acknowledgement. The limit is for changes of homes while all nodes run."""
    of_topic: defaultdict[str, list[tuple[float, float]]] = defaultdict(list)
    for topic, began, ended in changes:
        of_topic[topic].append((began, ended))
    waits: defaultdict[tuple[bool, bool], list[float]] = defaultdict(list)
    for client in (each for team in teams if not team.transactional for each in team.clients):
        sent = {entry[3]: entry[1] for entry in client.journal if entry[0] == "send"}
        for _, acked, partition, value, _ in (entry for entry in client.journal if entry[0] == "ack"):
            changing, outage = (
                any(began <= acked and sent[value] <= ended for began, ended in spans)
                for spans in (of_topic[partition.split("/")[0]], outages)
            )
            waits[outage, changing].append(acked - sent[value])
    for (outage, changing), found in sorted(waits.items()):
        when = f"{'a node is down' if outage else 'all nodes run'}, the home {'changes' if changing else 'stays'}"
        median, slow = percentile(found, 0.5), percentile(found, 0.99)
        print(f"{when}: {len(found)} records waited {median:.3f} s, p99 {slow:.3f} s, at most {max(found):.3f} s")
        if changing and not outage and slow >= _LONGEST_WAIT:
            yield f"producers waited {slow:.2f} s at the 99th percentile while homes changed"
