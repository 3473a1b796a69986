"""A table's columns, and the rules for evolving them.

Arrow types describe the source data. `extended` adds missing columns, each with a new ID. Types are promoted only as
Iceberg allows: int to long, float to double, and decimals to a higher precision. If a JSON field's numbers need any
other type, the column gets a new ID, and all files must be rewritten.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

import pyarrow as pa

from sprawl.features.tables.converter.simple_kinds import EXACT_DECIMAL, WHOLE_DECIMAL
from sprawl.features.tables.table_columns import KAFKA, REST, Column, TableSchema

MAX_COLUMNS: Final = 500
"""Readers get slow with more, and each costs memory in every file."""
MAX_MESSAGES: Final = 5000
"""Objects of a schema that are searched for columns. Types that contain each other have millions; the rest is JSON."""
_FIELD_ID: Final = b"PARQUET:field_id"
_DOC: Final = b"doc"
NO_CONTENT: Final = {_DOC: b"no value with content so far"}
"""Marks columns for fields that were `[]` or `{}` each time. Their type is a guess until there is content."""
NO_TYPES: Final[Mapping[str, pa.DataType]] = {}
_RESERVED: Final = re.compile(rf"({KAFKA}|{REST})_*", re.IGNORECASE)
_PRIMITIVES: Final = {
    "boolean": pa.bool_(),
    "int": pa.int32(),
    "long": pa.int64(),
    "float": pa.float32(),
    "double": pa.float64(),
    "date": pa.date32(),
    "timestamp": pa.timestamp("us"),
    "timestamptz": pa.timestamp("us", "UTC"),
    "string": pa.string(),
    "binary": pa.binary(),
    "uuid": pa.uuid(),
}
_NAMES: Final = {kind: name for name, kind in _PRIMITIVES.items()}
_TYPE_WORDS: Final = frozenset((*_PRIMITIVES, "decimal", "fixed", "list", "map", "struct"))
ELEMENT: Final = "element"
"""Step of a path into a list."""
_MAX_NAMES: Final = 10
"""Names that are tried for a field whose type has changed."""
_WHOLE: Final = ("int", "long")
_NUMBERS: Final = (*_WHOLE, "float", "double")
_COMMON_NUMBER_TYPES: Final = {
    frozenset(("int", "float")): "double",
    frozenset(("int", "double")): "double",
    frozenset(("long", "float")): "double",
    frozenset(("long", "double")): "double",
}
"""The type of one column for the numbers of two schemas."""
_WHOLE_AS_DECIMAL: Final = {"int": "decimal(10, 0)", "long": "decimal(19, 0)"}
_PROMOTIONS: Final = {("int", "long"), ("float", "double")}
_TURKISH_I: Final = {ord(each): "i" for each in "İı"}
"""Letters that Java, and so Spark, treats as "i" when it ignores case. Spark cannot read a table with both forms."""
_DECIMAL: Final = re.compile(r"decimal\((\d+), ?(\d+)\)")
_FIXED: Final = re.compile(r"fixed\[(\d+)\]")


def arrow_schema(schema: TableSchema) -> pa.Schema:
    """Converts a table's schema to an Arrow schema with Parquet field IDs."""
    return pa.schema([_arrow_field(column) for column in schema.columns])


def value_type(schema: TableSchema) -> pa.StructType:
    """Returns the columns that come from a record's value."""
    return pa.struct([column for column in arrow_schema(schema) if column.name != KAFKA])


def extended(
    schema: TableSchema, wanted: pa.StructType, *, siblings: bool, types: Mapping[str, pa.DataType] = NO_TYPES
) -> TableSchema:
    """Returns the schema with columns for the fields of `wanted` that the table lacks.

    A column is renewed for numbers that do not fit it. A field of another type gets a column `name_type` with
    `siblings`, and otherwise none. `types` are chosen, by the paths of fields.
    """
    return placed(schema, wanted, siblings=siblings, types=types)[0]


def placed(
    schema: TableSchema, wanted: pa.StructType, *, siblings: bool, types: Mapping[str, pa.DataType] = NO_TYPES
) -> tuple[TableSchema, Mapping[str, str]]:
    """Extends a schema, and returns the column of each field, too: `{"who.name": "name_string"}`.

    The path before a field has names of columns.
    """
    extension = _Extension(schema, types, siblings=siblings)
    columns = tuple(extension.fields(schema.columns, wanted, ""))
    grown = schema if columns == schema.columns else TableSchema(columns, extension.last_id)
    return grown, extension.places


def with_types(schema: TableSchema, types: Mapping[str, pa.DataType]) -> TableSchema:
    """Applies the configured types. Missing columns are added, unless they are nested in other columns."""
    present = value_type(schema)
    new = [pa.field(name, kind) for name, kind in types.items() if "." not in name and name not in present.names]
    return extended(schema, pa.struct([*present, *new]), siblings=False, types=types)


def without_columns(schema: TableSchema, names: Collection[str]) -> TableSchema:
    """Removes columns. Their values move into new columns, or else into `rest`, when the files are written again."""
    if not names:
        return schema
    remaining = TableSchema(tuple(column for column in schema.columns if column["name"] not in names), schema.last_id)
    return with_rest(remaining)


def with_rest(schema: TableSchema) -> TableSchema:
    return extended(schema, pa.struct([(REST, pa.string())]), siblings=False)


def in_order_of(schema: TableSchema, before: TableSchema) -> TableSchema:
    """Restores the original order of columns that were replaced."""
    places = {column["name"]: at for at, column in enumerate(before.columns)}
    columns = sorted(schema.columns, key=lambda column: places.get(column["name"], len(places)))
    return TableSchema(tuple(columns), schema.last_id)


def can_join_numbers(first: str, second: str) -> bool:
    """Returns True if a field's numeric columns can be merged. Integers and decimals with a scale stay apart."""
    is_mixed = (first in _WHOLE) != (second in _WHOLE) and any(map(_DECIMAL.fullmatch, (first, second)))
    return _common_number(first, second) is not None and (not is_mixed or "decimal(20, 0)" in (first, second))


def split_fields(columns: pa.DataType, path: str = "") -> Iterator[tuple[str, str]]:
    """Yields the pairs of columns that share one field, because its schemas have incompatible types."""
    if pa.types.is_list(columns):
        yield from split_fields(columns.value_type, path)
    elif pa.types.is_struct(columns):
        names = {column.name for column in columns}
        for column in columns:
            field = column.name.rstrip("_").removesuffix(f"_{_type_suffix(column.type)}")
            if field != column.name.rstrip("_") and field in names:
                yield path + field, path + column.name
            yield from split_fields(column.type, f"{path}{column.name}.")


def leaves(kind: pa.DataType, path: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], pa.Field]]:
    """Yields the leaves of a nested type, including the parts that have had no content yet."""
    for part in _parts(kind):
        if pa.types.is_nested(part.type) and not has_no_content(part):
            yield from leaves(part.type, (*path, part.name))
        else:
            yield (*path, part.name), part


def type_at(kind: pa.DataType, path: Sequence[str]) -> pa.DataType | None:
    """Returns the type at a path, or None if there is none."""
    if not path:
        return kind
    part = next((part for part in _parts(kind) if part.name == path[0]), None)
    return None if part is None else type_at(part.type, path[1:])


def _parts(kind: pa.DataType) -> Iterable[pa.Field]:
    if pa.types.is_map(kind):
        return [kind.item_field.with_name("value")]
    if pa.types.is_list(kind):
        return [kind.value_field.with_name(ELEMENT)]
    return iter(kind) if pa.types.is_struct(kind) else ()


def is_column_of(column: str, field: str) -> bool:
    """Returns True if a column has one of the names that `names_for` gives a field of any type."""
    name, _, word = column.rstrip("_").rpartition("_")
    return column == field or (name == field and word in _TYPE_WORDS)


def chosen_type(types: Mapping[str, pa.DataType], path: str) -> pa.DataType | None:
    """Returns the configured type for a path. Users may omit the step into a list."""
    return types.get(path) or types.get(path.replace(f".{ELEMENT}.", "."))


def has_no_content(field: pa.Field) -> bool:
    return bool((field.metadata or {}).get(_DOC) == NO_CONTENT[_DOC])


def column_name(source: str) -> str:
    """Returns the column of a value's field. It never collides with the table's built-in columns."""
    return f"{source}_" if _RESERVED.fullmatch(source) else source


def source_name(column: str) -> str | None:
    """Returns the field that a column is for; None for the table's own columns."""
    if column in (KAFKA, REST):
        return None
    return column[:-1] if _RESERVED.fullmatch(column) else column


def names_for(name: str, kind: pa.DataType) -> Iterator[str]:
    """Yields the names that a field's column may have: its own first, then others with the type."""
    yield name
    other = f"{name}_{_type_suffix(kind)}"
    for _ in range(_MAX_NAMES):
        yield other
        other += "_"


def parse_type(text: str) -> pa.DataType:
    """Reads the name of a primitive type. Raises `ValueError`."""
    if match := _DECIMAL.fullmatch(text):
        return pa.decimal128(int(match[1]), int(match[2]))
    if match := _FIXED.fullmatch(text):
        return pa.binary(int(match[1]))
    if text not in _PRIMITIVES:
        raise ValueError(f"{text} is not a type: use {', '.join(_PRIMITIVES)}, decimal(P,S) or fixed[L]")
    return _PRIMITIVES[text]


def grown(column: Any, wanted: pa.DataType) -> Any:
    """Returns the type that a primitive column needs to hold `wanted` too; None if there is none."""
    if isinstance(column, dict) or pa.types.is_nested(wanted):
        return None
    name = type_name(wanted)
    if column == name or (name, column) in _PROMOTIONS:
        return column
    if (column, name) in _PROMOTIONS:
        return name
    old, new = _DECIMAL.fullmatch(column), _DECIMAL.fullmatch(name)
    if old and new and old[2] == new[2]:
        return column if int(old[1]) >= int(new[1]) else name
    return None


def type_name(kind: pa.DataType) -> str:
    if pa.types.is_decimal(kind):
        return f"decimal({kind.precision}, {kind.scale})"
    if pa.types.is_fixed_size_binary(kind):
        return f"fixed[{kind.byte_width}]"
    return _NAMES[kind]


def _common_number(first: str, second: str) -> str | None:
    """Returns the type for the numbers of two schemas; None if there is none."""
    names = [_WHOLE_AS_DECIMAL.get(name, name) for name in (first, second)]
    decimals = [(int(match[1]), int(match[2])) for name in names if (match := _DECIMAL.fullmatch(name))]
    if len(decimals) < 2 or {first, second} <= set(_WHOLE):
        return _COMMON_NUMBER_TYPES.get(frozenset((first, second)))
    scale = max(scale for _, scale in decimals)
    digits = scale + max(precision - own_scale for precision, own_scale in decimals)
    return f"decimal({digits}, {scale})" if digits <= WHOLE_DECIMAL.precision else None


def _is_split_number(columns: Sequence[Column], at: int, field: pa.Field) -> bool:
    """Returns True if release 0.9.0 has given a field one column for whole numbers and another for decimals."""
    kind = columns[at]["type"]
    if isinstance(kind, dict) or pa.types.is_nested(field.type) or columns[at]["name"] != field.name:
        return False
    words = {kind.partition("(")[0], _type_suffix(field.type)}
    has_sibling = any(column["name"] == f"{field.name}_{_type_suffix(field.type)}" for column in columns)
    return has_sibling and "decimal" in words and not words.isdisjoint(_WHOLE)


def _is_outgrown(column: Any, wanted: pa.DataType) -> bool:
    """Returns True if JSON numbers need a column type to which Iceberg cannot promote the current one."""
    if isinstance(column, dict):
        return (
            column["type"] == "list" and pa.types.is_list(wanted) and _is_outgrown(column["element"], wanted.value_type)
        )
    if wanted == EXACT_DECIMAL:
        return column in _NUMBERS
    return wanted in (pa.float64(), WHOLE_DECIMAL) and column in _WHOLE


class _Extension:
    """One extension of a schema, which assigns IDs to the columns that it adds."""

    def __init__(self, schema: TableSchema, types: Mapping[str, pa.DataType], *, siblings: bool) -> None:
        self.last_id = schema.last_id
        self.places: dict[str, str] = {}
        self._siblings = siblings
        self._types = types
        self._paths = {path for column in schema.columns for path in _paths(column, "")}

    def fields(self, columns: Sequence[Column], wanted: pa.StructType, path: str) -> list[Column]:
        result = list(columns)
        taken: set[int] = set()
        for field in wanted:
            for name in names_for(field.name, field.type) if self._siblings else (field.name,):
                at = next((at for at, present in enumerate(result) if present["name"] == name), None)
                if at is None:
                    if self._add(result, field.with_name(name), path):
                        taken.add(len(result) - 1)
                        self.places[path + field.name] = name
                        break
                elif self._siblings and _is_split_number(result, at, field):
                    continue
                elif at not in taken and (column := self._widened_column(result[at], field, f"{path}{name}")):
                    result[at] = column
                    taken.add(at)
                    self.places[path + field.name] = name
                    break
        return result

    def _add(self, columns: list[Column], field: pa.Field, path: str) -> bool:
        """Adds a column, or returns False if it exceeds the limit, or if its name collides with another in queries.

        Names cannot be empty or contain NUL, at which DuckDB truncates them.
        """
        here = name_in_queries(f"{path}{field.name}")
        too_many = field.name != REST and len(self._paths) >= MAX_COLUMNS
        if not field.name or "\0" in field.name or here in self._paths or too_many:
            return False
        self._paths.add(here)
        column = self._column(field, f"{path}{field.name}")
        if column is None:
            self._paths.remove(here)
            return False
        columns.append(column)
        return True

    def _column(self, field: pa.Field, path: str) -> Column | None:
        """Creates a field's column, or returns None if no part of its type can be a column."""
        number, chosen = self._next_id(), chosen_type(self._types, path)
        kind = self._new_type(chosen or field.type, f"{path}.")
        column = {"id": number, "name": field.name, "required": not field.nullable, "type": kind}
        if chosen is None and has_no_content(field):
            column["doc"] = field.metadata[_DOC].decode()
        return column if kind else None

    def _widened_column(self, column: Column, field: pa.Field, path: str) -> Column | None:
        """Returns the column, widened to hold the field too, or None if that is impossible."""
        chosen = chosen_type(self._types, path)
        if chosen is not None:
            return column if column["type"] == type_name(chosen) else self._column(field, path)
        if has_no_content(field):
            return column
        had_content = "doc" not in column
        column = {name: value for name, value in column.items() if name != "doc"}
        if kind := self._common_type(column["type"], field.type, f"{path}."):
            return {**column, "type": kind}
        if self._siblings:
            return self._for_numbers(column, field, path)
        if had_content and not _is_outgrown(column["type"], field.type):
            return None
        return self._column(field, path)

    def _for_numbers(self, column: Column, field: pa.Field, path: str) -> Column | None:
        """Returns one column for the numbers of two schemas; None for other types."""
        if isinstance(column["type"], dict) or pa.types.is_nested(field.type):
            return None
        common = _common_number(column["type"], type_name(field.type))
        if common is None:
            return None
        return column if common == column["type"] else self._column(field.with_type(parse_type(common)), path)

    def _common_type(self, column: Any, wanted: pa.DataType, path: str) -> Any:
        """Returns a type that holds both the column's values and `wanted`, or None if there is none."""
        kind = column["type"] if isinstance(column, dict) else ""
        if kind == "struct" and pa.types.is_struct(wanted):
            return {**column, "fields": self.fields(column["fields"], wanted, path)}
        if kind == "list" and pa.types.is_list(wanted):
            element = self._common_type(column["element"], wanted.value_type, f"{path}element.")
            return element and {**column, "element": element}
        if kind == "map" and pa.types.is_map(wanted):
            value = self._common_type(column["value"], wanted.item_type, f"{path}value.")
            return value and column["key"] == type_name(wanted.key_type) and {**column, "value": value}
        return grown(column, wanted)

    def _new_type(self, kind: pa.DataType, path: str) -> Any:
        """Returns Iceberg's JSON for a new type, with new field IDs, or None if no part can be a column."""
        if pa.types.is_struct(kind):
            fields = self.fields((), kind, path)
            return {"type": "struct", "fields": fields} if fields else None
        if pa.types.is_map(kind):
            key, number = self._next_id(), self._next_id()
            value = self._new_type(kind.item_type, f"{path}value.")
            return value and {
                "type": "map",
                "key-id": key,
                "key": type_name(kind.key_type),
                "value-id": number,
                "value-required": False,
                "value": value,
            }
        if pa.types.is_list(kind):
            number = self._next_id()
            element = self._new_type(kind.value_type, f"{path}element.")
            return element and {"type": "list", "element-id": number, "element-required": False, "element": element}
        return type_name(kind)

    def _next_id(self) -> int:
        self.last_id += 1
        return self.last_id


def _arrow_field(column: Column) -> pa.Field:
    field = _with_id(column["name"], column["type"], column["id"], required=column["required"])
    return field.with_metadata({**field.metadata, _DOC: column["doc"]}) if "doc" in column else field


def _with_id(name: str, kind: Any, number: int, *, required: bool = False) -> pa.Field:
    return pa.field(name, arrow_type(kind), nullable=not required, metadata={_FIELD_ID: str(number).encode()})


def arrow_type(kind: Any) -> pa.DataType:
    """Returns the Arrow type for Iceberg's JSON of a type."""
    if isinstance(kind, str):
        return parse_type(kind)
    if kind["type"] == "struct":
        return pa.struct([_arrow_field(column) for column in kind["fields"]])
    if kind["type"] == "list":
        return pa.list_(_with_id("element", kind["element"], kind["element-id"]))
    key = _with_id("key", kind["key"], kind["key-id"], required=True)
    return pa.map_(key, _with_id("value", kind["value"], kind["value-id"]))


def name_in_queries(path: str) -> str:
    """Normalizes a name for comparison, because many query engines ignore case."""
    return path.translate(_TURKISH_I).casefold()


def _paths(column: Column, path: str) -> Iterator[str]:
    """Yields the names of a column and its parts in queries."""
    here = name_in_queries(f"{path}{column['name']}")
    yield here
    yield from _inner_paths(column["type"], f"{here}.")


def _inner_paths(kind: Any, path: str) -> Iterator[str]:
    if isinstance(kind, dict):
        for column in kind.get("fields", ()):
            yield from _paths(column, path)
        for part in ("element", "value"):
            if part in kind:
                yield from _inner_paths(kind[part], f"{path}{part}.")


def _type_suffix(kind: pa.DataType) -> str:
    """Returns a type's name as a part of a column's name."""
    if pa.types.is_nested(kind):
        return "map" if pa.types.is_map(kind) else "list" if pa.types.is_list(kind) else "struct"
    return re.split(r"\W", type_name(kind))[0]
