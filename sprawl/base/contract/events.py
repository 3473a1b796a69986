"""Cluster events: automatic actions with their reasons, and audited actions of clients."""

from __future__ import annotations

import re
from typing import Annotated

from msgspec import UNSET, Struct

from sprawl.base.contract.fields import Omittable


class ClusterEvent(Struct, frozen=True, kw_only=True):
    """The fields of a stored event that operations read. Each kind may have further fields."""

    id: str | None = None
    time: Annotated[int, "Milliseconds since 1970."]
    node: int | None = None
    kind: str = ""
    subject: str = ""
    reason: str = ""
    broker: Annotated[Omittable[int], "The broker that the event concerns."] = UNSET
    alert: Annotated[Omittable[str], "Name of the alert that has fired or resolved."] = UNSET
    severity: Omittable[str] = UNSET
    seconds: Annotated[Omittable[float], "Duration of an alert that has ended."] = UNSET


class ListedEvent(Struct, frozen=True):
    id: str | None
    time: Annotated[str, "Time in UTC."]
    node: int | None
    kind: str
    subject: str
    reason: str


def subject_text(subject: str) -> str:
    """Returns an event's subject for display. Stored events and JSON keep the released spelling `node 2`."""
    return re.sub(r"^node (?=[0-9]+$)", "broker ", subject)
