"""Decides which rules of `sprawl.masked.fields` apply to a user. Every way of reading records uses this decision.

A topic's rules also apply to its delay topics, and to its dead letters, whose headers name the topic. Users with ALTER
permission on a topic are exempt from its rules.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Final

from sprawl.base.config.http_settings import MaskedField
from sprawl.base.security.access import Authorizer, Operation, Requester, topic
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.topic_copies import copy_holders, delay_targets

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


class UserMasks:
    """The arguments of `MaskRules` for one user. Each delay topic gets the rules of its target as its own."""

    def __init__(self, rules: Sequence[str], image: MetadataImage, authorizer: Authorizer, user: Requester) -> None:
        self._authorizer = authorizer
        self._user = user
        self.rules = list(rules)
        self._inheriting: set[str] = set()
        """The delay topics of masked targets. ALTER on them does not exempt the user."""
        fields = list(map(MaskedField.parse, rules))
        for delay_topic, target in delay_targets(copy_holders(image)).items() if rules else ():
            paths = [".".join((field.part, *field.steps)) for field in fields if field.is_in(target)]
            if paths and not self.may_alter(target):
                self.rules += [f"{delay_topic}:{path}" for path in paths]
                self._inheriting.add(delay_topic)

    def may_alter(self, name: str) -> bool:
        is_allowed = self._authorizer.authorize(self._user, Operation.ALTER, topic(name), quiet=True)
        return is_allowed and name not in self._inheriting
