"""Cluster events: automatic actions with their reasons, and audited actions of clients."""

from __future__ import annotations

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
