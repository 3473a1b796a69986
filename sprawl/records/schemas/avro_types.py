"""The types of an Avro schema, each of which converts between binary data and JSON.

A union of null and one type is represented by its value. Other unions name the branch, as in Avro's JSON encoding:
`{"string": "x"}`. Both forms are accepted as input. Errors include the path of the field.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Protocol

from sprawl.records.schemas.avro_binary import READERS, WRITERS, AvroInput, write_long
from sprawl.records.schemas.avro_text import JsonText, unchanged
from sprawl.records.schemas.decoded_size import object_size
from sprawl.records.schemas.errors import SchemaError


class AvroType(Protocol):
    @property
    def name(self) -> str:
        """Returns the name that the type has as a branch of a union."""

    @property
    def read(self) -> Callable[[AvroInput], Any]:
        """Decodes one value. Raises `SchemaError`."""

    def write(self, given: Any, out: bytearray, default: bool = False) -> None:
        """Encodes one value. Raises `SchemaError`.

        `default` marks a default value from the schema, where bytes are written as ISO 8859-1 characters.
        """


@dataclass(frozen=True)
class AvroPrimitive:
    name: str
    text: JsonText
    logical: str = ""
    """Logical type, if it has one."""

    @cached_property
    def read(self) -> Callable[[AvroInput], Any]:
        read, show = READERS[self.name], self.text.show
        return read if show is unchanged else lambda source: show(read(source))

    def write(self, given: Any, out: bytearray, default: bool = False) -> None:
        try:
            value = _default_bytes(given) if default and self.name == "bytes" else self.text.read(given)
        except ValueError as problem:
            raise SchemaError(str(problem)) from None
        WRITERS[self.name](value, out)


@dataclass(frozen=True, slots=True)
class AvroFixed:
    name: str
    size: int
    text: JsonText

    def read(self, source: AvroInput) -> Any:
        return self.text.show(source.take(self.size))

    def write(self, given: Any, out: bytearray, default: bool = False) -> None:
        try:
            out += _default_bytes(given) if default else self.text.read(given)
        except ValueError as problem:
            raise SchemaError(str(problem)) from None


@dataclass(frozen=True, slots=True)
class AvroEnum:
    name: str
    symbols: Sequence[str]

    def read(self, source: AvroInput) -> Any:
        number = source.long()
        if not 0 <= number < len(self.symbols):
            raise SchemaError(f"{self.name} has no symbol number {number}")
        return self.symbols[number]

    def write(self, given: Any, out: bytearray, default: bool = False) -> None:
        if given not in self.symbols:
            raise SchemaError(f"{given!r} must be one of {', '.join(self.symbols)}")
        write_long(self.symbols.index(given), out)


@dataclass(frozen=True, slots=True)
class AvroArray:
    items: AvroType
    name: str = "array"

    def read(self, source: AvroInput) -> Any:
        return [self.items.read(source) for _ in _counted(source)]

    def write(self, given: Any, out: bytearray, default: bool = False) -> None:
        if not isinstance(given, list):
            raise SchemaError(f"{given!r} is not a list")
        if given:
            write_long(len(given), out)
        for at, each in enumerate(given):
            try:
                self.items.write(each, out, default)
            except SchemaError as problem:
                raise _within(str(at), problem) from None
        write_long(0, out)


@dataclass(frozen=True, slots=True)
class AvroMap:
    values: AvroType
    name: str = "map"

    def read(self, source: AvroInput) -> Any:
        return {READERS["string"](source): self.values.read(source) for _ in _counted(source)}

    def write(self, given: Any, out: bytearray, default: bool = False) -> None:
        if not isinstance(given, dict):
            raise SchemaError(f"{given!r} is not an object")
        if given:
            write_long(len(given), out)
        for key, each in given.items():
            WRITERS["string"](key, out)
            try:
                self.values.write(each, out, default)
            except SchemaError as problem:
                raise _within(key, problem) from None
        write_long(0, out)


@dataclass(frozen=True, slots=True)
class AvroField:
    name: str
    type: AvroType
    default: Sequence[Any]
    """The default, if there is one."""
    doc: str = ""
    aliases: Sequence[str] = ()


@dataclass(frozen=True)
class AvroRecord:
    name: str
    fields: Sequence[AvroField] = field(repr=False)
    """The parser fills the list after the record is known by name, because types may contain themselves."""
    aliases: Sequence[str] = ()

    @cached_property
    def _size(self) -> int:
        return object_size(each.name for each in self.fields)

    @cached_property
    def _names(self) -> frozenset[str]:
        return frozenset(each.name for each in self.fields)

    @cached_property
    def _readers(self) -> list[tuple[str, Callable[[AvroInput], Any]]]:
        return [(each.name, each.type.read) for each in self.fields]

    def read(self, source: AvroInput) -> Any:
        source.spend(self._size)
        return {name: read(source) for name, read in self._readers}

    def write(self, given: Any, out: bytearray, default: bool = False) -> None:
        if not isinstance(given, dict):
            raise SchemaError(f"{given!r} is not an object: it must have the fields of {self.name}")
        if not self._names.issuperset(given) and not default:
            known = ", ".join(each.name for each in self.fields)
            raise SchemaError(f"{self.name} has no field {min(given.keys() - self._names)}; it has {known}")
        for each in self.fields:
            try:
                if each.name in given:
                    each.type.write(given[each.name], out, default)
                elif each.default:
                    each.type.write(each.default[0], out, True)
                else:
                    raise SchemaError("is missing, and has no default")
            except SchemaError as problem:
                raise _within(each.name, problem) from None


@dataclass(frozen=True)
class AvroUnion:
    branches: Sequence[AvroType]
    name: str = "union"

    def read(self, source: AvroInput) -> Any:
        number = source.long()
        if not 0 <= number < len(self.branches):
            raise SchemaError(f"the union has {len(self.branches)} types, so branch index {number} is out of range")
        branch = self.branches[number]
        value = branch.read(source)
        if self._plain or branch.name == "null":
            return value
        source.spend(object_size([branch.name]))
        return {branch.name: value}

    def write(self, given: Any, out: bytearray, default: bool = False) -> None:
        """Encodes a union. A default value uses the first branch that accepts it."""
        if given is None and self._null_number is not None:
            write_long(self._null_number, out)
            return
        named = None if default else self._named(given)
        if named is not None and not self._plain:
            self._write_named(named, given, out)
            return
        fitting: list[bytearray] = []
        problem: SchemaError | None = None
        for number, branch in enumerate(self.branches):
            if number == self._null_number:
                continue
            written = bytearray()
            write_long(number, written)
            try:
                branch.write(given, written, default)
            except SchemaError as refusal:
                problem = refusal
            else:
                fitting.append(written)
        if len(fitting) == 1 or (fitting and default):
            out += fitting[0]
        elif default:
            raise SchemaError(f"no type of the union matches the default {given!r}")
        elif named is not None:
            self._write_named(named, given, out)
        elif self._plain:
            raise problem or SchemaError(f"{given!r} is not null")
        else:
            names = ", ".join(branch.name for branch in self.branches)
            fits = "several" if fitting else "none"
            example = self.branches[-1].name
            raise SchemaError(f'{given!r} matches {fits} of {names}: specify one, such as {{"{example}": ...}}')

    def _write_named(self, number: int, given: Any, out: bytearray) -> None:
        branch = self.branches[number]
        write_long(number, out)
        branch.write(given[branch.name], out)

    @cached_property
    def _null_number(self) -> int | None:
        return next((number for number, branch in enumerate(self.branches) if branch.name == "null"), None)

    @cached_property
    def _plain(self) -> bool:
        """True if the union has only one branch besides null, so that a value needs no branch name."""
        return sum(branch.name != "null" for branch in self.branches) <= 1

    def _named(self, given: Any) -> int | None:
        """Returns the number of the branch that the value names."""
        if not isinstance(given, dict) or len(given) != 1:
            return None
        return next((number for number, each in enumerate(self.branches) if each.name in given), None)


def _within(name: str, problem: SchemaError) -> FieldError:
    """Puts the name of a field in front of an error: `address.street: 5 is not a string`."""
    if isinstance(problem, FieldError):
        return FieldError(f"{name}.{problem.path}", problem.reason)
    return FieldError(name, str(problem))


class FieldError(SchemaError):
    def __init__(self, path: str, reason: str) -> None:
        super().__init__(f"{path}: {reason}")
        self.path = path
        self.reason = reason


def _default_bytes(given: Any) -> bytes:
    if not isinstance(given, str) or max(given, default="") > "\xff":
        raise SchemaError(f"the default {given!r} is not an ISO 8859-1 string")
    return given.encode("latin-1")


def _counted(source: AvroInput) -> Iterator[None]:
    """Yields once for each item of a list, which comes in blocks. A negative count is followed by a size in bytes."""
    while count := source.long():
        if count < 0:
            count = -count
            source.long()
        source.expect(count)
        for _ in range(count):
            yield
