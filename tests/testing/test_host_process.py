"""A cluster shares the process of a user's tests. Each program runs in a new process, so that it imports the broker."""

from __future__ import annotations

import subprocess
import sys

import pytest

pytestmark = pytest.mark.long

USE_A_CLUSTER = """
def use_a_cluster():
    from urllib.request import urlopen
    from kafka import KafkaConsumer, KafkaProducer
    from sprawl.testing import Cluster

    with Cluster(3) as cluster:
        cluster.create_topic("orders", partitions=1, replication_factor=3)
        cluster.create_topic("later", config={"sprawl.deliver.to": "orders"})  # a feature that is imported late
        with KafkaProducer(bootstrap_servers=cluster.bootstrap_servers, acks="all") as producer:
            producer.send("orders", b"two books").get(timeout=30)
        cluster.leader("orders").restart()
        consumer = KafkaConsumer(
            "orders", bootstrap_servers=cluster.bootstrap_servers, group_id="billing", auto_offset_reset="earliest"
        )
        assert next(consumer).value == b"two books"
        consumer.close()
        with urlopen(f"{cluster.schema_registry_url}/subjects") as answer:
            assert answer.read() == b"[]"
"""
COMPARE_THE_PROCESS = """
import asyncio, gc, logging, os, resource, signal, sys, threading, time
import kafka

def state():
    os.umask(umask := os.umask(0))
    return {
        "import hooks": (list(sys.meta_path), list(sys.path_hooks), list(sys.path)),
        "switch interval": sys.getswitchinterval(),
        "recursion limit": sys.getrecursionlimit(),
        "collector": (gc.isenabled(), gc.get_threshold(), gc.get_freeze_count()),
        "signals": [signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM, signal.SIGPIPE)],
        "environment": dict(os.environ),
        "directory": (os.getcwd(), umask),
        "open files": resource.getrlimit(resource.RLIMIT_NOFILE),
        "CPUs": (os.nice(0), getattr(os, "sched_getaffinity", str)(0)),
        "root logger": (logging.root.level, list(logging.root.handlers)),
        "loop policy": type(asyncio.get_event_loop_policy()),
        "exception hooks": (sys.excepthook, sys.unraisablehook, threading.excepthook),
    }

before = state()
use_a_cluster()
changed = {name: (before[name], value) for name, value in state().items() if value != before[name]}
assert not changed, changed
deadline = time.monotonic() + 30
while threading.active_count() > 1:
    assert time.monotonic() < deadline, threading.enumerate()
    time.sleep(0.01)
"""
PATCH_SLEEP = """
from unittest.mock import patch
import kafka

with patch("asyncio.sleep") as sleep:
    use_a_cluster()
assert not sleep.called, sleep.call_args_list
"""


def assert_succeeds(program: str) -> None:
    done = subprocess.run([sys.executable, "-c", USE_A_CLUSTER + program], capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stderr


def test_a_cluster_leaves_the_process_as_it_was() -> None:
    assert_succeeds(COMPARE_THE_PROCESS)


def test_a_cluster_works_while_a_test_patches_asyncio_sleep() -> None:
    assert_succeeds(PATCH_SLEEP)
