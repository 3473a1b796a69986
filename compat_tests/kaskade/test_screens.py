"""kaskade, a terminal interface for Kafka, as a person uses it: in a terminal, by its keys."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from uuid import uuid4

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient

from compat_tests.conftest import StartBroker, create_topic
from tools.harness.waiting import until


class Terminal:
    """Runs a tmux server of its own, so that it touches no other session."""

    def __init__(self) -> None:
        self._server = f"kaskade-{uuid4().hex[:8]}"

    def run(self, *command: str) -> None:
        as_it_is = ("env", "-u", "COLUMNS", "-u", "LINES")  # which the tests may have set, and Textual believes
        self._tmux("new-session", "-d", "-x", "160", "-y", "40", *as_it_is, *command)

    def shows(self, *words: str, pressing: str = "") -> None:
        """Waits until all words are on the screen. Repeats a key, because kaskade ignores keys while it loads."""

        def there() -> bool:
            screen = self._tmux("capture-pane", "-p")
            if pressing and words[0] not in screen:
                self._tmux("send-keys", pressing)
            return all(word in screen for word in words)

        until(f"{', '.join(words)} on kaskade's screen", there, seconds=200, pause=0.5)

    def close(self) -> None:
        self._tmux("kill-server")

    def _tmux(self, *words: str) -> str:
        done = subprocess.run(
            ["tmux", "-L", self._server, *words], capture_output=True, text=True, timeout=20, check=True
        )
        return done.stdout


@pytest.fixture
def terminal() -> Iterator[Terminal]:
    one = Terminal()
    yield one
    one.close()


@pytest.mark.feature("admin: topics")
def test_topics_are_listed_and_described(terminal: Terminal, start_broker: StartBroker) -> None:
    """Has its own broker, because kaskade describes a topic only after it has read all groups."""
    bootstrap = start_broker().bootstrap
    admin = AdminClient({"bootstrap.servers": bootstrap})
    topic = create_topic(admin, "orders", partitions=3)
    terminal.run("kaskade", "admin", "-b", bootstrap)
    terminal.shows("Topics [", topic)
    terminal.shows("Topic Details [", "Partitions [", "Configurations [", "Groups [", pressing="d")


@pytest.mark.feature("produce and consume")
def test_records_are_shown(terminal: Terminal, topic: str, bootstrap: str) -> None:
    producer = Producer({"bootstrap.servers": bootstrap})
    for number in range(3):
        producer.produce(topic, f"value-{number}", key=f"key-{number}")
    assert producer.flush(60) == 0
    terminal.run("kaskade", "consumer", "-b", bootstrap, "-t", topic, "--earliest", "-k", "string", "-v", "string")
    terminal.shows("Records [", "key-0", "value-0", "value-2")
