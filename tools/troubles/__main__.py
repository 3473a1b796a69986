"""Stages eight troubles with each client, side by side on three nodes: `python -m tools.troubles`.

All groups have one coordinator. It is killed a minute after the applications start, and then started again. Only
warnings after that count.

The limit of delays is two minutes.

Exit code 0: each cause was named within five minutes of the start, and no healthy group had a warning.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from itertools import count
from pathlib import Path
from typing import Any, Final

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from tools.arguments import program_parser, run_program
from tools.bench.kafka_dist import obtain
from tools.exactly_once.applications import Application, compiled, java_command
from tools.harness.cluster import REPLICATED, RealCluster

_CLIENTS: Final = ("java", "java-new", "librdkafka", "librdkafka-new", "kafka-python")
"""The suffix `-new` selects the group protocol of KIP-848."""
_LIMIT: Final = 300.0
_KILL_SECONDS: Final = 60.0
_POLL_SECONDS: Final = 5.0
_SETTINGS: Final = {
    "offsets.topic.num.partitions": "1",
    "sprawl.group.max.delay.ms": "120000",
    "log.retention.check.interval.ms": "10000",
    "remote.log.storage.system.enable": "true",
    "diskless.storage.system.enable": "true",
}
_SHORT: Final = {"retention.ms": "150000", "segment.ms": "20000"}
_TOPICS: Final = {
    "logins": (1, _SHORT),
    "logins-tiered": (1, _SHORT | {"remote.storage.enable": "true", "local.retention.ms": "10000"}),
    "logins-diskless": (1, _SHORT | {"diskless.enable": "true"}),
    "pages": (1, _SHORT | {"retention.ms": "90000"}),
    "invoices": (1, {}),
    "parcels": (3, {}),
    "clicks": (3, {}),
}
_CAUSES: Final = {
    **dict.fromkeys(("audit", "audit-tiered", "audit-diskless"), ("about-to-lose", "lost")),
    "indexer": ("skipped",),
    "billing": ("crash-loop",),
    "shipping": ("stalled-partition",),
    "reports": ("slow-poll",),
    "scoring": ("hot-key",),
    "ledger": ("open-transaction",),
    "camera": ("refused",),
}
"""The kinds of warnings that each role must get."""
_SLOW_SHARE: Final = "mailer-java"
_ADVISED: Final = (_SLOW_SHARE, "scoring", "audit", "archiver")
"""Advice counts for these roles, because their delay grows slowly, or because they leave in order after seconds."""
_SHARE_CAUSES: Final = {
    ("archiver-java", "about-to-lose"),
    ("archiver-java", "lost"),
    (_SLOW_SHARE, "too-few-consumers"),
}


def _create_topics(cluster: AdminClient, clients: Sequence[str]) -> None:
    topics = _TOPICS | {f"postings-{client}": (1, {}) for client in clients}
    topics |= {f"photos-{client}": (1, {"max.message.bytes": "2000"}) for client in clients}
    new = [NewTopic(name, partitions, config=config) for name, (partitions, config) in topics.items()]
    for creation in cluster.create_topics(new).values():
        creation.result()


def _feed(bootstrap: str, clients: Sequence[str], over: threading.Event) -> None:
    """Writes five records a second to each topic. Four of five clicks have one key."""
    producer = Producer({"bootstrap.servers": bootstrap, "linger.ms": 1000, "log_level": 0})
    plain = [*(_TOPICS.keys() - {"parcels", "clicks"}), *(f"postings-{client}" for client in clients)]
    for step in count():
        if over.wait(0.2):
            return
        for topic in plain:
            producer.produce(topic, b"x" * 200)
        producer.produce("parcels", b"x", partition=step % 3)
        producer.produce("clicks", b"x", key="tenant-7" if step % 5 else f"tenant-{100 + step % 97}")
        producer.poll(0)


def _application(client: str, bootstrap: str, directory: Path) -> Application:
    if not client.startswith("java"):
        return Application(client, [sys.executable, "-m", "tools.troubles.applications", client, bootstrap], directory)
    classpath = compiled(Path(__file__).with_name("TroubledApplications.java"), obtain().classpath)
    return Application(client, java_command("TroubledApplications", client, bootstrap, classpath=classpath), directory)


def _warnings(get: Callable[[str], Any], clients: Sequence[str]) -> Iterator[tuple[str, str, str]]:
    """Yields the group or producer, the kind and the message of each warning about applications."""
    for verdict in get("/v1/verdicts"):
        if verdict["level"] == "warning" or (verdict["level"] == "advice" and verdict["group"].startswith(_ADVISED)):
            yield verdict["group"], verdict["kind"], verdict["message"]
    for alert in get("/v1/alerts?of=cluster"):
        text = alert["text"]
        for client in clients:
            if f"camera-{client} " in text and "max.message.bytes" in text:
                yield f"camera-{client}", "refused", text


def _coordinator(admin: AdminClient) -> int:
    return admin.list_topics("__consumer_offsets", timeout=30).topics["__consumer_offsets"].partitions[0].leader


def command_line() -> argparse.ArgumentParser:
    parser = program_parser("tools.troubles", __doc__)
    parser.add_argument("--client", action="append", help=f"Default: {', '.join(_CLIENTS)}.")
    parser.add_argument("--logs", type=Path, help="Keep data and logs in this new directory.")
    return parser


def main(*, client: list[str] | None, logs: Path | None) -> None:
    clients = client or _CLIENTS
    expected = {(f"{role}-{name}", kind) for name in clients for role, kinds in _CAUSES.items() for kind in kinds}
    expected |= _SHARE_CAUSES if "java" in clients else set()
    named: dict[tuple[str, str], float] = {}
    with ExitStack() as ending:
        directory = logs or Path(ending.enter_context(tempfile.TemporaryDirectory()))
        directory.mkdir(exist_ok=logs is None)
        (directory / "tier").mkdir()
        settings = {**REPLICATED, **_SETTINGS, "sprawl.tier.url": (directory / "tier").resolve().as_uri()}
        cluster = RealCluster(directory, settings, separate_hosts=True)
        ending.callback(cluster.kill)
        cluster.start()
        cluster.until_active()
        admin = cluster.admin_client()
        _create_topics(admin, clients)
        for application in [_application(name, cluster.bootstrap, directory) for name in clients]:
            application.start()
            ending.callback(application.kill)
        over = threading.Event()
        ending.callback(over.set)
        threading.Thread(target=_feed, args=(cluster.bootstrap, clients, over)).start()
        began = time.monotonic()

        time.sleep(_KILL_SECONDS)
        former = _coordinator(admin)
        cluster.node(former).kill()
        while _coordinator(admin) == former:
            time.sleep(1)
        print(f"{time.monotonic() - began:3.0f} s: the coordinator has changed", flush=True)
        cluster.node(former).start(wait=False)
        get = cluster.others(former)[0].get
        while not expected <= named.keys() and (seconds := time.monotonic() - began) <= _LIMIT:
            for subject, kind, message in _warnings(get, clients):
                if (subject, kind) not in named:
                    named[subject, kind] = seconds
                    print(f"{seconds:3.0f} s: {kind}: {message}", flush=True)
            time.sleep(_POLL_SECONDS)
        missing = sorted(expected - named.keys())
        for subject in sorted({subject for subject, _ in missing if not subject.startswith("camera")}):
            print(f"not named: {subject}: {get(f'/v1/verdicts?group={subject}')}")
    false_alarms = sorted(pair for pair in named if pair[0].startswith("healthy"))
    latest = max((named[pair] for pair in expected & named.keys()), default=0.0)
    if missing or false_alarms:
        print(f"missing: {missing}; false alarms: {false_alarms}")
    print(
        f"{len(expected) - len(missing)} of {len(expected)} client problems were diagnosed within {latest:.0f} s, with "
        f"{len(false_alarms)} false alarms. The clients were {', '.join(clients)}."
    )
    raise SystemExit(1 if missing or false_alarms else 0)


if __name__ == "__main__":
    run_program(main, command_line())
