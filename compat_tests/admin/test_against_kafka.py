"""Changes ACLs, users, quotas, transactions and groups of Apache Kafka with `sprawl-admin`."""

from __future__ import annotations

import json
import time
from itertools import count, islice
from typing import Any, Final

import pytest
from click.testing import CliRunner
from confluent_kafka import KafkaException, Producer

from sprawl.admin import cli
from sprawl.admin.session import Session, Target, run
from sprawl.admin.shims.__main__ import main as kafkas
from sprawl.operations.errors import CONFLICT, DENIED, NOT_FOUND, USAGE
from sprawl_protocol.messages import ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse
from tools.bench.kafka_dist import KafkaServer

pytestmark = pytest.mark.needs("java")

WAIT_LIMIT_SECONDS: Final = "60"
_marker_rates = count(1)


@pytest.fixture
def bootstrap(kafka: KafkaServer) -> str:
    return kafka.bootstrap


def ask(bootstrap: str, *words: str, expected: int = 0, given: str = "") -> Any:
    output = invoke(bootstrap, *words, expected=expected, given=given)
    if words[1] in ("create", "alter", "delete") and not expected:
        wait_for_metadata(bootstrap)
    return output


def wait_for_metadata(bootstrap: str) -> None:
    """Waits until Kafka's broker has applied all changes that its controller has acknowledged.

    The first marker can appear while the rest of its metadata delta is still being applied, so a second one follows.
    """
    deadline = time.monotonic() + float(WAIT_LIMIT_SECONDS)
    marker = ("--client", "marker")
    for rate in islice(_marker_rates, 2):
        invoke(bootstrap, "quota", "alter", *marker, "--set", f"producer_byte_rate={rate}")
        while [row["producer_byte_rate"] for row in invoke(bootstrap, "quota", "list", *marker)] != [rate]:
            assert time.monotonic() < deadline, "the broker does not apply metadata"


def invoke(bootstrap: str, *words: str, expected: int = 0, given: str = "") -> Any:
    words = (*words, "--bootstrap-server", bootstrap, "--timeout", WAIT_LIMIT_SECONDS)
    done = CliRunner().invoke(cli.app, words, input=given)
    assert done.exit_code == expected, done.output
    return json.loads(done.stdout) if done.stdout[:1] in ("[", "{") else done.stdout


def test_created_acl_is_listed_and_explained_until_it_is_deleted(bootstrap: str) -> None:
    made = ask(bootstrap, "acl", "create", "User:bob", "read,describe-configs", "--topic", "seen", "--group", "seen")
    assert len(made) == 4
    ask(bootstrap, "acl", "create", "User:bob", "write", "--topic", "se", "--prefixed", "--deny", "--host", "10.0.0.1")
    rows = ask(bootstrap, "acl", "list", "--topic", "seen", "--matching")
    assert [(row["name"], row["permission"], row["operation"], row["host"]) for row in rows] == [
        ("se", "deny", "write", "10.0.0.1"),
        ("seen", "allow", "describe-configs", "*"),
        ("seen", "allow", "read", "*"),
    ]
    assert ask(bootstrap, "acl", "explain", "User:bob", "read", "--topic", "seen")[0]["allowed"]
    (why,) = ask(bootstrap, "acl", "explain", "User:bob", "write", "--topic", "seen", expected=DENIED)
    assert why["to_allow"] == ["sprawl-admin acl create User:bob write --topic seen"]
    one = ("--principal", "User:bob", "--group", "seen", "--operation", "read")
    assert len(ask(bootstrap, "acl", "delete", *one)) == 1
    assert len(ask(bootstrap, "acl", "list", "--principal", "User:bob")) == 5, "nothing was deleted yet"
    ask(bootstrap, "acl", "delete", *one, "--yes")
    ask(bootstrap, "acl", "delete", *one, "--yes", expected=NOT_FOUND)
    ask(bootstrap, "acl", "delete", "--principal", "User:bob", "--yes")
    assert ask(bootstrap, "acl", "list", "--principal", "User:bob") == []


def test_scram_users_are_created_altered_and_deleted(bootstrap: str) -> None:
    ask(bootstrap, "user", "create", "eve", given="secret\n")
    ask(bootstrap, "user", "create", "eve", given="secret\n", expected=CONFLICT)
    ask(bootstrap, "user", "alter", "eve", "--mechanism", "scram-sha-256", "--iterations", "8192", given="other\n")
    assert ask(bootstrap, "user", "describe", "eve") == {
        "name": "eve",
        "mechanisms": ["SCRAM-SHA-256", "SCRAM-SHA-512"],
        "iterations": [8192, 4096],
    }
    assert "eve" in [row["name"] for row in ask(bootstrap, "user", "list")]
    ask(bootstrap, "user", "delete", "eve", "--yes")
    ask(bootstrap, "user", "describe", "eve", expected=NOT_FOUND)
    ask(bootstrap, "user", "alter", "eve", given="secret\n", expected=NOT_FOUND)


def test_quotas_are_set_listed_and_lifted(bootstrap: str) -> None:
    of = ("--user", "ann", "--client", "*")
    ask(bootstrap, "quota", "alter", *of, "--set", "producer_byte_rate=1000", "--set", "request_percentage=50")
    ask(bootstrap, "quota", "alter", *of, "--set", "consumer_byte_rate=2000", "--unset", "request_percentage")
    ask(bootstrap, "quota", "alter", *of, "--set", "consumer_byte_rate=1", "--dry-run")
    (row,) = ask(bootstrap, "quota", "list", "--user", "ann")
    assert (row["name"], row["producer_byte_rate"], row["consumer_byte_rate"]) == ("user=ann,client-id=*", 1000, 2000)
    assert row["request_percentage"] is None
    ask(bootstrap, "quota", "delete", "--user", "ann", "--yes", expected=NOT_FOUND)
    ask(bootstrap, "quota", "delete", *of, "--yes")
    assert ask(bootstrap, "quota", "list", "--user", "ann") == []
    ask(bootstrap, "quota", "alter", *of, "--set", "speed=1", expected=USAGE)


def begun(bootstrap: str, name: str) -> Producer:
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": name})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("paid", b"value", partition=0)
    assert producer.flush(60) == 0
    return producer


def test_an_open_transaction_is_found_and_aborted(bootstrap: str) -> None:
    ask(bootstrap, "topic", "create", "paid", "-p", "1", "-r", "1", "--if-not-exists")
    producer = begun(bootstrap, "payments")
    assert "payments" in [row["id"] for row in ask(bootstrap, "txn", "list", "--state", "Ongoing")]
    found = ask(bootstrap, "txn", "describe", "payments")
    assert (found["state"], [row["id"] for row in found["partitions"]]) == ("Ongoing", ["paid-0"])
    ask(bootstrap, "txn", "abort", "payments")
    assert ask(bootstrap, "txn", "describe", "payments")["state"] == "Ongoing", "nothing was aborted yet"
    ask(bootstrap, "txn", "abort", "payments", "--yes")
    ask(bootstrap, "txn", "abort", "payments", "--yes", expected=CONFLICT)
    with pytest.raises(KafkaException):
        producer.commit_transaction(60)
    ask(bootstrap, "txn", "describe", "nobody", expected=NOT_FOUND)


def test_hanging_transaction_is_aborted_by_partition_and_start_offset(bootstrap: str) -> None:
    ask(bootstrap, "topic", "create", "paid", "-p", "1", "-r", "1", "--if-not-exists")
    ask(bootstrap, "topic", "create", "paid", "-p", "1", "-r", "1", expected=CONFLICT)
    ask(bootstrap, "topic", "produce", "paid", "--value", "before the transaction")
    producer = begun(bootstrap, "hanging")
    (since,) = [each for row in ask(bootstrap, "txn", "producers", "paid", "0") if (each := row["open_since_offset"])]
    ask(bootstrap, "txn", "abort", "--hanging", f"paid:0:{since + 1}", "--yes", expected=NOT_FOUND)
    ask(bootstrap, "txn", "abort", "--hanging", f"paid:0:{since}", "--yes")
    assert not [row for row in ask(bootstrap, "txn", "producers", "paid", "0") if row["open_since_offset"]]
    ask(bootstrap, "txn", "abort", "hanging", "--yes")
    del producer


def heartbeat(bootstrap: str, member: str, epoch: int) -> None:
    """Join a share group (epoch 0), or leave it (-1)."""

    async def work(session: Session) -> None:
        request = ShareGroupHeartbeatRequest(
            group_id="mails",
            member_id=member,
            member_epoch=epoch,
            subscribed_topic_names=["mail"] if not epoch else None,
        )
        answer = await session.ask(request, ShareGroupHeartbeatResponse, await session.coordinator("mails"))
        assert not answer.error_code, answer.error_message

    run(Target((bootstrap,), 60.0), work)


def test_share_group_is_described_reset_and_deleted(bootstrap: str) -> None:
    ask(bootstrap, "topic", "create", "mail", "-p", "1", "-r", "1")
    for number in range(3):
        ask(bootstrap, "topic", "produce", "mail", "--value", str(number))
    member = "AAAAAAAAAAAAAAAAAAAAAQ"
    heartbeat(bootstrap, member, 0)
    assert "mails" in [row["name"] for row in ask(bootstrap, "share", "list")]
    assert [row["id"] for row in ask(bootstrap, "share", "describe", "mails", "--members")] == [member]
    ask(bootstrap, "share", "seek", "mails", "--topic", "mail", "--to-earliest", "--yes", expected=CONFLICT)
    heartbeat(bootstrap, member, -1)
    (planned,) = ask(bootstrap, "share", "seek", "mails", "--topic", "mail", "--to-offset", "1")
    assert planned["target"] == 1
    ask(bootstrap, "share", "seek", "mails", "--topic", "mail", "--to-offset", "1", "--yes")
    (part,) = ask(bootstrap, "share", "describe", "mails")["partitions"]
    assert (part["start"], part["lag"]) == (1, 2)
    ask(bootstrap, "share", "delete", "mails", "--topic", "mail", "--yes")
    ask(bootstrap, "share", "delete", "mails", "--yes")
    ask(bootstrap, "share", "describe", "mails", expected=NOT_FOUND)


def test_console_consumer_joins_a_group_commits_and_leaves(bootstrap: str, capsys: pytest.CaptureFixture[str]) -> None:
    ask(bootstrap, "topic", "create", "news", "-p", "2", "-r", "1")
    for number in range(4):
        ask(bootstrap, "topic", "produce", "news", "--partition", str(number % 2), "--value", str(number))
    read = ("--bootstrap-server", bootstrap, "--topic", "news", "--group", "readers", "--from-beginning")
    capsys.readouterr()
    for _ in range(2):
        assert kafkas(["kafka-console-consumer", *read, "--max-messages", "2"]) == 0
    assert sorted(capsys.readouterr().out.split()) == ["0", "1", "2", "3"]
    group = ask(bootstrap, "group", "describe", "readers")
    assert (group["state"], [part["lag"] for part in group["partitions"]]) == ("Empty", [0, 0])


def test_event_list_against_kafka_is_a_usage_error(bootstrap: str) -> None:
    ask(bootstrap, "event", "list", expected=USAGE)
