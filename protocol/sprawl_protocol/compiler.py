"""Generates straight-line Python functions that parse and build a message, from its `Layout`.

They are fast because adjacent fixed-width fields and lengths are read with one `struct.Struct`, a one-byte varint costs
one comparison, and nested structs are inlined. Bytes fields are slices of the input, except for small records, and
large ones are not copied when a message is built.

The functions are generated from the same tree that `layout.interpret` walks, and tests require both to produce the same
bytes, objects and errors. External input never becomes part of the generated source.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from itertools import starmap
from typing import TYPE_CHECKING, Any, Final, NoReturn
from uuid import UUID

import construct
import msgspec

from sprawl_protocol.buffers import SMALL_BYTES
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.field_io import (
    ALLOCATION_FACTOR,
    FREE_ALLOCATION,
    MAX_ELEMENTS,
    PASS_THROUGH_BYTES,
    bad_length,
    bad_tag,
    tag_size,
    too_many_elements,
    too_many_objects,
    trailing,
    unsupported,
    uuid_of,
)
from sprawl_protocol.layout import Layout, construct_of
from sprawl_protocol.primitives import Blob, Boolean, Buffer, Fixed, RecordsBlob, Sequence, Text, Uuid
from sprawl_protocol.text import MAX_TEXT_BYTES, MAX_UNCHECKED_BYTES, check_text, decode_string

if TYPE_CHECKING:
    from sprawl_protocol.message import Response, Struct

BROKERS_MORE: Final = 32
"""Multiplier of `FREE_ALLOCATION` for responses and stored records, which come from brokers and may cover 100,000
partitions."""


def free_allocation(cls: type[Struct]) -> int:
    return FREE_ALLOCATION * (BROKERS_MORE if cls.IS_FROM_BROKER else 1)


def max_elements(cls: type[Struct]) -> int:
    return 2**31 - 1 if cls.IS_FROM_BROKER else MAX_ELEMENTS


def compile_parser(cls: type[Struct], version: int) -> Callable[[Buffer, int, int], Any]:
    compiled: Callable[[Buffer, int, int], Any] = _ParserEmitter(free_allocation(cls), max_elements(cls)).function(
        construct_of(cls, version), f"{cls.__name__} v{version}"
    )
    return compiled


def compile_builder(cls: type[Struct], version: int) -> Callable[[Any], list[Buffer]]:
    compiled: Callable[[Any], list[Buffer]] = _BuilderEmitter().function(
        construct_of(cls, version), f"{cls.__name__} v{version}"
    )
    return compiled


def compile_framer(cls: type[Response], version: int) -> Callable[[Any, int], list[Buffer]]:
    """Compiles a builder that also writes the length and header of a response, which saves a copy."""
    compiled: Callable[[Any, int], list[Buffer]] = _BuilderEmitter().framer(
        construct_of(cls, version), cls.header_version(version), f"{cls.__name__} v{version}, framed"
    )
    return compiled


# -- what emitted code calls -------------------------------------------------------------------------------------


def read_varint(buf: Buffer, pos: int) -> tuple[int, int]:
    value = shift = 0
    while True:
        byte = buf[pos]
        pos += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            break
        shift += 7
        if shift > 28:
            raise ProtocolError("a varint is longer than 32 bits")
    if value >= 1 << 32:
        raise ProtocolError("a varint is longer than 32 bits")
    return value, pos


def put_varint(out: bytearray, value: int) -> None:
    while value >= 0x80:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)


def null_in(name: str) -> NoReturn:
    raise ValueError(f"{name} is None, and cannot be null in this version")


_RUNTIME: Final = {
    "read_varint": read_varint,
    "put_varint": put_varint,
    "uuid_of": uuid_of,
    "bad_length": bad_length,
    "bad_tag": bad_tag,
    "tag_size": tag_size,
    "too_many_elements": too_many_elements,
    "too_many_objects": too_many_objects,
    "trailing": trailing,
    "unsupported": unsupported,
    "null_in": null_in,
    "check_text": check_text,
    "decode_string": decode_string,
    "ProtocolError": ProtocolError,
    "struct_error": struct.error,
    "unpack_from": struct.unpack_from,
    "starmap": starmap,
    "put_frame_head": struct.Struct(">ii").pack_into,
    "PASS_THROUGH_BYTES": PASS_THROUGH_BYTES,
}


class _Emitter:
    """Lines of Python under construction, and the objects they refer to."""

    def __init__(self) -> None:
        self.lines: list[str] = []
        self.depth = 1
        self.names: dict[str, Any] = dict(_RUNTIME)
        self.count = 0
        self.group: list[tuple[str, str]] = []
        """Fixed-width fields waiting to be read or written together: struct letter, and variable or expression."""

    def line(self, text: str) -> None:
        self.lines.append("    " * self.depth + text)

    def var(self, stem: str) -> str:
        self.count += 1
        return f"{stem}{self.count}"

    def refer(self, stem: str, thing: Any) -> str:
        for name, known in self.names.items():
            if known is thing:
                return name
        name = self.var(stem)
        self.names[name] = thing
        return name

    def struct_for(self, letters: str) -> str:
        name = f"s_{letters}"
        self.names.setdefault(name, struct.Struct(">" + letters))
        return name

    def define(self, head: str, title: str) -> Any:
        source = head + "\n" + "\n".join(self.lines) + "\n"
        exec(compile(source, f"<compiled {title}>", "exec"), self.names)  # noqa: S102 - our own text, see the docstring
        return self.names["compiled"]


class _ParserEmitter(_Emitter):
    def __init__(self, free: int, elements: int) -> None:
        super().__init__()
        self.free = free
        self.max_elements = elements

    def function(self, layout: Layout, title: str) -> Any:
        self.line("buf = buffer if type(buffer) is memoryview else memoryview(buffer)")
        self.line("size = len(buf)")
        self.line(f"budget = {self.free} if size < {self.free // ALLOCATION_FACTOR} else {ALLOCATION_FACTOR} * size")
        self.line(f"elements_left = {self.max_elements}")
        self.line("try:")
        self.depth += 1
        self.layout(layout, "made")
        self.flush()
        self.depth -= 1
        self.line("except (IndexError, struct_error):")
        self.line("    raise ProtocolError('the message ends too early') from None")
        self.line("if size - pos > tail: trailing(size - pos)")
        self.line("return made")
        return self.define("def compiled(buffer, pos=0, tail=0):", title)

    def flush(self) -> None:
        """Emits a single read for all pending fixed-width fields."""
        if not self.group:
            return
        letters = "".join(letter for letter, _ in self.group)
        targets = ", ".join(target for _, target in self.group)
        name = self.struct_for(letters)
        self.line(f"{targets}{',' if len(self.group) == 1 else ''} = {name}.unpack_from(buf, pos)")
        self.line(f"pos += {self.names[name].size}")
        self.group.clear()

    def byte(self, name: str) -> None:
        """Emits a read of one byte, together with the pending fixed-width fields."""
        if self.group:
            self.group.append(("B", name))
            self.flush()
        else:
            self.line(f"{name} = buf[pos]")
            self.line("pos += 1")

    def layout(self, layout: Layout, target: str) -> None:
        """Emits code that parses a struct (or None) into `target`, which subsequent code can then use."""
        if not layout.nullable:
            self.present(layout, target)
            return
        self.flush()
        self.line("pos += 1")
        self.line(f"if buf[pos - 1] > 127: {target} = None")
        self.line("else:")
        self.depth += 1
        self.present(layout, target)
        self.depth -= 1

    def present(self, layout: Layout, target: str) -> None:
        values: dict[str, str] = {}
        convert: list[str] = []
        for field, content in layout.fields:
            variable = self.var("v")
            values[field.name] = variable
            self.value(content, variable, convert)
        if layout.tags is not None:
            self.tags(layout, values)
        self.flush()
        for line in convert:
            self.line(line)
        arguments = [
            values.get(field.name)
            or ("[]" if field.factory is list else f"{self.refer('make', field.factory)}()" if field.factory else None)
            or self.refer("default", _Constant.of(field.default))
            for field in layout.cls.FIELDS
        ]
        self.line(f"{target} = {self.refer('cls', layout.cls)}({', '.join(arguments)})")

    def value(self, content: construct.Construct, target: str, convert: list[str]) -> None:
        """Emits code that reads one field.

        A fixed-width field only joins the pending group, and its `convert` lines run after that group is read.
        """
        match content:
            case Boolean():
                self.group.append(("b", target))
                convert.append(f"{target} = {target} != 0")
            case Fixed():
                self.group.append((content.format, target))
            case Uuid():
                self.group.append(("16s", target))
                convert.append(f"{target} = uuid_of({target})")
            case Layout():
                self.flush()
                self.layout(content, target)
            case Text() | Blob():
                self.sized(content, target)
            case Sequence():
                self.sequence(content, target)

    def length(self, content: Text | Blob | Sequence) -> str:
        """Emits code that reads a length (-1 for null) and checks its sign."""
        n = self.var("n")
        if content.compact:
            self.byte(n)
            if isinstance(content, Blob):  # records of one small batch: their length takes two bytes
                self.line(f"if {n} > 127 and buf[pos] < 128: {n}, pos = {n} + (buf[pos] - 1 << 7), pos + 1")
                self.line(f"elif {n} > 127: {n}, pos = read_varint(buf, pos - 1)")
            else:
                self.line(f"if {n} > 127:")
                self.line(f"    {n}, pos = read_varint(buf, pos - 1)")
                if isinstance(content, Text):
                    self.line(f"    if {n} > {MAX_TEXT_BYTES + 1}: bad_length({n} - 1, size - pos)")
            self.line(f"{n} -= 1")
        else:
            self.group.append(("h" if isinstance(content, Text) else "i", n))
            self.flush()
        return n

    def sized(self, content: Text | Blob, target: str) -> None:
        n = self.length(content)
        made = "buf[pos:end]"
        if isinstance(content, Text):
            made = f"str({made}, 'utf-8', 'replace') if {n} <= {MAX_UNCHECKED_BYTES} else decode_string({made})"
        if isinstance(content, RecordsBlob):
            made = f"{made}.tobytes() if {n} < {SMALL_BYTES} else {made}"
        self.line(f"if {n} >= 0:")
        self.line(f"    end = pos + {n}")
        self.line(f"    if end > size: bad_length({n}, size - pos)")
        self.line(f"    {target} = {made}")
        self.line("    pos = end")
        self.null(content, n, target)

    def null(self, content: Text | Blob | Sequence, n: str, target: str) -> None:
        if content.nullable:
            self.line(f"elif {n} == -1: {target} = None")
        self.line(f"else: bad_length({n}, size - pos)")

    def sequence(self, content: Sequence, target: str) -> None:
        n = self.length(content)
        element = content.element
        cost = object_cost(element)
        self.line(f"if not {n}: {target} = []")
        self.line(f"elif {n} > 0:")
        self.depth += 1
        self.line(f"if {n} * {content.minimum} > size - pos: bad_length({n}, size - pos)")
        self.line(f"elements_left -= {n}")
        self.line("if elements_left < 0: too_many_elements()")
        if cost > ALLOCATION_FACTOR * content.minimum:
            self.line(f"budget -= {n} * {cost}")
            self.line("if budget < 0: too_many_objects()")
        if isinstance(element, Fixed) and not isinstance(element, Boolean):
            self.line(f"{target} = list(unpack_from('>%d{element.format}' % {n}, buf, pos))")
            self.line(f"pos += {n} * {element.size}")
        elif isinstance(element, Layout) and (letters := _row_letters(element)):
            self.rows(element, letters, n, target)
        else:
            self.elements(element, n, target)
        self.depth -= 1
        self.null(content, n, target)

    def elements(self, element: construct.Construct, n: str, target: str) -> None:
        self.line(f"{target} = []")
        self.line(f"for _ in range({n}):")
        self.depth += 1
        one = self.var("e")
        convert: list[str] = []
        self.value(element, one, convert)
        self.flush()
        for line in convert:
            self.line(line)
        self.line(f"{target}.append({one})")
        self.depth -= 1

    def rows(self, element: Layout, letters: str, n: str, target: str) -> None:
        """Emits code that reads an array of numeric structs in one call.

        They have equal sizes unless one has tagged fields.
        """
        size = element.minimum
        self.line(f"end = pos + {n} * {size}")
        self.line(f"if any(buf[pos + {size - 1}:end:{size}]):")
        self.depth += 1
        self.elements(element, n, target)
        self.depth -= 1
        self.line("else:")
        rows = f"{self.struct_for(letters + 'x')}.iter_unpack(buf[pos:end])"
        self.line(f"    {target} = [*starmap({self.refer('cls', element.cls)}, {rows})]")
        self.line("    pos = end")

    def tags(self, layout: Layout, values: dict[str, str]) -> None:
        assert layout.tags is not None
        for field, _ in layout.tags.known.values():
            variable = values[field.name] = self.var("t")
            default = "[]" if field.factory is list else f"{self.refer('make', field.factory)}()"
            if field.factory is None:
                default = self.refer("default", _Constant.of(field.default))
            self.line(f"{variable} = {default}")
        n, tag, previous, length, stop = (self.var(stem) for stem in ("n", "tag", "previous", "length", "stop"))
        self.byte(n)
        self.line(f"if {n}:")
        self.depth += 1
        self.line(f"if {n} > 127: {n}, pos = read_varint(buf, pos - 1)")
        self.line(f"if {n} * 2 > size - pos: bad_length({n}, size - pos)")
        self.line(f"{previous} = -1")
        self.line(f"for _ in range({n}):")
        self.depth += 1
        self.short_varint(tag)
        self.line(f"if {tag} <= {previous}: bad_tag({tag}, {previous})")
        self.line(f"{previous} = {tag}")
        self.short_varint(length)
        self.line(f"{stop} = pos + {length}")
        self.line(f"if {stop} > size: bad_length({length}, size - pos)")
        word = "if"
        for number, (field, content) in layout.tags.known.items():
            self.line(f"{word} {tag} == {number}:")
            self.depth += 1
            convert: list[str] = []
            self.value(content, values[field.name], convert)
            self.flush()
            for line in convert:
                self.line(line)
            self.depth -= 1
            word = "elif"
        self.line("else: pos = " + stop if layout.tags.known else f"pos = {stop}")
        self.line(f"if pos != {stop}: tag_size({tag}, pos - {stop})")
        self.depth -= 2

    def short_varint(self, name: str) -> None:
        """Reads a number that nearly always has one byte."""
        self.byte(name)
        self.line(f"if {name} > 127: {name}, pos = read_varint(buf, pos - 1)")


class _BuilderEmitter(_Emitter):
    def __init__(self) -> None:
        super().__init__()
        self.out = "out"
        self.in_tag = False

    def function(self, layout: Layout, title: str) -> Any:
        self.line("parts = []")
        self.line("out = bytearray()")
        self.layout(layout, "message")
        self.flush()
        self.line("if out: parts.append(out)")
        self.line("return parts")
        return self.define("def compiled(message):", title)

    def framer(self, layout: Layout, header_version: int, title: str) -> Any:
        """Emits a builder that also writes the length and the response header.

        The length and correlation ID take eight bytes, and a flexible header's empty tagged fields take one more.
        """
        self.line("parts = []")
        self.line(f"out = bytearray({9 if header_version else 8})")
        self.layout(layout, "message")
        self.flush()
        self.line("if out: parts.append(out)")
        self.line("size = len(out) if len(parts) == 1 else sum(map(len, parts))")
        self.line("put_frame_head(parts[0], 0, size - 4, correlation_id)")
        self.line("return parts")
        return self.define("def compiled(message, correlation_id):", title)

    def flush(self) -> None:
        if not self.group:
            return
        letters = "".join(letter for letter, _ in self.group)
        values = ", ".join(value for _, value in self.group if value)
        if letters in ("B", "x"):
            self.line(f"{self.out}.append({values or 0})")
        else:
            self.line(f"{self.out} += {self.struct_for(letters)}.pack({values})")
        self.group.clear()

    def flush_with(self, condition: str, *more: tuple[str, str]) -> None:
        """Emits a branch that writes the pending fields together with `more`. They stay pending for other branches."""
        waiting = self.group
        self.group = [*waiting, *more]
        self.line(condition)
        self.depth += 1
        self.flush()
        self.depth -= 1
        self.group = waiting

    def layout(self, layout: Layout, source: str) -> None:
        if not layout.nullable:
            self.present(layout, source)
            return
        self.flush()
        self.line(f"if {source} is None: {self.out}.append(255)")
        self.line("else:")
        self.depth += 1
        self.line(f"{self.out}.append(1)")
        self.present(layout, source)
        self.flush()
        self.depth -= 1

    def present(self, layout: Layout, source: str) -> None:
        for field in layout.absent:
            default = self.default(field)
            self.line(
                f"if {self.differs(f'{source}.{field.name}', field, default)}: "
                f"unsupported('{layout.cls.__name__}.{field.name}')"
            )
        for field, content in layout.fields:
            self.value(content, f"{source}.{field.name}", field.name)
        if layout.tags is not None:
            self.tags(layout, source)

    def differs(self, value: str, field: Any, default: str) -> str:
        """Returns an expression that tests for a non-default value. Usually the value is the default object itself."""
        if default in ("None", "True", "False"):
            return f"{value} is not {default}"
        if isinstance(field.default, msgspec.Struct | UUID):
            return f"{value} is not {default} and {value} != {default}"
        return f"{value} != {default}"

    def default(self, field: Any) -> str:
        if field.factory is list:
            return "[]"
        if field.factory is not None:
            return self.refer("default", field.make_default())
        if field.default is None or isinstance(field.default, (bool, int, str)):
            return repr(field.default)
        if isinstance(field.default, msgspec.Struct):
            return self.refer("default", field.default)
        return self.refer("default", _Constant.of(field.default))

    def value(self, content: construct.Construct, source: str, name: str) -> None:
        match content:
            case Fixed():
                self.group.append((content.format, source))
            case Uuid():
                self.group.append(("16s", f"{source}.int.to_bytes(16)"))
            case Layout():
                self.flush()
                variable = source
                if not source.isidentifier():
                    variable = self.var("v")
                    self.line(f"{variable} = {source}")
                self.layout(content, variable)
                self.flush()
            case Text():
                data = self.var("d")
                if content.nullable:
                    self.line(f"{data} = {source}")
                    self.line(f"if {data} is not None: {data} = {data}.encode()")
                else:
                    self.line(f"{data} = {source}.encode()")
                self.length(content, data, name)
                self.line(f"if {data}: {self.out} += {data}")
            case Blob():
                data = self.var("d")
                self.line(f"{data} = {source}")
                self.length(content, data, name)
                self.blob(data)
            case Sequence():
                self.sequence(content, source, name)

    def length(self, content: Text | Blob | Sequence, data: str, name: str) -> None:
        """Emits code that writes all pending fields and the length of `data`."""
        if not content.nullable and not isinstance(content, Text):
            self.line(f"if {data} is None: null_in('{name}')")
        if not content.compact:
            count = f"(-1 if {data} is None else len({data}))" if content.nullable else f"len({data})"
            self.group.append(("h" if isinstance(content, Text) else "i", count))
            self.flush()
            return
        n = self.var("n")
        count = f"0 if {data} is None else len({data}) + 1" if content.nullable else f"len({data}) + 1"
        self.line(f"{n} = {count}")
        self.flush_with(f"if {n} < 128:", ("B", n))
        if isinstance(content, Blob):  # records of one small batch: their length takes two bytes
            self.flush_with(f"elif {n} < 16384:", ("B", f"{n} & 127 | 128"), ("B", f"{n} >> 7"))
        self.line("else:")
        self.depth += 1
        self.flush()
        if isinstance(content, Text):  # no parser would accept the result
            self.line(f"if {n} > {MAX_TEXT_BYTES + 1}: check_text({data}.decode(), '{name}')")
        self.line(f"put_varint({self.out}, {n})")
        self.depth -= 1

    def blob(self, data: str) -> None:
        if self.in_tag:
            self.line(f"if {data}: {self.out} += {data}")
            return
        self.line(f"if {data}:")
        self.line(f"    if len({data}) < PASS_THROUGH_BYTES: {self.out} += {data}")
        self.line("    else:")
        self.line(f"        parts.append({self.out})")
        self.line(f"        parts.append({data})")
        self.line(f"        {self.out} = bytearray()")

    def sequence(self, content: Sequence, source: str, name: str) -> None:
        items, element = self.var("d"), self.var("e")
        self.line(f"{items} = {source}")
        self.length(content, items, name)
        self.line(f"if {items}:")
        self.depth += 1
        self.line(f"for {element} in {items}:")
        self.depth += 1
        if isinstance(content.element, Layout) and hasattr(content.element.cls, "encoded"):
            self.line(f"if {element}.encoded:")
            self.line(f"    {self.out} += {element}.encoded")
            self.line("    continue")
        self.value(content.element, element, name)
        self.flush()
        self.depth -= 2

    def tags(self, layout: Layout, source: str) -> None:
        assert layout.tags is not None
        if not layout.tags.known:
            self.group.append(("x", ""))
            self.flush()
            return
        fields = [field for field, _ in layout.tags.known.values()]
        is_set = [self.differs(f"{source}.{field.name}", field, self.default(field)) for field in fields]
        self.flush_with(f"if not ({' or '.join(is_set)}):", ("x", ""))
        self.line("else:")
        self.depth += 1
        self.flush()
        tagged = self.var("tags")
        self.line(f"{tagged} = []")
        outer, outer_in_tag = self.out, self.in_tag
        for number, (field, content) in layout.tags.known.items():
            variable = self.var("v")
            default = self.default(field)
            self.line(f"{variable} = {source}.{field.name}")
            self.line(f"if {self.differs(variable, field, default)}:")
            self.depth += 1
            self.out, self.in_tag = self.var("inner"), True
            self.line(f"{self.out} = bytearray()")
            self.value(content, variable, field.name)
            self.flush()
            self.line(f"{tagged}.append(({number}, {self.out}))")
            self.depth -= 1
            self.out, self.in_tag = outer, outer_in_tag
        tag, data = self.var("tag"), self.var("d")
        assert max(layout.tags.known) < 128, "each tag takes one byte"
        self.line(f"{self.out}.append(len({tagged}))")
        self.line(f"for {tag}, {data} in {tagged}:")
        self.line(f"    {self.out}.append({tag})")
        self.line(f"    if len({data}) < 128: {self.out}.append(len({data}))")
        self.line(f"    else: put_varint({self.out}, len({data}))")
        self.line(f"    {self.out} += {data}")
        self.depth -= 1


class _Constant:
    """Default values, one object for each, so that emitted code refers to each by one name."""

    _known: dict[tuple[type, Any], Any] = {}  # noqa: RUF012 - interning is what it is for

    @classmethod
    def of(cls, value: Any) -> Any:
        if isinstance(value, msgspec.Struct):
            return value
        return cls._known.setdefault((type(value), value), value)


def _row_letters(layout: Layout) -> str:
    """Returns the letters for `struct` if a flexible struct has only numbers: the first fields of its class."""
    numbers = [content for _, content in layout.fields if isinstance(content, Fixed) and type(content) is not Boolean]
    first_fields = [field for field, _ in layout.fields] == list(layout.cls.FIELDS[: len(layout.fields)])
    is_row = first_fields and len(numbers) == len(layout.fields) and layout.tags is not None
    return "".join(number.format for number in numbers) if is_row else ""


def object_cost(content: construct.Construct) -> int:
    """Estimates the memory of one parsed element in bytes, excluding its nested arrays, which are charged
    separately."""
    match content:
        case Layout():
            return 56 + 8 * len(content.cls.FIELDS) + sum(_field_cost(c) for _, c in content.fields)
        case _:
            return 16 + _field_cost(content)


def _field_cost(content: construct.Construct) -> int:
    match content:
        case Boolean():
            return 0
        case Fixed():
            return 0 if content.size == 1 else 32
        case Uuid():
            return 100
        case Text():
            return 56
        case Blob():
            return 184
        case Sequence():
            return 64
        case _:
            return object_cost(content)
