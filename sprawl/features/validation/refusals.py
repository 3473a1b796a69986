"""Counts the records that a broker rejected for schema violations, and keeps the latest reasons."""

from __future__ import annotations

from collections import Counter, OrderedDict
from typing import Final

from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.topic_activity import NodeSchemaRefusal, SchemaRefusal

_REASONS_OF_TOPIC: Final = 20
_MAX_TOPICS: Final = 1000
_MAX_COUNTERS: Final = 1000
_OTHER: Final = ("other", "other")
_WITHHELD: Final = "the reason is hidden because it may quote the record; upgrade the rejecting broker to see it"


def without_content(refusal: NodeSchemaRefusal) -> NodeSchemaRefusal:
    """Returns the rejection for users who may not see all of the record."""
    return with_fields(refusal, reason=refusal.summary or _WITHHELD)


class SchemaRefusals:
    def __init__(self) -> None:
        self.counts: Counter[tuple[str, str]] = Counter()
        """Rejected records by topic and client id."""
        self._latest: OrderedDict[str, OrderedDict[SchemaRefusal, SchemaRefusal]] = OrderedDict()

    def observe(self, topic: str, refusal: SchemaRefusal) -> None:
        """Records a rejection, merged with an earlier one for the same client and reason."""
        labels = (topic, refusal.client_id)
        self.counts[labels if labels in self.counts or len(self.counts) < _MAX_COUNTERS else _OTHER] += refusal.records
        reasons = self._latest.pop(topic, OrderedDict())
        self._latest[topic] = reasons
        cause = with_fields(refusal, records=0, latest=0)
        reasons[cause] = with_fields(refusal, records=reasons.pop(cause, cause).records + refusal.records)
        if len(reasons) > _REASONS_OF_TOPIC:
            reasons.popitem(last=False)
        if len(self._latest) > _MAX_TOPICS:
            self._latest.popitem(last=False)

    def of(self, topic: str) -> list[SchemaRefusal]:
        return list(self._latest[topic].values()) if topic in self._latest else []

    def forget(self, topic: str) -> None:
        """Drops a topic's latest rejections, because a re-created topic may belong to other users."""
        self._latest.pop(topic, None)

    @property
    def topics(self) -> list[str]:
        return list(self._latest)
