"""Rules by which a topic rejects records that violate their schema. `sprawl/features/validation` applies them."""

from __future__ import annotations

from enum import StrEnum
from typing import Final, NamedTuple

from sprawl.base.config.definitions import Allowed

_JAVA_PACKAGE: Final = "io.confluent.kafka.serializers.subject."
SWITCHES: Final = (
    "confluent.key.schema.validation",
    "confluent.value.schema.validation",
    "redpanda.key.schema.id.validation",
    "redpanda.value.schema.id.validation",
    "sprawl.schema.content.validation",
)
"""Topic settings that turn validation on."""


class SubjectStrategy(StrEnum):
    """Ways in which serializers name the subject of a schema."""

    TOPIC = "TopicNameStrategy"
    RECORD = "RecordNameStrategy"
    TOPIC_RECORD = "TopicRecordNameStrategy"

    @classmethod
    def of(cls, *settings: str) -> SubjectStrategy:
        """Returns the first strategy that is not the default, because each has Confluent's and Redpanda's setting."""
        strategies = (cls(setting.removeprefix(_JAVA_PACKAGE)) for setting in settings)
        return next((strategy for strategy in strategies if strategy is not cls.TOPIC), cls.TOPIC)


DEFAULT_STRATEGY: Final = _JAVA_PACKAGE + SubjectStrategy.TOPIC
STRATEGY: Final = Allowed(
    f"one of {', '.join(SubjectStrategy)}, with or without Confluent's Java package",
    lambda name: name.removeprefix(_JAVA_PACKAGE) in list(SubjectStrategy),
)


class SchemaRule(NamedTuple):
    part: str
    """`key` or `value`."""
    strategy: SubjectStrategy
    checks_content: bool
