"""The load of each real trial fails if the broker returns a record too few, too many, out of order or changed."""

import time

import pytest
from confluent_kafka.admin import AdminClient, NewTopic

from tools.chaos import power, power_load
from tools.harness import load as load_module
from tools.harness.load import VerifiedLoad, Witness, read_topic
from tools.harness.sprawl_server import SprawlServer
from tools.harness.waiting import until
from tools.history.ledger import HistoryError
from tools.kubernetes import workload

pytestmark = pytest.mark.long


def drop(first, second):
    return [second]


def duplicate(first, second):
    return [first, second, first._replace(offset=1_000_000)]


def reorder(first, second):
    return [second._replace(offset=first.offset), first._replace(offset=second.offset)]


def change(first, second):
    return [first._replace(value=first.value + b"!"), second]


SYMPTOMS = {drop: "are lost", duplicate: "are duplicated", reorder: "are reordered", change: "never sent"}


def tampered(records, tamper):
    """Applies `tamper` to the first two records of partition 0."""
    first, second = [record for record in records if record.partition == 0][:2]
    return [*tamper(first, second), *(record for record in records if record not in (first, second))]


def check_each_symptom(monkeypatch, module, topic, problems):
    """`problems` must be empty for the topics as they are, and name each kind of tampering with `topic`."""
    contents = {}

    def read(bootstrap, name, *arguments, **options):
        if name not in contents:
            contents[name] = read_topic(bootstrap, name, *arguments, **options)
        return tampered(contents[name], tamper) if tamper and name == topic else contents[name]

    monkeypatch.setattr(module, "read_topic", read)
    tamper = None
    assert not problems()
    for tamper in SYMPTOMS:
        assert SYMPTOMS[tamper] in "; ".join(problems())


@pytest.fixture(scope="module")
def bootstrap(tmp_path_factory):
    with SprawlServer(tmp_path_factory.mktemp("broker")) as server:
        yield server.bootstrap


def create_topic(bootstrap, topic, partitions):
    admin = AdminClient({"bootstrap.servers": bootstrap})
    admin.create_topics([NewTopic(topic, partitions, 1)])[topic].result()


def test_verified_load_detects_each_symptom(bootstrap, monkeypatch):
    create_topic(bootstrap, "steady", 2)
    with VerifiedLoad(bootstrap, "steady", 2, size=10) as load:
        load.until_flowing()
        since = time.monotonic()
        load.until_flowing()
    assert 0 < load.recovery_seconds(0, since) <= time.monotonic() - since
    assert load.check() == len(load.history.records)

    check_each_symptom(monkeypatch, load_module, "steady", load.problems)
    with pytest.raises(HistoryError, match="steady"):
        load.check()


def test_witness_detects_a_record_that_was_different_when_it_was_consumed(bootstrap):
    create_topic(bootstrap, "witnessed", 1)
    with Witness(bootstrap, "witnessed", 1) as witness, VerifiedLoad(bootstrap, "witnessed", 1) as load:
        until("two consumed records", lambda: len(witness.records) >= 2)
    assert not load.problems(witness)
    witness.records = tampered(witness.records, reorder)
    assert "read 0 at 0" in load.problems(witness)[0]


def test_rejected_send_fails_the_load(bootstrap):
    admin = AdminClient({"bootstrap.servers": bootstrap})
    admin.create_topics([NewTopic("small", 1, 1, config={"max.message.bytes": "100"})])["small"].result()
    with pytest.raises(HistoryError, match="sends failed"), VerifiedLoad(bootstrap, "small", 1, size=200) as load:
        until("a rejection", lambda: load.history.errors)


def test_kubernetes_trials_detect_each_symptom(bootstrap, monkeypatch):
    create_topic(bootstrap, workload.TOPIC, workload.PARTITIONS)
    rig_workload = workload.RigWorkload(bootstrap, stored_bytes=200_000)
    check_each_symptom(monkeypatch, load_module, workload.TOPIC, lambda: rig_workload.finish().problems)
    assert not rig_workload.finish().is_good


def test_power_trial_detects_each_symptom(bootstrap, monkeypatch):
    load = power_load.PowerLoad(bootstrap, 1, seed=1, plain_partitions=1, records_per_second=200, producers=2)
    until("records and commits", lambda: load.records > 100 and load.commits)
    check_each_symptom(monkeypatch, power_load, "plain", load.judge)


def test_damage_after_a_power_cut_is_an_alarm_unless_the_lost_disk_explains_it():
    summary = "damaged replicas, excluded until they are repaired: orders-0"
    assert power.alarms_in(["orders-0 is damaged: [Errno 5] Input/output error", summary]) == []
    assert power.alarms_in(["orders-0: the segment that began at offset 0 is missing", summary]) == [summary]
