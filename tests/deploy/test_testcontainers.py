"""Starts a real node with the variables and steps of Testcontainers' Kafka modules, and waits for what they wait for.

There is no container: the image's files lie in a temporary directory, and the ports are free ones.
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import socket
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest
from confluent_kafka import Producer

from sprawl.testing.settings import ReservedPort

pytestmark = [pytest.mark.long, pytest.mark.timeout(200)]

DOCKER = Path(__file__).parents[2] / "deploy" / "docker"
STEPS = "/etc/confluent/docker"
COMMON = {
    "KAFKA_LISTENERS": "PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
    "KAFKA_INTER_BROKER_LISTENER_NAME": "BROKER",
    "KAFKA_BROKER_ID": "1",
    "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
    "KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS": "1",
    "KAFKA_TRANSACTION_STATE_LOG_MIN_ISR": "1",
    "KAFKA_LOG_FLUSH_INTERVAL_MESSAGES": str(2**63 - 1),
    "KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS": "0",
}
KRAFT = {
    "KAFKA_LISTENERS": "PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092,CONTROLLER://0.0.0.0:9094",
    "KAFKA_NODE_ID": "1",
    "KAFKA_PROCESS_ROLES": "broker,controller",
    "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9094",
    "CLUSTER_ID": "MkU3OEVBNTcwNTJENDM2Qk",
}
DOTNET = {
    "KAFKA_LISTENERS": "PLAINTEXT://:9093,BROKER://:9092,CONTROLLER://:9094",
    "KAFKA_NODE_ID": "1",
    "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9094",
    "CLUSTER_ID": "4L6g3nShT-eMCtK--X86sw",
}
ADVERTISE = "export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://127.0.0.1:9093,BROKER://127.0.0.1:9092"
ZOOKEEPER = [
    "printf 'clientPort=2181\\ndataDir=/var/lib/zookeeper/data\\n' > zookeeper.properties",
    "zookeeper-server-start zookeeper.properties &",
    "export KAFKA_ZOOKEEPER_CONNECT=localhost:2181",
]
FORMAT = [
    f"sed -i /KAFKA_ZOOKEEPER_CONNECT/d {STEPS}/configure",
    'echo \'kafka-storage format --ignore-formatted -t "$(kafka-storage random-uuid)" '
    f"-c /etc/kafka/kafka.properties' >> {STEPS}/configure",
]
LAUNCH = [f". {STEPS}/bash-config", f"{STEPS}/configure", f"{STEPS}/launch"]
NO_CHECKS = f"echo > {STEPS}/ensure"
STARTED = r"\[KafkaServer id=\d+\] started"
RUNNING = "Transitioning from RECOVERY to RUNNING"
MODULES = {
    "python": ("sh", {}, [*ZOOKEEPER, ADVERTISE, *LAUNCH], STARTED),
    "python-kraft": ("sh", KRAFT, [*FORMAT, ADVERTISE, *LAUNCH], "Kafka Server started"),
    "go": (
        "bash",
        {**KRAFT, "KAFKA_REST_BOOTSTRAP_SERVERS": KRAFT["KAFKA_LISTENERS"]},
        [ADVERTISE, *FORMAT, NO_CHECKS, *LAUNCH],
        RUNNING,
    ),
    "node": (
        "bash",
        {"KAFKA_CONFLUENT_SUPPORT_METRICS_ENABLE": "false"},
        [ADVERTISE, NO_CHECKS, *ZOOKEEPER, f"{STEPS}/run"],
        RUNNING,  # it waits for all ports, ZooKeeper's too
    ),
    "dotnet-confluent": ("bash", DOTNET, [NO_CHECKS, *ZOOKEEPER, f"{ADVERTISE},", f"exec {STEPS}/run"], STARTED),
    "dotnet-apache": ("bash", KRAFT | DOTNET, [f"{ADVERTISE},", "exec /etc/kafka/docker/run"], RUNNING),
}


def lay_out_image(root: Path) -> None:
    entrypoint = root / "entrypoint.py"
    entrypoint.write_text(f"#!{sys.executable}\n" + (DOCKER / "entrypoint.py").read_text())
    entrypoint.chmod(0o755)
    shutil.copytree(DOCKER / "confluent", root / "etc/confluent/docker")
    dockerfile = (DOCKER / "Dockerfile").read_text()
    (names,) = re.findall(r"for name in (.*?);", dockerfile)
    links = re.findall(r"ln -s /opt/sprawl/entrypoint.py /(\S+)", dockerfile)
    for link in (*links, *(f"bin/{name}" for name in names.split())):
        (root / link).parent.mkdir(parents=True, exist_ok=True)
        (root / link).symlink_to(entrypoint)
    (root / "data").mkdir()


@pytest.mark.parametrize("module", MODULES)
def test_a_module_starts_a_node_that_takes_records(module, tmp_path, request):
    shell, variables, lines, awaited = MODULES[module]
    ports = {usual: ReservedPort("127.0.0.1") for usual in ("9092", "9093", "9094", "2181", "9644")}
    for port in ports.values():
        request.addfinalizer(port.release)

    def here(text):
        text = re.sub(rf"(?<=[:=])({'|'.join(ports)})\b", lambda usual: str(ports[usual[0]].number), text)
        return re.sub(r"/etc/\w+/docker", lambda path: f"{tmp_path}{path[0]}", text)

    lay_out_image(tmp_path)
    given = {**COMMON, **variables, "SPRAWL_HTTP_LISTENER": "127.0.0.1:9644"}
    environment = {
        **{name: here(value) for name, value in given.items()},
        "PATH": f"{tmp_path}/bin:{Path(sys.executable).parent}:{os.environ['PATH']}",
        "TMPDIR": str(tmp_path),
        "KAFKA_LOG_DIRS": str(tmp_path / "data"),
    }
    script = "trap 'echo the script has ended' EXIT\n" + here("\n".join(lines)).replace("exec ", "")
    with subprocess.Popen(
        [shell, "-ec", script],
        cwd=tmp_path / "data",
        env=environment,
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as container:
        try:
            assert re.search(awaited, next(line for line in container.stdout if re.search(f"{awaited}|ended", line)))
            results = []
            producer = Producer({"bootstrap.servers": f"127.0.0.1:{ports['9093'].number}"})
            producer.produce("orders", b"one", on_delivery=lambda error, _: results.append(error))
            producer.flush(100)
            assert results == [None]
            if ZOOKEEPER[0] in lines:
                socket.create_connection(("127.0.0.1", ports["2181"].number)).close()
        finally:
            with suppress(ProcessLookupError):
                os.killpg(container.pid, signal.SIGKILL)
