"""Plans for consumer groups and share groups."""

from __future__ import annotations

from collections.abc import Sequence

from sprawl.base.contract.cures import CurePlan
from sprawl.base.contract.diagnosis import counted, some_names
from sprawl.base.contract.groups import PlannedOffset
from sprawl.base.contract.pauses import PauseOptions
from sprawl.base.contract.plans import ActionPlan
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.errors import CONFLICT, ClusterRefusedError
from sprawl.operations.groups.groups import describe_group
from sprawl.operations.groups.pausing import LIVE_EFFECT, PauseOrders
from sprawl.operations.plans.details import limited
from sprawl_protocol.errors import ErrorCode


async def group_deletion_plan(cluster: ClusterQueries, name: str) -> ActionPlan:
    group = await describe_group(cluster, name)
    if group.members:
        message = f"group {name} has {counted(group.members, 'member')}: stop its consumers first"
        raise ClusterRefusedError(message, CONFLICT, code=ErrorCode.NON_EMPTY_GROUP, reason=message)

    topics = sorted({partition.topic for partition in group.partitions})
    return ActionPlan(
        [
            f"Deletes {name} with all its offsets" + (f", including those in {some_names(topics)}." if topics else "."),
            "This cannot be undone. Its consumers would start according to auto.offset.reset.",
        ]
    )


def reset_plan(offsets: Sequence[PlannedOffset], *, live: bool) -> ActionPlan:
    """Describes the result of a dry run of `seek_to`."""
    shifts = [row.target - row.present for row in offsets if row.present is not None]
    changes = []
    if repeated := -sum(shift for shift in shifts if shift < 0):
        changes.append(f"reads {counted(repeated, 'record')} again")
    if skipped := sum(shift for shift in shifts if shift > 0):
        changes.append(f"skips {counted(skipped, 'unread record')}")
    if uncommitted := len(offsets) - len(shifts):
        changes.append(f"gets {counted(uncommitted, 'first offset')}")

    return ActionPlan(
        [f"In {counted(len(offsets), 'partition')}, the group {' and '.join(changes) or 'stays where it is'}."],
        [LIVE_EFFECT] if live else [],
        limited([f"{row.id}: {_offset(row.present)} → {row.target:,}, lag {row.lag:,}" for row in offsets]),
    )


def fix_plan(cure: CurePlan) -> ActionPlan:
    moves = [
        f"{row.topic}-{row.partition}: {_offset(row.committed)} → {_offset(row.target)}"
        for row in cure.partitions
        if row.target != row.committed
    ]
    return ActionPlan([cure.action, *cure.effects], details=limited(moves))


def _offset(offset: int | None) -> str:
    return "none" if offset is None else f"{offset:,}"


async def pause_plan(orders: PauseOrders) -> ActionPlan:
    status = await orders.pause(PauseOptions(plan=True))
    return ActionPlan(
        [
            f"The group has {counted(status.members, 'member')}. Members commit and release their partitions.",
            "Consumers that call assign() are not paused.",
        ]
    )


async def resume_plan(orders: PauseOrders) -> ActionPlan:
    pause = (await orders.status()).pause
    if pause is None:
        raise ClusterRefusedError("The group is not paused.", CONFLICT)
    return ActionPlan([f"The group is {pause}.", "Its members get their partitions again, at the committed offsets."])
