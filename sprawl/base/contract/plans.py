"""The plan of an administrative action, which its command, the TUI and the console show before they apply it."""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum
from typing import Annotated

from msgspec import Struct, field

from sprawl.base.contract.fields import INT32, Spec


class ActionPlan(Struct, frozen=True):
    effects: Annotated[Sequence[str], "What the action changes, and whether it can be undone."]
    warnings: Annotated[Sequence[str], "Risks, such as records that a group has not read."] = ()
    details: Annotated[Sequence[str], "One line per affected item, for at most 200 items."] = ()
    blocked: Annotated[bool, "True if the warnings or details report a problem that prevents the action."] = False
    deletes_records: Annotated[
        bool, "True if a change of settings deletes existing records, or may. The warnings count them."
    ] = False

    @property
    def summary(self) -> list[str]:
        """The lines without the details, which commands print as a table."""
        return [*self.effects, *(f"warning: {warning}" for warning in self.warnings)]


class PlannedAction(StrEnum):
    DELETE_TOPIC = "delete-topic"
    CREATE_TOPIC = "create-topic"
    ADD_PARTITIONS = "add-partitions"
    SET_REPLICAS = "set-replicas"
    CONFIGURE_TOPIC = "configure-topic"
    CONFIGURE_BROKER = "configure-broker"
    CONFIGURE_GROUP = "configure-group"
    DELETE_GROUP = "delete-group"
    PAUSE_GROUP = "pause-group"
    RESUME_GROUP = "resume-group"
    UNREGISTER_BROKER = "unregister-broker"
    UPGRADE_FEATURES = "upgrade-features"
    SILENCE_ALERT = "silence-alert"
    DELETE_USER = "delete-user"


class ActionPlanRequest(Struct):
    action: PlannedAction
    name: Annotated[
        str, "The name of the topic, group, alert or user, or the ID of the broker. Empty for settings of all brokers."
    ] = ""
    partitions: Annotated[int, "The new number of partitions.", Spec(-1, INT32)] = -1
    replicas: Annotated[int, "The new replication factor.", Spec(-1, 32767)] = -1
    minutes: Annotated[int, "The duration of a silence.", Spec(0, INT32)] = 60
    settings: Annotated[dict[str, str | None], "New values. Null restores a default."] = field(default_factory=dict)
