"""Plans that do not depend on the cluster's state."""

from __future__ import annotations

from sprawl.base.contract.diagnosis import counted
from sprawl.base.contract.plans import ActionPlan


def silence_plan(alert: str, minutes: int) -> ActionPlan:
    if not minutes:
        return ActionPlan([f"{alert} is sent to the webhook again."])
    return ActionPlan([f"{alert} stays in the list, but is not sent to the webhook for {counted(minutes, 'minute')}."])


def user_deletion_plan(user: str) -> ActionPlan:
    return ActionPlan([f"Deletes the passwords of {user}. The ACLs of this user remain."])
