"""Computes and validates the result of a configuration change.

The functions take an image and changes, and return records or raise `ApiError`. The result is validated as a whole, so
that contradictory settings are rejected regardless of which is set last. `inherited` holds the settings of lower
precedence: the static ones for a broker, and the brokers' effective settings for any other resource.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Set
from dataclasses import dataclass
from enum import IntEnum
from typing import Final

from sprawl.base.config.balance import BALANCER_MODE, BalancerMode
from sprawl.base.config.broker import BROKER_DEFINITIONS, BrokerConfig
from sprawl.base.config.definitions import (
    ConfigError,
    ConfigType,
    Definition,
    InvalidValueError,
    canonical,
    split_list,
    text_of,
)
from sprawl.base.config.groups import GROUP_DEFINITIONS, MAX_DELAY, validate_group_config
from sprawl.base.config.ignored_settings import custom_definition, inert_definitions
from sprawl.base.config.listeners import TLS_STORES, plain_key
from sprawl.base.config.share_groups import KEY_ORDER, RELEASE_BACKOFF_MODE
from sprawl.base.config.telemetry import CLIENT_METRICS_DEFINITIONS, check_client_metrics_config
from sprawl.base.config.topics import TOPIC_DEFINITIONS
from sprawl.cluster.controller.topic_rules.gate import admit, settings_to_keep, without_repeated_defaults
from sprawl.cluster.controller.topic_rules.outcome import Actor, JudgedTopic
from sprawl.cluster.metadata.capabilities import Capability, require
from sprawl.cluster.metadata.image import CLUSTER_WIDE, ConfigKind, MetadataImage
from sprawl.cluster.metadata.own_settings import (
    changes_between,
    setting_records,
)
from sprawl.cluster.metadata.records import MetadataRecord
from sprawl.cluster.metadata.settings import obeys
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.text import MAX_TEXT_BYTES

_DEFINITIONS: Final[Mapping[ConfigKind, Mapping[str, Definition]]] = {
    ConfigKind.TOPIC: TOPIC_DEFINITIONS,
    ConfigKind.BROKER: BROKER_DEFINITIONS,
    ConfigKind.GROUP: GROUP_DEFINITIONS,
    ConfigKind.CLIENT_METRICS: CLIENT_METRICS_DEFINITIONS,
}
_GROUP_CAPABILITIES: Final = {
    KEY_ORDER: Capability.KEY_ORDER,
    RELEASE_BACKOFF_MODE: Capability.RELEASE_BACKOFF,
    MAX_DELAY: Capability.MAX_DELAY,
}
_MIN_IN_SYNC: Final = "min.insync.replicas"
_REQUIRED_CAPABILITIES: Final = {
    "sprawl.produce.window.enable": Capability.WINDOW_SWITCH,
    "sprawl.produce.forwarding.ms": Capability.PRODUCE_FORWARDING,
}
_PER_ADDRESS: Final = "max.connections.per.ip"


class ConfigOperation(IntEnum):
    """The numbers are those of IncrementalAlterConfigs."""

    SET = 0
    DELETE = 1
    APPEND = 2
    SUBTRACT = 3


@dataclass(frozen=True, slots=True)
class ConfigChange:
    name: str
    operation: ConfigOperation
    value: str | None = None


@dataclass(frozen=True, slots=True)
class ConfigTarget:
    kind: ConfigKind
    name: str


def definition_of(kind: ConfigKind, name: str) -> Definition | None:
    """Returns the definition of a setting, including broker settings without effect."""
    found = _DEFINITIONS[kind].get(name)
    if found is None and kind is ConfigKind.BROKER:
        return inert_definitions().get(name) or custom_definition(name)
    return found


def alter(
    image: MetadataImage, inherited: BrokerConfig, target: ConfigTarget, changes: Iterable[ConfigChange]
) -> list[MetadataRecord]:
    """Change some settings, leave the others (KIP-339). Raises `ApiError`."""
    _check_exists(image, target)
    wanted = dict(image.config(target.kind, target.name))
    for change in changes:
        value = _value_after(target, change, wanted.get(change.name))
        if value is None:
            wanted.pop(change.name, None)
        else:
            wanted[change.name] = value
    return _records(image, inherited, target, wanted)


def replace_all(
    image: MetadataImage, inherited: BrokerConfig, target: ConfigTarget, wanted: Mapping[str, str]
) -> list[MetadataRecord]:
    """Sets `wanted`, and resets all other settings to their defaults (AlterConfigs). Raises `ApiError`."""
    _check_exists(image, target)
    if target.kind is ConfigKind.TOPIC:
        wanted = {**settings_to_keep(JudgedTopic.present(image, inherited, target.name)), **wanted}
    return _records(image, inherited, target, wanted)


def without_effect(target: ConfigTarget, names: Iterable[str]) -> dict[str, str]:
    """Returns the accepted settings that have no effect on the resource, with the reason."""
    found: dict[str, str] = {}
    for name in names:
        definition = definition_of(target.kind, name)
        if definition is not None and definition.inert:
            found[name] = definition.inert
        elif target.kind is ConfigKind.TOPIC and not obeys(target.name, name):
            found[name] = "this topic's retention is managed by the brokers"
    return found


def _value_after(target: ConfigTarget, change: ConfigChange, present: str | None) -> str | None:
    if change.operation is ConfigOperation.DELETE:
        return None
    if change.value is None:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"Null value not supported for: {change.name}.")
    if change.operation is ConfigOperation.SET:
        return change.value
    definition = definition_of(target.kind, change.name)
    if definition is None or definition.type is not ConfigType.LIST:
        raise ApiError(
            ErrorCode.INVALID_CONFIG,
            f"Can't {change.operation.name} to key {change.name} because its type is not LIST. Use SET.",
        )
    items = list(split_list((text_of(definition.default) or "") if present is None else present))
    for item in split_list(change.value):
        if change.operation is ConfigOperation.APPEND and item not in items:
            items.append(item)
        elif change.operation is ConfigOperation.SUBTRACT and item in items:
            items.remove(item)
    return ",".join(items)


def _check_exists(image: MetadataImage, target: ConfigTarget) -> None:
    match target.kind:
        case ConfigKind.TOPIC if target.name not in image.topics:
            raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"The topic '{target.name}' does not exist.")
        case ConfigKind.BROKER if target.name != CLUSTER_WIDE and target.name not in map(str, image.brokers):
            raise ApiError(
                ErrorCode.INVALID_REQUEST,
                f"Broker '{target.name}' does not exist. Specify the ID of a registered broker, or an empty name for "
                "all brokers.",
            )
        case ConfigKind.GROUP | ConfigKind.CLIENT_METRICS if not target.name:
            raise ApiError(ErrorCode.INVALID_REQUEST, f"A {target.kind.name} resource needs a name.")


def _records(
    image: MetadataImage, inherited: BrokerConfig, target: ConfigTarget, wanted: Mapping[str, str]
) -> list[MetadataRecord]:
    wanted = {name: value.strip() for name, value in wanted.items()}
    present = image.config(target.kind, target.name)
    for name, value in wanted.items():
        if value != present.get(name) and len(value.encode()) > MAX_TEXT_BYTES:
            raise ApiError(ErrorCode.INVALID_CONFIG, f"The value of {name} would exceed {MAX_TEXT_BYTES} bytes.")
    match target.kind:
        case ConfigKind.TOPIC:
            before = JudgedTopic.present(image, inherited, target.name)
            wanted = without_repeated_defaults(inherited, before.own, wanted)
            return admit(before, before.changed(changes_between(present, wanted)), Actor.CLIENT).records
        case ConfigKind.GROUP:
            wanted = canonical(GROUP_DEFINITIONS, wanted)
            _check_group(image, inherited, target.name, wanted)
        case ConfigKind.BROKER:
            _check_broker(image, inherited, target.name, wanted)
        case _:
            for name, value in wanted.items():
                check_client_metrics_config(name, value)
    return setting_records(target.kind, target.name, changes_between(present, wanted))


def _check_broker(image: MetadataImage, inherited: BrokerConfig, name: str, wanted: Mapping[str, str]) -> None:
    found = {key: definition_of(ConfigKind.BROKER, key) for key in wanted}
    unknown = sorted(key for key, definition in found.items() if definition is None)
    if unknown:
        raise ApiError(ErrorCode.INVALID_CONFIG, f"Unknown broker config: {', '.join(unknown)}.")
    known = {key: definition for key, definition in found.items() if definition is not None}
    fixed = sorted(key for key, definition in known.items() if not definition.dynamic)
    if fixed:
        remedy = "Change them in the broker's startup configuration"
        if fixed[0] in TLS_STORES:
            remedy += f", or set them dynamically for one listener of one broker: listener.name.NAME.{fixed[0]}"
        raise ApiError(
            ErrorCode.INVALID_REQUEST, f"Cannot update these configs dynamically: [{', '.join(fixed)}]. {remedy}."
        )
    of_one = sorted(key for key in wanted if plain_key(key) in TLS_STORES)
    if of_one and name == CLUSTER_WIDE:
        raise ApiError(
            ErrorCode.INVALID_REQUEST,
            f"Cannot update these configs at default cluster level: [{', '.join(of_one)}]. Change them on each broker.",
        )
    present = image.config(ConfigKind.BROKER, name)
    if name != CLUSTER_WIDE and wanted.get(_MIN_IN_SYNC) not in (None, present.get(_MIN_IN_SYNC)):
        raise ApiError(
            ErrorCode.INVALID_CONFIG,
            f"{_MIN_IN_SYNC} must be the same on all brokers, because it affects leader election. Set it for all "
            "brokers, or on topics.",
        )
    try:
        for key, definition in known.items():
            definition.parse(wanted[key])
        after = inherited.with_dynamic({**image.config(ConfigKind.BROKER, CLUSTER_WIDE), **wanted})
    except InvalidValueError as problem:
        shown = "(hidden)" if definition.sensitive else wanted[key]
        raise ApiError(ErrorCode.INVALID_CONFIG, f"Invalid value {shown} for {key}: {problem}.") from None
    except ConfigError as problem:
        raise ApiError(ErrorCode.INVALID_CONFIG, str(problem)) from None
    if after.sprawl_balancer_mode is BalancerMode.LEADERS and wanted.get(BALANCER_MODE) != present.get(BALANCER_MODE):
        require(image, Capability.LEADER_BALANCING)
    for name, capability in _REQUIRED_CAPABILITIES.items():
        if wanted.get(name) not in (None, present.get(name)):
            require(image, capability)
    _check_lets_clients_in(after, wanted)
    _check_wins(after, {key for key, value in wanted.items() if present.get(key) != value})


def _check_lets_clients_in(after: BrokerConfig, wanted: Mapping[str, str]) -> None:
    """Rejects settings that would lock out all clients, because none could then revert the change."""
    limits = [after.max_connections, *(limit.max_connections for limit in after.listener_limits.values())]
    if 0 in limits and any(key.endswith("max.connections") for key in wanted):
        raise ApiError(ErrorCode.INVALID_CONFIG, "max.connections must be at least 1, or no client could connect.")
    if after.max_connections_per_ip == 0 and not after.max_connections_per_ip_overrides and _PER_ADDRESS in wanted:
        raise ApiError(
            ErrorCode.INVALID_CONFIG,
            f"{_PER_ADDRESS} can be 0 only if {_PER_ADDRESS}.overrides allows some addresses.",
        )


def _check_wins(after: BrokerConfig, changed: Set[str]) -> None:
    """Rejects a setting that has no effect because a synonym with a finer unit takes precedence."""
    for definition in TOPIC_DEFINITIONS.values():
        given = [synonym.name for synonym in definition.synonyms if synonym.name in after.given]
        overruled = changed & set(given[1:])
        if overruled and given[0] not in changed:
            raise ApiError(
                ErrorCode.INVALID_CONFIG,
                f"{min(overruled)} would have no effect, because {given[0]} is also set and takes precedence. Change "
                "the overriding setting instead.",
            )


def _check_group(image: MetadataImage, inherited: BrokerConfig, name: str, wanted: Mapping[str, str]) -> None:
    for key, value in wanted.items():
        validate_group_config(key, value)
    problem = (
        inherited.consumer_group_problem(wanted)
        or inherited.share_group_problem(wanted)
        or inherited.streams_group_problem(wanted)
    )
    if problem is not None:
        setting, reason = problem
        raise ApiError(ErrorCode.INVALID_CONFIG, f"{setting.removeprefix('group.')} {reason}")
    present = image.config(ConfigKind.GROUP, name)
    for key, capability in _GROUP_CAPABILITIES.items():
        if wanted.get(key, "off") not in ("off", present.get(key)):
            require(image, capability)
