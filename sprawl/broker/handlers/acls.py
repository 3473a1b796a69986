"""Access control lists: DescribeAcls (29), CreateAcls (30), DeleteAcls (31).

The controller applies changes, and any broker can describe ACLs. Without an authorizer, all three return
SECURITY_DISABLED.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from enum import IntEnum
from typing import Any, Final, cast

from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import AllowAll, Authorizer, Operation, ResourceType
from sprawl.base.security.acl import AclEntry, AclFilter, Pattern, Permission
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.handlers.api import AdministrativeAct, ApiHandlers, api, refused
from sprawl.broker.handlers.served_by import ActiveController
from sprawl.cluster.controller.security_changes import AclChanges, check_new_entry
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    AclCreation,
    AclCreationResult,
    AclDescription,
    CreateAclsRequest,
    CreateAclsResponse,
    DeleteAclsFilter,
    DeleteAclsFilterResult,
    DeleteAclsMatchingAcl,
    DeleteAclsRequest,
    DeleteAclsResponse,
    DescribeAclsRequest,
    DescribeAclsResource,
    DescribeAclsResponse,
)

_ENTRIES_AT_ONCE: Final = 1000
"""Number of entries that are compared per event loop iteration."""


def _made_acls(request: Any, answer: Any) -> Iterator[str]:
    done = zip(request.creations, answer.results, strict=True)
    return (str(entry_of(creation)) for creation, outcome in done if not outcome.error_code)


def _deleted_acls(_: Any, answer: Any) -> Iterator[str]:
    return (str(entry_of(acl)) for result in answer.filter_results for acl in result.matching_acls)


class AclHandlers(ApiHandlers):
    def __init__(self, changes: AclChanges, image: Callable[[], MetadataImage], authorizer: Authorizer) -> None:
        self._changes = changes
        self._image = image
        self._authorizer = authorizer

    @api(ApiKey.DESCRIBE_ACLS, access=Operation.DESCRIBE)
    async def describe_acls(self, context: RequestContext, request: DescribeAclsRequest) -> DescribeAclsResponse:
        try:
            self._check_enabled()
            wanted = _filter_of(request)
        except ApiError as refusal:
            return cast(DescribeAclsResponse, refused(context, request, refusal))
        resources: dict[tuple[ResourceType, str, Pattern], DescribeAclsResource] = {}
        async for entry in cooperatively(self._image().security.acls.values(), _ENTRIES_AT_ONCE):
            if wanted.matches(entry):
                resource = resources.get((entry.type, entry.name, entry.pattern))
                if resource is None:
                    resource = resources[entry.type, entry.name, entry.pattern] = DescribeAclsResource(
                        resource_type=entry.type, resource_name=entry.name, pattern_type=entry.pattern
                    )
                resource.acls.append(
                    AclDescription(
                        principal=entry.principal,
                        host=entry.host,
                        operation=entry.operation,
                        permission_type=entry.permission,
                    )
                )
        return DescribeAclsResponse(error_message=None, resources=list(resources.values()))

    @api(
        ApiKey.CREATE_ACLS,
        served_by=ActiveController(),
        access=Operation.ALTER,
        act=AdministrativeAct("acls-created", _made_acls),
    )
    async def create_acls(self, context: RequestContext, request: CreateAclsRequest) -> CreateAclsResponse:
        results = [AclCreationResult(error_message=None) for _ in request.creations]
        wanted: list[tuple[AclEntry, AclCreationResult]] = []
        async for creation, result in cooperatively(zip(request.creations, results, strict=True)):
            try:
                self._check_enabled()
                entry = entry_of(creation)
                check_new_entry(entry)
                wanted.append((entry, result))
            except ApiError as refusal:
                result.error_code, result.error_message = refusal.code, refusal.message
        if wanted:
            try:
                await self._changes.create([entry for entry, _ in wanted])
            except ApiError as refusal:
                for _, result in wanted:
                    result.error_code, result.error_message = refusal.code, refusal.message
        return CreateAclsResponse(results=results)

    @api(
        ApiKey.DELETE_ACLS,
        served_by=ActiveController(),
        access=Operation.ALTER,
        act=AdministrativeAct("acls-deleted", _deleted_acls),
    )
    async def delete_acls(self, context: RequestContext, request: DeleteAclsRequest) -> DeleteAclsResponse:
        try:
            self._check_enabled()
            deleted = await self._changes.delete([_filter_of(acl_filter) for acl_filter in request.filters])
        except ApiError as refusal:
            return cast(DeleteAclsResponse, refused(context, request, refusal))
        return DeleteAclsResponse(
            filter_results=[
                DeleteAclsFilterResult(error_message=None, matching_acls=[_deleted(entry) for entry in entries])
                for entries in deleted
            ]
        )

    def _check_enabled(self) -> None:
        if isinstance(self._authorizer, AllowAll):
            raise ApiError(
                ErrorCode.SECURITY_DISABLED, "No authorizer is configured: set authorizer.class.name on all brokers."
            )


def _filter_of(requested: DescribeAclsRequest | DeleteAclsFilter) -> AclFilter:
    """Converts a request's ACL filter. Raises `ApiError`."""
    return AclFilter(
        _member(ResourceType, requested.resource_type_filter),
        requested.resource_name_filter,
        _member(Pattern, requested.pattern_type_filter),
        requested.principal_filter,
        requested.host_filter,
        _member(Operation, requested.operation),
        _member(Permission, requested.permission_type),
    )


def entry_of(asked: AclCreation | DeleteAclsMatchingAcl) -> AclEntry:
    """Converts an ACL from its wire representation. Raises `ApiError`."""
    return AclEntry(
        _member(ResourceType, asked.resource_type),
        asked.resource_name,
        _member(Pattern, asked.resource_pattern_type if isinstance(asked, AclCreation) else asked.pattern_type),
        asked.principal,
        asked.host,
        _member(Operation, asked.operation),
        _member(Permission, asked.permission_type),
    )


def _member[T: IntEnum](kind: type[T], number: int) -> T:
    try:
        return kind(number)
    except ValueError:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"{number} is not a {kind.__name__}.") from None


def _deleted(entry: AclEntry) -> DeleteAclsMatchingAcl:
    return DeleteAclsMatchingAcl(
        error_message=None,
        resource_type=entry.type,
        resource_name=entry.name,
        pattern_type=entry.pattern,
        principal=entry.principal,
        host=entry.host,
        operation=entry.operation,
        permission_type=entry.permission,
    )
