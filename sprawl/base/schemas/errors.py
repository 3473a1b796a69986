"""Reasons why a key or value cannot be decoded or encoded, such as a library that is not installed."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from sprawl.base.runtime.installation import is_installing
from sprawl.extras import why_unavailable


class SchemaError(ValueError):
    """The text says why, and never holds a secret."""


class NotFramed(SchemaError):
    """The data name no schema, so that they have another format."""


class SlowPattern(SchemaError):
    """A pattern of a JSON Schema has run into its time limit."""


class RegistryError(SchemaError):
    """The registry did not answer, or refused."""


class UnknownSchema(RegistryError):
    """The registry does not have the schema. Asking again is useless."""


class ExtraInstalling(SchemaError):
    """The library for a schema's format is still being installed, so this error must not be cached."""


@contextmanager
def needs_extra(format_name: str) -> Iterator[None]:
    """Imports stand within the block. Raises `SchemaError` if one fails."""
    try:
        yield
    except ImportError:
        error = ExtraInstalling if is_installing("schemas") else SchemaError
        raise error(why_unavailable(format_name, "schemas")) from None
