"""DescribeClientQuotas and AlterClientQuotas (APIs 48 and 49, KIP-546)."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from enum import IntEnum
from operator import itemgetter
from typing import Any

from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import Authorizer, Operation
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.handlers.api import AdministrativeAct, ApiHandlers, api
from sprawl.broker.handlers.served_by import ActiveController
from sprawl.cluster.controller.controller import Controller
from sprawl.cluster.controller.security_changes import CLIENT_ID, IP, USER, QuotaChange, QuotaKey
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.security_image import QuotaEntity
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    AlterClientQuotasRequest,
    AlterClientQuotasResponse,
    AlterClientQuotasResponseEntryData,
    ComponentData,
    DescribeClientQuotasRequest,
    DescribeClientQuotasResponse,
    EntityData,
    EntryData,
    ValueData,
)


class MatchType(IntEnum):
    """The match types, with Kafka's numbers."""

    EXACT = 0
    DEFAULT = 1
    SPECIFIED = 2
    """Any entity that names this type."""


def _changed_quotas(request: Any, answer: Any) -> Iterator[str]:
    for entry, outcome in zip(request.entries, answer.entries, strict=True):
        if not outcome.error_code:
            entity = ", ".join(f"{part.entity_type} {part.entity_name or '(default)'}" for part in entry.entity)
            yield f"{entity}: {', '.join(operation.key for operation in entry.ops)}"


class QuotaHandlers(ApiHandlers):
    def __init__(self, controller: Controller, image: Callable[[], MetadataImage], authorizer: Authorizer) -> None:
        self._controller = controller
        self._image = image
        self._authorizer = authorizer

    @api(ApiKey.DESCRIBE_CLIENT_QUOTAS, access=Operation.DESCRIBE_CONFIGS)
    async def describe(
        self, context: RequestContext, request: DescribeClientQuotasRequest
    ) -> DescribeClientQuotasResponse:
        _check_filter(request.components)
        entries = [
            EntryData(
                entity=_in_order(entity),
                values=[ValueData(key=key, value=values[key]) for key in QuotaKey if key in values],
            )
            async for entity, values in cooperatively(self._image().security.quotas.items())
            if _matches(entity, request.components, strict=request.strict)
        ]
        return DescribeClientQuotasResponse(error_message=None, entries=entries)

    @api(
        ApiKey.ALTER_CLIENT_QUOTAS,
        served_by=ActiveController(),
        access=Operation.ALTER_CONFIGS,
        act=AdministrativeAct("quotas-changed", _changed_quotas),
    )
    async def alter(self, context: RequestContext, request: AlterClientQuotasRequest) -> AlterClientQuotasResponse:
        changes = [
            QuotaChange(
                [(part.entity_type, part.entity_name) for part in entry.entity],
                [(operation.key, None if operation.remove else operation.value) for operation in entry.ops],
            )
            for entry in request.entries
        ]
        results = await self._controller.alter_quotas(changes, validate_only=request.validate_only)
        return AlterClientQuotasResponse(
            entries=[_answer(change, result) for change, result in zip(changes, results, strict=True)]
        )


def _answer(change: QuotaChange, result: ApiError | None) -> AlterClientQuotasResponseEntryData:
    return AlterClientQuotasResponseEntryData(
        error_code=0 if result is None else int(result.code),
        error_message=None if result is None else result.message,
        entity=_in_order(change.entity),
    )


def _check_filter(components: Sequence[ComponentData]) -> None:
    kinds = [component.entity_type for component in components]
    for component in components:
        if kinds.count(component.entity_type) > 1:
            raise _invalid(f"Entity type {component.entity_type!r} occurs twice; specify it once.")
        if component.entity_type not in (USER, CLIENT_ID, IP):
            if not component.entity_type:
                raise _invalid("An entity type is empty; use user, client-id or ip.")
            raise ApiError(
                ErrorCode.UNSUPPORTED_VERSION,
                f"Entity type {component.entity_type!r} is unknown; use user, client-id or ip.",
            )
        if component.match_type not in MatchType.__members__.values():
            raise _invalid(f"Match type {component.match_type} is unknown.")
        if (component.match is None) is (component.match_type == MatchType.EXACT):
            raise _invalid(
                f"The filter for {component.entity_type} must have a name for an exact match, and no name otherwise."
            )
    if IP in kinds and len(kinds) > 1:
        raise _invalid("An ip cannot be combined with a user or a client-id.")


def _matches(entity: QuotaEntity, components: Sequence[ComponentData], *, strict: bool) -> bool:
    """Returns whether an entity matches. `strict` also excludes entities with additional types."""
    if strict and len(entity) != len(components):
        return False
    kinds = {kind for kind, _ in entity}
    return all(
        component.entity_type in kinds
        if component.match_type == MatchType.SPECIFIED
        else (component.entity_type, component.match) in entity
        for component in components
    )


def _in_order(entity: Iterable[tuple[str, str | None]]) -> list[EntityData]:
    """Returns the client-id before the user, as Kafka does. Some clients compare whole lists."""
    parts = sorted(entity, key=itemgetter(0))
    return [EntityData(entity_type=kind, entity_name=name) for kind, name in parts]


def _invalid(message: str) -> ApiError:
    return ApiError(ErrorCode.INVALID_REQUEST, message)
