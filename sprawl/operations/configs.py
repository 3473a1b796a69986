"""Reads and changes settings of topics, brokers and groups, and subscriptions to the metrics of clients."""

from __future__ import annotations

from collections.abc import AsyncIterator, Container, Iterable, Mapping, Sequence
from typing import Final

from sprawl.base.config.definitions import text_of
from sprawl.base.config.share_groups import DEAD_LETTER_QUEUE
from sprawl.base.config.topics import TOPIC_DEFINITIONS, TopicConfig
from sprawl.base.contract.configs import SETTING_SOURCES, DescribedSetting, ListedSubscription, SettingValue
from sprawl.cluster.metadata.own_settings import OwnTopicSettings
from sprawl.cluster.metadata.topic_copies import COPY_SETTINGS
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.errors import CONFLICT, DENIED, NOT_FOUND, ClusterRefusedError, must_succeed
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    DescribeConfigsRequest,
    DescribeConfigsResource,
    DescribeConfigsResourceResult,
    DescribeConfigsResponse,
    DescribeConfigsResult,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsRequestAlterableConfig,
    IncrementalAlterConfigsRequestAlterConfigsResource,
    IncrementalAlterConfigsResponse,
    ListConfigResourcesRequest,
    ListConfigResourcesResponse,
)
from sprawl_protocol.text import whole_number

CLIENT_METRICS: Final = "client-metrics"
KINDS: Final = {"topic": 2, "broker": 4, CLIENT_METRICS: 16, "group": 32}
"""Kafka's numbers for the types of resources with settings."""
_SOURCES: Final = SETTING_SOURCES | {3: "all brokers"}
DEFAULT: Final = 5
"""DescribeConfigs' number for a value that was not set."""
_ALL_BROKERS: Final = _SOURCES[3]
_UNITS: Final = {"hours": 3_600_000, "minutes": 60_000}
_SET: Final = 0
_DELETE: Final = 1
_APPEND: Final = 2
_AT_ONCE: Final = 200
_ITS_OWN: Final = 7
"""Source of a value that a subscription sets itself."""
_LETTER_PREFIX: Final = "errors.deadletterqueue.topic.name.prefix"
_TAKES_LETTERS: Final = "errors.deadletterqueue.group.enable"


async def describe_settings(
    cluster: ClusterQueries, kind: str, name: str, *, everything: bool
) -> list[DescribedSetting]:
    """Returns the settings that differ from their defaults, or all.

    Brokers also report the source of log.retention.hours for log.retention.ms, even if that has no value.
    """
    rows = [
        DescribedSetting(
            name=setting.name,
            value=None if setting.is_sensitive else setting.value,
            default=_default(kind, setting),
            set_by=source_name(setting.config_source),
            read_only=setting.read_only,
        )
        for setting in await settings_of(cluster, kind, name)
        if everything or (setting.config_source != DEFAULT and (setting.value is not None or setting.is_sensitive))
    ]
    # min.insync.replicas has a cluster-wide value from the first start, so its source alone does not show a change.
    return [row for row in rows if everything or row.set_by != _ALL_BROKERS or row.value != row.default]


async def settings_of(
    cluster: ClusterQueries, kind: str, name: str, keys: list[str] | None = None
) -> list[DescribeConfigsResourceResult]:
    """Returns the broker's own description of these settings or of all, by name."""
    wanted = DescribeConfigsResource(resource_type=KINDS[kind], resource_name=name, configuration_keys=keys)
    request = DescribeConfigsRequest(resources=[wanted], include_synonyms=True)
    (result,) = (await cluster.ask(request, DescribeConfigsResponse, _whom(kind, name))).results
    must_succeed(f"{kind} {name or '(all)'}", result)
    return sorted(result.configs, key=lambda setting: setting.name)


async def topic_config_of(cluster: ClusterQueries, topic: str) -> TopicConfig:
    """Returns the settings that are in force for a topic. Raises `ClusterRefusedError`."""
    described = {setting.name: setting.value for setting in await settings_of(cluster, "topic", topic) if setting.value}
    return OwnTopicSettings.described(described).in_force(None)


async def visible_topic_config(cluster: ClusterQueries, topic: str) -> TopicConfig:
    """Returns the defaults for a user who may not describe the topic's settings. Raises `ClusterRefusedError`."""
    try:
        return await topic_config_of(cluster, topic)
    except ClusterRefusedError as problem:
        if problem.exit_code not in (DENIED, NOT_FOUND):  # the next request reports a missing topic
            raise
        return OwnTopicSettings.described({}).in_force(None)


async def setting_of(cluster: ClusterQueries, kind: str, name: str | int, key: str) -> str | None:
    """Returns a setting's value, or None if the broker does not know or reveal it."""
    return next((setting.value for setting in await settings_of(cluster, kind, str(name)) if setting.name == key), None)


async def alter_settings(
    cluster: ClusterQueries,
    kind: str,
    name: str,
    changes: Mapping[str, str | None],
    *,
    only_check: bool,
    anywhere: bool = False,
    append: bool = False,
) -> None:
    """Sets values, or with `append` adds them to lists. None restores a default.

    Kafka's brokers change only their own settings; `anywhere` asks any broker."""
    configs = [
        IncrementalAlterConfigsRequestAlterableConfig(
            name=key, config_operation=_DELETE if value is None else _APPEND if append else _SET, value=value
        )
        for key, value in changes.items()
    ]
    resource = IncrementalAlterConfigsRequestAlterConfigsResource(
        resource_type=KINDS[kind], resource_name=name, configs=configs
    )
    request = IncrementalAlterConfigsRequest(resources=[resource], validate_only=only_check)
    broker = None if anywhere else _whom(kind, name)
    (result,) = (await cluster.ask(request, IncrementalAlterConfigsResponse, broker)).responses
    must_succeed(f"{kind} {name or '(all)'}", result)


async def check_dead_letter_topic(cluster: ClusterQueries, kind: str, changes: Mapping[str, str | None]) -> None:
    """Rejects a dead-letter topic that takes no letters, which Kafka's API accepts. Raises `ClusterRefusedError`."""
    topic = (changes.get(DEAD_LETTER_QUEUE) or "").strip() if kind == "group" else ""
    if topic and (problem := await dead_letter_problem(cluster, topic)):
        raise ClusterRefusedError(f"dead letters cannot be written to the topic {topic}: {problem}", CONFLICT)


async def dead_letter_problem(cluster: ClusterQueries, topic: str) -> str | None:
    """Returns the reason why a share group could not write dead letters to the topic now.

    Returns None if it could, or if the user may not read the settings. Raises `ClusterRefusedError`."""
    is_created = False
    try:
        broker = str((await cluster.brokers())[0])
        rules = {setting.name: setting.value for setting in await settings_of(cluster, "broker", broker)}
        prefix = rules.get(_LETTER_PREFIX) or ""
        if not topic.startswith(prefix):
            return f"its name must begin with {prefix!r} ({_LETTER_PREFIX})"
        is_created = rules.get("errors.deadletterqueue.auto.create.topics.enable") == "true"
        if await setting_of(cluster, "topic", topic, _TAKES_LETTERS) != "true":
            return f"it needs the setting {_TAKES_LETTERS}=true"
    except ClusterRefusedError as problem:
        if problem.exit_code not in (NOT_FOUND, DENIED):
            raise
        if problem.exit_code == NOT_FOUND and not is_created:
            return f"it does not exist. Create it with the setting {_TAKES_LETTERS}=true"
    return None


def level_of(kind: str, name: str) -> int:
    """Returns the source that a value has if it is set on this resource, by Kafka's numbers."""
    wanted = _ALL_BROKERS if kind == "broker" and not name else kind
    return next(number for number, source in _SOURCES.items() if source == wanted)


def source_name(source: int) -> str:
    return _SOURCES.get(source, str(source))


def value_without(kind: str, setting: DescribeConfigsResourceResult, level: int) -> str | None:
    """Returns the value that applies once the one at this level is removed."""
    return _default(kind, setting, _SOURCES.keys() - {level})


def _default(kind: str, setting: DescribeConfigsResourceResult, sources: Container[int] = (DEFAULT,)) -> str | None:
    """Returns the default value. Brokers leave it out for topics and brokers if it has another name, such as
    `log.retention.hours`."""
    known_as = next((synonym for synonym in setting.synonyms if synonym.source in sources), None)
    if known_as is None:
        from sprawl.base.config.broker import BROKER_DEFINITIONS  # would add a tenth to every command's start

        known = (TOPIC_DEFINITIONS if kind == "topic" else BROKER_DEFINITIONS).get(setting.name)
        return None if known is None else text_of(known.default)
    unit = _UNITS.get(known_as.name.rpartition(".")[2])
    if setting.name.endswith(".ms") and unit is not None and known_as.value is not None:
        return str(int(known_as.value) * unit)
    return known_as.value


def _whom(kind: str, name: str) -> int | None:
    """Returns the broker to ask, because a broker describes only its own settings."""
    return whole_number(name) if kind == "broker" else None


async def topic_settings(
    cluster: ClusterQueries, topics: Iterable[str], keys: Sequence[str]
) -> dict[str, dict[str, str]]:
    """Returns these settings of each topic that still exists."""
    return {
        result.resource_name: {config.name: config.value or "" for config in result.configs}
        async for result in described_settings(cluster, "topic", topics, list(keys))
        if not result.error_code
    }


async def copy_holders_among(cluster: ClusterQueries, topics: Iterable[str]) -> dict[str, OwnTopicSettings]:
    """Returns the argument of `copies_of`, as far as the user may describe the settings of these topics."""
    return {
        name: OwnTopicSettings.described({key: text for key, text in texts.items() if text})
        for name, texts in (await topic_settings(cluster, topics, COPY_SETTINGS)).items()
    }


async def own_settings(cluster: ClusterQueries, kind: str, names: Iterable[str]) -> dict[str, dict[str, str]]:
    """Returns the settings that each topic or group has set itself, without topics that were deleted meanwhile.

    Raises `ClusterRefusedError`."""
    settings: dict[str, dict[str, str]] = {}
    async for result in described_settings(cluster, kind, names, None):
        if result.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            continue
        must_succeed(f"{kind} {result.resource_name}", result)
        own = [config for config in result.configs if _SOURCES.get(config.config_source) == kind]
        settings[result.resource_name] = dict(sorted((config.name, config.value or "") for config in own))
    return dict(sorted(settings.items()))


async def described_settings(
    cluster: ClusterQueries, kind: str, wanted: Iterable[str], keys: list[str] | None, *, synonyms: bool = False
) -> AsyncIterator[DescribeConfigsResult]:
    names = sorted(set(wanted))
    for at in range(0, len(names), _AT_ONCE):
        resources = [
            DescribeConfigsResource(resource_type=KINDS[kind], resource_name=name, configuration_keys=keys)
            for name in names[at : at + _AT_ONCE]
        ]
        request = DescribeConfigsRequest(resources=resources, include_synonyms=synonyms)
        for result in (await cluster.ask(request, DescribeConfigsResponse)).results:
            yield result


async def configured_names(cluster: ClusterQueries, kind: str) -> list[str]:
    """Returns the groups or subscriptions that have settings. Raises `ClusterRefusedError`."""
    if kind != CLIENT_METRICS and cluster.version_of(ListConfigResourcesRequest) < 1:
        raise ClusterRefusedError.of(
            f"{kind}s", ErrorCode.UNSUPPORTED_VERSION, "Kafka supports listing them from version 4.1"
        )
    answer = await cluster.ask(ListConfigResourcesRequest(resource_types=[KINDS[kind]]), ListConfigResourcesResponse)
    must_succeed(kind.replace("-", " "), answer)
    return sorted(resource.resource_name for resource in answer.config_resources)


async def list_subscriptions(cluster: ClusterQueries) -> list[ListedSubscription]:
    rows = []
    for name in await configured_names(cluster, CLIENT_METRICS):
        values = {setting.name: setting.value for setting in await settings_of(cluster, CLIENT_METRICS, name)}
        rows.append(
            ListedSubscription(
                name=name,
                metrics=values.get("metrics") or "",
                interval_ms=int(values.get("interval.ms") or 0),
                match=values.get("match") or "",
            )
        )
    return rows


async def delete_subscription(cluster: ClusterQueries, name: str, *, execute: bool) -> list[SettingValue]:
    """Returns the settings that would be deleted, or were."""
    own = [setting for setting in await settings_of(cluster, CLIENT_METRICS, name) if setting.config_source == _ITS_OWN]
    if not own:
        raise ClusterRefusedError(f"subscription {name} does not exist", NOT_FOUND)
    if execute:
        await alter_settings(
            cluster, CLIENT_METRICS, name, dict.fromkeys(setting.name for setting in own), only_check=False
        )
    return [SettingValue(setting.name, setting.value) for setting in own]
