"""`sprawl-admin config`: on a node that runs in this process."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from uuid import UUID

import pytest
from click.testing import CliRunner, Result
from confluent_kafka import Consumer, Producer, TopicPartition

from sprawl.admin import cli
from sprawl.base.config.topics import TopicConfig
from sprawl.operations.errors import CONFLICT, NOT_FOUND, USAGE
from sprawl.testing import Cluster


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(1, in_memory=True) as running:
        running.create_topic("orders", partitions=2)
        yield running


def ask(cluster: Cluster, *words: str) -> tuple[int, str]:
    done = CliRunner().invoke(cli.app, [*words, "--bootstrap-server", cluster.bootstrap_servers])
    return done.exit_code, done.stdout


def settings(cluster: Cluster, *more: str) -> dict[str, str]:
    code, said = ask(cluster, "config", "describe", "topic", "orders", *more)
    assert code == 0
    return {row["name"]: row["value"] for row in json.loads(said)}


def first(cluster: Cluster) -> int:
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap_servers, "group.id": "looking"})
    low, _ = consumer.get_watermark_offsets(TopicPartition("orders", 2), timeout=60)
    consumer.close()
    return int(low)


def test_settings_that_differ_are_shown_and_go_back_to_their_defaults(cluster: Cluster) -> None:
    change = ("config", "alter", "topic", "orders")
    assert ask(cluster, *change, "--set", "retention.ms=60000", "--dry-run")[0] == 0
    assert settings(cluster).get("retention.ms") != "60000"
    assert ask(cluster, *change, "--set", "retention.ms=60000")[0] == 0
    assert settings(cluster)["retention.ms"] == "60000"
    assert ask(cluster, *change, "--unset", "retention.ms")[0] == 0
    assert settings(cluster).get("retention.ms") != "60000"
    assert "retention.ms" in settings(cluster, "--all")


def test_a_brokers_settings_are_asked_of_that_broker(cluster: Cluster) -> None:
    assert ask(cluster, "config", "describe", "broker", "1")[0] == 0
    assert ask(cluster, "config", "describe", "broker", "9")[0] == NOT_FOUND


def test_other_units_of_a_changed_setting_are_not_shown(cluster: Cluster) -> None:
    assert ask(cluster, "config", "alter", "broker", "", "--set", "log.retention.hours=100")[0] == 0
    _, said = ask(cluster, "config", "describe", "broker", "1")
    changed = {row["name"]: row["value"] for row in json.loads(said) if row["name"].startswith("log.retention")}
    assert changed == {"log.retention.hours": "100"}


def test_bad_changes_are_told_by_exit_code(cluster: Cluster) -> None:
    assert ask(cluster, "config", "alter", "topic", "orders")[0] == USAGE
    assert ask(cluster, "config", "alter", "topic", "orders", "--set", "retention.ms")[0] == USAGE
    assert ask(cluster, "config", "alter", "topic", "orders", "--set", "retention.ms=-5")[0] == 1
    assert ask(cluster, "config", "describe", "topic", "nothing")[0] == NOT_FOUND


def test_a_topic_gets_more_partitions_and_is_trimmed_only_with_a_yes(cluster: Cluster) -> None:
    assert ask(cluster, "topic", "alter", "orders", "--partitions", "3")[0] == 0
    assert ask(cluster, "topic", "alter", "orders", "--partitions", "1")[0] == 1
    code, said = ask(cluster, "topic", "trim", "orders")
    assert (code, [row["id"] for row in json.loads(said)]) == (0, [0, 1, 2])
    producer = Producer({"bootstrap.servers": cluster.bootstrap_servers})
    producer.produce("orders", b"old", partition=2)
    assert producer.flush(60) == 0
    plan = [{"id": 2, "begins_at": 1, "deleted": 1, "kept": 0}]
    assert json.loads(ask(cluster, "topic", "trim", "orders", "--partition", "2")[1]) == plan
    [kept] = json.loads(ask(cluster, "topic", "trim", "orders", "--partition", "2", "--before", "0")[1])
    assert (kept["deleted"], kept["kept"]) == (0, 1)
    assert first(cluster) == 0
    assert ask(cluster, "topic", "trim", "orders", "--yes")[0] == 0
    assert first(cluster) == 1
    assert ask(cluster, "topic", "trim", "orders", "--partition", "7")[0] == NOT_FOUND
    assert ask(cluster, "topic", "trim", "nothing")[0] == NOT_FOUND


@pytest.mark.parametrize("said", [(), ("--dry-run",)])
def test_a_topic_is_deleted_only_with_a_yes(cluster: Cluster, said: tuple[str, ...]) -> None:
    cluster.create_topic("gone", partitions=3)
    assert ask(cluster, "topic", "produce", "gone", "--value", "v")[0] == 0
    code, plan = ask(cluster, "topic", "delete", "gone", *said)
    assert (code, json.loads(plan)) == (0, [{"name": "gone", "partitions": 3, "records": 1}])
    assert ask(cluster, "topic", "delete", "gone", "--yes")[0] == 0
    assert ask(cluster, "topic", "delete", "gone")[0] == NOT_FOUND


def test_subscriptions_to_clients_metrics_are_made_and_deleted(cluster: Cluster) -> None:
    alter = ("client-metrics", "alter", "lag")
    assert ask(cluster, *alter)[0] == USAGE
    assert ask(cluster, *alter, "--metrics", "a.,b.", "--interval", "60000", "--match", "client_id=x.*")[0] == 0
    assert ask(cluster, *alter, "--match", "", "--interval", "5000")[0] == 0
    subscription = {"name": "lag", "metrics": "a.,b.", "interval_ms": 5000, "match": ""}
    assert json.loads(ask(cluster, "client-metrics", "list")[1]) == [subscription]
    assert ask(cluster, "client-metrics", "delete", "lag")[0] == 0
    assert json.loads(ask(cluster, "client-metrics", "list")[1]) == [subscription], "only shown"
    assert ask(cluster, "client-metrics", "delete", "lag", "--yes")[0] == 0
    assert json.loads(ask(cluster, "client-metrics", "list")[1]) == []
    assert ask(cluster, "client-metrics", "delete", "lag", "--yes")[0] == NOT_FOUND


def alter(cluster: Cluster, *words: str) -> Result:
    return CliRunner().invoke(cli.app, ["config", "alter", *words, "--bootstrap-server", cluster.bootstrap_servers])


def test_a_dead_letter_topic_that_would_take_no_letters_is_rejected(cluster: Cluster) -> None:
    cluster.create_topic("dlq.closed")
    cluster.create_topic("dlq.open", config={"errors.deadletterqueue.group.enable": "true"})
    setting = "errors.deadletterqueue.topic.name"
    for topic, reason in {
        "orders": "must begin with 'dlq.'",
        "dlq.missing": "does not exist",
        "dlq.closed": "needs the setting errors.deadletterqueue.group.enable=true",
    }.items():
        done = alter(cluster, "group", "workers", "--set", f"{setting}={topic}")
        assert (done.exit_code, reason in done.stderr) == (CONFLICT, True)
    assert setting not in ask(cluster, "config", "describe", "group", "workers")[1]
    assert alter(cluster, "group", "workers", "--set", f"{setting}=dlq.open").exit_code == 0


def test_a_change_that_deletes_records_counts_them_and_needs_a_yes() -> None:
    with Cluster(1, in_memory=True) as cluster:
        cluster.create_topic("inherits")
        cluster.create_topic("own", config={"retention.ms": "-1"})
        producer = Producer({"bootstrap.servers": cluster.bootstrap_servers})
        for topic in ("inherits", "own"):
            for hours in (5, 5, 5, 0):
                producer.produce(topic, b"v", b"k", timestamp=int((time.time() - hours * 3600) * 1000))
        assert producer.flush(60) == 0

        for words, loss in {
            "topic own --set retention.ms=3600000": "deletes 3 records of own, older than",
            "topic own --set retention.bytes=1": "deletes the oldest of 4 records of own",
            "topic own --append cleanup.policy=compact": "newest record of each key among 4 records of own",
            "broker 1 --set log.retention.minutes=60": "deletes 3 records of inherits, older than",
        }.items():
            done = alter(cluster, *words.split())
            assert (done.exit_code, loss in done.stderr) == (CONFLICT, True), done.stderr
        assert json.loads(ask(cluster, "config", "describe", "topic", "own")[1])[0]["value"] == "-1"

        for harmless in ("retention.bytes=1000000000", "retention.ms=86400000"):
            assert alter(cluster, "topic", "own", "--set", harmless).exit_code == 0
        assert alter(cluster, "broker", "", "--set", "log.retention.hours=1", "--yes").exit_code == 0
        plan = alter(cluster, "topic", "own", "--unset", "retention.ms", "--dry-run").stderr
        assert "86400000 (1 day) → 3600000 (1 hour)" in plan
        assert "deletes 3 records of own" in plan


def test_a_reset_at_another_level_says_that_it_changes_nothing(cluster: Cluster) -> None:
    assert alter(cluster, "broker", "", "--set", "message.max.bytes=2000000").exit_code == 0
    plan = alter(cluster, "broker", "1", "--unset", "message.max.bytes", "--dry-run").stderr
    assert "stays 2000000" in plan
    assert "all brokers" in plan


def test_a_setting_of_the_whole_cluster_is_rejected_on_one_broker(cluster: Cluster) -> None:
    done = alter(cluster, "broker", "1", "--set", "sprawl.balancer.mode=advise")
    assert (done.exit_code, "Set it for all brokers" in done.stderr) == (1, True)


def test_loss_is_accepted_only_with_a_yes_and_only_for_the_current_leaders(cluster: Cluster) -> None:
    created = json.loads(ask(cluster, "topic", "create", "ledger", "--partitions", "2")[1])

    def accepts(partition, leader_epoch):
        described = json.loads(ask(cluster, "config", "describe", "topic", "ledger")[1])
        config = TopicConfig.of({row["name"]: row["value"] for row in described})
        assert not config.unclean_leader_election_enable
        return config.accepts_loss(UUID(created["id"]), partition, leader_epoch)

    assert ask(cluster, "topic", "accept-loss", "ledger")[0] == 0
    assert not accepts(0, 0)
    assert ask(cluster, "topic", "accept-loss", "ledger", "--yes")[0] == 0
    assert [accepts(0, 0), accepts(1, 0), accepts(1, 1), accepts(2, 0)] == [True, True, False, False]
    assert ask(cluster, "topic", "accept-loss", "nothing", "--yes")[0] == NOT_FOUND
