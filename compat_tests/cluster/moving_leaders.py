"""Sources and settings of the clients that run while leaders move."""

import os
import sys
from pathlib import Path

from compat_tests.programs import building
from tools.bench.kafka_dist import obtain

SOURCES = Path(building.__file__).parent
SETTINGS = {"min.insync.replicas": "2", "sprawl.balancer.mode": "off", "auto.leader.rebalance.enable": "false"}


def consumer_programs():
    """Returns each program's command, with its groups. `test_consumer_moves.py` describes their output."""
    kafka = obtain()
    classpath = os.pathsep.join([str(kafka.compiled(SOURCES / "java" / "Consumers.java")), kafka.classpath])
    java = [kafka.java, "-Xmx200m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", classpath, "Consumers"]
    python = [sys.executable, SOURCES / "python_consumers.py"]
    return [
        (java, ["java", "java-sync", "java-848"]),
        (python, ["librdkafka", "librdkafka-sync", "librdkafka-848"]),
        (python, ["kafka-python", "kafka-python-sync", "aiokafka", "aiokafka-sync"]),
        (["env", f"PYTHONPATH={building.old_kafka_python()}", *python], ["kafka-python-2.0.2"]),
        ([building.go_program("consumers")], ["franz-go", "sarama", "kafka-go"]),
        (["node", building.npm_installed(SOURCES / "node") / "consumer.js"], ["kafkajs"]),
    ]
