"""Plans for ACLs and quotas."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from sprawl.base.contract.access import ListedAcl
from sprawl.base.contract.diagnosis import counted
from sprawl.base.contract.plans import ActionPlan
from sprawl.operations.access.users import Whom, alter_quota, quota_name
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.plans.details import limited


def acl_deletion_plan(acls: Sequence[ListedAcl]) -> ActionPlan:
    """Describes the result of a dry run of `delete_acls`."""
    details = [
        f"{acl.permission} {acl.principal} {acl.operation} on {acl.resource} {acl.name} ({acl.pattern}), "
        f"host {acl.host}"
        for acl in acls
    ]
    return ActionPlan([f"Deletes {counted(len(acls), 'ACL')}, also for connected clients."], details=limited(details))


async def quota_plan(cluster: ClusterQueries, whom: Whom, changes: Mapping[str, float | None]) -> ActionPlan:
    await alter_quota(cluster, whom, changes, only_check=True)

    effects = [f"Changes the quota of {quota_name(whom)}, which each broker enforces separately."]
    for key, limit in sorted(changes.items()):
        effects.append(f"{key} is removed. Another quota may apply." if limit is None else f"{key}: {limit:,.15g}")
    return ActionPlan(effects)
