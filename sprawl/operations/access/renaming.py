"""Applies `base/security/name_protection.py` to commands that write existing records to a new topic name."""

from __future__ import annotations

from collections.abc import Iterable, Set

from sprawl.base.security.access import ResourceType
from sprawl.base.security.acl import Pattern
from sprawl.base.security.name_protection import OVERRIDE, NameProtection, explain_losses
from sprawl.operations.access.acls import Rule, What, entries
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.configs import settings_of
from sprawl.operations.errors import DENIED, ClusterRefusedError
from sprawl_protocol.errors import ErrorCode


async def check_new_name(
    cluster: ClusterQueries, former_names: Set[str], new: str, *, drop_protection: bool
) -> list[str]:
    """Returns warnings about accepted losses. Raises `ClusterRefusedError` if the records would lose protection,
    or if the user may not describe masks and ACLs."""
    warnings = []
    for old in sorted(former_names - {new}):
        warnings += await _compare_names(cluster, old, new, drop_protection=drop_protection)
    return warnings


async def _compare_names(cluster: ClusterQueries, old: str, new: str, *, drop_protection: bool) -> list[str]:
    try:
        losses = (await _protection_of(cluster, (old, new))).losses(old, new)
    except ClusterRefusedError as error:
        if error.exit_code != DENIED:
            raise
        unknown = (
            f"The masks and ACLs of {old} were not compared with those of {new}, because that requires DESCRIBE and "
            "DESCRIBE_CONFIGS on the cluster."
        )
        if drop_protection:
            return [unknown]
        raise ClusterRefusedError(
            f"{unknown} Run the command as a user with these permissions, or add {OVERRIDE}.", DENIED
        ) from error
    if losses and not drop_protection:
        raise ClusterRefusedError(explain_losses(old, new, losses), code=ErrorCode.POLICY_VIOLATION)
    return [loss.description for loss in losses]


async def _protection_of(cluster: ClusterQueries, names: Iterable[str]) -> NameProtection:
    broker = next(iter(await cluster.brokers()), -1)
    settings = {setting.name: setting.value or "" for setting in await settings_of(cluster, "broker", str(broker))}
    try:
        acls = await entries(cluster, [Rule(What(ResourceType.TOPIC, name, Pattern.MATCH)) for name in names])
    except ClusterRefusedError as error:
        if error.code is not ErrorCode.SECURITY_DISABLED:
            raise
        acls = []
    masks = [rule.strip() for rule in settings.get("sprawl.masked.fields", "").split(",") if rule.strip()]
    return NameProtection(masks, acls, settings.get("allow.everyone.if.no.acl.found") == "true")
