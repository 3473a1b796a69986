"""`kafka-configs`: --describe, and --alter with --add-config and --delete-config, of topics, brokers and groups."""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from typing import Final

import click

from sprawl.admin.errors import fail
from sprawl.admin.kafka_flags import other_command, split_settings
from sprawl.admin.options import settings_in
from sprawl.admin.session import Session, run
from sprawl.admin.shims.flags import add_switches, one_action, parser, target_of
from sprawl.operations.configs import alter_settings, settings_of
from sprawl.operations.errors import USAGE
from sprawl.operations.listings import all_groups, list_topics
from sprawl_protocol.messages import DescribeConfigsResourceResult

_KINDS: Final = {"topics": "topic", "brokers": "broker", "groups": "group"}
_ALL_BROKERS: Final = ""
_SOURCES: Final = {
    1: "DYNAMIC_TOPIC_CONFIG",
    2: "DYNAMIC_BROKER_CONFIG",
    3: "DYNAMIC_DEFAULT_BROKER_CONFIG",
    4: "STATIC_BROKER_CONFIG",
    5: "DEFAULT_CONFIG",
    8: "DYNAMIC_GROUP_CONFIG",
}
"""Names in Kafka's Java client."""
_DYNAMIC: Final = {"topic": (1,), "broker": (2, 3), "group": (8,)}


def main(words: Sequence[str]) -> None:
    if told := other_command("config", words):
        fail(f"for users, clients and IP addresses, use: sprawl-admin {told}", USAGE)
    given = _flags().parse_args(words)
    action = one_action(given, "describe", "alter")
    kind, name = _entity(given)
    changes: dict[str, str | None] = dict.fromkeys(
        each.strip() for some in given.delete_config for each in some.split(",") if each.strip()
    )
    changes |= settings_in(split_settings(given.add_config))
    if action == "alter" and (not changes or name is None):
        fail("--alter requires --add-config or --delete-config, and an entity name", USAGE)

    async def work(session: Session) -> list[str]:
        if action == "alter" and name is not None:
            await alter_settings(session, kind, name, changes, only_check=False)
            what = f"config for {kind} {name}" if name else "default config for brokers in the cluster"
            return [f"Completed updating {what}."]
        names = await _names(session, kind) if name is None else [name]
        return [line for name in names for line in await _described(session, kind, name, everything=given.all)]

    for line in run(target_of(given), work):
        click.echo(line)


def _flags() -> argparse.ArgumentParser:
    flags = parser("kafka-configs")
    add_switches(flags, "describe", "alter", "all", "entity-default", "broker-defaults")
    flags.add_argument("--entity-type", choices=sorted(_KINDS))
    flags.add_argument("--entity-name")
    for plural, kind in _KINDS.items():
        flags.add_argument(f"--{kind}", dest=plural)
    flags.add_argument("--add-config", default="")
    flags.add_argument("--delete-config", action="append", default=[])
    return flags


def _entity(given: argparse.Namespace) -> tuple[str, str | None]:
    """Returns type and name of the entity; the name None means all. Ends the command if the options are ambiguous."""
    named = [(_KINDS[plural], getattr(given, plural)) for plural in _KINDS if getattr(given, plural)]
    if given.broker_defaults or (given.entity_default and given.entity_type == "brokers"):
        named.append(("broker", _ALL_BROKERS))
    elif given.entity_type:
        named.append((_KINDS[given.entity_type], given.entity_name))
    if len(named) != 1 or (given.entity_default and named[0][1] != _ALL_BROKERS):
        fail("specify one --entity-type, with --entity-name or, for brokers, --entity-default", USAGE)
    return named[0]


async def _names(session: Session, kind: str) -> list[str]:
    """Lists all brokers, groups or topics. Raises `ClusterRefusedError`."""
    if kind == "broker":
        return [str(broker) for broker in await session.brokers()]
    if kind == "group":
        return [group.group_id for group in await all_groups(session)]
    return [topic.name for topic in await list_topics(session, internal=True)]


async def _described(session: Session, kind: str, name: str, *, everything: bool) -> list[str]:
    found = await settings_of(session, kind, name)
    if name == _ALL_BROKERS:
        head = "Default configs for brokers in the cluster are:"
    else:
        head = f"{'All' if everything else 'Dynamic'} configs for {kind} {name} are:"
    return [head, *(_line(each) for each in found if everything or each.config_source in _DYNAMIC[kind])]


def _line(one: DescribeConfigsResourceResult) -> str:
    synonyms = ", ".join(
        f"{_SOURCES.get(synonym.source, 'UNKNOWN')}:{synonym.name}={synonym.value}" for synonym in one.synonyms
    )
    value = "null" if one.value is None else one.value
    return f"  {one.name}={value} sensitive={str(one.is_sensitive).lower()} synonyms={{{synonyms}}}"
