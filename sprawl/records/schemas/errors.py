"""Reasons why a key or value cannot be decoded or encoded, such as a library that is not installed."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from sprawl.base.runtime.installation import is_installing
from sprawl.extras import why_unavailable


class SchemaError(ValueError):
    """A key or value cannot be decoded or encoded. The message gives the reason, and never contains a secret."""


class NotFramed(SchemaError):
    """The data has no schema ID, and so is in another format."""


class SlowPattern(SchemaError):
    """A pattern of a JSON Schema has run into its time limit."""


class RegistryError(SchemaError):
    """The registry did not respond, or rejected the request."""


class UnknownSchema(RegistryError):
    """The registry does not have the schema. This error is not retriable."""


class ExtraInstalling(SchemaError):
    """The library for a schema's format is still being installed, so this error must not be cached."""


@contextmanager
def needs_extra(format_name: str) -> Iterator[None]:
    """Wraps imports of optional libraries, and raises `SchemaError` if one fails."""
    try:
        yield
    except ImportError:
        error = ExtraInstalling if is_installing("schemas") else SchemaError
        raise error(why_unavailable(format_name, "schemas")) from None
