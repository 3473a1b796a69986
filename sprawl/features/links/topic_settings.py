"""Decides which of a source topic's settings its mirror gets.

A mirror must treat records as its source does, so it gets every synced value that differs from the effective local
value, even if that value is the source's default.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from sprawl.base.client.topic_client import error_code
from sprawl.base.config.delays import DELIVER_TO
from sprawl.base.config.topics import FOREVER, TOPIC_DEFINITIONS, TopicConfig
from sprawl.cluster.controller.config_descriptions import ConfigSource
from sprawl.cluster.metadata.mirrors import MIRRORED_SETTINGS
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import DescribeConfigsResponse

_TIMESTAMP_DIFFERENCE: Final = "message.timestamp.difference.max.ms"
"""The one limit that Kafka had before 3.6, for both directions."""
_TIMESTAMP_LIMITS: Final = ("message.timestamp.before.max.ms", "message.timestamp.after.max.ms")
WATCHED: Final = frozenset({*MIRRORED_SETTINGS, DELIVER_TO, _TIMESTAMP_DIFFERENCE})


class SourceSetting(NamedTuple):
    value: str
    origin: int
    """A number of `ConfigSource`."""


SourceSettings = Mapping[str, SourceSetting]


def read_settings(answer: DescribeConfigsResponse) -> dict[str, SourceSettings | ErrorCode]:
    """Returns the effective settings of each topic or group, or the source's error for it."""
    resources: dict[str, SourceSettings | ErrorCode] = {}
    for result in answer.results:
        settings = {
            entry.name: SourceSetting(entry.value, entry.config_source)
            for entry in result.configs
            if entry.value is not None
        }
        if (difference := settings.pop(_TIMESTAMP_DIFFERENCE, None)) is not None:
            for name in _TIMESTAMP_LIMITS:
                is_default = name not in settings or settings[name].origin == ConfigSource.DEFAULT
                if name not in settings or (is_default and difference.origin != ConfigSource.DEFAULT):
                    settings[name] = difference
        # A source without such limits, like Redpanda 24, accepts any timestamp.
        if "message.timestamp.type" in settings:
            settings = dict.fromkeys(_TIMESTAMP_LIMITS, SourceSetting(str(FOREVER), ConfigSource.DEFAULT)) | settings
        resources[result.resource_name] = error_code(result.error_code) if result.error_code else settings
    return resources


def settings_to_copy(settings: SourceSettings, inherited: TopicConfig) -> dict[str, str]:
    """Returns the source's topic settings that the mirror must set explicitly.

    `inherited` has this cluster's topic defaults.
    """
    return {
        name: setting.value
        for name, setting in settings.items()
        if setting.origin != ConfigSource.DEFAULT
        or (name in MIRRORED_SETTINGS and not is_in_force(inherited, name, setting.value))
    }


def is_in_force(config: TopicConfig, name: str, value: str) -> bool:
    """Compares values by their meaning, because clusters spell them differently."""
    if not is_allowed(name, value):
        return False
    definition = TOPIC_DEFINITIONS[name]
    wanted = definition.parse(value)
    present = config.value_of(name)
    if isinstance(wanted, tuple):
        return set(wanted) == set(present)
    return bool(present == (wanted if definition.enum is None else definition.enum(wanted)))


def is_allowed(name: str, value: str) -> bool:
    """Returns True if topics here can have this setting with this value."""
    try:
        TOPIC_DEFINITIONS[name].parse(value)
    except KeyError, ValueError:
        return False
    return True


def why_unknown(error: ErrorCode | None) -> str:
    """Explains that a topic is not copied because the source does not report its settings."""
    if error is ErrorCode.TOPIC_AUTHORIZATION_FAILED:
        return "the link's user lacks DESCRIBE_CONFIGS at the source"
    return f"the source did not report the topic's settings{'' if error is None else f' ({error.name})'}"
