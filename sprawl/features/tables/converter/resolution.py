"""Resolves a value written with one schema version to another version.

This module has the rules for records, lists, maps and unions (Avro's "Schema Resolution" and Protobuf's "Updating A
Message Type"), and each format supplies its rules for scalars. A field that the reader schema has removed keeps its
value, and a field that it cannot read keeps the writer's type.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any, Final

import pyarrow as pa

WHOLE: Final = "value"
"""Column of values that are no records."""
Convert = Callable[[Any], Any]


@dataclass(frozen=True, slots=True, eq=False)
class ValueType:
    """A type of a schema. Without a subclass, it is a scalar."""

    column: pa.DataType
    name: str = ""
    aliases: Sequence[str] = ()
    details: Mapping[str, Any] = field(default_factory=dict)
    """Facts that only the format's own rules read."""


@dataclass(frozen=True, slots=True, eq=False, kw_only=True)
class ListType(ValueType):
    item: ValueType


@dataclass(frozen=True, slots=True, eq=False, kw_only=True)
class MapType(ValueType):
    item: ValueType


@dataclass(frozen=True, slots=True, eq=False, kw_only=True)
class UnionType(ValueType):
    """A type with several branches besides null. A value names its branch: `{"string": "x"}`."""

    branches: Mapping[str, ValueType]


@dataclass(frozen=True, slots=True)
class RecordField:
    name: str
    type: ValueType | None
    """None for a field without a column."""
    default: Any = None
    aliases: Sequence[str] = ()
    number: int | None = None
    """Identifies a field of Protobuf, whose writers leave out a value that equals the default."""


@dataclass(frozen=True, slots=True, eq=False, kw_only=True)
class RecordType(ValueType):
    fields: Sequence[RecordField]


def list_type(item: ValueType) -> ListType:
    return ListType(pa.list_(item.column), item=item)


def map_type(item: ValueType) -> MapType:
    return MapType(pa.map_(pa.string(), item.column), item=item)


def record_type(fields: Sequence[RecordField], name: str = "", aliases: Sequence[str] = ()) -> RecordType:
    column = pa.struct([(part.name, part.type.column) for part in fields if part.type is not None])
    return RecordType(column, name, aliases, fields=fields)


@dataclass(frozen=True, slots=True)
class Narrowed:
    """A value that loses information in the reader's schema. The row keeps the written value in `rest`."""

    value: Any
    written: Any


def _identity(value: Any) -> Any:
    return value


@dataclass(frozen=True, slots=True)
class Resolution:
    column: pa.DataType
    effect: Hashable = None
    """Equal for resolutions that give a writer's values the same rows. None: the values stay as they are."""
    forward: Convert = _identity
    """Turns the writer's value into the reader's."""
    backward: Convert = _identity
    """Undoes `forward` for a stored row, so that a later version can read the row."""


ResolveScalars = Callable[[ValueType, ValueType], Resolution | None]
"""Takes the writer's type and the reader's. Returns None if the reader cannot read the values."""


def has_name(writer: ValueType, reader: ValueType) -> bool:
    """Compares named types. Namespaces do not count."""
    return writer.name.rpartition(".")[2] in {name.rpartition(".")[2] for name in (reader.name, *reader.aliases)}


class Resolver:
    def __init__(self, scalars: ResolveScalars) -> None:
        self._scalars = scalars
        self._resolved: dict[tuple[ValueType, ValueType], Resolution | None] = {}
        """A named type may occur in millions of places."""

    def resolve(self, writer: ValueType, reader: ValueType) -> Resolution | None:
        """Resolves a writer's type against a reader's, or returns None if they are incompatible."""
        if writer is reader:
            return Resolution(reader.column)
        if (writer, reader) not in self._resolved:
            self._resolved[writer, reader] = self._resolve(writer, reader)
        return self._resolved[writer, reader]

    def _resolve(self, writer: ValueType, reader: ValueType) -> Resolution | None:
        if isinstance(writer, UnionType) or isinstance(reader, UnionType):
            return self._unions(writer, reader)
        if isinstance(writer, RecordType) and isinstance(reader, RecordType):
            return self._records(writer, reader) if has_name(writer, reader) else None
        if isinstance(writer, ListType) and isinstance(reader, ListType):
            item = self.resolve(writer.item, reader.item)
            return item and _wrap_resolution(item, pa.list_(item.column), _for_items)
        if isinstance(writer, MapType) and isinstance(reader, MapType):
            item = self.resolve(writer.item, reader.item)
            return item and _wrap_resolution(item, pa.map_(pa.string(), item.column), _for_entries)
        scalars = self._scalars(writer, reader)
        return scalars if scalars is None or scalars.effect is None else _lossless(scalars)

    def _records(self, writer: RecordType, reader: RecordType) -> Resolution:
        pairs = _match_fields(writer.fields, reader.fields)
        columns: dict[str, pa.DataType] = {}
        changes: list[tuple[str, str, Resolution]] = []
        defaults: dict[str, Any] = {}
        for target in reader.fields:
            source = pairs.get(target.name)
            if source is not None and source.type is not None:
                resolution = self._fields(source, target) or Resolution(source.type.column)
                columns[target.name] = resolution.column
                if resolution.effect is not None or source.name != target.name:
                    changes.append((source.name, target.name, resolution))
            elif target.type is not None:
                columns[target.name] = target.type.column
                if source is None and target.default is not None:
                    defaults[target.name] = target.default
        paired = {source.name for source in pairs.values()}
        for removed in writer.fields:
            if removed.name not in paired and removed.name in columns:  # another field has its name now
                defaults.setdefault(removed.name, None)
            elif removed.name not in paired and removed.type is not None:
                columns[removed.name] = removed.type.column
        column = pa.struct(list(columns.items()))
        if not changes and not defaults:
            return Resolution(column)
        effects = frozenset((source, target, resolution.effect) for source, target, resolution in changes)
        forward = [(source, target, resolution.forward) for source, target, resolution in changes]
        backward = [(target, source, resolution.backward) for source, target, resolution in changes]
        return Resolution(
            column,
            hash((effects, repr(sorted(defaults.items())))),
            _for_fields(forward, added=defaults, removed={}),
            _for_fields(backward, added={}, removed=defaults),
        )

    def _fields(self, source: RecordField, target: RecordField) -> Resolution | None:
        if source.type is None or target.type is None:
            return None
        if source.number is None:
            return self.resolve(source.type, target.type)
        resolution = self._repeated(source.type, target.type)
        if resolution is None or (resolution.effect is None and source.default == target.default):
            return resolution
        convert, restore = resolution.forward, resolution.backward
        return replace(
            resolution,
            effect=(resolution.effect, repr(target.default)),
            forward=lambda value: target.default if value in (None, source.default) else convert(value),
            backward=lambda value: source.default if value in (None, target.default) else restore(value),
        )

    def _repeated(self, writer: ValueType, reader: ValueType) -> Resolution | None:
        """Resolves a Protobuf field that changed between repeated and singular.

        A singular reader gets the last item.
        """
        if isinstance(reader, ListType) and not isinstance(writer, ListType):
            item = self.resolve(writer, reader.item)
            if item is None:
                return None
            column = pa.list_(item.column)
            return Resolution(column, ("repeated", item.effect), _as_list(item.forward), _for_last_item(item.backward))
        if isinstance(writer, ListType) and not isinstance(reader, ListType):
            item = self.resolve(writer.item, reader)
            if item is None:
                return None
            return Resolution(
                item.column, ("single", item.effect), _for_last_item(item.forward), _as_list(item.backward)
            )
        return self.resolve(writer, reader)

    def _unions(self, writer: ValueType, reader: ValueType) -> Resolution | None:
        """Resolves unions. A type that is not a union counts as one branch with an empty name."""
        sources = writer.branches if isinstance(writer, UnionType) else {"": writer}
        targets = reader.branches if isinstance(reader, UnionType) else {"": reader}
        routes = {name: route for name, source in sources.items() if (route := self._branch(source, targets))}
        if len(routes) < len(sources) and "" in (*sources, *targets):
            return None
        columns = {name: target.column for name, target in targets.items()}
        columns.update({name: source.column for name, source in sources.items() if name not in routes})
        columns.update({target: resolution.column for target, resolution in routes.values()})
        column = columns[""] if "" in columns else pa.struct(list(columns.items()))
        effects = frozenset(
            (source, target, resolution.effect)
            for source, (target, resolution) in routes.items()
            if source != target or resolution.effect is not None
        )
        if not effects:
            return Resolution(column)
        forward = {source: (target, resolution.forward) for source, (target, resolution) in routes.items()}
        backward = {target: (source, resolution.backward) for source, (target, resolution) in routes.items()}
        if len(backward) < len(forward):  # several branches have become one, which the row must keep as it is
            backward = {
                target: (target if target in sources else source, _identity) for target, (source, _) in backward.items()
            }
        return Resolution(column, hash(effects), _for_branches(forward), _for_branches(backward))

    def _branch(self, source: ValueType, targets: Mapping[str, ValueType]) -> tuple[str, Resolution] | None:
        """Returns the branch of the same type, or else the first one that can read the values."""
        for name, target in sorted(targets.items(), key=lambda branch: branch[1].name != source.name):
            if resolution := self.resolve(source, target):
                return name, resolution
        return None


def _match_fields(sources: Sequence[RecordField], targets: Sequence[RecordField]) -> dict[str, RecordField]:
    """Returns the writer's field for each field of the reader that has one. Names take precedence over aliases."""
    unpaired = {source.number or source.name: source for source in sources}
    pairs = {}
    for target in targets:
        if source := unpaired.pop(target.number or target.name, None):
            pairs[target.name] = source
    for target in targets:
        for alias in target.aliases:
            if target.name not in pairs and alias in unpaired:
                pairs[target.name] = unpaired.pop(alias)
    return pairs


def _wrap_resolution(inner: Resolution, column: pa.DataType, wrap: Callable[[Convert], Convert]) -> Resolution:
    if inner.effect is None:
        return Resolution(column)
    return Resolution(column, inner.effect, wrap(inner.forward), wrap(inner.backward))


def _lossless(scalars: Resolution) -> Resolution:
    """Wraps a conversion so that it loses nothing. A value that cannot be converted is kept, and fits no column."""

    def forward(written: Any) -> Any:
        value = written
        with suppress(ValueError, TypeError, OverflowError):
            value = None if written is None else scalars.forward(written)
            if value is not None and repr(scalars.backward(value)) != repr(scalars.backward(written)):
                return Narrowed(value, written)
        return value

    def backward(value: Any) -> Any:
        with suppress(ValueError, TypeError, OverflowError):
            return None if value is None else scalars.backward(value)
        return value

    return replace(scalars, forward=forward, backward=backward)


def _for_items(convert: Convert) -> Convert:
    return lambda value: list(map(convert, value)) if isinstance(value, list) else value


def _for_entries(convert: Convert) -> Convert:
    return lambda value: {key: convert(item) for key, item in value.items()} if isinstance(value, dict) else value


def _as_list(convert: Convert) -> Convert:
    return lambda value: value if isinstance(value, list) else [convert(value)]


def _for_last_item(convert: Convert) -> Convert:
    def last(items: Sequence[Any]) -> Any:
        item = convert(items[-1])
        return item if len(items) == 1 else Narrowed(item, items)

    return last


def _for_fields(
    changes: Sequence[tuple[str, str, Convert]], *, added: Mapping[str, Any], removed: Mapping[str, Any]
) -> Convert:
    """Returns a converter for records. Each change has a field's old and new name."""
    replaced = {before for before, _, _ in changes} | removed.keys()

    def converted(value: Any) -> Any:
        if not isinstance(value, dict):
            return value
        record = {name: part for name, part in value.items() if name not in replaced}
        for before, after, convert in changes:
            record[after] = convert(value.get(before))
        record.update(added)
        return record

    return converted


def _for_branches(routes: Mapping[str, tuple[str, Convert]]) -> Convert:
    def converted(value: Any) -> Any:
        if value is None:
            return None
        branches = {"": value} if "" in routes else value
        for name, content in branches.items():
            if content is not None and name in routes:
                target, convert = routes[name]
                return {target: convert(content)} if target else convert(content)
        return value

    return converted
