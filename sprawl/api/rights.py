"""Tells what the caller may do, so that the console offers only what the cluster would allow."""

from __future__ import annotations

from typing import Any, Final

from sprawl.api.declarations import ApiCall, HttpRoutes, Parameter, route
from sprawl.api.shapes import array, boolean, obj, text
from sprawl.security.access import CLUSTER, OPERATIONS_ON, Operation, Resource, ResourceType, group, topic, word

_ALLOWED: Final = array(text(), "Operations by Kafka's names, such as `alter-configs`.")
RIGHTS: Final = obj(
    {
        "cluster": _ALLOWED,
        "create_topics": boolean("True: topics of some names."),
        "write_topics": boolean("True: at least one topic."),
        "sees_all_topics": boolean("False: lists of topics and schemas leave some out, if there are any."),
        "sees_all_groups": boolean("False: lists of groups leave some out, if there are any."),
    },
    {"topic": _ALLOWED, "group": _ALLOWED},
)


class RightsRoutes(HttpRoutes):
    @route(
        "GET",
        "/v1/rights",
        RIGHTS,
        query=(
            Parameter("topic", text(maxLength=249), "Also the operations on this topic.", ""),
            Parameter("group", text(maxLength=32_767), "Also the operations on this group.", ""),
        ),
    )
    async def describe_rights(self, call: ApiCall) -> dict[str, Any]:
        """Permissions of the caller. Denials are not audited."""
        authorizer, caller = self._cluster.authorizer, call.caller
        rights: dict[str, Any] = {
            "cluster": self._allowed(call, CLUSTER),
            "create_topics": authorizer.authorize(caller, Operation.CREATE, CLUSTER, quiet=True)
            or authorizer.authorize_any(caller, Operation.CREATE, ResourceType.TOPIC),
            "write_topics": authorizer.authorize_any(caller, Operation.WRITE, ResourceType.TOPIC),
            "sees_all_topics": self._sees_all(call, ResourceType.TOPIC),
            "sees_all_groups": self._sees_all(call, ResourceType.GROUP),
        }
        if call.query["topic"]:
            rights["topic"] = self._allowed(call, topic(call.query["topic"]))
        if call.query["group"]:
            rights["group"] = self._allowed(call, group(call.query["group"]))
        return rights

    def _allowed(self, call: ApiCall, resource: Resource) -> list[str]:
        may = self._cluster.authorizer.authorize
        return [
            word(operation)
            for operation in OPERATIONS_ON[resource.type]
            if may(call.caller, operation, resource, quiet=True)
        ]

    def _sees_all(self, call: ApiCall, kind: ResourceType) -> bool:
        """Unknown counts as no: then a rule for any name may hide it."""
        scope = self._cluster.authorizer.scope(call.caller, Operation.DESCRIBE, kind)
        return (
            scope is not None
            and "" in scope.allowed.prefixes
            and not (scope.forbidden.names or scope.forbidden.prefixes)
        )
