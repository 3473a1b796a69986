"""The topics, groups' settings, ACLs and quotas of a cluster, or those that files declare."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final

from sprawl.security.acl import AclEntry, Permission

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
    """None if no single number holds: a file leaves it open, or the topic's partitions differ."""
    settings: Settings
    most_replicas: int = 0
    """Replicas of the widest partition, for a topic of a cluster."""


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
class DeclaringFiles(DeclaredState):
    claimed: dict[DeclaredKind, list[str]] = field(default_factory=dict)
    """Names, or prefixes with a final `*`, of which the files list all. ACLs go by their principals."""
    places: dict[tuple[DeclaredKind, str], str] = field(default_factory=dict)
    """File and line of each declaration."""

    def add_acl(self, entry: AclEntry, place: str) -> None:
        self.acls.append(entry)
        self.places.setdefault((DeclaredKind.ACL, str(entry)), place)

    def claim(self, kind: DeclaredKind, patterns: Iterable[str]) -> None:
        self.claimed.setdefault(kind, []).extend(patterns)

    def claims(self, kind: DeclaredKind, name: str) -> bool:
        return any(
            name.startswith(pattern[:-1]) if pattern.endswith("*") else name == pattern
            for pattern in self.claimed.get(kind, ())
        )

    def concerns(self, kind: DeclaredKind) -> bool:
        return kind in self.claimed or any(declared is kind for declared, _ in self.places)
