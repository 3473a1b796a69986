"""Gives the generated rows the behavior that other message parts inherit from msgspec."""

from __future__ import annotations

from dataclasses import replace
from typing import Any, ClassVar, Final

from mypy_extensions import mypyc_attr

from sprawl_protocol.message import Field, Struct, array

NEW_LIST: Final[list[Any]] = []
"""Sentinel default that makes a row create its own empty list. None cannot serve, because some lists are nullable."""


@mypyc_attr(acyclic=True)
class CompiledRow:
    FIELDS: ClassVar[tuple[Field, ...]] = ()

    def __repr__(self) -> str:
        values = ", ".join([f"{field.name}={getattr(self, field.name)!r}" for field in type(self).FIELDS])
        return f"{type(self).__name__}({values})"

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), tuple([getattr(self, field.name) for field in type(self).FIELDS])


def fields_of(declared: type[Struct], **lists: type[CompiledRow]) -> tuple[Field, ...]:
    """Returns the declared fields. `lists` has the generated class for each field that lists other rows."""
    return tuple(
        [replace(field, type=array(lists[field.name])) if field.name in lists else field for field in declared.FIELDS]
    )


def keep_encoded(row: Any, version: int) -> None:
    """Encodes a `PartitionData` once for many responses. It must not change afterwards.

    This speeds up only the interpreted build, for readers of hundreds of partitions without a session.
    """
    if not isinstance(row, CompiledRow):
        row.encoded = row.encode(version)
