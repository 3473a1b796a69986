"""Connectors of a Kafka Connect cluster."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Struct


class ConnectorTask(Struct):
    id: int
    state: str
    worker: str
    trace: Annotated[str | None, "Error of a failed task."]


class ConnectorStatus(Struct):
    name: str
    type: Literal["source", "sink", "unknown"]
    state: Annotated[str, "For example RUNNING, PAUSED, STOPPED or FAILED."]
    worker: str
    trace: Annotated[str | None, "Error of a failed connector."]
    tasks: list[ConnectorTask]
    config: Annotated[
        dict[str, str | None], "Values that may be secrets are masked. Send `(hidden)` back to keep them unchanged."
    ]


class ConnectorAction(Struct):
    action: Annotated[Literal["restart", "pause", "resume", "stop"], "`restart` also restarts the tasks."]
