"""Settings: DescribeConfigs (32), AlterConfigs (33), IncrementalAlterConfigs (44), ListConfigResources (74).

Resources are topics, brokers, broker loggers, groups and client metrics subscriptions. Each resource is validated
independently, and results are in request order.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

from sprawl.base.config.definitions import ConfigType
from sprawl.base.config.delays import target_of
from sprawl.base.config.share_groups import DEAD_LETTER_QUEUE
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import CLUSTER, Authorizer, Operation, check_access, group, topic
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.handlers import loggers
from sprawl.broker.handlers.api import Access, AdministrativeAct, ApiHandlers, api
from sprawl.broker.handlers.served_by import ActiveController, NamedBrokers
from sprawl.cluster.controller.config_changes import ConfigChange, ConfigOperation, ConfigTarget, without_effect
from sprawl.cluster.controller.config_descriptions import (
    ConfigEntry,
    ConfigSource,
    TopicDescriptions,
    describe_all_brokers,
    describe_broker,
    describe_client_metrics,
    describe_fenced_broker,
    describe_former_replicas,
    describe_group,
    describe_machines,
)
from sprawl.cluster.controller.controller import Controller
from sprawl.cluster.controller.topic_changes import check_topic_name
from sprawl.cluster.metadata.image import CLUSTER_WIDE, FORMER_REPLICAS, ConfigKind, MetadataImage
from sprawl.cluster.metadata.own_settings import topic_settings
from sprawl.cluster.metadata.settings import ClusterSettings
from sprawl_protocol.api import ApiKey
from sprawl_protocol.compiler import put_varint
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.framing import frame_parts
from sprawl_protocol.message import array, binary, field, int16, int32
from sprawl_protocol.messages import (
    AlterConfigsRequest,
    AlterConfigsResourceResponse,
    AlterConfigsResponse,
    ConfigResource,
    DescribeConfigsRequest,
    DescribeConfigsResource,
    DescribeConfigsResourceResult,
    DescribeConfigsResponse,
    DescribeConfigsResult,
    DescribeConfigsSynonym,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
    ListConfigResourcesRequest,
    ListConfigResourcesResponse,
)
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.text import whole_number

log: Final = logging.getLogger(__name__)

_LISTED_KINDS_SINCE: Final = 1
_DESCRIBED_AT_ONCE: Final = 10
"""Resources that are described and encoded per event loop iteration: a few milliseconds."""

_KINDS: Final[list[ConfigKind]] = [kind for kind in ConfigKind if kind is not ConfigKind.LINK]
"""Resources whose settings clients see and change."""

_THROTTLE_BYTES: Final = 4


def _changed_settings(request: Any, answer: Any) -> Iterator[str]:
    """Yields resources with the keys that were changed."""
    for resource, outcome in zip(request.resources, answer.responses, strict=True):
        if not outcome.error_code:
            kind = ConfigKind(resource.resource_type).name.lower().replace("_", "-")
            keys = ", ".join(config.name for config in resource.configs)
            yield f"{kind} {resource.resource_name or '(all)'}: {keys}"


class ConfigHandlers(ApiHandlers):
    def __init__(
        self,
        controller: Controller,
        image: Callable[[], MetadataImage],
        settings: ClusterSettings,
        authorizer: Authorizer,
    ) -> None:
        self._controller = controller
        self._image = image
        self._settings = settings
        self._authorizer = authorizer
        self._topics = TopicDescriptions(settings)

    # DescribeConfigs

    @api(
        ApiKey.DESCRIBE_CONFIGS,
        served_by=NamedBrokers((ConfigKind.BROKER, ConfigKind.BROKER_LOGGER)),
        access=Access.PER_ITEM,
    )
    async def describe_configs(
        self, context: RequestContext, request: DescribeConfigsRequest
    ) -> DescribeConfigsResponse:
        answer = EncodedConfigs(version=context.api_version)
        async for start in cooperatively(range(0, len(request.resources), _DESCRIBED_AT_ONCE), 1):
            some = request.resources[start : start + _DESCRIBED_AT_ONCE]
            results = [self._describe(context, request, resource) for resource in some]
            answer.results += results
            answer.encoded.append(encode_results(results, context.api_version))
        return answer

    def _describe(
        self, context: RequestContext, request: DescribeConfigsRequest, resource: DescribeConfigsResource
    ) -> DescribeConfigsResult:
        answer = DescribeConfigsResult(resource_type=resource.resource_type, resource_name=resource.resource_name)
        try:
            kind = _kind_of(resource.resource_type)
            self._must(context, Operation.DESCRIBE_CONFIGS, kind, resource.resource_name)
            entries = self._entries(kind, resource.resource_name)
        except ApiError as refusal:
            answer.error_code, answer.error_message = refusal.code, refusal.standard_message
            return answer
        keys = resource.configuration_keys
        if keys and kind is ConfigKind.BROKER and resource.resource_name == CLUSTER_WIDE:
            entries = [*entries, *describe_machines(self._image(), frozenset(keys))]
        if keys and kind is ConfigKind.TOPIC and FORMER_REPLICAS in keys:
            entries = [*entries, *describe_former_replicas(self._image(), resource.resource_name)]
        answer.configs = [_result_of(entry, request) for entry in entries if not keys or entry.name in keys]
        return answer

    def _entries(self, kind: ConfigKind, name: str) -> Iterable[ConfigEntry]:
        """Returns the config entries of a resource. Raises `ApiError`."""
        image = self._image()
        match kind:
            case ConfigKind.TOPIC:
                check_topic_name(name)
                if name not in image.topics:
                    raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"Topic '{name}' does not exist.")
                return self._topics.of_topic(image, name)
            case ConfigKind.BROKER:
                if name == CLUSTER_WIDE:
                    return describe_all_brokers(self._settings, image)
                broker_id = whole_number(name)
                broker = None if broker_id is None else image.brokers.get(broker_id)
                if broker is not None and broker.fenced and name != self._settings.node_name:
                    return describe_fenced_broker(broker)
                self._check_this_broker(name)
                return describe_broker(self._settings, image)
            case ConfigKind.BROKER_LOGGER:
                self._check_this_broker(name)
                return _loggers()
            case ConfigKind.GROUP if name:
                return describe_group(self._settings, image, name)
            case ConfigKind.CLIENT_METRICS if name:
                return describe_client_metrics(image, name)
            case _:
                raise ApiError(ErrorCode.INVALID_REQUEST, f"A {kind.name} resource needs a name.")

    def _check_this_broker(self, name: str) -> None:
        if name != self._settings.node_name:
            raise ApiError(
                ErrorCode.INVALID_REQUEST,
                f"Unexpected broker ID: this is broker {self._settings.node_name}, the request is for {name!r}.",
            )

    # AlterConfigs, IncrementalAlterConfigs

    @api(
        ApiKey.ALTER_CONFIGS,
        served_by=ActiveController(),
        access=Access.PER_ITEM,
        act=AdministrativeAct("settings-changed", _changed_settings),
    )
    async def alter_configs(self, context: RequestContext, request: AlterConfigsRequest) -> AlterConfigsResponse:
        def alteration_of(asked: Any) -> tuple[ConfigTarget, dict[str, str]]:
            missing = sorted(config.name for config in asked.configs if config.value is None)
            if missing:
                raise ApiError(ErrorCode.INVALID_REQUEST, f"Null value not supported for: {', '.join(missing)}.")
            kind = _kind_of(asked.resource_type)
            if kind is ConfigKind.BROKER_LOGGER:
                raise ApiError(ErrorCode.INVALID_REQUEST, "Use IncrementalAlterConfigs to change loggers.")
            wanted = {config.name: config.value for config in asked.configs if config.value is not None}
            return ConfigTarget(kind, asked.resource_name), wanted

        refusals, alterations = await self._judge(context, request, alteration_of)
        results = await self._controller.alter_configs(list(alterations.values()), validate_only=request.validate_only)
        refusals.update(_refused(alterations, results))
        if not request.validate_only:
            _warn_without_effect(alteration for place, alteration in alterations.items() if place not in refusals)
        return AlterConfigsResponse(responses=_outcomes(request.resources, refusals))

    @api(
        ApiKey.INCREMENTAL_ALTER_CONFIGS,
        served_by=NamedBrokers((ConfigKind.BROKER_LOGGER,), otherwise=ActiveController()),
        access=Access.PER_ITEM,
        act=AdministrativeAct("settings-changed", _changed_settings),
    )
    async def incremental_alter_configs(
        self, context: RequestContext, request: IncrementalAlterConfigsRequest
    ) -> IncrementalAlterConfigsResponse:
        def alteration_of(asked: Any) -> tuple[ConfigTarget, list[ConfigChange]]:
            changes = [_change_of(config.name, config.config_operation, config.value) for config in asked.configs]
            return ConfigTarget(_kind_of(asked.resource_type), asked.resource_name), changes

        refusals, alterations = await self._judge(context, request, alteration_of)
        for place in [place for place, (target, _) in alterations.items() if target.kind is ConfigKind.BROKER_LOGGER]:
            target, changes = alterations.pop(place)
            try:
                self._check_this_broker(target.name)
                loggers.change(changes, validate_only=request.validate_only)
            except ApiError as refusal:
                refusals[place] = refusal
        results = await self._controller.incremental_alter_configs(
            list(alterations.values()), validate_only=request.validate_only
        )
        refusals.update(_refused(alterations, results))
        if not request.validate_only:
            done = (alteration for place, alteration in alterations.items() if place not in refusals)
            _warn_without_effect(
                (target, [change.name for change in changes if change.value is not None]) for target, changes in done
            )
        return IncrementalAlterConfigsResponse(responses=_outcomes(request.resources, refusals))

    async def _judge[W](
        self,
        context: RequestContext,
        request: AlterConfigsRequest | IncrementalAlterConfigsRequest,
        alteration_of: Callable[[Any], W],
    ) -> tuple[dict[int, ApiError], dict[int, W]]:
        """Returns the resources that are rejected immediately, and the alterations of the rest, by request index."""
        resources: Sequence[Any] = request.resources
        times = Counter((resource.resource_type, resource.resource_name) for resource in resources)
        refusals: dict[int, ApiError] = {}
        alterations: dict[int, W] = {}
        async for place, resource in cooperatively(enumerate(resources)):
            try:
                if times[resource.resource_type, resource.resource_name] > 1:
                    raise ApiError(ErrorCode.INVALID_REQUEST, "Each resource must appear at most once.")
                _check_once(config.name for config in resource.configs)
                alteration = alteration_of(resource)
                self._must(context, Operation.ALTER_CONFIGS, _kind_of(resource.resource_type), resource.resource_name)
                values = {config.name: config.value or "" for config in resource.configs}
                queue = topic_settings(self._image(), values.get(DEAD_LETTER_QUEUE, "").strip())
                if target := target_of(values) or queue.delivers_to:  # brokers write there on the user's behalf
                    check_access(self._authorizer, context, Operation.WRITE, topic(target))
            except ApiError as refusal:
                refusals[place] = refusal
            else:
                alterations[place] = alteration
        return refusals, alterations

    # ListConfigResources

    @api(ApiKey.LIST_CONFIG_RESOURCES, access=Operation.DESCRIBE_CONFIGS)
    def list_config_resources(
        self, context: RequestContext, request: ListConfigResourcesRequest
    ) -> ListConfigResourcesResponse:
        """Version 0 lists only client metrics. Later versions list the requested types, or all (KIP-1142)."""
        image = self._image()
        if context.api_version < _LISTED_KINDS_SINCE:
            kinds: list[ConfigKind] = [ConfigKind.CLIENT_METRICS]
        else:
            unknown = [number for number in request.resource_types if number not in _KINDS]
            if unknown:
                return ListConfigResourcesResponse(error_code=ErrorCode.UNSUPPORTED_VERSION)
            kinds = [ConfigKind(number) for number in dict.fromkeys(request.resource_types)] or _KINDS
        resources: list[ConfigResource] = []
        for kind in kinds:
            match kind:
                case ConfigKind.TOPIC:
                    names = sorted(image.topics)
                case ConfigKind.BROKER | ConfigKind.BROKER_LOGGER:
                    names = [str(broker) for broker in sorted(image.brokers)]
                case ConfigKind.GROUP | ConfigKind.CLIENT_METRICS:
                    names = sorted(image.configured(kind))
            resources += [ConfigResource(resource_name=name, resource_type=kind) for name in names]
        return ListConfigResourcesResponse(config_resources=resources)

    # Access

    def _must(self, context: RequestContext, operation: Operation, kind: ConfigKind, name: str) -> None:
        resource = topic(name) if kind is ConfigKind.TOPIC else group(name) if kind is ConfigKind.GROUP else CLUSTER
        check_access(self._authorizer, context, operation, resource)


def _kind_of(number: int) -> ConfigKind:
    if number not in _KINDS:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"Unknown resource type {number}.")
    return ConfigKind(number)


def _change_of(name: str, number: int, value: str | None) -> ConfigChange:
    try:
        operation = ConfigOperation(number)
    except ValueError:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"Unknown operation {number} on {name}.") from None
    if value is None and operation is not ConfigOperation.DELETE:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"Null value not supported for: {name}.")
    return ConfigChange(name, operation, None if operation is ConfigOperation.DELETE else value)


def _check_once(names: Iterable[str]) -> None:
    twice = sorted(name for name, times in Counter(names).items() if times > 1)
    if twice:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"These keys occur twice: {', '.join(twice)}.")


def _refused[W](alterations: dict[int, W], results: Sequence[object]) -> dict[int, ApiError]:
    return {place: result for place, result in zip(alterations, results, strict=True) if isinstance(result, ApiError)}


def _outcomes(resources: Iterable[Any], refusals: Mapping[int, ApiError]) -> list[AlterConfigsResourceResponse]:
    """Builds the results. `refusals` has the rejected resources by request index."""
    return [
        AlterConfigsResourceResponse(
            error_code=refusals[place].code if place in refusals else ErrorCode.NONE,
            error_message=refusals[place].standard_message if place in refusals else None,
            resource_type=resource.resource_type,
            resource_name=resource.resource_name,
        )
        for place, resource in enumerate(resources)
    ]


def _warn_without_effect(changed: Iterable[tuple[ConfigTarget, Iterable[str]]]) -> None:
    """Logs the warning instead of returning it, because some clients treat any message as a failure."""
    for target, names in changed:
        for name, reason in without_effect(target, names).items():
            log.warning(
                "%s %s: %s was stored, but has no effect: %s", target.kind.name, target.name or "*", name, reason
            )


def _loggers() -> list[ConfigEntry]:
    return [
        ConfigEntry(name, level, ConfigSource.BROKER_LOGGER, ConfigType.STRING, "", False, False, ())
        for name, level in loggers.levels().items()
    ]


def _result_of(entry: ConfigEntry, request: DescribeConfigsRequest) -> DescribeConfigsResourceResult:
    return DescribeConfigsResourceResult(
        name=entry.name,
        value=entry.value,
        read_only=entry.read_only,
        config_source=entry.source,
        is_sensitive=entry.sensitive,
        synonyms=[
            DescribeConfigsSynonym(name=origin.name, value=origin.value, source=origin.source)
            for origin in entry.origins
        ]
        if request.include_synonyms
        else [],
        config_type=entry.type,
        documentation=entry.documentation if request.include_documentation else None,
    )


class EncodedConfigs(DescribeConfigsResponse):
    """A response whose results are encoded for one version over several event loop iterations, but remain readable.

    Encoding one topic's settings takes 0.1 ms, and consoles request all topics at once. The bytes are identical to
    those of `DescribeConfigsResponse.build`, because they are sliced from encoded responses with a few results each.
    """

    throttle_time_ms: int = field(int32, default=0)
    results: list[DescribeConfigsResult] = field(array(DescribeConfigsResult), default_factory=list)
    version: int = field(int16, default=0)
    encoded: list[Buffer] = field(binary, default_factory=list)

    def build(self, version: int) -> list[Buffer]:
        assert version == self.version, "it was encoded for the client that asked"
        head = bytearray(self.throttle_time_ms.to_bytes(_THROTTLE_BYTES, "big"))
        if self.is_flexible(version):
            put_varint(head, len(self.results) + 1)
            return [head, *self.encoded, b"\0"]
        return [head + len(self.results).to_bytes(4, "big"), *self.encoded]

    def framed(self, version: int, correlation_id: int) -> list[Buffer]:
        return frame_parts(self.build(version), self.header_version(version), correlation_id)


def encode_results(results: Sequence[DescribeConfigsResult], version: int) -> bytes:
    """Returns up to 100 results, encoded as they appear in a response."""
    data = DescribeConfigsResponse(results=list(results)).encode(version)
    return (
        data[_THROTTLE_BYTES + 1 : -1] if DescribeConfigsResponse.is_flexible(version) else data[_THROTTLE_BYTES + 4 :]
    )
