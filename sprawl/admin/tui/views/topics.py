"""Topics with their rates, the actions that create, change and delete them, and configurations."""

from __future__ import annotations

import asyncio
import shlex
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Final

from sprawl.admin.tui.cells import (
    Tone,
    TrendLine,
    byte_rate_cell,
    size_cell,
)
from sprawl.admin.tui.health import partition_state
from sprawl.admin.tui.listing import Row, header
from sprawl.admin.tui.view import Change, ClusterAccess, Form, FormEntry, Jump, Plan, View, ViewContent, selected
from sprawl.admin.tui.views.messages import MessagesView
from sprawl.admin.tui.views.partitions import STATES, PartitionsView
from sprawl.admin.tui.views.produce import assignments, new_record
from sprawl.base.contract.diagnosis import counted
from sprawl.base.contract.topics import NewTopic
from sprawl.operations.configs import KINDS, alter_settings, describe_settings
from sprawl.operations.errors import CONFLICT, ClusterRefusedError
from sprawl.operations.layout import Placed
from sprawl.operations.plans.settings import settings_plan
from sprawl.operations.plans.topics import (
    creation_plan,
    deletion_plan,
    partitions_plan,
    reassignment_plan,
)
from sprawl.operations.topics.partitions import set_replicas
from sprawl.operations.topics.topics import add_partitions, create_topic, delete_topics, plan_delete

_NEW_TOPIC: Final = (
    FormEntry("name", "letters, digits, . _ and -"),
    FormEntry("partitions", "default: num.partitions"),
    FormEntry("replicas", "default: default.replication.factor"),
    FormEntry("settings", "such as retention.ms=86400000 cleanup.policy=compact"),
)


class TopicsView(View):
    name = "topics"
    command = "topic list"
    has_detail = True
    empty = "No topics yet. Press N to create one."
    columns = header(
        "NAME", "PARTITIONS>", "RF>", "(RECORDS>)", "RECORDS/S>", "(TREND~)", "STATE", "(IN>)", "(ON DISK>)"
    )

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        placed, begins, ends, silent, activity = await asyncio.gather(
            access.layout(),
            access.begins(),
            access.ends(),
            access.silent(),
            access.survey.activity.peek(access.session),
        )
        sizes = {topic.name: (byte_rate_cell(topic.bytes_in), size_cell(topic.bytes)) for topic in activity or ()}
        by_topic: defaultdict[str, list[Placed]] = defaultdict(list)
        for partition in placed:
            by_topic[partition.topic].append(partition)

        peak = access.survey.rates.peak(of_topics=True)

        def row(topic: str, partitions: list[Placed]) -> Row:
            states = {partition_state(partition, silent) for partition in partitions}
            state = next(cell for name, cell in STATES.items() if name in states)
            factor = max(len(partition.replicas) for partition in partitions)
            keys = [(topic, partition.partition) for partition in partitions]
            rates = access.survey.rates.of_topic(topic)
            records, rate = None, None  # unknown while a leader does not respond
            if all(key in begins and key in ends for key in keys):
                records, rate = sum(max(0, ends[key] - begins[key]) for key in keys), next(reversed(rates), None)
            cells = (
                topic,
                len(partitions),
                factor,
                records,
                rate,
                None if records is None else TrendLine(rates, scale=peak),
                state,
                *sizes.get(topic, (None, None)),
            )
            is_internal = partitions[0].internal
            return Row(topic, cells, Tone.FAINT if is_internal else Tone.PLAIN, last=is_internal)

        return ViewContent(tuple(row(topic, by_topic[topic]) for topic in sorted(by_topic)))

    def open(self, row: Row) -> View:
        return PartitionsView(row.key)

    def jumps(self) -> Sequence[Jump]:
        return (
            Jump("m", "messages", lambda row, _: MessagesView(selected(row).key)),
            Jump("c", "configs", lambda row, _: ConfigsView("topic", selected(row).key)),
        )

    def changes(self) -> Sequence[Change | Form]:
        many = "New total number of partitions of {name}"
        return (
            new_record(),
            Form("N", "new", "New topic", _new_topic, _create, anywhere=True),
            Change("A", "add partitions", _add_partitions, many, lambda row: str(row.cells[1])),
            Change("R", "replicas", _set_replicas, "New replication factor of {name}", lambda row: str(row.cells[2])),
            Change("X", "delete", _delete, "Type {name} to delete the topic and all of its records."),
        )


async def _new_topic(access: ClusterAccess, row: Row) -> Sequence[FormEntry]:
    return _NEW_TOPIC


async def _create(access: ClusterAccess, row: Row, answers: Mapping[str, str]) -> Plan:
    """Has the broker validate the topic. Raises `ValueError`, `ClusterRefusedError`."""
    settings = dict(assignments(answers["settings"], "expected NAME=VALUE, such as retention.ms=86400000"))
    partitions, replicas = _count("partitions", answers["partitions"]), _count("replicas", answers["replicas"])
    topic = NewTopic(answers["name"], partitions, replicas, settings)
    words = ["topic", "create", topic.name]
    words += [word for name in ("partitions", "replicas") if answers[name] for word in (f"--{name}", answers[name])]
    words += [word for name, value in settings.items() for word in ("--set", f"{name}={value}")]
    return Plan(
        f"Create topic {topic.name}?",
        await creation_plan(access.session, topic),
        shlex.join(words),
        lambda access: create_topic(access.session, topic),
        f"Created topic {topic.name}.",
    )


def _count(what: str, answer: str) -> int:
    """Returns -1 for an empty answer, which selects the broker's default. Raises `ValueError`."""
    if answer and not (answer.isdecimal() and int(answer)):
        raise ValueError(f"{what.capitalize()} must be a positive integer, not {answer}.")
    return int(answer or -1)


async def _add_partitions(access: ClusterAccess, row: Row, answer: str) -> Plan:
    """Has the broker validate the change. Raises `ValueError`, `ClusterRefusedError`."""
    count = _count("partitions", answer)
    return Plan(
        f"Add partitions to {row.key}?",
        await partitions_plan(access.session, row.key, count),
        f"topic alter {row.key} --partitions {count}",
        lambda access: add_partitions(access.session, row.key, count, only_check=False),
        f"{row.key} now has {counted(count, 'partition')}.",
    )


async def _set_replicas(access: ClusterAccess, row: Row, answer: str) -> Plan:
    """Plans to change the replication factor. Raises `ValueError`, `ClusterRefusedError`."""
    count = _count("replicas", answer)
    moving = await set_replicas(access.session, row.key, count, execute=False)
    if not moving:
        raise ClusterRefusedError(f"{row.key} already has replication factor {count}.", CONFLICT)
    return Plan(
        f"Change the replication factor of {row.key}?",
        reassignment_plan(moving),
        f"topic alter {row.key} --replicas {count}",
        lambda access: set_replicas(access.session, row.key, count, execute=True),
        f"Started the reassignment of {row.key}.",
    )


async def _delete(access: ClusterAccess, row: Row, answer: str) -> Plan:
    """Plans to delete a topic, if the user has typed its name. Raises `ValueError`, `ClusterRefusedError`."""
    if answer != row.key:
        raise ValueError(f"Nothing was deleted, because {answer} does not match {row.key}.")
    return Plan(
        f"Delete topic {row.key}?",
        await deletion_plan(access.session, await plan_delete(access.session, [row.key])),
        f"topic delete {row.key} --yes",
        lambda access: delete_topics(access.session, [row.key]),
        f"Deleted topic {row.key}.",
    )


class ConfigsView(View):
    """Lists the configuration of a topic, broker or group: the overrides, or all settings."""

    name = "configs"
    interval = 5.0
    empty = "All settings have their default values. Press 'a' to list them, or S to set one."
    columns = header("NAME", "VALUE", "DEFAULT", "SOURCE")

    def __init__(self, kind: str, name: str, *, everything: bool = False) -> None:
        self._kind = kind
        self._name = name
        self._everything = everything
        self.title = f"Configs of {kind} {name}"
        self.command = f"config describe {kind} {shlex.quote(name)}" + (" --all" if everything else "")

    @classmethod
    def of(cls, text: str) -> ConfigsView:
        """Parses `orders`, `topic orders` or `broker 1`."""
        kind, _, name = text.partition(" ")
        return cls(kind, name.strip()) if kind in KINDS and name.strip() else cls("topic", text)

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        rows = []
        for setting in await describe_settings(access.session, self._kind, self._name, everything=self._everything):
            tone = Tone.FAINT if setting.set_by == "default" else Tone.PLAIN
            rows.append(Row(setting.name, (setting.name, setting.value, setting.default, setting.set_by), tone))
        return ViewContent(tuple(rows))

    def jumps(self) -> Sequence[Jump]:
        other = ConfigsView(self._kind, self._name, everything=not self._everything)
        return (Jump("a", "overrides" if self._everything else "all", lambda row, _: other, replaces=True),)

    def changes(self) -> Sequence[Change | Form]:
        return (
            Form("S", "set", f"Set a config of {self._kind} {self._name}", _setting_entries, self._set, anywhere=True),
            Change("U", "reset to default", self._unset),
        )

    async def _set(self, access: ClusterAccess, row: Row, answers: Mapping[str, str]) -> Plan:
        key = answers["name"]
        if not key:
            raise ValueError("Enter the name of a setting, such as retention.ms.")
        return await self._plan(access, key, answers["value"], "--set " + shlex.quote(f"{key}={answers['value']}"))

    async def _unset(self, access: ClusterAccess, row: Row, _: str) -> Plan:
        return await self._plan(access, row.key, None, f"--unset {row.key}")

    async def _plan(self, access: ClusterAccess, key: str, value: str | None, option: str) -> Plan:
        changes = {key: value}
        plan = await settings_plan(access.session, self._kind, self._name, changes)
        return Plan(
            f"Change {self._kind} {self._name}?",
            plan,
            f"config alter {self._kind} {shlex.quote(self._name)} {option}{' --yes' if plan.deletes_records else ''}",
            lambda access: alter_settings(access.session, self._kind, self._name, changes, only_check=False),
            f"Changed {key}.",
        )


async def _setting_entries(access: ClusterAccess, row: Row) -> Sequence[FormEntry]:
    value = str(row.cells[1] or "") if row.cells else ""
    return FormEntry("name", "such as retention.ms", row.key), FormEntry("value", "", value, has_focus=bool(row.key))
