"""Runs each command that a verdict offers, and counts the records that a real consumer then gets.

The verdicts come from the model of an application, because a node needs minutes of evidence for them.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import count
from pathlib import Path
from time import monotonic
from urllib.request import urlopen

import pytest
from click.testing import CliRunner, Result
from confluent_kafka import Consumer, Producer, TopicPartition

from sprawl.admin import cli
from sprawl.base.contract.unread import ReaderReset
from sprawl.operations.errors import CONFLICT, UNHEALTHY, USAGE
from sprawl.testing import Cluster
from tests.broker.groups.health.application import DAY, HOUR, MINUTE, Application

NUMBERS = count()
END = 100


class Shop:
    """A group and a topic of one test, which commands call `billing` and `orders`. Both partitions end at `END`."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.group, self.topic = f"billing{next(NUMBERS)}", f"orders{next(NUMBERS)}"
        cluster.create_topic(self.topic, partitions=2)
        producer = Producer({"bootstrap.servers": cluster.bootstrap_servers})
        producer.list_topics(self.topic, 60)
        for number in range(2 * END):
            producer.produce(self.topic, b"%d" % (number // 2), partition=number % 2)
        assert producer.flush(60) == 0

    def run(self, command: str, code: int = 0) -> Result:
        words = shlex.split(command.replace("billing", self.group).replace("orders", self.topic))
        environment = {"SPRAWL_BOOTSTRAP": self.cluster.bootstrap_servers, "SPRAWL_HTTP": self.cluster.http_url}
        result = CliRunner().invoke(cli.app, words[words[0] == "sprawl-admin" :], None, environment, False)
        assert result.exit_code == code, result.output
        return result

    def commit(self, *offsets: int, group: str = "billing") -> None:
        for index, offset in enumerate(offsets):
            self.run(f"group seek {group} --topic orders:{index} --to-offset {offset} --yes")

    def consumer(self) -> closing[Consumer]:
        settings = {"enable.auto.commit": False, "heartbeat.interval.ms": 100, "fetch.wait.max.ms": 20}
        settings |= {"bootstrap.servers": self.cluster.bootstrap_servers, "group.id": self.group}
        return closing(Consumer(settings | {"enable.partition.eof": True, "auto.offset.reset": "latest"}))

    def read(self) -> list[int]:
        """Returns the number of records that the group gets in each partition."""
        with self.consumer() as consumer:
            consumer.assign([TopicPartition(self.topic, index) for index in (0, 1)])
            return read_to_end(consumer)


def read_to_end(consumer: Consumer) -> list[int]:
    counts, ended, deadline = [0, 0], set(), monotonic() + 60
    while len(ended) < 2:
        record = consumer.poll(max(deadline - monotonic(), 0))
        if record.error():
            ended.add(record.partition())
        else:
            counts[record.partition()] += 1
    return counts


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(1, {"sprawl.durability": "fsync"}, in_memory=True, console=True) as running:
        yield running


@pytest.fixture
def shop(cluster: Cluster) -> Shop:
    return Shop(cluster)


def counted(plan: Result) -> list[tuple[int, ...]]:
    rows = json.loads(plan.stdout)["partitions"]
    return [(row["partition"], row["skipped"], row["repeated"], row["reordered"]) for row in rows]


def offered_after_stop(seconds: float) -> str:
    return Application(1, retention=HOUR).run(seconds).command


def test_resume_moves_only_the_partition_that_has_lost_records(shop: Shop) -> None:
    shop.commit(5, 90)
    shop.run("topic trim orders --before 30 --yes")
    command = offered_after_stop(2 * HOUR)
    assert counted(shop.run(command)) == [(0, 25, 0, 0)]
    assert shop.read() == [0, 10], "a plan changes nothing"
    shop.run(f"{command} --yes")
    assert shop.read() == [70, 10]
    shop.run(f"{command} --yes", CONFLICT)


def test_keep_adds_to_the_groups_that_a_topic_waits_for(shop: Shop) -> None:
    shop.commit(5, 90)
    shop.commit(0, 0, group="audit")
    command = offered_after_stop(50 * MINUTE)
    shop.run(command.replace("billing", "audit"))
    shop.run(command)
    settings = {row["name"]: row["value"] for row in json.loads(shop.run("config describe topic orders").stdout)}
    assert settings["sprawl.retention.wait.groups"] == f"audit,{shop.group}"
    assert shop.read() == [95, 10]
    shop.run(command, CONFLICT)


def test_keep_is_refused_until_the_backlog_fits_its_limit(shop: Shop) -> None:
    shop.commit(5, 90)
    shop.run("config alter topic orders --set sprawl.retention.wait.bytes=100")
    command = "group cure billing keep --topic orders"
    shop.run(f"{command} --yes", CONFLICT)
    shop.run(json.loads(shop.run(command).stdout)["obstacle"].rpartition(": ")[2].replace(shop.topic, "orders"))
    shop.run(f"{command} --yes")


def test_keep_is_refused_for_a_mirror_until_it_has_its_own_retention() -> None:
    with Cluster(1, in_memory=True) as source, Cluster(1, in_memory=True, console=True) as copy:
        shop = Shop(source)
        shop.cluster = copy
        shop.run(f"link create old --from {source.bootstrap_servers} --yes")
        deadline = monotonic() + 60
        while shop.topic not in shop.run("topic list").stdout:
            assert monotonic() < deadline
        shop.commit(0, 0)
        shop.run("group cure billing keep --topic orders", CONFLICT)
        shop.run("config alter topic orders --set retention.ms=86400000")
        shop.run("group cure billing keep --topic orders")


def test_rewind_returns_to_the_skipped_records_that_are_left(shop: Shop) -> None:
    app = Application(1)
    app.join(speed=0)
    app.logs[0].told = {"resets": (ReaderReset("app", 10, 80),)}
    command = app.run(2 * MINUTE).command
    shop.commit(END, END)
    shop.run("topic trim orders --before 30 --yes")
    assert counted(shop.run(f"{command} --yes")) == [(0, 20, 20, 50)]
    assert shop.read() == [20 + 50, 0]
    shop.run(f"{command} --yes", CONFLICT)


def test_rejoin_repeats_only_uncommitted_records_and_tells_if_the_group_moves(shop: Shop) -> None:
    app = Application(1, 1)
    app.join()
    app.logs[1].readable = 60
    command = app.run(10 * MINUTE).command
    shop.commit(90, 60)
    shop.run(f"{command} --yes", CONFLICT)
    with shop.consumer() as consumer, ThreadPoolExecutor(1) as operator:
        consumer.subscribe([shop.topic])
        read_to_end(consumer)
        assert counted(shop.run(f"{command} --yes --wait 0.01", UNHEALTHY)) == [(0, 0, 10, 0), (1, 0, 40, 0)]
        assert read_to_end(consumer) == [10, 40]
        shop.run("group cure billing rewind --topic orders --skipped 0@0-5 --yes", CONFLICT)
        curing = operator.submit(shop.run, f"{command} --yes")
        read_to_end(consumer)
        consumer.commit(asynchronous=False)
        curing.result()
        shop.run(f"{command} --yes", CONFLICT)


def test_an_abandoned_group_keeps_its_offsets_in_other_topics(shop: Shop) -> None:
    app = Application(1)
    app.logs[0].committed_at = -30 * DAY
    shop.commit(5, 90)
    shop.run("topic create orders.old")
    shop.run("group seek billing --topic orders.old --to-earliest --yes")
    shop.run(app.run(HOUR).command.replace("orders", "orders.old") + " --yes")
    assert shop.read() == [95, 10]


def test_a_skip_by_offset_drops_no_good_record_and_happens_once(shop: Shop) -> None:
    shop.commit(50, END)
    shop.run("topic create orders.failed")
    command = "group skip billing orders:0 --offset 57 --yes"
    shop.run(command, CONFLICT)
    shop.run(f"{command} --dead-letter-topic orders.failed")
    shop.run(f"{command} --dead-letter-topic orders.failed", CONFLICT)
    assert (len(json.loads(shop.run("topic letters orders.failed").stdout)), shop.read()) == (8, [42, 0])


def test_a_cure_with_wrong_options_or_for_a_share_group_is_refused(shop: Shop) -> None:
    shop.run("share seek billing --topic orders --to-earliest --yes")
    shop.run("group cure billing keep --topic orders --yes", CONFLICT)
    for words in ("rejoin", "rewind", "rewind --skipped 5", "resume --partition 0"):
        shop.run(f"group cure billing {words} --topic orders", USAGE)


def test_plans_summarize_many_groups_and_list_active_and_named_ones_first(shop: Shop) -> None:
    for group in ("payroll", *(f"job-{number:012x}" for number in range(8))):
        shop.commit(5, group=group)
    shop.group = "worker-0123456789ab"
    shop.commit(5)
    with shop.consumer() as consumer:
        consumer.subscribe([shop.topic])
        assert consumer.poll(60) is not None
        for command in ("topic trim orders", "topic delete orders"):
            *listed, rest = [line for line in shop.run(command).stderr.splitlines() if line.startswith("warning")]
            assert [line.split()[2] for line in listed][:3] == [shop.group, "payroll", "job-000000000000"]
            assert len(listed) == 5
            assert rest.startswith("warning: 5 more groups (0 with members)")
    with urlopen(f"{shop.cluster.http_url}/v1/topics/{shop.topic}/unread") as response:
        assert len(json.load(response)) == 10


def test_wording_of_plans_names_each_group_with_its_unread_records(shop: Shop, tmp_path: Path) -> None:
    shop.commit(5, 90)
    shop.commit(END, END, group="finished")
    shop.run("share seek mails --topic orders --to-offset 98 --yes")
    alter = "config alter topic orders --dry-run"
    shop.run("config alter topic orders --set retention.ms=1000000000")
    for command, unread in {
        "topic delete orders": [105, 4],
        "topic trim orders --before 30": [25],
        "topic trim orders --partition 1": [10, 2],
        "topic trim orders --before 5": [],
        "topic alter orders --partitions 3 --dry-run": [105, 4],
        f"{alter} --set retention.ms=1": [105, 4],
        f"{alter} --unset retention.ms": [105, 4],
        f"{alter} --set retention.bytes=1000": [105, 4],
        f"{alter} --set cleanup.policy=compact": [105, 4],
        f"{alter} --set retention.ms=-1 --set delete.retention.ms=1": [],
    }.items():
        warnings = [line.split() for line in shop.run(command).stderr.splitlines() if line.startswith("warning: group")]
        assert [(line[2], int(line[6])) for line in warnings] == [*zip((shop.group, "mails"), unread, strict=False)], (
            command
        )
    (tmp_path / "shop.yaml").write_text(f"topics: {{{shop.topic}: {{settings: {{retention.ms: 1}}}}}}")
    plan = shop.run(f"apply {tmp_path}")
    assert f"105 records of {shop.topic} that are older" in json.loads(plan.stdout)[0]["note"]
