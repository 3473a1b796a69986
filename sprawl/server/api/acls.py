"""Manages access control lists, client quotas and users over HTTP."""

from __future__ import annotations

from typing import Final

from msgspec import UNSET, convert, to_builtins

from sprawl.base.contract.access import Acl, GrantedTopics, ListedUser, PasswordChange, PrincipalGrant
from sprawl.base.contract.calls import NoQuery
from sprawl.base.contract.plans import ActionPlan
from sprawl.base.contract.quotas import (
    QUOTA_LIMITS,
    QUOTA_USE,
    LimitedClients,
    NodeQuotaUse,
    QuotaAlteration,
    QuotaDetails,
)
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import Operation, ResourceType, word
from sprawl.base.security.acl import AclEntry, Pattern, Permission
from sprawl.base.security.scram import MIN_ITERATIONS
from sprawl.operations.access.acls import EVERYTHING, Grant, Rule, What, create_acls, delete_acls, entries
from sprawl.operations.access.users import (
    alter_quota,
    delete_users,
    described_quotas,
    list_users,
    quota_name,
    set_password,
)
from sprawl.operations.errors import ClusterRefusedError
from sprawl.operations.http.declarations import ApiCall, HttpRoutes, route
from sprawl.operations.plans.access import acl_deletion_plan, quota_plan

_TYPES: Final = {word(kind): kind for kind in ResourceType if kind is not ResourceType.ANY}
_PATTERNS: Final = {word(pattern): pattern for pattern in (Pattern.LITERAL, Pattern.PREFIXED)}
_OPERATIONS: Final = {word(operation): operation for operation in Operation if operation is not Operation.ANY}
_PERMISSIONS: Final = {word(permission): permission for permission in (Permission.ALLOW, Permission.DENY)}


class AclRoutes(HttpRoutes):
    @route("GET", "/v1/acls", problems=(501,))
    async def list_acls(self, call: ApiCall) -> list[Acl]:
        """All ACLs."""
        acls = await entries(self._cluster.of(call.caller), [Rule(EVERYTHING)])
        return [_acl(acl) async for acl in cooperatively(acls)]

    @route("POST", "/v1/acls", status=201, problems=(501,))
    async def create_acl(self, call: ApiCall, body: Acl) -> Acl:
        """Add an ACL."""
        await create_acls(self._cluster.of(call.caller), [_rule(body)])
        return body

    @route("POST", "/v1/acls/grant", status=201, problems=(501,))
    async def grant_access(self, call: ApiCall, body: PrincipalGrant) -> list[Acl]:
        """Let a user read and write topics. Returns the ACLs that were added."""
        rules = _grant(body).rules(body.principal)
        await create_acls(self._cluster.of(call.caller), rules)
        return [_acl(rule.entry()) for rule in rules]

    @route("POST", "/v1/acls/deletion-plan", problems=(404, 501))
    async def plan_acl_deletion(self, call: ApiCall, body: Acl) -> ActionPlan:
        """What deleting this ACL would do. Changes nothing."""
        return acl_deletion_plan(await delete_acls(self._cluster.of(call.caller), [_rule(body)], execute=False))

    @route("POST", "/v1/acls/delete", problems=(404, 501))
    async def delete_acl(self, call: ApiCall, body: Acl) -> None:
        """Delete the ACL that equals the body."""
        await delete_acls(self._cluster.of(call.caller), [_rule(body)], execute=True)


def _grant(topics: GrantedTopics) -> Grant:
    pattern = Pattern.PREFIXED if topics.prefixed else Pattern.LITERAL
    return Grant(topics.read, topics.group or None, topics.write, topics.transactional_id or None, pattern)


def _acl(entry: AclEntry) -> Acl:
    return Acl(
        resource_type=word(entry.type),
        resource=entry.name,
        pattern=word(entry.pattern),
        principal=entry.principal,
        host=entry.host,
        operation=word(entry.operation),
        permission=word(entry.permission),
    )


def _rule(acl: Acl) -> Rule:
    """Returns a filter that matches exactly this ACL."""
    what = What(_TYPES[acl.resource_type], acl.resource, _PATTERNS[acl.pattern])
    return Rule(what, acl.principal, _OPERATIONS[acl.operation], _PERMISSIONS[acl.permission], host=acl.host)


class QuotaRoutes(HttpRoutes):
    @route("GET", "/v1/quotas")
    async def list_quotas(self, call: ApiCall) -> list[QuotaDetails]:
        """All client quotas."""
        return [
            QuotaDetails(quota_name(whom), *map(limits.get, QUOTA_LIMITS), entity=convert(whom, LimitedClients))
            for whom, limits in await described_quotas(self._cluster.of(call.caller), {})
        ]

    @route("POST", "/v1/quotas")
    async def alter_quota(self, call: ApiCall, body: QuotaAlteration) -> None:
        """Set or remove the quotas of a user, a client ID, both, or an IP address."""
        cluster = self._cluster.of(call.caller)
        await alter_quota(cluster, to_builtins(body.entity), to_builtins(body.limits), only_check=False)

    @route("POST", "/v1/quotas/plan")
    async def plan_quota(self, call: ApiCall, body: QuotaAlteration) -> ActionPlan:
        """What setting or removing these quotas would do. Changes nothing."""
        return await quota_plan(self._cluster.of(call.caller), to_builtins(body.entity), to_builtins(body.limits))

    @route("GET", "/v1/quotas/use")
    async def list_quota_use(self, call: ApiCall) -> list[NodeQuotaUse]:
        """Utilization of the most heavily used quotas on all brokers, throttled clients first."""
        answers = await self._cluster.calls.ask(QUOTA_USE, NoQuery(), call.caller)
        call.silent.update(answers.silent)
        return sorted(answers.rows(), key=lambda row: (not row.throttled_for, -row.used / row.limit))

    @route("GET", "/v1/users")
    async def list_users(self, call: ApiCall) -> list[ListedUser]:
        """Users with a password."""
        return await list_users(self._cluster.of(call.caller))

    @route("POST", "/v1/users", problems=(404, 409, 501))
    async def set_password(self, call: ApiCall, body: PasswordChange) -> None:
        """Create a user, or change a password. With `grant`, the user may also read and write topics."""
        cluster = self._cluster.of(call.caller)
        # Validates before any change.
        rules = [] if body.grant is UNSET else _grant(body.grant).rules(f"User:{body.name}")
        if rules:
            await entries(cluster, rules)  # fails without an authorizer
        mechanism = None if body.mechanism is UNSET else body.mechanism
        await set_password(
            cluster, body.name, body.password, mechanism, MIN_ITERATIONS, new=body.new, end_sessions=body.end_sessions
        )
        try:
            if rules:
                await create_acls(cluster, rules)
        except ClusterRefusedError:
            if body.new:
                await delete_users(cluster, [body.name])
            raise

    @route("DELETE", "/v1/users/{user}", problems=(404,))
    async def delete_user(self, call: ApiCall, user: str) -> None:
        """Delete a user with all passwords, connections and delegation tokens. The ACLs of the user remain."""
        await delete_users(self._cluster.of(call.caller), [user])
