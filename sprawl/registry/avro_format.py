"""Avro schemas in the registry, and the compatibility of a reader's schema with a writer's.

It follows "Schema Resolution" in Avro's specification. Messages and paths match those of Avro's Java library and
Confluent's registry, with the field's name added. They contain `%s` for the new and the old schema, because only the
caller has the information which one is the reader.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from sprawl.records.schemas.avro_schema import (
    PART,
    PRIMITIVES,
    AvroChecks,
    AvroNode,
    AvroNodeField,
    AvroParser,
    normalized_avro,
    write_avro,
)
from sprawl.registry.parsed_schema import ParsedSchema

_PROMOTED: Final = {
    "long": ("int",),
    "float": ("int", "long"),
    "double": ("int", "long", "float"),
    "bytes": ("string",),
    "string": ("bytes",),
}
"""Types that a reader of another type can read."""
Path = tuple[str, ...]


class _AvroMismatch(NamedTuple):
    kind: str
    text: str
    detail: str
    field: Path = ()
    """Names of the nested fields that lead to it."""

    def message(self) -> str:
        text = f"{self.text} (field '{'.'.join(self.field)}')" if self.field else self.text
        return f"{{errorType:'{self.kind}', description:'{text}', additionalInfo:'{self.detail}'}}"


class _AvroResolution:
    def __init__(self) -> None:
        self._found: dict[tuple[AvroNode, AvroNode], list[_AvroMismatch]] = {}
        """Problems of each pair of types. A pair that is just being compared has none yet."""

    def problems(self, reader: AvroNode, writer: AvroNode, path: Path) -> list[_AvroMismatch]:
        if (reader, writer) not in self._found:
            self._found[reader, writer] = []
            self._found[reader, writer] = list(self._compare(reader, writer, path))
        return self._found[reader, writer]

    def _compare(self, reader: AvroNode, writer: AvroNode, path: Path) -> Iterator[_AvroMismatch]:
        if reader.kind == "union" == writer.kind:
            for number, branch in enumerate(writer.parts):
                if causes := self.problems(reader, branch, ()):
                    yield _missing_branch(branch, (*path, str(number)))._replace(field=causes[0].field)
        elif writer.kind == "union":
            for branch in writer.parts:
                yield from self.problems(reader, branch, ())
        elif reader.kind == "union":
            if all(self.problems(branch, writer, path) for branch in reader.parts):
                namesakes = (
                    branch
                    for branch in reader.parts
                    if branch.kind == writer.kind and branch.short_name == writer.short_name
                )
                causes = [cause for branch in namesakes for cause in self.problems(branch, writer, path)]
                yield _missing_branch(writer, path)._replace(field=causes[0].field if causes else ())
        elif reader.kind != writer.kind:
            if writer.kind not in _PROMOTED.get(reader.kind, ()):
                kinds = f"reader type: {reader.kind.upper()} not compatible with writer type: {writer.kind.upper()}"
                text = f"The type (path '{_text(path)}') of a field in the %s schema does not match with the %s schema"
                yield _AvroMismatch("TYPE_MISMATCH", text, kinds)
        elif reader.kind in ("array", "map"):
            yield from self.problems(reader.parts[0], writer.parts[0], (*path, PART[reader.kind]))
        elif reader.kind not in PRIMITIVES:
            yield from self._compare_named(reader, writer, path)

    def _compare_named(self, reader: AvroNode, writer: AvroNode, path: Path) -> Iterator[_AvroMismatch]:
        if reader.short_name != writer.short_name and writer.name not in reader.aliases:
            text = f"The name of the schema has changed (path '{_text((*path, 'name'))}')"
            yield _AvroMismatch("NAME_MISMATCH", text, f"expected: {writer.name}")
        if reader.kind == "record":
            written = {field.name: field for field in writer.fields}
            for number, field in enumerate(reader.fields):
                for mismatch in self._compare_field(field, written, (*path, "fields", str(number))):
                    yield mismatch._replace(field=(field.name, *mismatch.field))
        elif reader.kind == "enum":
            missing = sorted(set(writer.symbols) - set(reader.symbols))
            if missing and reader.default is None:
                names = f"[{', '.join(missing)}]"
                place = _text((*path, "symbols"))
                text = f"The %s schema is missing enum symbols '{names}' at path '{place}' in the %s schema"
                yield _AvroMismatch("MISSING_ENUM_SYMBOLS", text, names)
        elif reader.size != writer.size:
            place = _text((*path, "size"))
            text = f"The size of FIXED type field at path '{place}' in the %s schema does not match with the %s schema"
            yield _AvroMismatch("FIXED_SIZE_MISMATCH", text, f"expected: {writer.size}, found: {reader.size}")

    def _compare_field(
        self, field: AvroNodeField, written: Mapping[str, AvroNodeField], path: Path
    ) -> Iterator[_AvroMismatch]:
        source = next((written[name] for name in (field.name, *field.aliases) if name in written), None)
        if source is not None:
            yield from self.problems(field.type, source.type, (*path, "type"))
        elif not field.default:
            text = (
                f"The field '{field.name}' at path '{_text(path)}' in the %s schema has no default value and is "
                "missing in the %s schema"
            )
            yield _AvroMismatch("READER_FIELD_MISSING_DEFAULT_VALUE", text, field.name)


def _missing_branch(branch: AvroNode, path: Path) -> _AvroMismatch:
    text = f"The %s schema is missing a type inside a union field at path '{_text(path)}' in the %s schema"
    return _AvroMismatch("MISSING_UNION_BRANCH", text, f"reader union lacking writer type: {branch.kind.upper()}")


def _text(path: Path) -> str:
    return "/" + "/".join(path)


class ParsedAvro(ParsedSchema):
    def __init__(self, text: str, references: Mapping[str, str], *, new: bool) -> None:
        """Parses an Avro schema. Raises `SchemaError`."""
        parser = AvroParser(AvroChecks.NEW if new else AvroChecks.REGISTERED)
        self._node, self._known = parser.parse(text, references.values())
        self.text = write_avro(self._node, self._known)

    def normalized(self) -> str:
        return normalized_avro(self._node, self._known)

    def fields(self) -> Iterable[str]:
        return [field.name for field in self._node.fields]

    def problems_reading(self, writer: ParsedSchema, *, lenient: bool = False) -> list[str]:
        assert isinstance(writer, ParsedAvro), "only schemas of one format are compared"
        return [mismatch.message() for mismatch in _AvroResolution().problems(self._node, writer._node, ())]

    def equals(self, other: ParsedSchema) -> bool:
        """Compares two schemas, allowing for a client that sends its schema with all references resolved."""
        return self.formatted("resolved") == other.formatted("resolved")

    def formatted(self, style: str) -> str:
        """Returns the schema text. The style `resolved` inlines all referenced types."""
        return write_avro(self._node, frozenset()) if style == "resolved" else self.text
