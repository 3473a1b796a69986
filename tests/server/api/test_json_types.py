"""Requests are read by the annotations of their structs, and errors name the place and the allowed values."""

from __future__ import annotations

import math
import re
from typing import Annotated

import pytest

from sprawl.base.contract.fields import LongText, Spec
from sprawl.base.contract.records import (
    Base64Bytes,
    JsonBySchema,
    NewContent,
    PlainJson,
    PostedRecord,
    SearchRequest,
    ShownBytes,
    ShownHeader,
)
from sprawl.base.contract.topics import NewTopic, PartitionCount
from sprawl.operations.http.json_types import json_type, read_json
from sprawl.operations.http.problems import Problem
from sprawl_protocol.text import InvalidFieldError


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


@pytest.mark.parametrize(
    ("annotation", "value", "detail"),
    [
        (NewTopic, {"name": "a", "configs": {"x": "team \ud83d"}}, "the body.configs.x is not valid Unicode"),
        (NewTopic, {"name": "a", "configs": {"\udcfc": "1"}}, r"the key '\udcfc' of the body.configs is not valid"),
        (NewTopic, {"name": "a", "configs": {"x": "é" * 16_384}}, "the body.configs.x is too long: it has 32768 bytes"),
        (NewContent, {"schema": "\ud83d", "text": "1"}, "the body.schema is not valid Unicode"),
        (LongText, "\ud83d", "the body is not valid Unicode"),
        (list[int], [2**63], "the body[0] must be between -9223372036854775808 and 9223372036854775807"),
        (list[float], [math.nan], "the body[0] must be a finite number"),
    ],
)
def test_a_value_that_cannot_be_stored_is_named(annotation: object, value: object, detail: str) -> None:
    with pytest.raises(InvalidFieldError, match=re.escape(detail)):
        read_json(json_type(annotation), value)


def test_record_data_is_exempt_from_the_limits_of_text() -> None:
    long = "x" * 100_000
    headers = [{"name": "\udcff", "value": {"base64": long}}]
    record = read_json(json_type(PostedRecord), {"value": long, "key": {"json": {"\ud83d": long}}, "headers": headers})
    assert record == PostedRecord(long, PlainJson({"\ud83d": long}), (ShownHeader("\udcff", Base64Bytes(long)),))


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
