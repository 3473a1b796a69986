"""The interface between a run and the applications that it runs."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

from tools.chaos.liveness import Observer
from tools.exactly_once.applications import Application, Fleet


@dataclass(frozen=True, slots=True)
class WorkloadPlace:
    """The cluster, and the directory for the logs of a run."""

    bootstrap: str
    directory: Path
    observer: Observer
    seconds: float
    """Time with faults."""
    http: Sequence[tuple[str, int]] = ()
    """HTTP addresses of the nodes."""


class ExactlyOnceWorkload(ABC):
    kill_seconds: ClassVar[float] = 15.0
    """Seconds between two kills of applications, at most."""
    wait_limit: ClassVar[float] = 600.0
    """Seconds that applications get for the rest of their work after the last fault."""

    def __init__(self, place: WorkloadPlace) -> None:
        self.place = place

    @abstractmethod
    def begin(self) -> Sequence[Application]:
        """Creates the topics and starts to write the input. Returns the applications, which are not started yet."""

    def poll(self, fleet: Fleet) -> list[str]:
        """Called several times a second during the faults. Returns problems."""
        return []

    @abstractmethod
    def unfinished(self) -> list[str]:
        """Returns the remaining work, after the last fault."""

    @abstractmethod
    def verdict(self) -> list[str]:
        """Returns problems. All applications have ended."""

    def figures(self) -> Mapping[str, int]:
        return {}

    def close(self) -> None:  # noqa: B027 - most workloads have nothing to end
        """Ends helper processes and threads."""
