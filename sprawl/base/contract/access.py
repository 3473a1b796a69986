"""Access control lists, users, and the sessions and rights of HTTP callers."""

from __future__ import annotations

from typing import Annotated, Final, Literal

from msgspec import UNSET, Struct

from sprawl.base.contract.fields import Omittable, Spec

_RESOURCE_TYPES: Final = ("topic", "group", "cluster", "transactional-id", "delegation-token", "user")
_OPERATIONS: Final = (
    "all",
    "read",
    "write",
    "create",
    "delete",
    "alter",
    "describe",
    "cluster-action",
    "describe-configs",
    "alter-configs",
    "idempotent-write",
    "create-tokens",
    "describe-tokens",
    "two-phase-commit",
)
_Name = Annotated[str, Spec(1)]
_Allowed = Annotated[list[str], "Kafka's operation names, such as `alter-configs`."]


class Acl(Struct):
    resource_type: Annotated[str, Spec(choices=_RESOURCE_TYPES)]
    resource: Annotated[_Name, "Resource name, or its prefix for `prefixed`. `*` matches all."]
    pattern: Annotated[str, Spec(choices=("literal", "prefixed"))]
    principal: Annotated[_Name, "For example `User:ann`; `User:*` stands for all users."]
    host: Annotated[_Name, "Address or range of addresses; `*` stands for all."]
    operation: Annotated[str, Spec(choices=_OPERATIONS)]
    permission: Annotated[str, Spec(choices=("allow", "deny"))]


class ListedAcl(Struct, order=True):
    """An `Acl` by the names that commands print."""

    name: str
    resource: str
    pattern: str
    principal: str
    permission: str
    operation: str
    host: str


class ExplainedAccess(Struct):
    name: str
    resource: str
    operation: str
    allowed: bool | None
    why: str
    to_allow: list[str]
    through: Annotated[list[str], "Always empty, because no delay topic bypasses the ACLs of its target."]


class GrantedTopics(Struct, kw_only=True):
    read: Annotated[tuple[_Name, ...], "Topics to read; `*`: all.", Spec(maximum=1000)] = ()
    group: Annotated[_Name, "The consumer group that the user may join."] = ""
    write: Annotated[tuple[_Name, ...], "Topics to write; `*`: all.", Spec(maximum=1000)] = ()
    transactional_id: Annotated[_Name, "Transactional IDs, for transactional producers."] = ""
    prefixed: Annotated[bool, "If true, all names are prefixes."] = False


class PrincipalGrant(GrantedTopics):
    principal: Annotated[_Name, "For example `User:ann`."]


class ListedUser(Struct):
    name: str
    mechanisms: list[str]
    iterations: list[int]


class PasswordChange(Struct):
    name: _Name
    password: _Name
    new: Annotated[bool, "True creates the user, and false changes the password."]
    mechanism: Omittable[
        Annotated[
            Literal["SCRAM-SHA-256", "SCRAM-SHA-512"],
            "Default: SCRAM-SHA-512, plus any other mechanisms that the user already has.",
        ]
    ] = UNSET
    end_sessions: Annotated[bool, "If true, close the user's connections, and delete its delegation tokens."] = False
    grant: Omittable[GrantedTopics] = UNSET


class ChangedUser(Struct):
    name: str
    mechanism: str
    acls: Omittable[list[ListedAcl]] = UNSET


class CallerRights(Struct):
    cluster: _Allowed
    create_topics: Annotated[bool, "True if the caller may create topics, even if only under certain names."]
    write_topics: Annotated[bool, "True if the caller may write to at least one topic."]
    sees_all_topics: Annotated[
        bool, "True if the caller is authorized to see all topics and schemas. If false, listings may be incomplete."
    ]
    sees_all_groups: Annotated[
        bool, "True if the caller is authorized to see all groups. If false, listings may be incomplete."
    ]
    topic: Omittable[_Allowed] = UNSET
    group: Omittable[_Allowed] = UNSET


class CallerSession(Struct):
    principal: Annotated[str, "The caller's ACL principal, for example `User:ann`."]
    groups: Annotated[list[str], "The caller's groups at the identity provider, for example `Group:billing`."]
    logged_in: Annotated[bool, "True if the caller has a session."]
    has_users: Annotated[bool, "True if callers can log in."]
    node: Annotated[int, "ID of the responding broker."]
    cluster: Annotated[str, "Cluster id."]


class LoginMethods(Struct):
    password: Annotated[bool, "True if users can log in with the name and password of a Kafka user."]
    provider: Annotated[str | None, "Host of the identity provider, for `/v1/session/openid`. Null if there is none."]


class PasswordLogin(Struct):
    user: Annotated[str, Spec(1, 1000)]
    password: Annotated[str, Spec(1, 10_000)]


class ProviderAnswer(Struct):
    """The query parameters of an identity provider's redirect."""

    code: str
    state: str
    error: str
    iss: str
