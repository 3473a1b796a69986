"""Requests are read by the annotations of their structs, and errors name the place and the allowed values."""

from __future__ import annotations

from typing import Annotated

import pytest

from sprawl.api.json_types import json_type, read_json
from sprawl.api.problems import Problem
from sprawl.contract.fields import Spec
from sprawl.contract.records import (
    Base64Bytes,
    JsonBySchema,
    NewContent,
    PlainJson,
    PostedRecord,
    SearchRequest,
    ShownBytes,
)
from sprawl.contract.topics import NewTopic, PartitionCount


@pytest.mark.parametrize(
    ("annotation", "value", "detail"),
    [
        (list[Annotated[int, Spec(maximum=5)]], [5, 6], "the body[1] must be at most 5"),
        (PartitionCount, [], "the body must be an object"),
        (PartitionCount, {}, "the body must have 'count'"),
        (PartitionCount, {"count": True}, "the body.count must be an integer"),
        (PartitionCount, {"count": 1, "cuont": 2}, "the body has the unknown field 'cuont'; available: count"),
        (NewTopic, {"name": ""}, "the body.name must be at least 1 characters"),
        (NewTopic, {"name": "a", "configs": {"x": 1}}, "the body.configs.x must be a string or null"),
        (SearchRequest, {"order": "new"}, "the body.order must be one of newest, oldest"),
        (SearchRequest, {"since": None}, "the body.since must be an integer"),
        (ShownBytes, 7, 'the body must be a string or an object {"base64": ...} or null'),
        (list[float], [10**400], "the body[0] is invalid: int too large to convert to float"),
    ],
)
def test_an_invalid_value_is_named(annotation: object, value: object, detail: str) -> None:
    with pytest.raises(Problem) as refusal:
        read_json(json_type(annotation), value)
    assert (refusal.value.status, refusal.value.detail) == (400, detail)


def test_objects_of_a_union_are_told_apart_by_their_fields() -> None:
    record = read_json(json_type(PostedRecord), {"key": {"base64": "AA=="}, "value": {"schema": "7", "text": "1"}})
    assert record == PostedRecord(JsonBySchema("7", "1"), Base64Bytes("AA=="))


def test_the_content_of_a_record_is_not_looked_through() -> None:
    nested: list[object] = []
    for _ in range(100_000):
        nested = [nested]
    content = read_json(json_type(NewContent), {"json": nested})
    assert isinstance(content, PlainJson)
    assert content.json is nested
