"""The topics, groups' settings, ACLs and quotas of a cluster, or those that files declare."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final

from sprawl.base.security.acl import ANY_PRINCIPAL, AclEntry, Permission

Settings = Mapping[str, str]
PERMISSIONS: Final = {"allow": Permission.ALLOW, "deny": Permission.DENY}


class DeclaredKind(StrEnum):
    TOPIC = "topic"
    GROUP = "group"
    ACL = "acl"
    QUOTA = "quota"


@dataclass(frozen=True, slots=True)
class DeclaredTopic:
    partitions: int | None
    replicas: int | None
    """None if a file leaves it unspecified, or if the topic's partitions differ."""
    settings: Settings
    max_replicas: int = 0
    """Replicas of the widest partition, for a topic of a cluster."""
    is_moving: bool = False
    is_internal: bool = False
    """True for a topic that the cluster keeps for itself, such as `_schemas`."""


@dataclass(frozen=True, slots=True)
class DeclaredQuota:
    clients: Mapping[str, str]
    """Names by entity type: `user`, `client-id`, `ip`."""
    limits: Mapping[str, float]

    @property
    def settings(self) -> Settings:
        return {name: repr(limit).removesuffix(".0") for name, limit in self.limits.items()}


@dataclass(slots=True)
class DeclaredState:
    topics: dict[str, DeclaredTopic] = field(default_factory=dict)
    groups: dict[str, Settings] = field(default_factory=dict)
    acls: list[AclEntry] = field(default_factory=list)
    quotas: dict[str, DeclaredQuota] = field(default_factory=dict)
    """By the name that `quota list` shows."""
    left_out: list[str] = field(default_factory=list)
    """A sentence for each part of the files or the cluster that was not read."""


@dataclass(slots=True)
class NamePatterns:
    names: set[str] = field(default_factory=set)
    prefixes: tuple[str, ...] = ()

    def add(self, pattern: str) -> None:
        """Adds a pattern.

        A final `*` makes a prefix. `User:*` is a name, because it is Kafka's principal for all users.
        """
        if pattern.endswith("*") and pattern != ANY_PRINCIPAL:
            self.prefixes += (pattern[:-1],)
        else:
            self.names.add(pattern)

    def __contains__(self, name: str) -> bool:
        return name in self.names or name.startswith(self.prefixes)


@dataclass(slots=True)
class DeclaringFiles(DeclaredState):
    claimed: dict[DeclaredKind, NamePatterns] = field(default_factory=dict)
    """The names for which the files are authoritative. ACLs are claimed by principal."""
    excluded: dict[DeclaredKind, NamePatterns] = field(default_factory=dict)
    """The names that no claim covers: exceptions, and resources that are listed but not managed."""
    unread: dict[DeclaredKind, str] = field(default_factory=dict)
    """The place of a skipped document that might list more things of a kind. Its claims then delete nothing."""
    users: set[str] = field(default_factory=set)
    """The principals of managed KafkaUsers. Each of these lists all its ACLs, whatever other documents say."""
    verbatim_acls: set[AclEntry] = field(default_factory=set)
    """Entries that are meant as they are, although they look like mistakes."""
    places: dict[tuple[DeclaredKind, str], str] = field(default_factory=dict)
    """File and line of each declaration."""

    def add_acl(self, entry: AclEntry, place: str) -> None:
        self.acls.append(entry)
        self.places.setdefault((DeclaredKind.ACL, str(entry)), place)

    def claim(self, kind: DeclaredKind, pattern: str) -> None:
        self.claimed.setdefault(kind, NamePatterns()).add(pattern)

    def exclude(self, kind: DeclaredKind, pattern: str) -> None:
        self.excluded.setdefault(kind, NamePatterns()).add(pattern)

    def skip(self, place: str, reason: str, might_name: Iterable[DeclaredKind] = ()) -> None:
        self.left_out.append(f"{place}: {reason}")
        for kind in might_name:
            self.unread.setdefault(kind, place)

    def claims(self, kind: DeclaredKind, name: str) -> bool:
        return name in self.claimed.get(kind, ()) and name not in self.excluded.get(kind, ())

    def concerns(self, kind: DeclaredKind) -> bool:
        return kind in self.claimed or any(declared is kind for declared, _ in self.places)
