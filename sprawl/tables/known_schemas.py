"""Gets schemas from the registry for a converter, which asks for them by name."""

from __future__ import annotations

from uuid import UUID

from sprawl.schemas.compiled import CompiledSchemas
from sprawl.schemas.errors import RegistryError, SchemaError, UnknownSchema
from sprawl.tables.conversion import KnownSchema


async def known_schema(schemas: CompiledSchemas, name: str, subject: str) -> KnownSchema:
    """`name` is one of `TakenRecords.missing`, and `subject` that of the values.

    Raises `RegistryError` unless the registry says that it does not have the schema.
    """
    try:
        number = int(name) if name.isdecimal() else UUID(name)
        found, references = await schemas.source(number, subject)
    except RegistryError as problem:
        if isinstance(problem, UnknownSchema):
            return KnownSchema(name, problem=str(problem), is_unknown=True)
        raise
    except SchemaError as problem:
        return KnownSchema(name, problem=str(problem))
    return KnownSchema(name, found.kind, found.text, references)
