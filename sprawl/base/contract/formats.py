"""The formats in which a topic's keys are compared, and its values are applied to an upsert table."""

from __future__ import annotations

from typing import Annotated

from msgspec import Struct


class ResolvedFormat(Struct):
    format: Annotated[str | None, "Several formats are separated by commas. Null if unknown."]
    evidence: str


class TopicFormats(Struct):
    """Based on the topic's settings, its subjects, and its newest records."""

    key: Annotated[ResolvedFormat, "`bytes`, `json` or `schema`."]
    value: Annotated[ResolvedFormat, "`row` or `debezium`."]
