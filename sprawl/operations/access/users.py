"""Manages users with SCRAM passwords, and quotas of clients.

A password never leaves this process. The broker gets only the keys that verify a proof (RFC 5802).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from msgspec import structs

from sprawl.base.contract.access import ListedUser
from sprawl.base.contract.quotas import QUOTA_LIMITS, ListedQuota
from sprawl.base.security.scram import ScramMechanism, salted_password
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.errors import (
    CONFLICT,
    NOT_FOUND,
    USAGE,
    ClusterRefusedError,
    must_all_succeed,
    must_succeed,
)
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    AlterClientQuotasRequest,
    AlterClientQuotasRequestEntryData,
    AlterClientQuotasResponse,
    AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse,
    ComponentData,
    DescribeClientQuotasRequest,
    DescribeClientQuotasResponse,
    DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
    EntityData,
    OpData,
    ScramCredentialDeletion,
    ScramCredentialUpsertion,
    UserName,
)

MECHANISMS: Final = {mechanism.sasl_name: mechanism for mechanism in ScramMechanism}
DEFAULT_MECHANISM: Final = "SCRAM-SHA-512"
_SALT_BYTES: Final = 24


async def list_users(cluster: ClusterQueries, *names: str) -> list[ListedUser]:
    """Returns these users, or all. Leaves out missing ones."""
    users = [UserName(name=name) for name in names] or None
    answer = await cluster.ask(DescribeUserScramCredentialsRequest(users=users), DescribeUserScramCredentialsResponse)
    must_succeed("users", answer)
    spelled = {int(number): name for name, number in MECHANISMS.items()}
    rows = []
    for result in sorted(answer.results, key=lambda each: each.user):
        if result.error_code == ErrorCode.RESOURCE_NOT_FOUND:
            continue
        must_succeed(f"user {result.user}", result)
        infos = sorted(result.credential_infos, key=lambda info: info.mechanism)
        rows.append(
            ListedUser(
                name=result.user,
                mechanisms=[spelled.get(info.mechanism, str(info.mechanism)) for info in infos],
                iterations=[info.iterations for info in infos],
            )
        )
    return rows


async def set_password(
    cluster: ClusterQueries,
    name: str,
    password: str,
    mechanism: str | None,
    iterations: int,
    *,
    new: bool,
    end_sessions: bool = False,
) -> list[str]:
    """Sets the password of a new or an existing user, as `new` says. Returns the mechanisms that keep an old password.

    Without a `mechanism`, the password is set for the default one, and replaces all passwords of the user.
    """
    there = await list_users(cluster, name)
    if new and there:
        raise ClusterRefusedError(f"user {name} exists; use `user alter` to change the password", CONFLICT)
    if not new and not there:
        raise ClusterRefusedError(f"user {name} does not exist; use `user create`", NOT_FOUND)
    present = there[0].mechanisms if there else []
    changed = [mechanism] if mechanism else sorted({*present, DEFAULT_MECHANISM})
    for sasl_name in changed:  # Kafka accepts one change per user and request
        salt = cluster.random_bytes(_SALT_BYTES)
        wanted = ScramCredentialUpsertion(
            name=name,
            mechanism=int(MECHANISMS[sasl_name]),
            iterations=iterations,
            salt=salt,
            salted_password=salted_password(MECHANISMS[sasl_name], password, salt, iterations),
        )
        ends_now = end_sessions and sasl_name == changed[-1]  # the caller's own session may be among them
        answer = await _alter(cluster, AlterUserScramCredentialsRequest(upsertions=[wanted], end_sessions=ends_now))
        if ends_now and not answer.sessions_ended:
            raise ClusterRefusedError(
                f"the password of user {name} was changed, but existing connections stay open on Apache Kafka: "
                "restart its brokers"
            )
    return [sasl_name for sasl_name in present if sasl_name not in changed]


async def delete_users(cluster: ClusterQueries, names: list[str]) -> None:
    """Deletes users with all their passwords."""
    there = {row.name: row.mechanisms for row in await list_users(cluster, *names)}
    missing = [name for name in names if name not in there]
    if missing:
        raise ClusterRefusedError(f"no such user: {', '.join(missing)}", NOT_FOUND)
    for name in names:
        for mechanism in there[name]:  # Kafka accepts one change per user and request
            deletion = ScramCredentialDeletion(name=name, mechanism=int(MECHANISMS[mechanism]))
            await _alter(cluster, AlterUserScramCredentialsRequest(deletions=[deletion]))


async def _alter(
    cluster: ClusterQueries, request: AlterUserScramCredentialsRequest
) -> AlterUserScramCredentialsResponse:
    answer = await cluster.ask(request, AlterUserScramCredentialsResponse)
    must_all_succeed((f"user {result.user}", result) for result in answer.results)
    return answer


OTHERS: Final = "*"
ENTITY_TYPES: Final = ("user", "client-id", "ip")
Whom = Mapping[str, str]
"""Names by entity type."""
_EXACTLY: Final = 0
_DEFAULT: Final = 1


async def alter_quota(
    cluster: ClusterQueries, whom: Whom, changes: Mapping[str, float | None], *, only_check: bool
) -> None:
    """Changes quotas. A value of None removes its limit."""
    unknown = sorted(set(changes) - set(QUOTA_LIMITS))
    if unknown:
        raise ClusterRefusedError(f"{unknown[0]}: the quota must be one of {', '.join(QUOTA_LIMITS)}", USAGE)
    entity = [EntityData(entity_type=kind, entity_name=None if name == OTHERS else name) for kind, name in whom.items()]
    operations = [OpData(key=key, value=value or 0.0, remove=value is None) for key, value in changes.items()]
    request = AlterClientQuotasRequest(
        entries=[AlterClientQuotasRequestEntryData(entity=entity, ops=operations)], validate_only=only_check
    )
    (result,) = (await cluster.ask(request, AlterClientQuotasResponse)).entries
    must_succeed(f"quota of {quota_name(whom)}", result)


async def delete_quota(cluster: ClusterQueries, whom: Whom, *, execute: bool) -> list[ListedQuota]:
    """Deletes all limits of exactly this entity, and returns them."""
    rows = await list_quotas(cluster, whom, strict=True)
    if not rows:
        raise ClusterRefusedError(f"no quota exists for {quota_name(whom)}", NOT_FOUND)
    if execute:
        there = [name for name in QUOTA_LIMITS if structs.asdict(rows[0])[name] is not None]
        await alter_quota(cluster, whom, dict.fromkeys(there), only_check=False)
    return rows


async def list_quotas(cluster: ClusterQueries, whom: Whom, *, strict: bool = False) -> list[ListedQuota]:
    """Returns the quotas that name this entity, or all. `strict` leaves out quotas that name further entities."""
    quotas = await described_quotas(cluster, whom, strict=strict)
    return [ListedQuota(quota_name(named), *map(limits.get, QUOTA_LIMITS)) for named, limits in quotas]


async def described_quotas(
    cluster: ClusterQueries, whom: Whom, *, strict: bool = False
) -> list[tuple[Whom, dict[str, float]]]:
    """Returns the entity and the limits of each quota that `list_quotas` lists."""
    components = [
        ComponentData(entity_type=kind, match_type=_DEFAULT, match=None)
        if name == OTHERS
        else ComponentData(entity_type=kind, match_type=_EXACTLY, match=name)
        for kind, name in whom.items()
    ]
    request = DescribeClientQuotasRequest(components=components, strict=strict)
    answer = await cluster.ask(request, DescribeClientQuotasResponse)
    must_succeed("quotas", answer)
    quotas: list[tuple[Whom, dict[str, float]]] = []
    for entry in answer.entries or ():
        named = {part.entity_type: OTHERS if part.entity_name is None else part.entity_name for part in entry.entity}
        quotas.append((named, {value.key: value.value for value in entry.values}))
    return sorted(quotas, key=lambda quota: quota_name(quota[0]))


def quota_name(whom: Whom) -> str:
    return ",".join(f"{kind}={whom[kind]}" for kind in ENTITY_TYPES if kind in whom)
