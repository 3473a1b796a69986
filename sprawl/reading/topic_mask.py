"""Hides fields in the records of one topic from somebody who may not alter it.

The rules of a topic also hold for dead letters from it, because their headers name the topic. So a reader of dead
letters sees such a field only with the permission to alter the original topic.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from sprawl.config.http_settings import MaskedField
from sprawl.reading.field_mask import FieldMask
from sprawl.reading.loaded_codecs import LoadedCodecs
from sprawl.reading.subjects import origins_of
from sprawl_protocol.records import Record

_QUOTING: Final = (
    "__connect.errors.exception.message",
    "__connect.errors.exception.stacktrace",
    "__streams.errors.message",
    "__streams.errors.stacktrace",
    "kafka_dlt-exception-message",
    "kafka_dlt-exception-stacktrace",
    "kafka_dlt-key-exception-message",
    "kafka_dlt-key-exception-stacktrace",
)
"""Headers of dead letters with texts of exceptions, which often quote the record."""
_QUOTES: Final = tuple(MaskedField("*", "headers", (name,)) for name in _QUOTING)


class OriginNeeded(Exception):
    """Records were copied from topics that `TopicMask.judge` has not seen yet."""

    def __init__(self, mask: TopicMask, origins: frozenset[str]) -> None:
        super().__init__("the rights to the original topics are not known")
        self.mask = mask
        self.origins = origins


class TopicMask:
    """Hides fields in the records of one topic. `masked` may run in a thread, but only the event loop knows rights."""

    def __init__(self, name: str, rules: Sequence[str], may_alter: Callable[[str], bool]) -> None:
        """`rules` are those of `sprawl.masked.fields`."""
        self._name = name
        self._rules = list(map(MaskedField.parse, rules))
        self._may_alter = may_alter
        self._by_origins: dict[frozenset[str], FieldMask | None] = {}
        self.judge(frozenset())

    @property
    def hides_own_fields(self) -> bool:
        """Returns False if only dead letters of other topics can lose fields."""
        return self._by_origins[frozenset()] is not None

    @property
    def hides_keys(self) -> bool:
        """Returns True if the user may not see all of the topic's own keys."""
        return self.hides_own_fields and any(rule.part == "key" and rule.is_in(self._name) for rule in self._rules)

    def masked(self, record: Record, codecs: LoadedCodecs | None) -> Record:
        """Returns the record itself if nothing of it is hidden. Raises `SchemaNeeded`, `OriginNeeded`."""
        origins = frozenset(origins_of(record) if record.headers else ())
        if origins not in self._by_origins:
            raise OriginNeeded(self, origins)
        mask = self._by_origins[origins]
        return record if mask is None else mask.masked(record, codecs)

    def judge(self, origins: frozenset[str]) -> None:
        """Decides about records that were copied from these topics."""
        topics = [each for each in (self._name, *origins) if not self._may_alter(each)]
        hidden = [rule for rule in self._rules if any(map(rule.is_in, topics))]
        self._by_origins[origins] = FieldMask([*hidden, *(_QUOTES if origins else ())]) if hidden else None
