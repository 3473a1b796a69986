"""Detects rules by client address that have no effect, because all clients have a load balancer's address."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from sprawl.base.config.listeners import name_of, settings_of_listener
from sprawl.base.security.acl import ANY_HOST
from sprawl.operations.access.acls import EVERYTHING, Rule, entries
from sprawl.operations.access.users import described_quotas
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.configs import settings_of

_NO_LIMITS: Final = {"max.connections.per.ip": str(2**31 - 1), "max.connections.per.ip.overrides": ""}


@dataclass(frozen=True, slots=True)
class BlindHostRules:
    listeners: tuple[str, ...]
    rules: tuple[str, ...]


async def blind_host_rules(cluster: ClusterQueries, broker: int, *, has_acls: bool) -> BlindHostRules | None:
    """Finds ineffective host rules, using the settings of one broker. Raises `ClusterRefusedError`."""
    settings = {setting.name: setting.value or "" for setting in await settings_of(cluster, "broker", str(broker))}
    listeners = _balanced_without_header(settings)
    if not listeners:
        return None
    rules = [name for name, unlimited in _NO_LIMITS.items() if settings.get(name, unlimited) != unlimited]
    rules += [f"the quota of ip {whom['ip']}" for whom, _ in await described_quotas(cluster, {}) if "ip" in whom]
    if has_acls:
        rules += [f"`{entry}`" for entry in await entries(cluster, [Rule(EVERYTHING)]) if entry.host != ANY_HOST]
    return BlindHostRules(listeners, tuple(rules)) if rules else None


def _balanced_without_header(settings: Mapping[str, str]) -> tuple[str, ...]:
    """Returns the listeners that give clients another address for all nodes, and take no PROXY header."""
    bound = settings.get("listeners", "").split(",")
    names = []
    for advertised in filter(None, settings.get("advertised.listeners", "").split(",")):
        own = {**settings, **settings_of_listener(settings, name_of(advertised))}
        is_balanced = advertised not in bound and own.get("sprawl.routing", "").lower() == "any"
        if is_balanced and not own.get("sprawl.trusted.proxies"):
            names.append(name_of(advertised))
    return tuple(names)
