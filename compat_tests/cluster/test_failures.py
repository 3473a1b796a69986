"""Failures in a real cluster: killed, frozen and wiped nodes, quorum loss, and metadata from a newer version."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import confluent_kafka
import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer
from confluent_kafka.admin import AdminClient

from compat_tests.cluster.failover import QUICK, leaders
from compat_tests.cluster.journeys import create_topic
from compat_tests.cluster.nodes import Cluster
from sprawl_protocol.records import crc32c, headers, records_of
from tools.harness.cluster import RealNode, in_sync
from tools.harness.coordinator_history import check_history, write_history
from tools.harness.load import VerifiedLoad, Witness, read_topic
from tools.harness.waiting import Deadline, until

PARTITIONS = 6


def controller(address: str) -> int:
    return int(AdminClient({"bootstrap.servers": address}).list_topics(timeout=20).controller_id)


@pytest.fixture(scope="module")
def struck(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("struck"), QUICK) as running:
        yield running


@pytest.fixture
def trio(struck: Cluster) -> Cluster:
    """All of its nodes are up, whatever was done to them before."""
    for each in struck.nodes:
        if each.process is None:
            each.start(wait=False)
        each.thaw()
    for each in struck.nodes:
        each.wait_ready()
    return struck


@pytest.mark.parametrize("how", ["kill", pytest.param("freeze", marks=pytest.mark.long)])
def test_killing_or_freezing_a_node_under_load_loses_no_records(
    trio: Cluster, new_name: Callable[[], str], how: str
) -> None:
    topic = new_name()
    create_topic(trio.bootstrap, topic, PARTITIONS)
    with Witness(trio.bootstrap, topic, PARTITIONS) as witness, VerifiedLoad(trio.bootstrap, topic, PARTITIONS) as load:
        for number in (1, 2):
            load.until_flowing()
            node = trio.node(number)
            if how == "kill":
                node.kill()
                load.until_flowing()
                node.start()
            else:
                node.freeze()
                load.until_flowing()
                node.thaw()
            until("all in sync", lambda: in_sync(trio.bootstrap, topic, 3), 60, pause=0.2)
        until(
            "the witness to have read on", lambda: len({record.partition for record in witness.records}) == PARTITIONS
        )
    assert load.check(witness) > 100


@pytest.mark.long
@pytest.mark.parametrize("kind", ["static", "dynamic"])
def test_group_keeps_consuming_after_coordinator_failover(
    trio: Cluster, new_name: Callable[[], str], kind: str
) -> None:
    topic, group = new_name(), new_name()
    create_topic(trio.bootstrap, topic, 4)
    write_history(trio.bootstrap, [group])
    seen: dict[tuple[int, int], int] = {}
    owned: dict[str, list[list[int]]] = {"one": [], "two": []}

    def member(name: str) -> Consumer:
        consumer = Consumer({
            "bootstrap.servers": trio.bootstrap,
            "group.id": group,
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
            "session.timeout.ms": 45_000,
            **({"group.instance.id": name} if kind == "static" else {}),
        })  # fmt: skip
        consumer.subscribe([topic], on_assign=lambda _, places: owned[name].append([each.partition for each in places]))
        return consumer

    def read_all(load: VerifiedLoad) -> bool:
        for each in members.values():
            message = each.poll(0.1)
            if message is not None and message.error() is None:
                partition, offset, value = message.partition(), message.offset(), message.value()
                assert partition is not None and offset is not None and value is not None
                assert seen.setdefault((partition, offset), int(value)) == int(value), "one offset, two records"
                each.commit(message, asynchronous=False)
        got: dict[int, list[int]] = {each: [] for each in range(4)}
        for (partition, _), value in sorted(seen.items()):
            got[partition].append(value)
        return all(record.number in got[record.partition] for record in load.history.records)

    members = {name: member(name) for name in owned}
    try:
        # A client that drops the answer with its new member id holds up the group for one session timeout, as in Kafka.
        until("two shares", lambda: [each.poll(0.1) for each in members.values()] and shares(owned) == [2, 2], 120)
        before = {name: len(times) for name, times in owned.items()}
        with VerifiedLoad(trio.bootstrap, topic, 4, pause=0.2) as first:
            first.until_flowing()
        until("everything", lambda: read_all(first), 60)
        coordinator = coordinator_of(trio, group)
        trio.node(coordinator).kill()
        with VerifiedLoad(trio.bootstrap, topic, 4, pause=0.2) as second:
            second.until_flowing()
        until("everything", lambda: read_all(second), 60)
        assert {name: len(times) for name, times in owned.items()} == before, "the members had to join again"
        assert coordinator_of(trio, group) != coordinator
    finally:
        for each in members.values():
            each.close()
    committed = Consumer({"bootstrap.servers": trio.bootstrap, "group.id": group})
    try:
        kept = committed.committed([confluent_kafka.TopicPartition(topic, each) for each in range(4)], timeout=30)
        ends = {partition: max(offset for where, offset in seen if where == partition) + 1 for partition in range(4)}
        assert {each.partition: each.offset for each in kept} == ends, "what was committed was forgotten"
    finally:
        committed.close()
    check_history(trio.bootstrap, group)


def shares(owned: dict[str, list[list[int]]]) -> list[int]:
    return [len(times[-1]) if times else 0 for times in owned.values()]


def next_value(consumer: Consumer) -> int:
    deadline = Deadline(60)
    while not deadline.over:
        message = consumer.poll(0.5)
        if message is not None and message.error() is None:
            value = message.value()
            assert value is not None
            return int(value)
    raise AssertionError("nothing came")


def coordinator_of(cluster: Cluster, group: str) -> int:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    described = admin.describe_consumer_groups([group], request_timeout=20)[group].result()
    return int(described.coordinator.id)


@pytest.mark.long
def test_node_with_a_wiped_disk_rejoins_and_catches_up(trio: Cluster, new_name: Callable[[], str]) -> None:
    topic = new_name()
    create_topic(trio.bootstrap, topic, PARTITIONS)
    with VerifiedLoad(trio.bootstrap, topic, PARTITIONS) as load:
        load.until_flowing()
        node = trio.node(2)
        node.kill()
        node.wipe()
        node.format(trio.cluster_id, trio.secret)
        load.until_flowing()
        node.start()
        until("all in sync", lambda: in_sync(trio.bootstrap, topic, 3), 90, pause=0.2)
        trio.node(1).kill()  # what node 2 has now is needed
        load.until_flowing()
    assert load.check() > 100


@pytest.mark.long
def test_quorum_loss_allows_reads_and_fails_writes_until_the_quorum_recovers(
    trio: Cluster, new_name: Callable[[], str]
) -> None:
    topic = new_name()
    create_topic(trio.bootstrap, topic, 1)
    producer = Producer({"bootstrap.servers": trio.bootstrap, "enable.idempotence": True, "message.timeout.ms": 6000})
    producer.produce(topic, b"0")
    assert producer.flush(30) == 0
    leader = leaders(trio.bootstrap, topic)[0]
    for each in trio.others(leader):
        each.kill()
    here = trio.node(leader).bootstrap
    consumer = Consumer({"bootstrap.servers": here, "group.id": "any", "enable.auto.commit": False})
    consumer.assign([confluent_kafka.TopicPartition(topic, 0, 0)])
    assert next_value(consumer) == 0
    consumer.close()
    until("the survivor stands for the controller", lambda: controller(here) == leader, 60)
    with pytest.raises(KafkaException, match="metadata quorum"):
        create_topic(here, new_name(), 1)
    refused: list[KafkaError | None] = []
    producer.produce(topic, b"1", on_delivery=lambda error, _: refused.append(error))
    producer.flush(30)
    assert refused[0] is not None, "acknowledged without a majority"
    for each in trio.others(leader):
        each.start(wait=False)
    for each in trio.nodes:
        each.wait_ready()
    with VerifiedLoad(trio.bootstrap, topic, 1) as load:
        load.until_flowing()
    kept = {int(record.value) for record in read_topic(trio.bootstrap, topic, 1)}
    assert kept >= {0, *(record.number for record in load.history.records)}


@pytest.mark.long
def test_a_node_that_cannot_read_a_metadata_record_stops(start_cluster, new_name: Callable[[], str]) -> None:
    """The record is intact but has an unknown version, as after a downgrade."""
    trio = start_cluster(QUICK)  # the shared cluster must keep all its voters
    create_topic(trio.bootstrap, new_name(), 1)
    node = trio.node(3)
    node.kill()
    make_newer(node)
    node.start(wait=False)
    assert node.ended() not in (None, 0), "it skipped the record"
    assert "newer version" in node.said()
    create_topic(trio.bootstrap, new_name(), 1, {"min.insync.replicas": "1"})


def make_newer(node: RealNode) -> None:
    """Give the last record of the node's metadata log a version of the future, and its batch the checksum that fits."""
    path = max((node.data_directory / "__cluster_metadata-0").glob("*.log"))
    log = bytearray(path.read_bytes())
    start, header = [(place, each) for place, each in headers(bytes(log)) if not each.is_control][-1]
    (*_, record) = records_of(bytes(log), start)
    assert record.value is not None
    end = start + header.size
    log[log.rindex(bytes(record.value), start, end)] = 99
    log[start + 17 : start + 21] = crc32c(bytes(log[start + 21 : end])).to_bytes(4, "big")
    path.write_bytes(log)
