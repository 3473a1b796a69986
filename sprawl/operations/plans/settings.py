"""The plan for changing settings of a topic, a group, a broker or all brokers."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from sprawl.base.config.broker import BROKER_DEFINITIONS
from sprawl.base.contract.plans import ActionPlan
from sprawl.base.runtime.durations import exact_duration_text
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.configs import (
    alter_settings,
    check_dead_letter_topic,
    level_of,
    settings_of,
    source_name,
    value_without,
)
from sprawl.operations.errors import DENIED, UNREACHABLE, ClusterRefusedError
from sprawl.operations.plans.topics import topic_readers
from sprawl.operations.topics.retention_changes import record_losses
from sprawl_protocol.messages import DescribeConfigsResourceResult
from sprawl_protocol.text import whole_number

_FOREVER_MS: Final = 2**63 - 1


async def settings_plan(
    cluster: ClusterQueries,
    kind: str,
    name: str,
    changes: Mapping[str, str | None],
    *,
    append: bool = False,
    anywhere: bool = False,
) -> ActionPlan:
    """Takes the arguments of `alter_settings`. Shows a value only if it is known not to be a secret."""
    await alter_settings(cluster, kind, name, changes, only_check=True, append=append, anywhere=anywhere)
    await check_dead_letter_topic(cluster, kind, changes)
    current = await _visible_settings(cluster, kind, name, list(changes))

    level = level_of(kind, name)
    effects = []
    for key, value in changes.items():
        if key in current:
            effects.append(_effect(kind, level, current[key], value, append=append))
        elif value is None:
            effects.append(f"{key} gets its default.")
        elif kind == "broker" and key in BROKER_DEFINITIONS and not BROKER_DEFINITIONS[key].sensitive:
            effects.append(f"{key} {'+' if append else '→'} {_value_text(key, value)}")
        else:
            effects.append(f"{key} gets a new value.")

    risks = await settings_risks(cluster, kind, name, changes, append=append)
    return ActionPlan(effects, risks.warnings, deletes_records=risks.deletes_records)


async def settings_risks(
    cluster: ClusterQueries, kind: str, name: str, changes: Mapping[str, str | None], *, append: bool = False
) -> ActionPlan:
    """Returns the warnings of the plan. It never raises, because the change may be the fix for an outage."""
    if append:  # a longer list of groups to wait for deletes nothing
        changes = {key: value for key, value in changes.items() if key.endswith("cleanup.policy")}
    losses = await record_losses(cluster, kind, name, changes)
    unread = await topic_readers(cluster).before_settings(name, changes) if kind == "topic" else []
    return ActionPlan([], [*losses, *(warning.message for warning in unread)], deletes_records=bool(losses))


async def _visible_settings(
    cluster: ClusterQueries, kind: str, name: str, keys: list[str]
) -> dict[str, DescribeConfigsResourceResult]:
    if kind == "broker" and name and int(name) not in await _responding(cluster):
        return {}
    try:
        settings = await settings_of(cluster, kind, name, keys)
    except ClusterRefusedError as problem:
        if problem.exit_code not in (DENIED, UNREACHABLE):
            raise
        return {}
    return {setting.name: setting for setting in settings if not setting.is_sensitive}


async def _responding(cluster: ClusterQueries) -> set[int]:
    brokers = await cluster.brokers()
    return set(brokers) - set(await cluster.silent(brokers))


def _effect(kind: str, level: int, setting: DescribeConfigsResourceResult, value: str | None, *, append: bool) -> str:
    key = setting.name
    before = _value_text(key, setting.value)
    if value is not None:
        return f"{key}: {before} {'+' if append else '→'} {_value_text(key, value)}"
    if setting.config_source != level:
        source = source_name(setting.config_source)
        return f"{key} stays {before}, because it is not set on this {kind}. Its source is: {source}."
    if kind == "broker" and len(setting.synonyms) < 2:
        return f"{key}: {before} → each broker's own value, or the default"
    return f"{key}: {before} → {_value_text(key, value_without(kind, setting, level))}, the inherited value"


def _value_text(key: str, value: str | None) -> str:
    if value and key.endswith(".ms") and (ms := whole_number(value)) and ms < _FOREVER_MS:
        return f"{value} ({exact_duration_text(ms)})" if ms >= 1000 else f"{value} ms"
    return value or "not set"
