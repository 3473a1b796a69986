"""Decides which rules of `sprawl.masked.fields` apply to a user. Every way of reading records uses this decision.

A topic's rules also apply to its dead letters, whose headers name the topic. Users with ALTER permission on a topic
are exempt from its rules.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Final

from sprawl.base.config.http_settings import MaskedField
from sprawl.base.security.access import Authorizer, Operation, Requester, topic

HIDDEN: Final = "•••"
"""Replaces a masked field."""


class MaskRules:
    def __init__(self, rules: Sequence[str], may_alter: Callable[[str], bool]) -> None:
        self._rules = list(map(MaskedField.parse, rules))
        self._may_alter = may_alter

    def hidden_fields(self, topics: Iterable[str]) -> list[MaskedField]:
        """Returns the hidden fields of a record. `topics` are its own topic and those that it was copied from."""
        restricted = [name for name in topics if not self._may_alter(name)] if self._rules else []
        return [rule for rule in self._rules if any(map(rule.is_in, restricted))]

    def hides_key(self, topics: Iterable[str]) -> bool:
        return any(rule.part == "key" for rule in self.hidden_fields(topics))


def may_alter_topic(authorizer: Authorizer, user: Requester) -> Callable[[str], bool]:
    return lambda name: authorizer.authorize(user, Operation.ALTER, topic(name), quiet=True)
