"""`kafka-topics`: --list, --create, --describe, --alter, --delete; and `kafka-get-offsets`."""

from __future__ import annotations

import argparse
import re
from collections.abc import Sequence
from typing import Final

import click

from sprawl.admin.errors import fail
from sprawl.admin.options import settings_in
from sprawl.admin.session import Session, run
from sprawl.admin.shims.flags import add_switches, one_action, parser, switched_on, target_of
from sprawl.base.contract.topics import NewTopic, TopicFacts
from sprawl.cluster.metadata.image import SCHEMAS_TOPIC
from sprawl.operations.configs import setting_of
from sprawl.operations.errors import CONFLICT, NOT_FOUND, USAGE, ClusterRefusedError
from sprawl.operations.layout import Placed, layout
from sprawl.operations.listings import list_topics
from sprawl.operations.offsets import EARLIEST, LATEST, leaders_of, offsets_at
from sprawl.operations.topics.topic_description import describe_topic
from sprawl.operations.topics.topics import add_partitions, create_topic, delete_topics
from sprawl_protocol.identifiers import text_of

_ACTIONS: Final = ("list", "create", "describe", "alter", "delete")
_ONLY: Final = (
    "under-replicated-partitions",
    "unavailable-partitions",
    "under-min-isr-partitions",
    "at-min-isr-partitions",
)
"""Partitions to which --describe can be confined."""


def main(words: Sequence[str]) -> None:
    flags = parser("kafka-topics")
    add_switches(flags, *_ACTIONS, *_ONLY, "if-not-exists", "if-exists", "exclude-internal", "topics-with-overrides")
    flags.add_argument("--topic")
    flags.add_argument("--partitions", type=int, default=-1)
    flags.add_argument("--replication-factor", type=int, default=-1)
    flags.add_argument("--config", action="append", default=[])
    given = flags.parse_args(words)
    action = one_action(given, *_ACTIONS)
    if given.topic is None and action not in ("list", "describe"):
        fail(f"--{action} needs --topic", USAGE)

    async def work(session: Session) -> list[str]:
        if action == "create":
            return await _create(session, given)
        names = await meant(session, given, may_be_none=given.if_exists or action == "list")
        match action:
            case "list":
                return names
            case "describe":
                return [line for name in names for line in await _described(session, name, given)]
            case "alter":
                for name in names:
                    await add_partitions(session, name, given.partitions, only_check=False)
            case "delete" if names:
                await delete_topics(session, names)
        return []

    for line in run(target_of(given), work):
        click.echo(line)


async def _create(session: Session, given: argparse.Namespace) -> list[str]:
    wanted = NewTopic(given.topic, given.partitions, given.replication_factor, settings_in(given.config))
    try:
        await create_topic(session, wanted)
    except ClusterRefusedError as problem:
        if given.if_not_exists and problem.exit_code == CONFLICT:
            return []
        raise
    return [f"Created topic {wanted.name}."]


async def meant(session: Session, given: argparse.Namespace, *, may_be_none: bool) -> list[str]:
    """Returns the named topic, or else all topics that match it as a pattern. Raises `ClusterRefusedError`."""
    rows = await list_topics(session, internal=True)
    if given.exclude_internal:  # for Kafka's tool, the registry's topic is an ordinary one
        rows = [row for row in rows if not row.internal or row.name == SCHEMAS_TOPIC]
    there = [row.name for row in rows]
    if given.topic is None or given.topic in there:
        return there if given.topic is None else [given.topic]
    try:
        pattern = re.compile(given.topic.replace(",", "|"))
    except re.error as problem:
        raise ClusterRefusedError(
            f"--topic {given.topic} is neither a topic name nor a valid regular expression: {problem}", USAGE
        ) from None
    found = [name for name in there if pattern.fullmatch(name)]
    if not found and not may_be_none:
        raise ClusterRefusedError(f"Topic '{given.topic}' does not exist as expected", NOT_FOUND)
    return found


async def _described(session: Session, name: str, given: argparse.Namespace) -> list[str]:
    placed = await layout(session, name)
    topic = await describe_topic(session, placed)
    if given.topics_with_overrides:
        return described(topic, placed)[:1] if topic.settings else []
    asked = switched_on(given, *_ONLY)
    if not asked:
        return described(topic, placed)
    minimum = 0
    if any("min-isr" in each for each in asked):
        minimum = int(await setting_of(session, "topic", name, "min.insync.replicas") or 1)
    parts = [partition for partition in placed if any(_is(kind, partition, minimum) for kind in asked)]
    return described(topic, parts)[1:]


def _is(kind: str, partition: Placed, minimum: int) -> bool:
    in_sync = len(partition.in_sync)
    match kind:
        case "under-replicated-partitions":
            return in_sync < len(partition.replicas)
        case "unavailable-partitions":
            return partition.leader < 0
        case "under-min-isr-partitions":
            return in_sync < minimum
    return in_sync == minimum


def described(topic: TopicFacts, parts: Sequence[Placed]) -> list[str]:
    spelled = text_of(topic.id)
    width = len(parts[0].replicas) if parts else 0
    settings = ",".join(f"{key}={value}" for key, value in (topic.settings or {}).items())
    name = topic.name
    return [
        f"Topic: {name}\tTopicId: {spelled}\tPartitionCount: {len(parts)}\tReplicationFactor: {width}"
        f"\tConfigs: {settings}",
        *(
            f"\tTopic: {name}\tPartition: {part.partition}\tLeader: {'none' if part.leader < 0 else part.leader}"
            f"\tReplicas: {_joined(part.replicas)}\tIsr: {_joined(part.in_sync)}"
            for part in parts
        ),
    ]


def _joined(brokers: Sequence[int]) -> str:
    return ",".join(map(str, brokers))


_NAMED: Final = {
    "earliest": EARLIEST,
    "latest": LATEST,
    "max-timestamp": -3,
    "earliest-local": -4,
    "latest-tiered": -5,
    "earliest-pending-upload": -6,
}
"""The special timestamps of ListOffsets, by name."""


def get_offsets(words: Sequence[str]) -> None:
    """Runs `kafka-get-offsets`, which prints start, end or timestamp offsets as `topic:partition:offset`."""
    flags = parser("kafka-get-offsets")
    flags.add_argument("--topic")
    flags.add_argument("--partitions", default="")
    flags.add_argument("--time", default="latest")
    flags.add_argument("--exclude-internal-topics", action="store_true", dest="exclude_internal")
    given = flags.parse_args(words)
    try:
        time = _NAMED.get(given.time) or int(given.time)
        wanted = {int(each) for each in given.partitions.split(",") if each}
    except ValueError:
        fail(
            f"--time must be milliseconds or one of {', '.join(_NAMED)}; --partitions must be numbers, such as 0,1,2",
            USAGE,
        )

    async def work(session: Session) -> tuple[list[str], list[str]]:
        names = await meant(session, given, may_be_none=False)
        leaders = await leaders_of(session, names)
        parts = [part for part in sorted(leaders) if not wanted or part[1] in wanted]
        if wanted and not parts:
            raise ClusterRefusedError(f"--partitions {given.partitions}: none of these partitions exists", NOT_FOUND)
        found = await offsets_at(session, [part for part in parts if leaders[part] >= 0], time)
        lines = [f"{topic}:{index}:{offset}" for (topic, index), offset in sorted(found.items()) if offset >= 0]
        return lines, [f"{topic}-{index}" for topic, index in parts if leaders[topic, index] < 0]

    lines, left_out = run(target_of(given), work)
    for line in lines:
        click.echo(line)
    for name in left_out:
        click.echo(f"{name} has no leader, and was skipped", err=True)
