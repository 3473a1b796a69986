"""Declares Kafka messages.

A message is a class whose `field()`s specify the wire type and the versions of each attribute. This one declaration
yields the class itself (a `msgspec.Struct` with Kafka's defaults), the Construct struct of each version
(`construct_of`), and the generated parse and build functions (`compiler.py`).

    class HeartbeatResponse(Response, api_key=ApiKey.HEARTBEAT, versions="0-4", flexible="4+"):
        error_code: int = field(int16, default=0)

    class HeartbeatRequest(Request, response=HeartbeatResponse):
        group_id: str = field(string, default="")
        generation_id: int = field(int32, default=0)
        group_instance_id: str | None = field(string, "3+", nullable="3+", default=None)

Version ranges use Kafka's notation: "3", "3-5", "3+" or "none". A field that a version lacks is parsed as its default.
Building a message with another value in such a field fails, unless the field is `ignorable`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import cache, partial
from struct import Struct as Packing
from typing import TYPE_CHECKING, Any, ClassVar, Final, Self, cast, dataclass_transform

import msgspec

from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.items import Items, error_response
from sprawl_protocol.primitives import Buffer

if TYPE_CHECKING:
    from sprawl_protocol.rows.base import CompiledRow

LATEST: Final = 32767
OWN_TAG: Final = 118
"""Tag of a field that only Sprawl's nodes send to each other. It is far above Kafka's tags, and Kafka skips it."""
OWN_TAGS: Final = (OWN_TAG, OWN_TAG + 1)
"""The tags of the first and second such field of a struct."""
_STORED_VERSION: Final = Packing(">h")
GENERATED_CODECS: Final[dict[tuple[type, str], Callable[..., Any]]] = {}
"""Faster functions by message and action, which `messages/catalog.py` registers in a compiled build."""


@dataclass(frozen=True, slots=True)
class Versions:
    """A range of versions, both ends included; empty if `last` is below `first`."""

    first: int
    last: int

    @classmethod
    @cache
    def of(cls, text: str) -> Versions:
        if text == "none":
            return cls(0, -1)
        if text.endswith("+"):
            return cls(int(text[:-1]), LATEST)
        first, _, last = text.partition("-")
        return cls(int(first), int(last or first))

    def __contains__(self, version: int) -> bool:
        return self.first <= version <= self.last


@dataclass(frozen=True, slots=True)
class FieldType:
    """Type of a field: the name of a primitive, a struct, or an array of either."""

    name: str
    struct: type[Struct] | None = None
    element: FieldType | None = None


boolean: Final = FieldType("boolean")
int8: Final = FieldType("int8")
int16: Final = FieldType("int16")
uint16: Final = FieldType("uint16")
int32: Final = FieldType("int32")
uint32: Final = FieldType("uint32")
int64: Final = FieldType("int64")
float64: Final = FieldType("float64")
string: Final = FieldType("string")
uuid: Final = FieldType("uuid")
binary: Final = FieldType("bytes")
records: Final = FieldType("records")


def array(of: FieldType | type[Struct] | type[CompiledRow]) -> FieldType:
    """Returns an array type.

    A compiled row stands in for its declared struct: it has the same `FIELDS`, attributes and constructor.
    """
    return FieldType("array", element=of if isinstance(of, FieldType) else struct(cast("type[Struct]", of)))


def struct(of: type[Struct]) -> FieldType:
    return FieldType("struct", struct=of)


@dataclass(slots=True)
class Field:
    """One field's declaration."""

    type: FieldType
    versions: Versions
    nullable: Versions
    tagged: Versions
    tag: int
    flexible: Versions | None
    """Overrides the message's flexible versions, because the request header's client ID is never compact."""
    ignorable: bool
    default: Any
    factory: Callable[[], Any] | None
    name: str = ""

    def make_default(self) -> Any:
        return self.factory() if self.factory is not None else self.default


def field(
    type: FieldType,
    versions: str = "0+",
    *,
    default: Any = None,
    default_factory: Callable[[], Any] | None = None,
    nullable: str = "none",
    tag: int = -1,
    tagged: str = "none",
    flexible: str | None = None,
    ignorable: bool = False,
) -> Any:
    return Field(
        type,
        Versions.of(versions),
        Versions.of(nullable),
        Versions.of(tagged),
        tag,
        Versions.of(flexible) if flexible is not None else None,
        ignorable,
        default,
        default_factory,
    )


@dataclass_transform(kw_only_default=True, field_specifiers=(field,))
class _Declared(msgspec.StructMeta):
    """Passes the defaults of `field()`s to msgspec, and the class keywords to `Struct._declare`."""

    def __new__(
        mcls, name: str, bases: tuple[type, ...], namespace: dict[str, Any], frozen: bool = False, **declaration: Any
    ) -> _Declared:
        fields = [(key, value) for key, value in namespace.items() if isinstance(value, Field)]
        for key, value in fields:
            value.name = key
            namespace[key] = value.default if value.factory is None else msgspec.field(default_factory=value.factory)
        namespace["FIELDS"] = tuple(value for _, value in fields)
        cls: Any = super().__new__(mcls, name, bases, namespace, frozen=frozen)
        if isinstance(bases[0], _Declared):
            parent: Any = super(cls, cls)
            parent._declare(**declaration)
        return cast("_Declared", cls)


class Struct(msgspec.Struct, metaclass=_Declared):
    """A part of a message, or one that travels without an API key. A struct that is a default must be `frozen`."""

    FIELDS: ClassVar[tuple[Field, ...]]
    MIN_VERSION: ClassVar[int] = 0
    MAX_VERSION: ClassVar[int] = LATEST
    FLEXIBLE_FROM: ClassVar[int | None] = None
    IS_FROM_BROKER: ClassVar[bool] = False
    """True if only brokers write the message, which raises its allocation limit."""
    _parsers: ClassVar[dict[int, Callable[[Buffer, int, int], Any]]]
    _builders: ClassVar[dict[int, Callable[[Any], list[Buffer]]]]

    @classmethod
    def _declare(cls, *, versions: str | None = None, flexible: str | None = None) -> None:
        """Takes the keywords of a subclass, in place of `__init_subclass__`, to which msgspec passes none."""
        cls._parsers = {}
        cls._builders = {}
        if versions is not None:
            valid = Versions.of(versions)
            cls.MIN_VERSION, cls.MAX_VERSION = valid.first, valid.last
        if flexible is not None:
            range_ = Versions.of(flexible)
            cls.FLEXIBLE_FROM = range_.first if range_.last >= range_.first else None

    @classmethod
    def is_flexible(cls, version: int) -> bool:
        return cls.FLEXIBLE_FROM is not None and version >= cls.FLEXIBLE_FROM

    @classmethod
    def parser(cls, version: int) -> Callable[[Buffer, int, int], Any]:
        """Returns the function behind `parse`."""
        if version not in cls._parsers:
            cls._parsers[version] = _compile(cls, version, "parse")
        return cls._parsers[version]

    @classmethod
    def builder(cls, version: int) -> Callable[[Any], list[Buffer]]:
        """Returns the function behind `build`."""
        if version not in cls._builders:
            cls._builders[version] = _compile(cls, version, "build")
        return cls._builders[version]

    @classmethod
    def parse(cls, buffer: Buffer, version: int, offset: int = 0, tail: int = 0) -> Self:
        """Parses the message that fills `buffer` from `offset` to its end. Raises `ProtocolError`.

        Up to `tail` trailing bytes are ignored. Bytes fields are views into the buffer, but small records are `bytes`.
        """
        parser = cls._parsers.get(version) or cls.parser(version)
        parsed: Self = parser(buffer, offset, tail)
        return parsed

    def build(self, version: int) -> list[Buffer]:
        """Encodes the message as a sequence of buffers. Large bytes fields are not copied.

        Raises `ValueError` if a field is set that this version cannot carry.
        """
        builder = self._builders.get(version) or self.builder(version)
        return builder(self)

    def encode(self, version: int) -> bytes:
        return b"".join(self.build(version))


class StoredRecord(Struct):
    """The key or value of a record in a log that only brokers write.

    It has a two-byte version prefix, which for a key also identifies the record type.
    """

    IS_FROM_BROKER: ClassVar[bool] = True

    def stored(self, version: int = 0, *, kind: int | None = None) -> bytes:
        """Encodes the message with a version prefix, or with `kind` instead if several record types share this key."""
        return _STORED_VERSION.pack(version if kind is None else kind) + self.encode(version)

    @staticmethod
    def version_of(stored: Buffer) -> int:
        """Reads the version prefix of a stored key or value. Raises `ProtocolError`."""
        if len(stored) < _STORED_VERSION.size:
            raise ProtocolError(f"{len(stored)} bytes are too few for the version at the start of a record")
        (version,) = _STORED_VERSION.unpack_from(stored)
        return int(version)

    @classmethod
    def restore(cls, stored: Buffer, version: int | None = None) -> Self:
        """Parses a stored key or value, by default in the version of its prefix. Raises `ProtocolError`."""
        return cls.parse(stored, cls.version_of(stored) if version is None else version, _STORED_VERSION.size)


class Response(Struct):
    """A response. Its header has tagged fields in flexible versions, except for ApiVersions (KIP-511)."""

    API_KEY: ClassVar[ApiKey]
    IS_FROM_BROKER: ClassVar[bool] = True
    _framers: ClassVar[dict[int, Callable[[Any, int], list[Buffer]]]]

    @classmethod
    def _declare(cls, *, api_key: ApiKey | None = None, **other: Any) -> None:
        super()._declare(**other)
        cls._framers = {}
        if api_key is not None:
            cls.API_KEY = api_key

    @classmethod
    def header_version(cls, version: int) -> int:
        return 1 if cls.is_flexible(version) and cls.API_KEY is not ApiKey.API_VERSIONS else 0

    @classmethod
    def framer(cls, version: int) -> Callable[[Any, int], list[Buffer]]:
        """Returns the function behind `framed`."""
        if version not in cls._framers:
            cls._framers[version] = _compile(cls, version, "frame")
        return cls._framers[version]

    def framed(self, version: int, correlation_id: int) -> list[Buffer]:
        """The response as `build` returns it, with its length and header before it."""
        framer = self._framers.get(version) or self.framer(version)
        return framer(self, correlation_id)


class Request(Struct):
    API_KEY: ClassVar[ApiKey]
    RESPONSE: ClassVar[type[Response]]
    ITEMS: ClassVar[tuple[Items, ...]] = ()
    """The request's lists for which the response has a result and an error code per item."""

    @classmethod
    def _declare(  # type: ignore[override]
        cls, *, response: type[Response], items: Iterable[Items] = (), **other: Any
    ) -> None:
        """A request has the API key and the versions of its response."""
        super()._declare(**other)
        cls.RESPONSE, cls.API_KEY = response, response.API_KEY
        cls.MIN_VERSION, cls.MAX_VERSION = response.MIN_VERSION, response.MAX_VERSION
        cls.FLEXIBLE_FROM = response.FLEXIBLE_FROM
        cls.ITEMS = tuple(items)

    def error_response(self, version: int, code: int, message: str | None = None) -> Response | None:
        """Returns an error response for the whole request, or None if `version` has no error code field."""
        return error_response(self, version, code, message)

    @classmethod
    def header_version(cls, version: int) -> int:
        return 2 if cls.is_flexible(version) else 1


def _compile(cls: type[Struct], version: int, action: str) -> Callable[..., Any]:
    """Makes the function to "parse", "build" or "frame" one version. Raises `ProtocolError`."""
    if not cls.MIN_VERSION <= version <= cls.MAX_VERSION:
        raise ProtocolError(f"{cls.__name__} has versions {cls.MIN_VERSION} to {cls.MAX_VERSION}, not {version}")
    if (cls, action) in GENERATED_CODECS:
        return partial(GENERATED_CODECS[cls, action], version)
    from sprawl_protocol.compiler import compile_builder, compile_framer, compile_parser  # imports Construct

    if action == "frame" and issubclass(cls, Response):
        return compile_framer(cls, version)
    return compile_parser(cls, version) if action == "parse" else compile_builder(cls, version)
