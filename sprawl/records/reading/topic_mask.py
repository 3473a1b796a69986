"""Hides fields in the records of one topic, as `mask_rules.py` decides."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from sprawl.base.config.http_settings import MaskedField
from sprawl.records.reading.field_mask import FieldMask
from sprawl.records.reading.loaded_codecs import LoadedCodecs
from sprawl.records.reading.mask_rules import MaskRules, UserMasks
from sprawl.records.reading.subjects import origins_of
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
        super().__init__("the permissions on the original topics are unknown")
        self.mask = mask
        self.origins = origins


class TopicMask:
    """Hides fields in the records of one topic.

    `masked` may run in a thread, but only the event loop checks permissions.
    """

    def __init__(self, name: str, rules: Sequence[str], may_alter: Callable[[str], bool]) -> None:
        """Builds a topic's mask from the `rules` in `sprawl.masked.fields`."""
        self._name = name
        self._rules = MaskRules(rules, may_alter)
        self._by_origins: dict[frozenset[str], FieldMask | None] = {}
        self.judge(frozenset())

    @property
    def hides_own_fields(self) -> bool:
        """Returns False if only dead letters of other topics can lose fields."""
        return self._by_origins[frozenset()] is not None

    @property
    def hides_keys(self) -> bool:
        """Returns True if the user may not see all of the topic's own keys."""
        mask = self._by_origins[frozenset()]
        return mask is not None and mask.hides_key

    def hides_key_of(self, record: Record) -> bool:
        """Returns True if the user may not see all of the record's key. Raises `OriginNeeded`."""
        mask = self._mask_of(record)
        return mask is not None and mask.hides_key

    def masked(self, record: Record, codecs: LoadedCodecs | None) -> Record:
        """Returns the record itself if nothing of it is hidden. Raises `SchemaNeeded`, `OriginNeeded`."""
        mask = self._mask_of(record)
        return record if mask is None else mask.masked(record, codecs)

    def _mask_of(self, record: Record) -> FieldMask | None:
        origins = frozenset(origins_of(record) if record.headers else ())
        if origins not in self._by_origins:
            raise OriginNeeded(self, origins)
        return self._by_origins[origins]

    def judge(self, origins: frozenset[str]) -> None:
        """Determines the masks for records that were copied from these topics."""
        hidden = self._rules.hidden_fields([self._name, *origins])
        self._by_origins[origins] = FieldMask([*hidden, *(_QUOTES if origins else ())]) if hidden else None


def mask_for(name: str, masks: UserMasks) -> TopicMask | None:
    """Returns the mask that applies when a user reads a topic, or None if `sprawl.masked.fields` has no rules."""
    return TopicMask(name, masks.rules, masks.may_alter) if masks.rules else None
