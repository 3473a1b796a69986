"""FindCoordinator (10): returns the broker that coordinates a group or transaction, with its address for the client."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import CLUSTER, Authorizer, Operation, check_access, group, transaction
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.coordinators.topic import CoordinatorKind, CoordinatorTopic
from sprawl.broker.handlers.api import Access, ApiHandlers, api
from sprawl.broker.routing.endpoints import AdvertisedAddress, Endpoints
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import Coordinator, FindCoordinatorRequest, FindCoordinatorResponse

_BATCHES_SINCE: Final = 4
_SHARE_KEYS_SINCE: Final = 6


Coordinators = Mapping[CoordinatorKind, CoordinatorTopic[Any]]


class CoordinatorHandlers(ApiHandlers):
    def __init__(self, coordinators: Coordinators, endpoints: Endpoints, authorizer: Authorizer) -> None:
        self._coordinators = coordinators
        self._endpoints = endpoints
        self._authorizer = authorizer

    @api(ApiKey.FIND_COORDINATOR, access=Access.PER_ITEM)
    async def find_coordinator(
        self, context: RequestContext, request: FindCoordinatorRequest
    ) -> FindCoordinatorResponse:
        return self._endpoints.isolation.send_on(context, await self._answer(context, request))

    async def _answer(self, context: RequestContext, request: FindCoordinatorRequest) -> FindCoordinatorResponse:
        if context.api_version >= _BATCHES_SINCE:
            keys = cooperatively(request.coordinator_keys)
            coordinators = [await self._find(context, request.key_type, key) async for key in keys]
            return FindCoordinatorResponse(coordinators=coordinators)
        coordinator = await self._find(context, request.key_type, request.key)
        return FindCoordinatorResponse(
            error_code=coordinator.error_code,
            error_message=coordinator.error_message,
            node_id=coordinator.node_id,
            host=coordinator.host,
            port=coordinator.port,
        )

    async def _find(self, context: RequestContext, key_type: int, key: str) -> Coordinator:
        try:
            node_id, at = await self._node_of(context, self._locator(context, key_type, key), key)
        except ApiError as refusal:
            return Coordinator(key=key, node_id=-1, port=-1, error_code=refusal.code, error_message=refusal.message)
        return Coordinator(key=key, node_id=node_id, host=at.host, port=at.port, error_message=None)

    def _locator(self, context: RequestContext, key_type: int, key: str) -> CoordinatorTopic[Any]:
        """Returns the coordinator topic for a key type.

        Raises `ApiError` if the client is not authorized for this coordinator, or if its type is not available.
        """
        operation = Operation.DESCRIBE
        if key_type == CoordinatorKind.SHARE:
            if context.api_version < _SHARE_KEYS_SINCE:
                raise ApiError(ErrorCode.INVALID_REQUEST, f"share partitions need version {_SHARE_KEYS_SINCE}")
            resource, operation = CLUSTER, Operation.CLUSTER_ACTION
        elif key_type == CoordinatorKind.GROUP:
            resource = group(key)
        elif key_type == CoordinatorKind.TRANSACTION:
            resource = transaction(key)
        else:
            message = f"{key_type} is an invalid type of coordinator key: use 0 for a group or 1 for a transactional ID"
            raise ApiError(ErrorCode.INVALID_REQUEST, message)
        check_access(self._authorizer, context, operation, resource)
        return self._coordinators[CoordinatorKind(key_type)]

    async def _node_of(
        self, context: RequestContext, locator: CoordinatorTopic[Any], key: str
    ) -> tuple[int, AdvertisedAddress]:
        leader = locator.leader_of(key)
        if leader is None:
            await locator.ensure_topic()
            leader = locator.leader_of(key)
        node = None if leader is None else self._endpoints.find(context, leader)
        if node is None:
            message = f"the coordinator partition of {key!r} currently has no leader that this client can reach: retry"
            raise ApiError(ErrorCode.COORDINATOR_NOT_AVAILABLE, message)
        return node
