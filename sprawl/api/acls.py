"""Manages access control lists, client quotas and users over HTTP."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from sprawl.api.declarations import ApiCall, HttpRoutes, route
from sprawl.api.shapes import array, boolean, integer, nullable, number, obj, text
from sprawl.handlers.local_queries import QUOTA_USE
from sprawl.operations.acls import EVERYTHING, Grant, Rule, What, create_acls, delete_acls, entries
from sprawl.operations.users import (
    LIMITS,
    MECHANISMS,
    alter_quota,
    delete_users,
    list_quotas,
    list_users,
    set_password,
)
from sprawl.runtime.turns import in_turns
from sprawl.security.access import Operation, ResourceType, word
from sprawl.security.acl import AclEntry, Pattern, Permission
from sprawl.security.scram import LEAST_ITERATIONS

_TYPES: Final = {word(kind): kind for kind in ResourceType if kind is not ResourceType.ANY}
_PATTERNS: Final = {word(pattern): pattern for pattern in (Pattern.LITERAL, Pattern.PREFIXED)}
_OPERATIONS: Final = {word(operation): operation for operation in Operation if operation is not Operation.ANY}
_PERMISSIONS: Final = {word(permission): permission for permission in (Permission.ALLOW, Permission.DENY)}

ACL = obj(
    {
        "resource_type": text(enum=list(_TYPES)),
        "resource": text("Name, or the beginning of names for `prefixed`. `*` stands for all.", minLength=1),
        "pattern": text(enum=list(_PATTERNS)),
        "principal": text("For example `User:ann`; `User:*` stands for all users.", minLength=1),
        "host": text("Address or range of addresses; `*` stands for all.", minLength=1),
        "operation": text(enum=list(_OPERATIONS)),
        "permission": text(enum=list(_PERMISSIONS)),
    }
)


_NAMES: Final = array(text(minLength=1), maxItems=1000)
GRANT = obj(
    {"principal": text("For example `User:ann`.", minLength=1)},
    {
        "read": {**_NAMES, "description": "Topics to read; `*`: all."},
        "group": text("The consumer group as which the user reads.", minLength=1),
        "write": {**_NAMES, "description": "Topics to write; `*`: all."},
        "transactional_id": text("For producers with transactions.", minLength=1),
        "prefixed": boolean("True: all names are the beginnings of names."),
    },
)


class AclRoutes(HttpRoutes):
    @route("GET", "/v1/acls", array(ACL), problems=(501,))
    async def list_acls(self, call: ApiCall) -> list[dict[str, str]]:
        """All ACLs."""
        acls = await entries(self._cluster.of(call.caller), [Rule(EVERYTHING)])
        return [_acl(acl) async for acl in in_turns(acls)]

    @route("POST", "/v1/acls", ACL, status=201, body=ACL, problems=(501,))
    async def create_acl(self, call: ApiCall) -> dict[str, Any]:
        """Add an ACL."""
        await create_acls(self._cluster.of(call.caller), [_rule(call.body)])
        return dict(call.body)

    @route("POST", "/v1/acls/grant", array(ACL), status=201, body=GRANT, problems=(501,))
    async def grant_access(self, call: ApiCall) -> list[dict[str, str]]:
        """Let a user read and write topics. Returns the ACLs that were added."""
        rules = _grant(call.body).rules(call.body["principal"])
        await create_acls(self._cluster.of(call.caller), rules)
        return [_acl(rule.entry()) for rule in rules]

    @route("POST", "/v1/acls/delete", body=ACL, problems=(404, 501))
    async def delete_acl(self, call: ApiCall) -> None:
        """Delete the ACL that equals the body."""
        await delete_acls(self._cluster.of(call.caller), [_rule(call.body)], execute=True)


def _grant(body: Mapping[str, Any]) -> Grant:
    return Grant(
        tuple(body.get("read", ())),
        body.get("group"),
        tuple(body.get("write", ())),
        body.get("transactional_id"),
        Pattern.PREFIXED if body.get("prefixed", False) else Pattern.LITERAL,
    )


def _acl(entry: AclEntry) -> dict[str, str]:
    return {
        "resource_type": word(entry.type),
        "resource": entry.name,
        "pattern": word(entry.pattern),
        "principal": entry.principal,
        "host": entry.host,
        "operation": word(entry.operation),
        "permission": word(entry.permission),
    }


def _rule(acl: Mapping[str, str]) -> Rule:
    """Returns the rule that only this entry fits."""
    what = What(_TYPES[acl["resource_type"]], acl["resource"], _PATTERNS[acl["pattern"]])
    return Rule(
        what, acl["principal"], _OPERATIONS[acl["operation"]], _PERMISSIONS[acl["permission"]], host=acl["host"]
    )


_ENTITY: Final = obj({}, {kind: text("`*` stands for all others.") for kind in ("user", "client-id", "ip")})
_LIMITS: Final = {limit: nullable("number", "Per second; null: no limit of this kind.") for limit in LIMITS}
QUOTA = obj({"name": text("The clients it is for, such as `user=alice,client-id=app`."), **_LIMITS})
QUOTA_CHANGE = obj({"entity": _ENTITY, "limits": obj({}, _LIMITS)})
QUOTA_USE_ROW = obj(
    {
        "node": integer("Node that the client is connected to. Each node counts by itself."),
        "quota": text(enum=list(LIMITS)),
        "user": nullable("string", "Null: clients of all users."),
        "client_id": nullable("string", "Null: all clients of the user."),
        "limit": number("Per second."),
        "used": number("Per second, over the last windows."),
        "throttle_seconds": number("Time that the client had to wait since the start."),
        "throttled_for": number("Seconds since it got over the quota; 0: it is within."),
    }
)
USER = obj({"name": text(), "mechanisms": array(text()), "iterations": array(integer())})
PASSWORD = obj(
    {
        "name": text(minLength=1),
        "password": text(minLength=1),
        "mechanism": text(enum=list(MECHANISMS)),
        "new": boolean("True: create the user. False: change the password."),
    },
    {"grant": obj({}, {name: shape for name, shape in GRANT["properties"].items() if name != "principal"})},
)


class QuotaRoutes(HttpRoutes):
    @route("GET", "/v1/quotas", array(QUOTA))
    async def list_quotas(self, call: ApiCall) -> list[dict[str, Any]]:
        """All client quotas."""
        return await list_quotas(self._cluster.of(call.caller), {})

    @route("POST", "/v1/quotas", body=QUOTA_CHANGE)
    async def alter_quota(self, call: ApiCall) -> None:
        """Set or remove limits of a user, a client id, both, or an address."""
        await alter_quota(self._cluster.of(call.caller), call.body["entity"], call.body["limits"], only_check=False)

    @route("GET", "/v1/quotas/use", array(QUOTA_USE_ROW))
    async def list_quota_use(self, call: ApiCall) -> list[dict[str, Any]]:
        """Use of the fullest quotas on all nodes, throttled clients first."""
        answers, silent = await self._cluster.every_node(call.caller, QUOTA_USE)
        call.silent.update(silent)
        rows = [row for answer in answers for row in answer]
        return sorted(rows, key=lambda row: (not row["throttled_for"], -row["used"] / row["limit"]))

    @route("GET", "/v1/users", array(USER))
    async def list_users(self, call: ApiCall) -> list[dict[str, Any]]:
        """Users with a password."""
        return await list_users(self._cluster.of(call.caller))

    @route("POST", "/v1/users", body=PASSWORD, problems=(404, 409))
    async def set_password(self, call: ApiCall) -> None:
        """Create a user, or change a password. With `grant`, the user may also read and write topics."""
        cluster, body = self._cluster.of(call.caller), dict(call.body)
        grant = body.pop("grant", None)
        rules = [] if grant is None else _grant(grant).rules(f"User:{body['name']}")  # refuses before anything changes
        await set_password(cluster, **body, iterations=LEAST_ITERATIONS)
        if rules:
            await create_acls(cluster, rules)

    @route("DELETE", "/v1/users/{user}", problems=(404,))
    async def delete_user(self, call: ApiCall) -> None:
        """Delete a user with all passwords. The ACLs of the user remain."""
        await delete_users(self._cluster.of(call.caller), [call.path["user"]])
