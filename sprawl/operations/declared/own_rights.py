"""Orders a plan so that its caller is authorized for each step, and finds the permissions that the caller would lose.

ACLs are changed in few requests, because the cluster authorizes the caller once per request. The first ACL on a
resource denies it to everyone else, so the ACLs on the cluster, which control who may change ACLs, are always sent
together.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from sprawl.base.security.access import CLUSTER, Operation, Resource, ResourceType, bits, group, topic, word
from sprawl.base.security.acl import ANY_NAME, AccessQuestion, AclEntry, Pattern, allowed, effect_of
from sprawl.operations.access.acl_reasons import access_settings
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.declared.plan import (
    AclStep,
    CreateTopicStep,
    DeleteTopicStep,
    PartitionsStep,
    PlanStep,
    ReplicasStep,
)
from sprawl.operations.declared.state import DeclaredKind, DeclaringFiles
from sprawl.operations.errors import DENIED, ClusterRefusedError
from sprawl_protocol.messages import (
    CreateDelegationTokenRequest,
    CreateDelegationTokenResponse,
    DescribeClusterRequest,
    DescribeClusterResponse,
    TokenPrincipal,
)

Right = tuple[Operation, Resource]
_CHANGE_ACLS: Final[Right] = Operation.ALTER, CLUSTER
_ENTRIES_PER_REQUEST: Final = 1000


@dataclass(frozen=True, slots=True)
class PlanCaller:
    principal: str
    host: str | None
    everyone: bool
    """True if resources without an entry are open to all."""


async def restricted_caller(cluster: ClusterQueries, host: str | None) -> PlanCaller | None:
    """Returns the caller, or None for a super user, or if the cluster does not identify it.

    Raises `ClusterRefusedError`.

    Kafka has no request for the caller's principal. However, a rejected delegation token request reports the owner, and
    a renewer that is not a user guarantees the rejection.
    """
    if not cluster.offers(CreateDelegationTokenRequest):
        return None
    request = CreateDelegationTokenRequest(renewers=[TokenPrincipal(principal_type="None", principal_name="none")])
    refusal = await cluster.ask(request, CreateDelegationTokenResponse)
    principal = f"{refusal.principal_type}:{refusal.principal_name}"
    settings = await access_settings(cluster)
    if not refusal.principal_name or principal in (settings.super_users or ()):
        return None
    return PlanCaller(principal, host, everyone=settings.everyone is not False)


async def check_may_change_acls(cluster: ClusterQueries) -> None:
    """Checks for ALTER permission on the cluster. Raises `ClusterRefusedError`.

    ACL changes are the only steps that a cluster cannot validate in advance.
    """
    if cluster.offers(DescribeClusterRequest):
        request = DescribeClusterRequest(include_cluster_authorized_operations=True)
        operations = (await cluster.ask(request, DescribeClusterResponse)).cluster_authorized_operations
        if operations > 0 and not operations & bits([Operation.ALTER]):
            raise ClusterRefusedError("changing ACLs requires ALTER on the cluster; nothing was changed", DENIED)


class _CallerRights:
    """The permissions of the caller under one set of ACLs."""

    def __init__(self, caller: PlanCaller | None, entries: Iterable[AclEntry]) -> None:
        self._caller = caller
        self._entries = set(entries)
        self._by_resource = defaultdict[tuple[ResourceType, Pattern, str], list[AclEntry]](list)
        for entry in self._entries:
            self._by_resource[entry.type, entry.pattern, entry.name].append(entry)

    def after(self, batch: Sequence[AclStep]) -> _CallerRights:
        return _CallerRights(self._caller, self._entries ^ {step.entry for step in batch})

    def __contains__(self, right: Right) -> bool:
        if self._caller is None:
            return True
        operation, resource = right
        patterns = [(Pattern.PREFIXED, resource.name[: length + 1]) for length in range(len(resource.name))]
        patterns += [(Pattern.LITERAL, resource.name), (Pattern.LITERAL, ANY_NAME)]
        entries = [entry for pattern in patterns for entry in self._by_resource.get((resource.type, *pattern), ())]
        question = AccessQuestion(self._caller.principal, operation, resource, self._caller.host)
        return bool(allowed(effect_of(entry, question) for entry in entries)) if entries else self._caller.everyone

    def permit(self, step: PlanStep) -> bool:
        return any(right in self for right in _sufficient_rights(step))


@dataclass(slots=True)
class StepOrder:
    requests: list[PlanStep | Sequence[AclStep]] = field(default_factory=list)
    awaiting_rights: list[PlanStep] = field(default_factory=list)
    """Steps that only the plan's own ACLs permit. The cluster cannot check them beforehand."""
    ended_rights: list[str] = field(default_factory=list)
    """The permissions that the caller has now, needs for the next run, and loses."""


def in_order(
    steps: Sequence[PlanStep], files: DeclaringFiles, present: Sequence[AclEntry], caller: PlanCaller | None
) -> StepOrder:
    """Keeps the order of `steps` as far as the caller's permissions allow.

    Raises `ClusterRefusedError` if no order works.
    """
    now = _CallerRights(caller, present)
    if (Operation.DESCRIBE, CLUSTER) not in now:  # the caller has read the ACLs, so it is a super user
        now = _CallerRights(None, present)
    batches = _batches([step for step in steps if isinstance(step, AclStep)], now)
    states = [now]
    for batch in batches:
        states.append(states[-1].after(batch))
    order = StepOrder()
    stages: list[list[PlanStep]] = [[] for _ in states]
    for step in steps:
        if not isinstance(step, AclStep):
            permitted = [number for number, rights in enumerate(states) if rights.permit(step)] or [0]
            stages[permitted[-1 if isinstance(step, DeleteTopicStep) else 0]].append(step)
            if permitted[0]:
                order.awaiting_rights.append(step)
    for stage, batch in zip(stages, [*batches, []], strict=True):
        order.requests += stage
        order.requests += [
            batch[first : first + _ENTRIES_PER_REQUEST] for first in range(0, len(batch), _ENTRIES_PER_REQUEST)
        ]
    order.ended_rights = [_text(right) for right in _for_next_run(files) if right in now and right not in states[-1]]
    return order


def _batches(steps: Sequence[AclStep], now: _CallerRights) -> list[list[AclStep]]:
    """Orders ACL additions before removals, so that a replaced permission has no gap. A lockout must come last."""
    added, added_to_cluster, removed, removed_from_cluster = (
        [step for step in steps if (step.is_wanted, step.entry.type is ResourceType.CLUSTER) == (wanted, of_cluster)]
        for wanted in (True, False)
        for of_cluster in (False, True)
    )
    if _CHANGE_ACLS not in now or _CHANGE_ACLS in now.after(added_to_cluster):
        return [added, added_to_cluster, removed, removed_from_cluster]
    if _CHANGE_ACLS in now.after(removed_from_cluster):
        return [added, removed, removed_from_cluster, added_to_cluster]
    raise ClusterRefusedError(
        "partway through, this plan would revoke your permission to change ACLs: run it as another user; nothing was "
        "changed",
        DENIED,
    )


def _sufficient_rights(step: PlanStep) -> list[Right]:
    match step:
        case CreateTopicStep():
            return [(Operation.CREATE, CLUSTER), (Operation.CREATE, topic(step.name))]
        case DeleteTopicStep():
            return [(Operation.DELETE, topic(step.name))]
        case PartitionsStep():
            return [(Operation.ALTER, topic(step.name))]
        case ReplicasStep():
            return [(Operation.ALTER, CLUSTER)]
    resources = {DeclaredKind.TOPIC: topic(step.name), DeclaredKind.GROUP: group(step.name)}
    return [(Operation.ALTER_CONFIGS, resources.get(step.kind, CLUSTER))]


def _for_next_run(files: DeclaringFiles) -> Iterator[Right]:
    yield from (_CHANGE_ACLS, (Operation.DESCRIBE, CLUSTER))
    if files.concerns(DeclaredKind.QUOTA) or DeclaredKind.GROUP in files.claimed:
        yield Operation.DESCRIBE_CONFIGS, CLUSTER
    for name in files.topics:
        yield from ((Operation.DESCRIBE, topic(name)), (Operation.DESCRIBE_CONFIGS, topic(name)))
    yield from ((Operation.DESCRIBE_CONFIGS, group(name)) for name in files.groups)


def _text(right: Right) -> str:
    operation, resource = right
    return f"{word(operation)} on " + (
        "the cluster" if resource == CLUSTER else f"{word(resource.type)} {resource.name}"
    )
