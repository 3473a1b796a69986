"""The authorizer interface used by all handlers.

An authorizer decides whether a `Requester` may do an operation on a resource. The numbers are Kafka's own
(`AclOperation`, `ResourceType`). DescribeCluster, Metadata and DescribeGroups send the allowed operations as a bit
field of these numbers (KIP-430).
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Final, Protocol

from sprawl_protocol.errors import ApiError, ErrorCode


class ResourceType(IntEnum):
    ANY = 1
    TOPIC = 2
    GROUP = 3
    CLUSTER = 4
    TRANSACTIONAL_ID = 5
    DELEGATION_TOKEN = 6
    USER = 7


class Operation(IntEnum):
    ANY = 1
    ALL = 2
    READ = 3
    WRITE = 4
    CREATE = 5
    DELETE = 6
    ALTER = 7
    DESCRIBE = 8
    CLUSTER_ACTION = 9
    DESCRIBE_CONFIGS = 10
    ALTER_CONFIGS = 11
    IDEMPOTENT_WRITE = 12
    CREATE_TOKENS = 13
    DESCRIBE_TOKENS = 14
    TWO_PHASE_COMMIT = 15


OPERATIONS_ON: Final[dict[ResourceType, tuple[Operation, ...]]] = {
    ResourceType.TOPIC: (
        Operation.READ,
        Operation.WRITE,
        Operation.CREATE,
        Operation.DELETE,
        Operation.ALTER,
        Operation.DESCRIBE,
        Operation.DESCRIBE_CONFIGS,
        Operation.ALTER_CONFIGS,
    ),
    ResourceType.GROUP: (
        Operation.READ,
        Operation.DELETE,
        Operation.DESCRIBE,
        Operation.DESCRIBE_CONFIGS,
        Operation.ALTER_CONFIGS,
    ),
    ResourceType.CLUSTER: (
        Operation.CREATE,
        Operation.ALTER,
        Operation.DESCRIBE,
        Operation.CLUSTER_ACTION,
        Operation.DESCRIBE_CONFIGS,
        Operation.ALTER_CONFIGS,
        Operation.IDEMPOTENT_WRITE,
    ),
    ResourceType.TRANSACTIONAL_ID: (Operation.DESCRIBE, Operation.WRITE, Operation.TWO_PHASE_COMMIT),
    ResourceType.DELEGATION_TOKEN: (Operation.DESCRIBE,),
    ResourceType.USER: (Operation.CREATE_TOKENS, Operation.DESCRIBE_TOKENS),
}
"""The operations that each type of resource supports (Kafka's `AclEntry.supportedOperations`)."""

_DENIED: Final = {
    ResourceType.TOPIC: ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    ResourceType.GROUP: ErrorCode.GROUP_AUTHORIZATION_FAILED,
    ResourceType.CLUSTER: ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
    ResourceType.TRANSACTIONAL_ID: ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
    ResourceType.USER: ErrorCode.DELEGATION_TOKEN_AUTHORIZATION_FAILED,
}

NO_OPERATIONS_ASKED: Final = -(2**31)
"""Value of the `*_authorized_operations` fields if the client did not request them."""


def word(each: IntEnum) -> str:
    """Returns Kafka's name in lower case: `describe-configs`."""
    return each.name.lower().replace("_", "-")


@dataclass(frozen=True, slots=True)
class Principal:
    kind: str
    name: str
    by_token: bool = field(default=False, compare=False)
    """The client has logged in by a delegation token of this user."""
    groups: frozenset[str] = field(default=frozenset(), compare=False)
    """The user's groups at an identity provider, as ACLs name them: `Group:billing`."""

    def __str__(self) -> str:
        return f"{self.kind}:{self.name}"


GROUP_PREFIX: Final = "Group:"
UNKNOWN_GROUPS: Final = "Group:(unknown)"
"""Placeholder for groups that the identity provider did not report. Every DENY for a group applies to it."""
ANONYMOUS: Final = Principal("User", "ANONYMOUS")
NODE: Final = "Node"
"""The principal type of authenticated brokers, which are authorized for everything."""


@dataclass(frozen=True, slots=True)
class Resource:
    type: ResourceType
    name: str

    def __str__(self) -> str:
        """Returns, for example, `topic orders`."""
        kind = word(self.type)
        return kind if self.type is ResourceType.CLUSTER else f"{kind} {self.name}"


CLUSTER: Final = Resource(ResourceType.CLUSTER, "kafka-cluster")


def topic(name: str) -> Resource:
    return Resource(ResourceType.TOPIC, name)


def group(group_id: str) -> Resource:
    return Resource(ResourceType.GROUP, group_id)


def transaction(transactional_id: str) -> Resource:
    return Resource(ResourceType.TRANSACTIONAL_ID, transactional_id)


@dataclass(frozen=True, slots=True)
class NameSet:
    """Resource names, given one by one and by their prefixes. The empty prefix stands for all names."""

    names: frozenset[str] = frozenset()
    prefixes: tuple[str, ...] = ()

    def __contains__(self, name: str) -> bool:
        return name in self.names or name.startswith(self.prefixes)


@dataclass(frozen=True, slots=True)
class Scope:
    """The names on which a requester may do an operation. Requesters with the same permissions have equal scopes."""

    allowed: NameSet
    forbidden: NameSet = NameSet()

    def __contains__(self, name: str) -> bool:
        return name in self.allowed and name not in self.forbidden


EVERYWHERE: Final = Scope(NameSet(prefixes=("",)))
NOWHERE: Final = Scope(NameSet())


class Requester(Protocol):
    """The sender of a request: the part of its context that access depends on."""

    @property
    def principal(self) -> Principal: ...

    @property
    def client_host(self) -> str: ...

    @property
    def listener(self) -> str: ...


class Authorizer(Protocol):
    @property
    def version(self) -> int:
        """Returns a number that changes whenever decisions may have changed."""

    def authorize(self, requester: Requester, operation: Operation, resource: Resource, *, quiet: bool = False) -> bool:
        """Returns True if the operation is allowed.

        `quiet` is for filtering lists, where a denial only hides an item and need not be audited.
        """

    def authorize_any(self, requester: Requester, operation: Operation, kind: ResourceType) -> bool:
        """Returns True if the operation is allowed on at least one resource of this type (KIP-679)."""

    def scope(self, requester: Requester, operation: Operation, kind: ResourceType) -> Scope | None:
        """Returns the resources of this type on which the operation is allowed.

        Returns None if each resource must be checked individually. Denials are not audited.
        """


class AllowAll:
    """Allows everything, like a broker without access control lists."""

    version = 0

    def authorize(self, requester: Requester, operation: Operation, resource: Resource, *, quiet: bool = False) -> bool:
        return True

    def authorize_any(self, requester: Requester, operation: Operation, kind: ResourceType) -> bool:
        return True

    def scope(self, requester: Requester, operation: Operation, kind: ResourceType) -> Scope | None:
        return EVERYWHERE


def check_access(authorizer: Authorizer, requester: Requester, operation: Operation, resource: Resource) -> None:
    """Authorizes an operation. Raises `ApiError`, with Kafka's error code for this type of resource."""
    if not authorizer.authorize(requester, operation, resource):
        name = "the cluster" if resource.type is ResourceType.CLUSTER else str(resource)
        raise ApiError(_DENIED[resource.type], f"{requester.principal} is not authorized to {operation.name} {name}.")


def may_see_topic(authorizer: Authorizer, requester: Requester, name: str) -> bool:
    """Returns True if a list may name the topic. The right to describe a group does not cover the group's topics."""
    return authorizer.authorize(requester, Operation.DESCRIBE, topic(name), quiet=True)


def check_topics_visible(authorizer: Authorizer, requester: Requester, names: Iterable[str]) -> None:
    """Checks that the requester may describe all topics of a group. Raises `ApiError`."""
    if not all(may_see_topic(authorizer, requester, name) for name in names):
        message = f"{requester.principal} is not authorized to DESCRIBE all topics of the group."
        raise ApiError(ErrorCode.TOPIC_AUTHORIZATION_FAILED, message)


def authorized_operations(authorizer: Authorizer, requester: Requester, resource: Resource) -> int:
    """Returns the allowed operations as the bit field of KIP-430: bit n stands for operation n."""
    operations = OPERATIONS_ON[resource.type]
    return bits(
        operation for operation in operations if authorizer.authorize(requester, operation, resource, quiet=True)
    )


def bits(operations: Iterable[Operation]) -> int:
    return sum(1 << operation for operation in set(operations))
