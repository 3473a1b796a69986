"""The interface that the registry needs from a parsed Avro, JSON or Protobuf schema."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence


class ParsedSchema(ABC):
    text: str
    """The schema as registries keep it. Equal schemas have equal texts, regardless of whitespace."""

    @abstractmethod
    def normalized(self) -> str:
        """Returns the schema without differences that do not matter, such as the order of attributes."""

    @abstractmethod
    def fields(self) -> Iterable[str]:
        """Returns the names of the fields that a record has."""

    def missing_types(self) -> Sequence[str]:
        """Returns the types that neither the schema nor its references have.

        Registries accept such Protobuf schemas, unless they validate fields.
        """
        return ()

    @abstractmethod
    def problems_reading(self, writer: ParsedSchema, *, lenient: bool = False) -> list[str]:
        """Returns the reasons why records of another schema cannot be read by this one.

        `lenient`: JSON Schemas may add and remove properties whatever the other schema says about further ones. `%s`
        stands for the reading schema, `new` or `old`, and then for the writing one."""

    def equals(self, other: ParsedSchema) -> bool:
        """Returns True if both schemas are equivalent, regardless of formatting."""
        return self.text == other.text

    def resembles(self, other: ParsedSchema) -> bool:
        """Returns True if a producer that cannot register this schema may use the id of the other one."""
        return self.equals(other)

    def formatted(self, style: str) -> str:
        """Returns the schema in a form that a client asks for. Forms that the format does not have change nothing."""
        return self.text
