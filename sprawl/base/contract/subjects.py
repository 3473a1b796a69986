"""Subjects of a schema registry: Confluent's JSON, and the output of `sprawl-admin schema`."""

from __future__ import annotations

from msgspec import UNSET, Struct

from sprawl.base.contract.fields import Omittable


class SubjectReference(Struct):
    name: str
    subject: str
    version: int


class SchemaDraft(Struct, kw_only=True, omit_defaults=True, rename="camel"):
    schema: str
    schema_type: str | None = None
    """None: Avro."""
    references: list[SubjectReference] | None = None


class RegisteredVersion(SchemaDraft):
    subject: str
    version: int
    id: int


class CompatibilityAnswer(Struct):
    is_compatible: bool
    messages: list[str] | None = None


class ListedSchema(Struct):
    subject: str
    version: int
    id: int
    type: str


class SchemaDescription(ListedSchema):
    versions: list[int]
    references: list[SubjectReference]
    schema: str


class SchemaComparison(Struct):
    compatible: bool
    reasons: list[str]
    differences: Omittable[list[str]] = UNSET
