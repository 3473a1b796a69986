"""The permissions of the user who runs a query."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Protocol

from sprawl.base.config.topics import TopicConfig


class TopicAccess(Protocol):
    """The topics as the author of a query sees them."""

    def find(self, name: str) -> str | None:
        """Returns the topic that a query means; None if there is none that he may describe."""
        ...

    def names(self) -> Iterable[str]:
        """Returns the topics that he may describe."""
        ...

    def similar(self, name: str) -> str:
        """Returns a sentence about the topic that may be meant."""
        ...

    def settings(self, topic: str) -> TopicConfig:
        """Raises an error for the author if he may not read the topic."""
        ...

    def masks(self) -> Sequence[str]:
        """Returns the rules of `sprawl.masked.fields`; none if the author may see all fields of all topics."""
        ...

    def may_alter(self, topic: str) -> bool: ...
