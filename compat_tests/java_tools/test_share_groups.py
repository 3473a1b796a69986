"""Share groups, read by Java's `KafkaShareConsumer` inside Kafka's own tools."""

from __future__ import annotations

import json

import pytest

from compat_tests.java_tools.tools import Tool


@pytest.fixture
def sharing(group: str, tool: Tool) -> str:
    """A share group that begins with the oldest record."""
    tool("configs", "--alter", "--group", group, "--add-config", "share.auto.offset.reset=earliest")
    return group


@pytest.mark.feature("share groups")
def test_share_group_resumes_and_is_listed_described_and_deleted(topic: str, sharing: str, tool: Tool) -> None:
    tool("console-producer", "--topic", topic, given="1\n2\n3\n4\n5\n")
    consumer = ("console-share-consumer", "--topic", topic, "--group", sharing)
    assert tool(*consumer, "--max-messages", "5").split() == ["1", "2", "3", "4", "5"]
    tool("console-producer", "--topic", topic, given="6\n")
    assert tool(*consumer, "--max-messages", "1").split() == ["6"]

    assert sharing in tool("share-groups", "--list").split()
    described = tool("share-groups", "--describe", "--group", sharing)
    (line,) = [each.split() for each in described.splitlines() if topic in each]
    assert line[:3] == [sharing, topic, "0"]
    assert "successful" in tool("share-groups", "--delete", "--group", sharing)


@pytest.mark.feature("share groups")
def test_only_released_records_are_redelivered(topic: str, sharing: str, tool: Tool) -> None:
    tool("console-producer", "--topic", topic, given="".join(f"{number}\n" for number in range(12)))
    told = tool(
        "verifiable-share-consumer",
        *("--topic", topic, "--group-id", sharing, "--max-messages", "12", "--verbose"),
        *("--acknowledgement-mode", "sync", "--ack-pattern", "accept,release,reject"),
    )
    events = [json.loads(line) for line in told.splitlines() if line.startswith("{")]
    acknowledged = [each for each in events if each["name"] == "offsets_acknowledged"]
    assert acknowledged
    assert all(each["success"] for each in acknowledged)
    offsets = [each["offset"] for each in events if each["name"] == "record_data"]
    assert set(offsets) == set(range(12))
    assert all(offset % 3 == 1 for offset in offsets if offsets.count(offset) > 1)
