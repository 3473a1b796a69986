"""Reports the caller's permissions, so that the console offers only the actions that the cluster would allow."""

from __future__ import annotations

from typing import Annotated

from msgspec import UNSET

from sprawl.base.contract.access import CallerRights
from sprawl.base.contract.fields import Spec
from sprawl.base.security.access import CLUSTER, OPERATIONS_ON, Operation, Resource, ResourceType, word
from sprawl.operations.http.declarations import ApiCall, HttpRoutes, route


class RightsRoutes(HttpRoutes):
    @route("GET", "/v1/rights")
    async def describe_rights(
        self,
        call: ApiCall,
        topic: Annotated[str, "Also list the allowed operations on this topic.", Spec(maximum=249)] = "",
        group: Annotated[str, "Also list the allowed operations on this group.", Spec(maximum=32_767)] = "",
    ) -> CallerRights:
        """Permissions of the caller. Denials are not audited."""
        authorizer, caller = self._cluster.authorizer, call.caller
        return CallerRights(
            cluster=self._allowed(call, CLUSTER),
            create_topics=authorizer.authorize(caller, Operation.CREATE, CLUSTER, quiet=True)
            or authorizer.authorize_any(caller, Operation.CREATE, ResourceType.TOPIC),
            write_topics=authorizer.authorize_any(caller, Operation.WRITE, ResourceType.TOPIC),
            sees_all_topics=self._sees_all(call, ResourceType.TOPIC),
            sees_all_groups=self._sees_all(call, ResourceType.GROUP),
            topic=self._allowed(call, Resource(ResourceType.TOPIC, topic)) if topic else UNSET,
            group=self._allowed(call, Resource(ResourceType.GROUP, group)) if group else UNSET,
        )

    def _allowed(self, call: ApiCall, resource: Resource) -> list[str]:
        may = self._cluster.authorizer.authorize
        return [
            word(operation)
            for operation in OPERATIONS_ON[resource.type]
            if may(call.caller, operation, resource, quiet=True)
        ]

    def _sees_all(self, call: ApiCall, kind: ResourceType) -> bool:
        """Returns True only if the caller is known to see everything.

        If unknown, a rule for any name may hide something.
        """
        scope = self._cluster.authorizer.scope(call.caller, Operation.DESCRIBE, kind)
        return (
            scope is not None
            and "" in scope.allowed.prefixes
            and not (scope.forbidden.names or scope.forbidden.prefixes)
        )
