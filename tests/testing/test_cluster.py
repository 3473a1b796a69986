"""A cluster in process: what starts, what a client sees, and that nothing is left of it."""

from __future__ import annotations

import asyncio
import gc
import logging
import os
import socket
import struct
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from kafka import KafkaConsumer, KafkaProducer, TopicPartition
from kafka.structs import OffsetAndMetadata

from sprawl.base.config.definitions import ConfigError
from sprawl.testing import Cluster, ClusterError, NodeFailedError, NotReadyError, RefusedError
from sprawl.testing.killable import SystemClock
from sprawl.testing.settings import ReservedPort

# kafka-python leaves sockets open that it could not connect.
pytestmark = pytest.mark.filterwarnings(r"ignore:unclosed <socket.*'0\.0\.0\.0':ResourceWarning")


def send(cluster: Cluster, topic: str, *values: bytes) -> None:
    with KafkaProducer(bootstrap_servers=cluster.bootstrap_servers, acks="all") as producer:
        for value in values:
            producer.send(topic, value).get(timeout=20)


def read(cluster: Cluster, topic: str, count: int) -> list[bytes]:
    consumer = KafkaConsumer(
        topic,
        bootstrap_servers=cluster.bootstrap_servers,
        auto_offset_reset="earliest",
        consumer_timeout_ms=20_000,
    )
    try:
        return [message.value for _, message in zip(range(count), consumer, strict=False)]
    finally:
        consumer.close(autocommit=False, timeout_ms=2000)


def open_files() -> int:
    return len(os.listdir("/proc/self/fd"))


@pytest.fixture
def three() -> Iterator[Cluster]:
    with Cluster(3) as cluster:
        yield cluster


def test_groups_have_a_state_and_a_lag() -> None:
    with Cluster() as cluster:
        cluster.create_topic("words", partitions=1)
        send(cluster, "words", b"one", b"two", b"three")
        assert cluster.group("billing") is None
        consumer = KafkaConsumer(bootstrap_servers=cluster.bootstrap_servers, group_id="billing")
        consumer.commit({TopicPartition("words", 0): OffsetAndMetadata(2, "", -1)})
        consumer.close(autocommit=False)
        found = cluster.group("billing")
        assert found is not None
        assert (found.type, found.state, found.members, found.lag) == ("classic", "Empty", 0, 1)
        assert cluster.groups() == [found]


def test_waiting_for_a_group_names_what_it_lacks() -> None:
    with Cluster() as cluster:
        cluster.create_topic("words", partitions=1)
        send(cluster, "words", b"one", b"two")
        with pytest.raises(NotReadyError, match="no consumer has joined"):
            cluster.wait_until_read("billing", timeout=0)
        consumer = KafkaConsumer(bootstrap_servers=cluster.bootstrap_servers, group_id="billing")
        consumer.commit({TopicPartition("words", 0): OffsetAndMetadata(1, "", -1)})
        with pytest.raises(NotReadyError, match="lag 1"):
            cluster.wait_until_read("billing", timeout=0)
        consumer.commit({TopicPartition("words", 0): OffsetAndMetadata(2, "", -1)})
        consumer.close(autocommit=False)
        cluster.wait_until_read("billing")


def test_a_client_writes_and_reads_in_one_node() -> None:
    with Cluster() as cluster:
        cluster.create_topic("words", partitions=1)
        send(cluster, "words", b"one", b"two")
        assert read(cluster, "words", 2) == [b"one", b"two"]
        assert cluster.topics() == ["words"]


def test_an_async_client_in_an_async_block() -> None:
    async def story() -> list[bytes]:
        async with Cluster(in_memory=True) as cluster:
            async with AIOKafkaProducer(bootstrap_servers=cluster.bootstrap_servers) as producer:
                await producer.send_and_wait("made-on-demand", b"one")
            consumer = AIOKafkaConsumer(
                "made-on-demand", bootstrap_servers=cluster.bootstrap_servers, auto_offset_reset="earliest"
            )
            async with consumer:
                return [(await asyncio.wait_for(consumer.getone(), 20)).value]

    assert asyncio.run(story()) == [b"one"]


@pytest.mark.long
@pytest.mark.parametrize("nodes", [1, 3])
def test_stopped_test_cluster_leaves_no_threads_files_or_ports(nodes: int, caplog: pytest.LogCaptureFixture) -> None:
    with Cluster():
        pass  # what is loaded only once
    threads, files = set(threading.enumerate()), open_files()
    with caplog.at_level(logging.ERROR), Cluster(nodes) as cluster:
        cluster.create_topic("words", partitions=3)
        directories = [Path(node.directory) for node in cluster.nodes]
        ports = [node.port for node in cluster.nodes]
        send(cluster, "words", b"one")
    assert set(threading.enumerate()) <= threads
    assert open_files() <= files
    assert not any(directory.parent.exists() for directory in directories)
    assert not caplog.records
    for port in ports:
        with socket.socket() as again:
            again.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            again.bind(("127.0.0.1", port))


@pytest.mark.parametrize(("how", "logged"), [("stop", ["last words", "the suite"]), ("kill", ["the suite"])])
def test_a_killed_node_logs_nothing_more(how, logged, caplog):
    log = logging.getLogger("sprawl.cluster.gossip.gossip")
    with Cluster() as cluster, caplog.at_level(logging.ERROR):
        node = cluster.node(1)
        node.pause()
        node._current_run._loop.call_soon_threadsafe(log.error, "last words")
        getattr(node, how)()
        log.error("the suite")
    assert [record.message for record in caplog.records if record.levelno >= logging.ERROR] == logged


def test_a_cluster_that_is_never_stopped_ends_with_its_process() -> None:
    cluster = Cluster().start()
    directory, process = Path(cluster.node(1).directory), cluster._process
    cluster._process = 0
    cluster._end_with_process()
    assert directory.exists(), "the end of a forked process leaves it alone"
    cluster._process = process
    cluster._end_with_process()
    assert not directory.parent.exists()


def test_nodes_have_the_real_time_although_a_test_stops_it(monkeypatch: pytest.MonkeyPatch) -> None:
    before = time.time()
    for name in ("time", "time_ns", "monotonic"):
        monkeypatch.setattr(time, name, lambda: 0)
    clock = SystemClock()
    assert before * 1000 - 1 <= clock.wall_ms() <= before * 1000 + 60_000
    assert clock.monotonic() > 0


def test_a_port_is_free_for_its_node_on_systems_that_reserve_none(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sprawl.testing.settings.sys.platform", "darwin")
    port = ReservedPort("127.0.0.1")
    with socket.socket() as node:
        node.bind(("127.0.0.1", port.number))
    port.release()


def test_a_stopped_node_is_refused_and_comes_back_with_its_data() -> None:
    with Cluster() as cluster:
        cluster.create_topic("words")
        send(cluster, "words", b"one")
        node = cluster.node(1)
        node.stop()
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection((node.host, node.port), timeout=5)
        assert not node.running
        node.start()
        cluster.wait_until_ready()
        assert read(cluster, "words", 1) == [b"one"]


@pytest.mark.long
@pytest.mark.parametrize("how", ["stop", "kill", "wipe"])
def test_a_broker_is_lost_and_returns(three: Cluster, how: str) -> None:
    three.create_topic("words", partitions=1, replication_factor=3)
    send(three, "words", b"one")
    lost = three.leader("words")
    assert lost is not None
    getattr(lost, how)()
    three.wait_until_ready()
    assert three.leader("words") not in (None, lost)
    send(three, "words", b"two")
    lost.start()
    three.wait_until_ready()
    assert set(three.partition("words").in_sync) == {1, 2, 3}
    three.move_leader("words", to=lost.id)
    assert read(three, "words", 2) == [b"one", b"two"]


def test_a_killed_node_keeps_what_it_had_acknowledged() -> None:
    with Cluster() as cluster:
        cluster.create_topic("words")
        send(cluster, "words", *(b"%d" % number for number in range(100)))
        cluster.node(1).kill()
        cluster.node(1).start()
        assert read(cluster, "words", 100) == [b"%d" % number for number in range(100)]


def test_a_paused_node_accepts_connections_and_does_not_answer(three: Cluster) -> None:
    three.create_topic("words", partitions=1, replication_factor=3)
    hung = three.leader("words")
    assert hung is not None
    hung.pause()
    with socket.create_connection((hung.host, hung.port), timeout=5) as client:
        client.sendall(b"\0\0\0\x0a\0\x12\0\0\0\0\0\1\xff\xff")
        client.settimeout(0.2)
        with pytest.raises(TimeoutError):
            client.recv(1)
        hung.resume()
        client.settimeout(10)
        assert client.recv(4)
    three.wait_until_ready()


@pytest.mark.long
def test_others_lead_what_a_paused_node_led(three: Cluster) -> None:
    three.create_topic("words", partitions=1, replication_factor=3)
    hung = three.leader("words")
    assert hung is not None
    hung.pause()
    three.wait_until_ready()
    assert three.leader("words") not in (None, hung)
    three.heal()
    assert set(three.partition("words").in_sync) == {1, 2, 3}


@pytest.mark.long
def test_leaders_move_where_they_are_told_to(three: Cluster) -> None:
    three.create_topic("words", partitions=1, replication_factor=2)
    before = three.partition("words")
    moved = three.move_leader("words")
    assert moved.id in set(before.replicas) - {before.leader}
    (outside,) = {1, 2, 3} - set(before.replicas)
    assert three.move_leader("words", to=outside) is three.node(outside)
    assert three.leader("words") is three.node(outside)
    send(three, "words", b"one")
    assert read(three, "words", 1) == [b"one"]


def test_settings_by_keyword_and_by_name() -> None:
    with Cluster(settings={"num.partitions": 4}, auto_create_topics_enable=False) as cluster:
        cluster.create_topic("words")
        assert cluster.partition("words", 3).leader == 1
        with pytest.raises(ValueError, match="partition 4 of topic"):
            cluster.partition("words", 4)
        with pytest.raises(RefusedError, match="TOPIC_ALREADY_EXISTS"):
            cluster.create_topic("words")
        cluster.delete_topic("words")


def test_settings_that_cannot_be_are_named() -> None:
    with pytest.raises(ConfigError, match=r"num\.partitions"), Cluster(num_partitions=0):
        pass
    with pytest.warns(UserWarning, match="did you mean num.partitions"), Cluster(num_partition=2):
        pass


def test_a_directory_that_is_given_stays(tmp_path: Path) -> None:
    with Cluster(directory=tmp_path):
        pass
    assert (tmp_path / "node-1" / "node.sqlite").exists()


def test_a_node_that_cannot_start_says_why() -> None:
    with Cluster() as cluster:
        node = cluster.node(1)
        node.stop()
        (Path(node.directory) / "cluster.secret").write_text("short")
        with pytest.raises(NodeFailedError, match="cluster secret"):
            node.start()
        assert not node.running


def test_invalid_cluster_calls_are_refused() -> None:
    with pytest.raises(ValueError, match="at least one"):
        Cluster(0)
    with Cluster() as cluster:
        with pytest.raises(ValueError, match="broker 2 does not exist"):
            cluster.node(2)
        with pytest.raises(ClusterError, match="already been started"):
            cluster.start()


def test_a_kill_under_requests_gives_the_suite_no_warning(recwarn):
    all_metadata = struct.pack(">ihhihi", 14, 3, 1, 1, -1, -1)
    gc.freeze()  # keeps the garbage of earlier tests, and its warnings, out of the collection below
    with Cluster(1, in_memory=True) as cluster:
        node = cluster.node(1)
        with socket.create_connection((node.host, node.port)) as client:
            client.sendall(all_metadata * 1000)
            assert client.recv(1)
            node.kill()
    gc.collect()
    assert not [str(warning.message) for warning in recwarn if "never awaited" in str(warning.message)]
