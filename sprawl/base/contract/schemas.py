"""Schemas of records, and requests to the schema registry."""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated, Final

from msgspec import Struct

from sprawl.base.contract.calls import NodeCall
from sprawl.base.contract.fields import Spec


class FieldKind(StrEnum):
    TEXT = "text"
    NUMBER = "number"
    BOOLEAN = "boolean"
    CHOICE = "choice"
    JSON = "json"


class SchemaField(Struct, frozen=True):
    name: str
    kind: Annotated[FieldKind, "`json`: lists, other records, and values of several types."]
    optional: Annotated[bool, "The field may be null or missing."] = False
    choices: tuple[str, ...] = ()
    note: Annotated[str, "Description in the schema."] = ""
    start: Annotated[str | None, "Initial JSON value for a form. Null if the field is optional."] = None
    fields: Annotated[tuple[SchemaField, ...], "Fields of a nested record, in the same format as this field."] = ()


class SchemaMessage(Struct):
    name: str
    fields: tuple[SchemaField, ...]


class TopicSchema(Struct):
    part: Annotated[str, Spec(choices=("key", "value"))]
    subject: str
    schema: Annotated[str, "ID in the registry."]
    format: Annotated[str, Spec(choices=("AVRO", "JSON", "PROTOBUF"))]
    fields: Annotated[tuple[SchemaField, ...], "Top-level fields; empty if the schema is not a record."]
    messages: Annotated[list[SchemaMessage], "Messages of a Protobuf schema. `fields` describes the first one."]


class RestRequest(Struct, frozen=True):
    method: str
    path: str
    """Still percent-encoded."""
    query: str = ""
    body: str = ""


class RestResponse(Struct):
    status: int
    body: str


ASK_REGISTRY: Final = NodeCall[RestRequest, RestResponse]("schemas", seconds=30, channel="schemas")
"""Asks the leader of `_schemas`. Comparing large schemas takes seconds."""
