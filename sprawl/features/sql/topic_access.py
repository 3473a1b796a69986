"""The permissions of the user who runs a query."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Protocol

from sprawl.base.config.topics import TopicConfig


class TopicAccess(Protocol):
    """The topics as the author of a query sees them."""

    def find(self, name: str) -> str | None:
        """Resolves a name in a query to a topic that the user may describe, or returns None."""
        ...

    def names(self) -> Iterable[str]:
        """Returns the topics that the user may describe."""
        ...

    def similar(self, name: str) -> str:
        """Returns a sentence that suggests a similar topic."""
        ...

    def settings(self, topic: str) -> TopicConfig:
        """Returns a topic's settings, or raises a user-facing error if the user may not read the topic."""
        ...

    def masks(self) -> Sequence[str]:
        """Returns the rules of `sprawl.masked.fields`; none if the author may see all fields of all topics."""
        ...

    def may_alter(self, topic: str) -> bool: ...
