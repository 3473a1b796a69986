"""Making and removing topics: CreateTopics (19), DeleteTopics (20), CreatePartitions (37).

Each item of a request is judged by itself and answered by itself. Answers wait until the new topic is usable on this
node, so that the client's next request finds it.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from typing import Any, Final
from uuid import UUID

from sprawl.config.delays import target_of
from sprawl.config.topics import TopicConfig
from sprawl.handlers.api import Access, AdministrativeAct, ApiHandlers, api, succeeded
from sprawl.handlers.served_by import ActiveController
from sprawl.quorum.config_descriptions import TopicDescriptions
from sprawl.quorum.controller import Controller
from sprawl.quorum.image import MetadataImage, TopicImage
from sprawl.quorum.settings import ClusterSettings
from sprawl.quorum.topic_changes import NewPartitions, WantedTopic
from sprawl.quotas.client_quotas import MutationCharges, MutationQuota
from sprawl.runtime.turns import in_turns
from sprawl.security.access import CLUSTER, Authorizer, Operation, topic
from sprawl.wire.dispatch import RequestContext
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
"""First version whose clients know the error for an exceeded quota (KIP-599). The next two are alike."""
_DELETE_REFUSED_SINCE: Final = 5
_ADD_REFUSED_SINCE: Final = 3
_ANSWERED_AT_ONCE: Final = 10
"""New topics whose settings are described in one turn of the event loop."""

Settled = Callable[[int], Awaitable[None]]
"""Returns when the changes up to a metadata offset have taken effect on this node."""


def _deleted_topics(_: Any, answer: Any) -> Iterator[str]:
    return (each.name or str(each.topic_id) for each in answer.responses if not each.error_code)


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
        check_may_grow: GrowthCheck | None = None,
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
        asked = Counter(each.name for each in request.topics)
        for each in request.topics:
            if asked[each.name] > 1:
                answers[each.name] = _not_created(each.name, ErrorCode.INVALID_REQUEST, "Duplicate topic name.")
            elif not (may_create_any or self._may(context, Operation.CREATE, each.name)):
                answers[each.name] = _not_created(
                    each.name, ErrorCode.TOPIC_AUTHORIZATION_FAILED, f"{context.principal} may not CREATE this topic."
                )
            elif (target := target_of({one.name: one.value or "" for one in each.configs})) and not self._may(
                context, Operation.WRITE, target
            ):
                answers[each.name] = _not_created(
                    each.name, ErrorCode.TOPIC_AUTHORIZATION_FAILED, f"{context.principal} may not WRITE to {target}."
                )
            else:
                answers[each.name] = CreatableTopicResult(name=each.name)
                wanted.append(each)
        charges = self._mutations.for_request(context, strict=context.api_version >= _CREATE_REFUSED_SINCE)
        results = await self._controller.create_topics(
            [_new_topic(each) for each in wanted],
            validate_only=request.validate_only,
            charge=charges.charge,
        )
        async for each, result in in_turns(zip(wanted, results, strict=True), _ANSWERED_AT_ONCE):
            if isinstance(result, ApiError):
                answers[each.name] = _not_created(each.name, result.code, result.message)
            else:
                answers[each.name] = self._created(context, each, result, validate_only=request.validate_only)
        if not request.validate_only:
            await self._settle(request.timeout_ms)
        return CreateTopicsResponse(topics=list(answers.values()), throttle_time_ms=charges.throttle_ms)

    def _created(
        self, context: RequestContext, asked: CreatableTopic, made: TopicImage, *, validate_only: bool
    ) -> CreatableTopicResult:
        answer = CreatableTopicResult(name=made.name, topic_id=NO_ID if validate_only else made.id, error_message=None)
        if context.api_version < _CONFIGS_SINCE:
            return answer
        if not self._may(context, Operation.DESCRIBE_CONFIGS, made.name, quiet=True):
            answer.topic_config_error_code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
            answer.configs = None
            return answer
        image = self._image()
        own = {each.name: each.value for each in asked.configs if each.value is not None}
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
            for entry in self._descriptions.of(image, config, own)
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
        asked = (
            [(each.name, each.topic_id) for each in request.topics]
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
            return DeleteTopicsResponse(responses=[_not_deleted(name, id_, refusal) for name, id_ in asked])
        charges = self._mutations.for_request(context, strict=context.api_version >= _DELETE_REFUSED_SINCE)
        answers, doomed = self._find_doomed(context, asked, charges)
        results = await self._controller.delete_topics(list(doomed))
        for (topic_id, name), result in zip(doomed.items(), results, strict=True):
            done = DeletableTopicResult(name=name, topic_id=topic_id)
            answers.append(_not_deleted(name, topic_id, result) if isinstance(result, ApiError) else done)
        await self._settle(request.timeout_ms)
        return DeleteTopicsResponse(responses=answers, throttle_time_ms=charges.throttle_ms)

    def _find_doomed(
        self, context: RequestContext, asked: Sequence[tuple[str | None, UUID]], charges: MutationCharges
    ) -> tuple[list[DeletableTopicResult], dict[UUID, str]]:
        """The refusals, and what may be deleted. A client without DESCRIBE does not learn that a topic exists."""
        image = self._image()
        may_delete_any = self._authorizer.authorize(context, Operation.DELETE, CLUSTER, quiet=True)
        times = Counter(asked)
        refusals: list[DeletableTopicResult] = []
        doomed: dict[UUID, str] = {}
        for name, topic_id in times:
            try:
                if times[name, topic_id] > 1:
                    raise ApiError(ErrorCode.INVALID_REQUEST, "Duplicate topic name or id.")
                found = _asked_for(image, name, topic_id)
                if not may_delete_any:
                    self._check_may_delete(context, name, found)
                if found is None:
                    raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"There is no topic '{name}'.")
                if found.id in doomed:
                    del doomed[found.id]
                    raise ApiError(ErrorCode.INVALID_REQUEST, "The request names the topic twice: by name and by id.")
                charges.charge(len(found.partitions))
            except ApiError as refusal:
                refusals.append(_not_deleted(name, topic_id, refusal))
            else:
                doomed[found.id] = found.name
        return refusals, doomed

    def _check_may_delete(self, context: RequestContext, name: str | None, found: TopicImage | None) -> None:
        known_as = found.name if found is not None else name
        assert known_as is not None, "_asked_for found it by id, or it has a name"
        if not self._may(context, Operation.DESCRIBE, known_as) or (
            found is not None and not self._may(context, Operation.DELETE, known_as)
        ):
            raise ApiError(ErrorCode.TOPIC_AUTHORIZATION_FAILED, f"{context.principal} may not DELETE this topic.")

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
        asked = Counter(each.name for each in request.topics)
        for each in request.topics:
            answers[each.name] = answer = CreatePartitionsTopicResult(name=each.name)
            if asked[each.name] > 1:
                answer.error_code, answer.error_message = ErrorCode.INVALID_REQUEST, "Duplicate topic name."
            elif not self._may(context, Operation.ALTER, each.name):
                answer.error_code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
                answer.error_message = f"{context.principal} may not ALTER this topic."
            else:
                try:
                    if self._check_may_grow is not None:
                        await self._check_may_grow(each.name, each.count)
                    wanted.append(each)
                except ApiError as refusal:
                    answer.error_code, answer.error_message = refusal.code, refusal.message
        charges = self._mutations.for_request(context, strict=context.api_version >= _ADD_REFUSED_SINCE)
        results = await self._controller.create_partitions(
            [
                NewPartitions(
                    each.name,
                    each.count,
                    None if each.assignments is None else [tuple(one.broker_ids) for one in each.assignments],
                )
                for each in wanted
            ],
            validate_only=request.validate_only,
            charge=charges.charge,
        )
        for each, result in zip(wanted, results, strict=True):
            if isinstance(result, ApiError):
                answers[each.name].error_code = result.code
                answers[each.name].error_message = result.message
        if not request.validate_only:
            await self._settle(request.timeout_ms)
        return CreatePartitionsResponse(results=list(answers.values()), throttle_time_ms=charges.throttle_ms)

    def _may(self, context: RequestContext, operation: Operation, name: str, *, quiet: bool = False) -> bool:
        return self._authorizer.authorize(context, operation, topic(name), quiet=quiet)

    async def _settle(self, timeout_ms: int) -> None:
        """Waits for this node to apply the change. After the time limit the response is sent all the same, because
        the change is committed."""
        with suppress(TimeoutError):
            async with asyncio.timeout(max(timeout_ms, 0) / 1000):
                await self._settled(self._image().offset)


def _new_topic(asked: CreatableTopic) -> WantedTopic:
    return WantedTopic(
        asked.name,
        asked.num_partitions,
        asked.replication_factor,
        [(each.partition_index, tuple(each.broker_ids)) for each in asked.assignments],
        {each.name: each.value for each in asked.configs},
    )


def _asked_for(image: MetadataImage, name: str | None, topic_id: UUID) -> TopicImage | None:
    """None if no topic has this name. Raises `ApiError`."""
    if name is None and topic_id == NO_ID:
        raise ApiError(ErrorCode.INVALID_REQUEST, "Neither topic name nor id were specified.")
    if name is not None and topic_id != NO_ID:
        raise ApiError(ErrorCode.INVALID_REQUEST, "Both topic name and id were specified: use one of them.")
    if name is not None:
        return image.topics.get(name)
    found = image.topics_by_id.get(topic_id)
    if found is None:
        raise ApiError(ErrorCode.UNKNOWN_TOPIC_ID, f"There is no topic with the id {topic_id}.")
    return found


def _not_created(name: str, code: ErrorCode, message: str) -> CreatableTopicResult:
    return CreatableTopicResult(name=name, error_code=code, error_message=message)


def _not_deleted(name: str | None, topic_id: UUID, refusal: ApiError) -> DeletableTopicResult:
    return DeletableTopicResult(name=name, topic_id=topic_id, error_code=refusal.code, error_message=refusal.message)
