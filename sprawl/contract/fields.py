"""Annotations for fields of structs, and for parameters of HTTP routes.

    count: Annotated[int, "New total number of partitions.", Spec(1, INT32)]

The string is the description in the OpenAPI document. The HTTP API refuses requests that break the `Spec`.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, Final, TypeAlias, TypeVar

from msgspec import UNSET, UnsetType

# Copies a struct with some fields changed. mypy checks names and types of fields only in `dataclasses.replace`.
if TYPE_CHECKING:
    from dataclasses import replace as with_fields
else:
    from msgspec.structs import replace as with_fields

__all__ = ["INT16", "INT32", "INT64", "Omittable", "OnlyPlan", "Spec", "or_none", "with_fields"]

T = TypeVar("T")

INT16: Final = 2**15 - 1
INT32: Final = 2**31 - 1
INT64: Final = 2**63 - 1
"""The largest numbers that Kafka's requests have room for."""


@dataclass(frozen=True, slots=True)
class Spec:
    """The values that a field may have. The limits apply to a number, or to the length of a text or list."""

    minimum: int | None = None
    maximum: int | None = None
    choices: tuple[str, ...] = ()
    """Unlike an enum, these let a command read an answer with a value that a later release has added."""
    pattern: str = ""
    format: str = ""
    deprecated: bool = False
    is_open: bool = False
    """True: an answer may have further fields than its struct."""


Omittable: TypeAlias = T | UnsetType
"""A field that JSON leaves out while its value is `msgspec.UNSET`."""
OnlyPlan = Annotated[bool, "True: only return what would change."]
Live = Annotated[bool, "Pause the running members for the move. The answer may take a minute."]


def or_none(value: Omittable[T]) -> T | None:
    return None if value is UNSET else value
