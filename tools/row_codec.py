"""Generates the compiled rows of Produce and Fetch, and their codec: `python -m tools.row_codec`.

Run it uncompiled, after a change to the declarations of these messages. The output is committed, because mypy checks
the broker against it. One function serves all versions of a struct. Its conditions come from the layouts of
Construct, so the rules on versions have one home. See docs/inside/runtime.md#the-compiled-data-path.
"""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterable, Iterator
from itertools import groupby
from pathlib import Path
from typing import Any, Final
from uuid import UUID

from sprawl_protocol.compiler import free_allocation, max_elements, object_cost
from sprawl_protocol.layout import Layout, construct_of
from sprawl_protocol.message import Field, FieldType, Response, Struct
from sprawl_protocol.messages import FetchRequest, FetchResponse, ProduceRequest, ProduceResponse
from sprawl_protocol.rows import declared
from tools.fuzz.arbitrary_messages import nested_structs, versions_of

MESSAGES: Final = (ProduceRequest, ProduceResponse, FetchRequest, FetchResponse)
_STRUCTS: Final = list(dict.fromkeys(cls for top in MESSAGES for cls in reversed([top, *nested_structs(top)])))
"""Each struct comes after its parts."""
ROWS: Final = [cls for cls in _STRUCTS if cls.__module__ == declared.__name__]
_FOLDER: Final = Path(__file__).resolve().parents[1] / "protocol/sprawl_protocol/rows"
_NOTICE: Final = "Generated from the declarations by `python -m tools.row_codec`. Do not edit."
_NEVER: Final = "False"
_ALWAYS: Final = "True"

ByVersion = dict[int, Any]
"""The constructs of one struct or field, in the versions that have it."""


def _snake(name: str) -> str:
    return re.sub(r"(?<=.)([A-Z])", r"_\1", name).lower()


def _block(head: str, body: Iterable[str]) -> list[str]:
    return [head, *(f"    {line}" for line in body)]


def _names(classes: Iterable[type]) -> str:
    return ", ".join(cls.__name__ for cls in classes)


def _has_shared_default(field: Field) -> bool:
    return isinstance(field.default, Struct | UUID)


def _default(field: Field) -> str:
    if field.factory is not None:
        assert field.factory is list, f"{field.name}: only lists have a factory here"
        return "[]"
    return f"_NO_{field.name.upper()}" if _has_shared_default(field) else repr(field.default)


def _shared_defaults(classes: Iterable[type[Struct]], prefix: str = "") -> Iterator[str]:
    """Yields constants for the defaults that are objects, so that a test of identity mostly recognizes them."""
    known: dict[str, Any] = {}
    for cls in classes:
        for field in filter(_has_shared_default, cls.FIELDS):
            if field.name not in known:
                yield f"{_default(field)}: Final = {prefix}{cls.__name__}().{field.name}"
            assert known.setdefault(field.name, field.default) is field.default, f"{field.name} has two defaults"


# -- the classes -------------------------------------------------------------------------------------------------


def _is_equal(field: Field) -> str:
    own, other = f"self.{field.name}", f"other.{field.name}"
    return f"({own} is {other} or {own} == {other})" if _has_shared_default(field) else f"{own} == {other}"


def _row_class(cls: type[Struct]) -> list[str]:
    parameters, assignments, lists = [], [], []
    comparisons = [f"isinstance(other, {cls.__name__})", *map(_is_equal, cls.FIELDS)]
    for field in cls.FIELDS:
        name = field.name
        parameters.append(f"{name}: {cls.__annotations__[name]} = {'NEW_LIST' if field.factory else _default(field)}")
        value = f"[] if {name} is NEW_LIST else {name}" if field.factory else name
        assignments.append(f"self.{name}: {cls.__annotations__[name]} = {value}")
        if field.type.element is not None and field.type.element.struct in ROWS:
            lists.append(f", {name}={field.type.element.struct.__name__}")
    body = [
        f"FIELDS: ClassVar[tuple[Field, ...]] = fields_of(declared.{cls.__name__}{''.join(lists)})",
        *_block(f"def __init__(self, {', '.join(parameters)}) -> None:", assignments),
        *_block("def __eq__(self, other: object) -> bool:", [f"return {' and '.join(comparisons)}"]),
    ]
    return ["@final", "@mypyc_attr(acyclic=True)", *_block(f"class {cls.__name__}(CompiledRow):", body)]


def _classes_module() -> list[str]:
    parts = {part for cls in ROWS for part in nested_structs(cls) if part not in ROWS}
    return [
        f'"""The rows of Produce and Fetch as classes that mypyc compiles.\n\n{_NOTICE}\n"""',
        "from __future__ import annotations",
        "from typing import ClassVar, Final, final",
        "from uuid import UUID",
        "from mypy_extensions import mypyc_attr",
        "from sprawl_protocol.message import Field",
        f"from sprawl_protocol.messages.parts import {_names(parts)}",
        "from sprawl_protocol.primitives import Buffer",
        "from sprawl_protocol.rows import declared",
        "from sprawl_protocol.rows.base import NEW_LIST, CompiledRow, fields_of",
        *_shared_defaults(ROWS, "declared."),
        *(line for cls in ROWS for line in _row_class(cls)),
    ]


# -- the codec ---------------------------------------------------------------------------------------------------


def _condition(some: Iterable[int], possible: Iterable[int]) -> str:
    """Returns the test for `some` of the `possible` versions."""
    some, possible = list(some), list(possible)
    if some in ([], possible):
        return _ALWAYS if some else _NEVER
    if some == possible[: len(some)]:
        return f"version <= {some[-1]}"
    return f"version >= {some[0]}" if some == possible[-len(some) :] else f"version in {tuple(some)}"


def _both(condition: str, other: str) -> str:
    return other if condition == _ALWAYS else f"{condition} and {other}"


def _by_version(numbers: dict[int, int]) -> str:
    *earlier, (latest, _) = [(number, max(versions)) for number, versions in groupby(numbers, numbers.get)]
    return "".join(f"{number} if version <= {last} else " for number, last in earlier) + str(latest)


def _is_set(field: Field) -> str:
    value, default = f"part.{field.name}", _default(field)
    if field.default is None:
        return f"len({value}) > 0" if field.factory else f"{value} is not None"
    return (
        f"{value} is not {default} and {value} != {default}" if _has_shared_default(field) else f"{value} != {default}"
    )


def _is_nullable(contents: ByVersion) -> bool:
    answers = {getattr(content, "nullable", False) for content in contents.values()}
    assert len(answers) == 1, "a field must be nullable in all of its versions, or in none"
    return answers.pop()


def _contents(layouts: dict[int, Layout], field: Field, *, tagged: bool) -> ByVersion:
    contents = {}
    for version, layout in layouts.items():
        tags = layout.tags.known.values() if layout.tags is not None else ()
        for known, content in tags if tagged else layout.fields:
            if known is field:
                contents[version] = content
    return contents


class _CodecSource:
    """Collects a reader and a writer for each struct and array, parts first."""

    def __init__(self) -> None:
        self.functions: dict[str, list[str]] = {}

    def add_message(self, cls: type[Struct]) -> None:
        name = self._add_struct({version: construct_of(cls, version) for version in versions_of(cls)})
        flexible = f"flexible=version >= {cls.FLEXIBLE_FROM}"
        self._add(
            f"parse_{name}(version: int, buffer: Buffer, offset: int, tail: int) -> {cls.__name__}",
            f"reader = FieldReader(buffer, offset, {flexible}, free_allocation={free_allocation(cls):_}, "
            f"max_elements={max_elements(cls):_})",
            f"message = _read_{name}(reader, version)",
            "reader.end_message(tail)",
            "return message",
        )
        self._add(
            f"build_{name}(version: int, message: {cls.__name__}) -> list[Buffer]",
            f"writer = FieldWriter({flexible})",
            f"_write_{name}(writer, version, message)",
            "return writer.buffers()",
        )
        if issubclass(cls, Response):
            self._add(
                f"frame_{name}(version: int, message: {cls.__name__}, correlation_id: int) -> list[Buffer]",
                f"writer = FieldWriter({flexible})",
                "writer.begin_response(correlation_id)",
                f"_write_{name}(writer, version, message)",
                "return writer.frame()",
            )

    def _add(self, signature: str, *body: str) -> None:
        name = signature.partition("(")[0]
        lines = _block(f"def {signature}:", body)
        assert self.functions.setdefault(name, lines) == lines, f"{name} differs between two messages"

    def _calls(self, kind: FieldType, contents: ByVersion, value: str) -> tuple[str, str]:
        """Returns the call that reads a value of this type, and the call that writes `value`."""
        if kind.element is None and kind.struct is None:
            method = f"nullable_{kind.name}" if _is_nullable(contents) else kind.name
            return f"reader.{method}()", f"writer.{method}({value})"
        name = self._add_struct(contents) if kind.element is None else self._add_array(kind.element, contents)
        return f"_read_{name}(reader, version)", f"_write_{name}(writer, version, {value})"

    def _add_array(self, kind: FieldType, arrays: ByVersion) -> str:
        elements = {version: array.element for version, array in arrays.items()}
        read, write = self._calls(kind, elements, "element")
        name = f"{_snake(kind.struct.__name__ if kind.struct else kind.name)}_array"
        is_nullable = _is_nullable(arrays)
        annotation = f"list[{kind.struct.__name__ if kind.struct else 'int'}]{' | None' if is_nullable else ''}"
        self._add(
            f"_read_{name}(reader: FieldReader, version: int) -> {annotation}",
            "count = reader.length()",
            *(_block("if count == NULL:", ["return None"]) if is_nullable else ()),
            f"minimum = {_by_version({version: array.minimum for version, array in arrays.items()})}",
            f"cost = {_by_version({version: object_cost(element) for version, element in elements.items()})}",
            "reader.admit_elements(count, minimum, cost)",
            f"return [{read} for _ in range(count)]",
        )
        self._add(
            f"_write_{name}(writer: FieldWriter, version: int, elements: {annotation}) -> None",
            *(_block("if elements is None:", ["writer.length(NULL)", "return"]) if is_nullable else ()),
            "writer.length(len(elements))",
            *_block("for element in elements:", [write]),
        )
        return name

    def _add_struct(self, layouts: dict[int, Layout]) -> str:
        assert not _is_nullable(layouts), "no struct of these messages is nullable"
        cls = next(iter(layouts.values())).cls
        reads, checks, writes = [], [], []
        for field in cls.FIELDS:
            assert field.flexible is None, f"{field.name} must be as flexible as its message"
            absent = _condition([version for version, layout in layouts.items() if field in layout.absent], layouts)
            if absent != _NEVER:
                checks += _block(
                    f"if {_both(absent, _is_set(field))}:", [f"unsupported('{cls.__name__}.{field.name}')"]
                )
            contents = _contents(layouts, field, tagged=False)
            if not contents:
                reads.append(f"{field.name}: {cls.__annotations__[field.name]} = {_default(field)}")
                continue
            read, write = self._calls(field.type, contents, f"part.{field.name}")
            if (present := _condition(contents, layouts)) == _ALWAYS:
                reads.append(f"{field.name} = {read}")
                writes.append(write)
            else:
                reads.append(f"{field.name} = {read} if {present} else {_default(field)}")
                writes += _block(f"if {present}:", [write])
        tag_reads, tag_writes = self._tags(cls, layouts)
        name = _snake(cls.__name__)
        arguments = ", ".join(f"{field.name}={field.name}" for field in cls.FIELDS)
        reads += [*tag_reads, f"return {cls.__name__}({arguments})"]
        self._add(f"_read_{name}(reader: FieldReader, version: int) -> {cls.__name__}", *reads)
        self._add(
            f"_write_{name}(writer: FieldWriter, version: int, part: {cls.__name__}) -> None",
            *checks,
            *writes,
            *tag_writes,
        )
        return name

    def _tags(self, cls: type[Struct], layouts: dict[int, Layout]) -> tuple[list[str], list[str]]:
        """Returns the lines that read the tagged fields, and the lines that write them."""
        fields = sorted((field for field in cls.FIELDS if field.tag >= 0), key=lambda field: field.tag)
        if not fields:
            return ["reader.skip_tags()"], ["writer.tag_count(0)"]
        branches, tests, writes = [], [], []
        for field in fields:
            contents = _contents(layouts, field, tagged=True)
            present = _condition(contents, layouts)
            read, write = self._calls(field.type, contents, f"part.{field.name}")
            is_next = _both(present, f"tag == {field.tag}")
            branches += _block(f"{'elif' if branches else 'if'} {is_next}:", [f"{field.name} = {read}"])
            tests.append(f"has_{field.name} = {_both(present, _is_set(field))}")
            steps = [f"start = writer.begin_tag({field.tag})", write, "writer.end_tag(start)"]
            writes += _block(f"if has_{field.name}:", steps)
        branches += _block("else:", ["reader.skip_to(end)"])
        loop = ["tag, end = reader.begin_tag(tag)", *branches, "reader.end_tag(tag, end)"]
        reads = ["tag = -1", *_block("for _ in range(reader.tag_count()):", loop)]
        count = " + ".join(f"int(has_{field.name})" for field in fields)
        return reads, [*tests, f"writer.tag_count({count})", *writes]


def _codec_module() -> list[str]:
    source = _CodecSource()
    entries = []
    for cls in MESSAGES:
        source.add_message(cls)
        actions = ["parse", "build", "frame"] if issubclass(cls, Response) else ["parse", "build"]
        entries += [f"({cls.__name__}, '{action}'): {action}_{_snake(cls.__name__)}" for action in actions]
    homes = {cls: top.__module__ if cls in ROWS else cls.__module__ for top in MESSAGES for cls in nested_structs(top)}
    return [
        f'"""Parses and builds all versions of Produce and Fetch in a compiled build.\n\n{_NOTICE}\n"""',
        "from __future__ import annotations",
        "from collections.abc import Callable",
        "from typing import Any, Final",
        "from uuid import UUID",
        "from sprawl_protocol.field_io import FieldReader, FieldWriter, unsupported",
        *(f"from {homes.get(cls, cls.__module__)} import {cls.__name__}" for cls in _STRUCTS),
        "from sprawl_protocol.primitives import NULL, Buffer",
        *_shared_defaults(_STRUCTS),
        *(line for lines in source.functions.values() for line in lines),
        f"FUNCTIONS: Final[dict[tuple[type, str], Callable[..., Any]]] = {{{', '.join(entries)}}}",
    ]


def generated() -> dict[Path, str]:
    """Returns the text of each generated file, as ruff formats it."""
    texts = {}
    for path, lines in {_FOLDER / "classes.py": _classes_module(), _FOLDER / "codec.py": _codec_module()}.items():
        text = "\n".join(lines)
        for arguments in (["check", "--select=I", "--fix-only"], ["format"]):
            command = [sys.executable, "-m", "ruff", *arguments, "--quiet", f"--stdin-filename={path}"]
            text = subprocess.run(command, input=text, stdout=subprocess.PIPE, text=True, check=True).stdout
        texts[path] = text
    return texts


if __name__ == "__main__":
    for path, text in generated().items():
        path.write_text(text)
