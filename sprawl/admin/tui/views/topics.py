"""Topics, with their records and how many come in; enter leads to a topic's partitions. New topics and partitions."""

from __future__ import annotations

import asyncio
import shlex
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Final

from sprawl.admin.operations.configs import KINDS, alter_settings, describe_settings, setting_of
from sprawl.admin.operations.errors import CONFLICT, ClusterRefusedError
from sprawl.admin.operations.groups.unread import TopicReaders
from sprawl.admin.operations.layout import Placed
from sprawl.admin.operations.topics.partitions import set_replicas, state_of
from sprawl.admin.operations.topics.topics import add_partitions, create_topic, delete_topics, plan_delete
from sprawl.admin.tui.listing import Row, Tone, header, text_of
from sprawl.admin.tui.view import Change, ClusterAccess, Form, FormEntry, Plan, Turn, View, ViewContent, selected
from sprawl.admin.tui.views.messages import MessagesView, assignments, new_record
from sprawl.admin.tui.views.partitions import TONES, PartitionsView
from sprawl.base.contract.topics import NewTopic

_DELETION: Final = "delete.topic.enable"
_NEW_TOPIC: Final = (
    FormEntry("name", "letters, digits, . _ and -"),
    FormEntry("partitions", "the brokers' num.partitions"),
    FormEntry("replicas", "the brokers' default.replication.factor"),
    FormEntry("settings", "such as retention.ms=86400000 cleanup.policy=compact"),
)


class TopicsView(View):
    name = "topics"
    command = "topic list"
    columns = header("NAME", "PARTITIONS>", "REPLICAS>", "(RECORDS>)", "IN/S>", "STATE")

    async def look(self, access: ClusterAccess) -> ViewContent:
        placed, begins, ends = await asyncio.gather(access.layout(), access.begins(), access.ends())
        growing: defaultdict[str, float] = defaultdict(float)
        for (topic, _), rate in access.survey.rates.latest().items():
            growing[topic] += rate
        by_topic: defaultdict[str, list[Placed]] = defaultdict(list)
        for each in placed:
            by_topic[each.topic].append(each)

        def row(topic: str, parts: list[Placed]) -> Row:
            states = {state_of(each) for each in parts}
            state = next(each for each in ("offline", "under-replicated", "ok") if each in states)
            width = max(len(each.replicas) for each in parts)
            internal = parts[0].internal
            tone = Tone.FAINT if internal and state == "ok" else TONES[state]
            records = None  # unknown while a leader does not answer
            names = [(each.topic, each.partition) for each in parts]
            if all(part in begins and part in ends for part in names):
                records = sum(max(0, ends[part] - begins[part]) for part in names)
            return Row(topic, (topic, len(parts), width, records, growing[topic], state), tone, last=internal)

        return ViewContent(tuple(row(topic, by_topic[topic]) for topic in sorted(by_topic)))

    def open(self, row: Row) -> View:
        return PartitionsView(row.key)

    def turns(self) -> Sequence[Turn]:
        return (
            Turn("m", "messages", lambda row, _: MessagesView(selected(row).key)),
            Turn("c", "configs", lambda row, _: ConfigsView("topic", selected(row).key)),
        )

    def changes(self) -> Sequence[Change | Form]:
        many = "New total number of partitions of {name}"
        return (
            new_record(),
            Form("N", "new", "A new topic", _new_topic, _create, anywhere=True),
            Change("A", "add partitions", _add_partitions, many, lambda row: str(row.cells[1])),
            Change("R", "replicas", _set_replicas, "New number of replicas of {name}", lambda row: str(row.cells[2])),
            Change("X", "delete", _delete, "Type {name} to delete this topic with all its records"),
        )


async def _new_topic(access: ClusterAccess, row: Row) -> Sequence[FormEntry]:
    return _NEW_TOPIC


async def _create(access: ClusterAccess, row: Row, answers: Mapping[str, str]) -> Plan:
    """Checked by the broker, which creates nothing yet. Raises `ValueError`, `ClusterRefusedError`."""
    settings = dict(assignments(answers["settings"], "a setting is NAME=VALUE, such as retention.ms=86400000"))
    partitions, replicas = _count("partitions", answers["partitions"]), _count("replicas", answers["replicas"])
    topic = NewTopic(answers["name"], partitions, replicas, settings)
    made = await create_topic(access.session, topic, only_check=True)
    words = ["topic", "create", topic.name]
    words += [word for name in ("partitions", "replicas") if answers[name] for word in (f"--{name}", answers[name])]
    words += [word for name, value in settings.items() for word in ("--set", f"{name}={value}")]
    return Plan(
        f"Create topic {topic.name}?",
        [
            f"partitions: {made.partitions}, each with {made.replicas} replicas",
            *(f"{name}: {value}" for name, value in settings.items()),
            "The broker has checked it, and would create it.",
        ],
        shlex.join(words),
        lambda access: create_topic(access.session, topic),
        f"created {topic.name}",
    )


def _count(what: str, answer: str) -> int:
    """Returns -1 for an empty answer: the brokers' own setting counts. Raises `ValueError`."""
    if answer and not (answer.isdecimal() and int(answer)):
        raise ValueError(f"{what}: {answer} is no number from 1 on")
    return int(answer or -1)


async def _add_partitions(access: ClusterAccess, row: Row, answer: str) -> Plan:
    """Checked by the broker. Raises `ValueError`, `ClusterRefusedError`."""
    count = _count("partitions", answer)
    await add_partitions(access.session, row.key, count, only_check=True)
    return Plan(
        f"Add partitions to {row.key}?",
        [
            f"{row.cells[1]} -> {count} partitions. You cannot remove them again.",
            "Many keys then belong to another partition, but their older records do not move.",
            *(warning.message for warning in await TopicReaders(access.session).before_more_partitions(row.key)),
        ],
        f"topic alter {row.key} --partitions {count}",
        lambda access: add_partitions(access.session, row.key, count, only_check=False),
        f"{row.key} has {count} partitions",
    )


async def _set_replicas(access: ClusterAccess, row: Row, answer: str) -> Plan:
    """Raises `ValueError`, `ClusterRefusedError`."""
    count = _count("replicas", answer)
    moving = await set_replicas(access.session, row.key, count, execute=False)
    if not moving:
        raise ClusterRefusedError(f"all partitions of {row.key} have {count} replicas", CONFLICT)
    return Plan(
        f"Change the replicas of {row.key}?",
        [f"{len(moving)} partitions get {count} replicas. New ones are copied first."],
        f"topic alter {row.key} --replicas {count}",
        lambda access: set_replicas(access.session, row.key, count, execute=True),
        f"{row.key} is getting {count} replicas",
    )


async def _delete(access: ClusterAccess, row: Row, answer: str) -> Plan:
    """Raises `ValueError`, `ClusterRefusedError`."""
    if answer != row.key:
        raise ValueError(f"{answer} is not {row.key}: nothing was deleted")
    (lost,) = await plan_delete(access.session, [row.key])
    if await setting_of(access.session, "broker", min(await access.session.brokers()), _DELETION) == "false":
        raise ClusterRefusedError(f"topics cannot be deleted here: {_DELETION} is false")
    unknown = f" and those of {lost.without_leader} without a leader" if lost.without_leader else ""
    return Plan(
        f"Delete topic {row.key}?",
        [
            f"{lost.partitions} partitions with {lost.records:,} records{unknown} are deleted, in every tier.",
            *(warning.message for warning in await TopicReaders(access.session).before_deletion(row.key)),
            "Sprawl can undo this as long as `topic list --deleted` shows the topic.",
        ],
        f"topic delete {row.key} --yes",
        lambda access: delete_topics(access.session, [row.key]),
        f"deleted {row.key}",
    )


class ConfigsView(View):
    """Settings of a topic, a broker or a group: what differs from its default, or all."""

    name = "configs"
    every = 5.0
    empty = "all settings have their defaults; `a` shows them"
    columns = header("NAME", "VALUE", "DEFAULT", "SET BY")

    def __init__(self, kind: str, name: str, *, everything: bool = False) -> None:
        self._kind = kind
        self._name = name
        self._everything = everything
        self.title = f"configs of {kind} {name}"
        self.command = f"config describe {kind} {shlex.quote(name)}" + (" --all" if everything else "")

    @classmethod
    def of(cls, text: str) -> ConfigsView:
        """`orders`, `topic orders`, `broker 1`."""
        kind, _, name = text.partition(" ")
        return cls(kind, name.strip()) if kind in KINDS and name.strip() else cls("topic", text)

    async def look(self, access: ClusterAccess) -> ViewContent:
        rows = []
        for setting in await describe_settings(access.session, self._kind, self._name, everything=self._everything):
            tone = Tone.FAINT if setting.set_by == "default" else Tone.PLAIN
            rows.append(Row(setting.name, (setting.name, setting.value, setting.default, setting.set_by), tone))
        return ViewContent(tuple(rows))

    def turns(self) -> Sequence[Turn]:
        other = ConfigsView(self._kind, self._name, everything=not self._everything)
        return (Turn("a", "what differs" if self._everything else "all", lambda row, _: other, instead=True),)

    def changes(self) -> Sequence[Change]:
        return (
            Change("S", "set", self._set, "The new value", lambda row: str(row.cells[1] or "")),
            Change("U", "back to default", self._unset),
        )

    async def _set(self, access: ClusterAccess, row: Row, answer: str) -> Plan:
        return await self._plan(access, row, answer, "--set " + shlex.quote(f"{row.key}={answer}"))

    async def _unset(self, access: ClusterAccess, row: Row, _: str) -> Plan:
        return await self._plan(access, row, None, f"--unset {row.key}")

    async def _plan(self, access: ClusterAccess, row: Row, value: str | None, option: str) -> Plan:
        """Checked by the broker, which leaves it as it is."""
        changes = {row.key: value}
        await alter_settings(access.session, self._kind, self._name, changes, only_check=True)
        unread = (
            await TopicReaders(access.session).before_settings(self._name, changes) if self._kind == "topic" else []
        )
        return Plan(
            f"Change {self._kind} {self._name}?",
            [
                f"{row.key}: {text_of(row.cells[1])} -> {'its default' if value is None else value}",
                f"default: {text_of(row.cells[2])}. The broker has checked it, and would take it.",
                *(warning.message for warning in unread),
            ],
            f"config alter {self._kind} {shlex.quote(self._name)} {option}",
            lambda access: alter_settings(access.session, self._kind, self._name, changes, only_check=False),
            f"{row.key} was changed",
        )
