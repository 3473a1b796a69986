"""Annotations for struct fields, and for the parameters of HTTP routes.

    count: Annotated[int, "New total number of partitions.", Spec(1, INT32)]

The string is the description in the OpenAPI document. The HTTP API rejects requests that violate the `Spec`.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, Final

from msgspec import UNSET, UnsetType

# Copies a struct with some fields changed. mypy checks names and types of fields only in `dataclasses.replace`.
if TYPE_CHECKING:
    from dataclasses import replace as with_fields
else:
    from msgspec.structs import replace as with_fields

__all__ = [
    "INT16",
    "INT32",
    "INT64",
    "LongText",
    "Omittable",
    "OnlyPlan",
    "RecordText",
    "Spec",
    "or_none",
    "with_fields",
]


INT16: Final = 2**15 - 1
INT32: Final = 2**31 - 1
INT64: Final = 2**63 - 1
"""The largest numbers that Kafka's requests have room for."""


@dataclass(frozen=True, slots=True)
class Spec:
    """The values that a field may have. The limits apply to a number, or to the length of a text or list.

    Every field also has the limits of Kafka's messages: text is valid Unicode of at most 32,767 bytes, an integer fits
    into 64 bits, and any other number is finite.
    """

    minimum: int | None = None
    maximum: int | None = None
    choices: tuple[str, ...] = ()
    """Unlike an enum, these let a command read an answer with a value that a later release has added."""
    pattern: str = ""
    format: str = ""
    is_open: bool = False
    """True: an answer may have further fields than its struct."""
    is_long: bool = False
    """True: the text may exceed 32,767 bytes, because it never becomes a string of a Kafka message."""
    is_record_data: bool = False
    """True: the text is part of a user's record, so the route's conversion to bytes validates it."""


type Omittable[T] = T | UnsetType
"""A field that JSON leaves out while its value is `msgspec.UNSET`."""
LongText = Annotated[str, Spec(is_long=True)]
RecordText = Annotated[str, Spec(is_record_data=True)]
OnlyPlan = Annotated[bool, "If true, only return what would change."]
Live = Annotated[bool, "Pause the running members during the reset. The request may take up to a minute."]


def or_none[T](value: Omittable[T]) -> T | None:
    return None if value is UNSET else value
