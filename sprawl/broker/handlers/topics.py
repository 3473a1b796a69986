"""Topic management: CreateTopics (19), DeleteTopics (20), CreatePartitions (37).

Each item is validated independently and has its own result. The response waits until a new topic is usable on this
broker, so that the client's next request finds it.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from typing import Any, Final
from uuid import UUID

from sprawl.base.config.delays import target_of
from sprawl.base.config.topics import TopicConfig
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import CLUSTER, Authorizer, Operation, topic
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.handlers.api import Access, AdministrativeAct, ApiHandlers, api, succeeded
from sprawl.broker.handlers.served_by import ActiveController
from sprawl.broker.quotas.client_quotas import MutationCharges, MutationQuota
from sprawl.cluster.controller.config_descriptions import TopicDescriptions
from sprawl.cluster.controller.controller import Controller
from sprawl.cluster.controller.topic_changes import NewPartitions, WantedTopic
from sprawl.cluster.metadata.image import MetadataImage, TopicImage
from sprawl.cluster.metadata.settings import ClusterSettings
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    CreatableTopic,
    CreatableTopicConfigs,
    CreatableTopicResult,
    CreatePartitionsRequest,
    CreatePartitionsResponse,
    CreatePartitionsTopic,
    CreatePartitionsTopicResult,
    CreateTopicsRequest,
    CreateTopicsResponse,
    DeletableTopicResult,
    DeleteTopicsRequest,
    DeleteTopicsResponse,
)
from sprawl_protocol.primitives import NO_ID

_DELETION_DISABLED_SINCE: Final = 3
_IDS_SINCE: Final = 6
_CONFIGS_SINCE: Final = 5
_CREATE_REFUSED_SINCE: Final = 6
"""First version that supports the quota error (KIP-599). The next two constants are analogous."""
_DELETE_REFUSED_SINCE: Final = 5
_ADD_REFUSED_SINCE: Final = 3
_ANSWERED_AT_ONCE: Final = 10
"""New topics whose settings are described per event loop iteration."""

Settled = Callable[[int], Awaitable[None]]
"""Returns when the changes up to a metadata offset have taken effect on this node."""


def _deleted_topics(_: Any, answer: Any) -> Iterator[str]:
    return (response.name or str(response.topic_id) for response in answer.responses if not response.error_code)


GrowthCheck = Callable[[str, int], Awaitable[None]]
"""Takes a topic and its new number of partitions. Raises `ApiError` if the topic must not grow now."""


class TopicHandlers(ApiHandlers):
    def __init__(
        self,
        controller: Controller,
        image: Callable[[], MetadataImage],
        settings: ClusterSettings,
        authorizer: Authorizer,
        settled: Settled,
        mutations: MutationQuota,
        check_may_grow: GrowthCheck,
    ) -> None:
        self._controller = controller
        self._image = image
        self._settings = settings
        self._authorizer = authorizer
        self._settled = settled
        self._mutations = mutations
        self._check_may_grow = check_may_grow
        self._descriptions = TopicDescriptions(settings)

    # CreateTopics

    @api(
        ApiKey.CREATE_TOPICS,
        served_by=ActiveController(),
        access=Access.PER_ITEM,
        act=AdministrativeAct("topics-created", succeeded("topics")),
    )
    async def create_topics(self, context: RequestContext, request: CreateTopicsRequest) -> CreateTopicsResponse:
        answers: dict[str, CreatableTopicResult] = {}
        wanted: list[CreatableTopic] = []
        may_create_any = self._authorizer.authorize(context, Operation.CREATE, CLUSTER, quiet=True)
        mentions = Counter(each.name for each in request.topics)
        for topic_entry in request.topics:
            if mentions[topic_entry.name] > 1:
                answers[topic_entry.name] = _not_created(
                    topic_entry.name, ErrorCode.INVALID_REQUEST, "Duplicate topic name."
                )
            elif not (may_create_any or self._may(context, Operation.CREATE, topic_entry.name)):
                answers[topic_entry.name] = _not_created(
                    topic_entry.name,
                    ErrorCode.TOPIC_AUTHORIZATION_FAILED,
                    f"{context.principal} is not authorized to CREATE this topic.",
                )
            elif (
                target := target_of({config.name: config.value or "" for config in topic_entry.configs})
            ) and not self._may(context, Operation.WRITE, target):
                answers[topic_entry.name] = _not_created(
                    topic_entry.name,
                    ErrorCode.TOPIC_AUTHORIZATION_FAILED,
                    f"{context.principal} is not authorized to WRITE to {target}.",
                )
            else:
                answers[topic_entry.name] = CreatableTopicResult(name=topic_entry.name)
                wanted.append(topic_entry)
        charges = self._mutations.for_request(context, strict=context.api_version >= _CREATE_REFUSED_SINCE)
        results = await self._controller.create_topics(
            [_new_topic(each) for each in wanted],
            validate_only=request.validate_only,
            charge=charges.charge,
        )
        async for topic_entry, result in cooperatively(zip(wanted, results, strict=True), _ANSWERED_AT_ONCE):
            if isinstance(result, ApiError):
                answers[topic_entry.name] = _not_created(topic_entry.name, result.code, result.message)
            else:
                answers[topic_entry.name] = self._created(
                    context, topic_entry, result, validate_only=request.validate_only
                )
        if not request.validate_only:
            await self._settle(request.timeout_ms)
        return CreateTopicsResponse(topics=list(answers.values()), throttle_time_ms=charges.throttle_ms)

    def _created(
        self, context: RequestContext, requested: CreatableTopic, made: TopicImage, *, validate_only: bool
    ) -> CreatableTopicResult:
        answer = CreatableTopicResult(name=made.name, topic_id=NO_ID if validate_only else made.id, error_message=None)
        if context.api_version < _CONFIGS_SINCE:
            return answer
        if not self._may(context, Operation.DESCRIBE_CONFIGS, made.name, quiet=True):
            answer.topic_config_error_code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
            answer.configs = None
            return answer
        image = self._image()
        own = {config.name: config.value for config in requested.configs if config.value is not None}
        config = TopicConfig.accepted(own, self._settings.broker(image))
        answer.num_partitions = len(made.partitions)
        answer.replication_factor = len(made.partitions[0].replicas)
        answer.configs = [
            CreatableTopicConfigs(
                name=entry.name,
                value=entry.value,
                read_only=entry.read_only,
                config_source=entry.source,
                is_sensitive=entry.sensitive,
            )
            for entry in self._descriptions.of(image, config, own, answer.replication_factor)
        ]
        return answer

    # DeleteTopics

    @api(
        ApiKey.DELETE_TOPICS,
        served_by=ActiveController(),
        access=Access.PER_ITEM,
        act=AdministrativeAct("topics-deleted", _deleted_topics),
    )
    async def delete_topics(self, context: RequestContext, request: DeleteTopicsRequest) -> DeleteTopicsResponse:
        requested = (
            [(topic.name, topic.topic_id) for topic in request.topics]
            if context.api_version >= _IDS_SINCE
            else [(name, NO_ID) for name in request.topic_names]
        )
        if not self._settings.static.delete_topic_enable:
            code = (
                ErrorCode.TOPIC_DELETION_DISABLED
                if context.api_version >= _DELETION_DISABLED_SINCE
                else ErrorCode.INVALID_REQUEST
            )
            refusal = ApiError(code, "Topic deletion is disabled (delete.topic.enable=false).")
            return DeleteTopicsResponse(responses=[_not_deleted(name, id_, refusal) for name, id_ in requested])
        charges = self._mutations.for_request(context, strict=context.api_version >= _DELETE_REFUSED_SINCE)
        answers, doomed = await self._find_doomed(context, requested, charges)
        results = await self._controller.delete_topics(list(doomed))
        for (topic_id, name), result in zip(doomed.items(), results, strict=True):
            done = DeletableTopicResult(name=name, topic_id=topic_id)
            answers.append(_not_deleted(name, topic_id, result) if isinstance(result, ApiError) else done)
        await self._settle(request.timeout_ms)
        return DeleteTopicsResponse(responses=answers, throttle_time_ms=charges.throttle_ms)

    async def _find_doomed(
        self, context: RequestContext, requested: Sequence[tuple[str | None, UUID]], charges: MutationCharges
    ) -> tuple[list[DeletableTopicResult], dict[UUID, str]]:
        """Returns the errors and the topics to delete. A client without DESCRIBE cannot learn that a topic exists."""
        image = self._image()
        may_delete_any = self._authorizer.authorize(context, Operation.DELETE, CLUSTER, quiet=True)
        times = Counter(requested)
        refusals: list[DeletableTopicResult] = []
        doomed: dict[UUID, str] = {}
        async for name, topic_id in cooperatively(times):
            try:
                if times[name, topic_id] > 1:
                    raise ApiError(ErrorCode.INVALID_REQUEST, "Duplicate topic name or ID.")
                topic = _asked_for(image, name, topic_id)
                if not may_delete_any:
                    self._check_may_delete(context, name, topic)
                if topic is None:
                    raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"Topic '{name}' does not exist.")
                if topic.id in doomed:
                    del doomed[topic.id]
                    raise ApiError(ErrorCode.INVALID_REQUEST, "The request lists the topic twice: by name and by ID.")
                charges.charge(len(topic.partitions))
            except ApiError as refusal:
                refusals.append(_not_deleted(name, topic_id, refusal))
            else:
                doomed[topic.id] = topic.name
        return refusals, doomed

    def _check_may_delete(self, context: RequestContext, name: str | None, topic: TopicImage | None) -> None:
        known_as = topic.name if topic is not None else name
        assert known_as is not None, "_asked_for found it by id, or it has a name"
        if not self._may(context, Operation.DESCRIBE, known_as) or (
            topic is not None and not self._may(context, Operation.DELETE, known_as)
        ):
            raise ApiError(
                ErrorCode.TOPIC_AUTHORIZATION_FAILED, f"{context.principal} is not authorized to DELETE this topic."
            )

    # CreatePartitions

    @api(
        ApiKey.CREATE_PARTITIONS,
        served_by=ActiveController(),
        access=Access.PER_ITEM,
        act=AdministrativeAct("partitions-added", succeeded("results")),
    )
    async def create_partitions(
        self, context: RequestContext, request: CreatePartitionsRequest
    ) -> CreatePartitionsResponse:
        answers: dict[str, CreatePartitionsTopicResult] = {}
        wanted: list[CreatePartitionsTopic] = []
        mentions = Counter(each.name for each in request.topics)
        async for topic_entry in cooperatively(request.topics):
            answers[topic_entry.name] = answer = CreatePartitionsTopicResult(name=topic_entry.name)
            if mentions[topic_entry.name] > 1:
                answer.error_code, answer.error_message = ErrorCode.INVALID_REQUEST, "Duplicate topic name."
            elif not self._may(context, Operation.ALTER, topic_entry.name):
                answer.error_code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
                answer.error_message = f"{context.principal} is not authorized to ALTER this topic."
            else:
                try:
                    await self._check_may_grow(topic_entry.name, topic_entry.count)
                    wanted.append(topic_entry)
                except ApiError as refusal:
                    answer.error_code, answer.error_message = refusal.code, refusal.standard_message
        charges = self._mutations.for_request(context, strict=context.api_version >= _ADD_REFUSED_SINCE)
        results = await self._controller.create_partitions(
            [
                NewPartitions(
                    each.name,
                    each.count,
                    None
                    if each.assignments is None
                    else [tuple(assignment.broker_ids) for assignment in each.assignments],
                )
                for each in wanted
            ],
            validate_only=request.validate_only,
            charge=charges.charge,
        )
        for topic_entry, result in zip(wanted, results, strict=True):
            if isinstance(result, ApiError):
                answers[topic_entry.name].error_code = result.code
                answers[topic_entry.name].error_message = result.standard_message
        if not request.validate_only:
            await self._settle(request.timeout_ms)
        return CreatePartitionsResponse(results=list(answers.values()), throttle_time_ms=charges.throttle_ms)

    def _may(self, context: RequestContext, operation: Operation, name: str, *, quiet: bool = False) -> bool:
        return self._authorizer.authorize(context, operation, topic(name), quiet=quiet)

    async def _settle(self, timeout_ms: int) -> None:
        """Waits for this broker to apply the change. A timeout is not an error, because the change is committed."""
        with suppress(TimeoutError):
            async with asyncio.timeout(max(timeout_ms, 0) / 1000):
                await self._settled(self._image().offset)


def _new_topic(requested: CreatableTopic) -> WantedTopic:
    return WantedTopic(
        requested.name,
        requested.num_partitions,
        requested.replication_factor,
        [(assignment.partition_index, tuple(assignment.broker_ids)) for assignment in requested.assignments],
        {config.name: config.value for config in requested.configs},
    )


def _asked_for(image: MetadataImage, name: str | None, topic_id: UUID) -> TopicImage | None:
    """Returns the requested topic, or None if no topic has this name. Raises `ApiError`."""
    if name is None and topic_id == NO_ID:
        raise ApiError(ErrorCode.INVALID_REQUEST, "Neither topic name nor id were specified.")
    if name is not None and topic_id != NO_ID:
        raise ApiError(ErrorCode.INVALID_REQUEST, "Both topic name and id were specified: use one of them.")
    if name is not None:
        return image.topics.get(name)
    topic = image.topics_by_id.get(topic_id)
    if topic is None:
        raise ApiError(ErrorCode.UNKNOWN_TOPIC_ID, f"No topic has the ID {topic_id}.")
    return topic


def _not_created(name: str, code: ErrorCode, message: str) -> CreatableTopicResult:
    return CreatableTopicResult(name=name, error_code=code, error_message=message)


def _not_deleted(name: str | None, topic_id: UUID, refusal: ApiError) -> DeletableTopicResult:
    return DeletableTopicResult(
        name=name, topic_id=topic_id, error_code=refusal.code, error_message=refusal.standard_message
    )
