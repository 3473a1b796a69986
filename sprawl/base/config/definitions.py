"""Defines a setting: its name, type, default, valid values, and whether it has an effect.

A definition parses text from any source into a typed value, or raises `InvalidValueError` with the problem and the
valid values. Each setting is declared once with `setting()`, as a field of a frozen dataclass. Its key is the field's
name, with dots instead of underscores.
"""

from __future__ import annotations

import builtins
import dataclasses
import inspect
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum, IntEnum
from typing import Any, Final

import re2

Value = bool | int | float | str | tuple[str, ...] | None


class ConfigType(IntEnum):
    """Type of a setting, numbered as in DescribeConfigs responses."""

    BOOLEAN = 1
    STRING = 2
    INT = 3
    SHORT = 4
    LONG = 5
    DOUBLE = 6
    LIST = 7
    CLASS = 8
    PASSWORD = 9


BOOLEAN, STRING, INT, SHORT, LONG, DOUBLE, LIST, CLASS, PASSWORD = ConfigType


class InvalidValueError(ValueError):
    """An invalid value of a setting. The message names the reason and the allowed values."""


@dataclass(frozen=True, slots=True)
class Allowed:
    """A check together with the words that describe it."""

    words: str
    test: Callable[[Any], bool]
    problem: Callable[[Any], str | None] | None = None
    """Returns the reason why a value fails the test."""


def at_least(low: int) -> Allowed:
    return Allowed(f"at least {low}", lambda value: value >= low)


def between(low: float, high: float) -> Allowed:
    return Allowed(f"from {low} to {high}", lambda value: low <= value <= high)


def one_of(*choices: str) -> Allowed:
    return Allowed("one of " + ", ".join(choice or "empty" for choice in choices), lambda value: value in choices)


def list_of(*choices: str) -> Allowed:
    return Allowed("a list of " + ", ".join(choices), lambda value: all(item in choices for item in value))


def parses(parse: Callable[[str], object], *texts: str) -> bool:
    try:
        for text in texts:
            parse(text)
    except ValueError, OverflowError:
        return False
    return True


UNSET_OR_POSITIVE: Final = Allowed("-1 or at least 1", lambda value: value == -1 or value >= 1)
HOURS: Final = 3_600_000
MINUTES: Final = 60_000
MIB: Final = 1024 * 1024


@dataclass(frozen=True, slots=True)
class Synonym:
    """A broker key that gives a topic key its default; the value is multiplied by `factor` if it is not negative."""

    name: str
    factor: int = 1

    def convert(self, value: Any) -> Any:
        if self.factor == 1 or value is None:
            return value
        return -1 if value < 0 else value * self.factor


@dataclass(frozen=True, slots=True)
class Definition:
    """The definition of one setting."""

    name: str
    type: ConfigType
    default: Value
    doc: str
    allowed: Allowed | None = None
    synonyms: tuple[Synonym, ...] = ()
    inert: str = ""
    """The reason why the setting has no effect; empty if it has one."""
    internal: bool = False
    dynamic: bool = False
    """True if a running broker takes a new value (Kafka's update mode "cluster-wide")."""
    topic_key: str = ""
    """The topic setting whose default comes from this broker setting."""
    enum: builtins.type[Enum] | None = None

    @property
    def acts(self) -> bool:
        return not self.inert

    @property
    def sensitive(self) -> bool:
        return self.type is ConfigType.PASSWORD

    @property
    def range(self) -> str:
        """The allowed values in words."""
        limits = _LIMITS.get(self.type)
        if self.allowed is not None:
            return self.allowed.words
        if self.type is ConfigType.BOOLEAN:
            return "true or false"
        if limits is not None:
            return f"from {limits[0]} to {limits[1]}"
        return ""

    def parse(self, text: str) -> Value:
        """The typed value of `text`. Raises `InvalidValueError`."""
        value = parse_value(self.type, text)
        if self.allowed is not None and not self.allowed.test(value):
            reason = "" if self.allowed.problem is None else f": {self.allowed.problem(value)}"
            raise InvalidValueError(f"must be {self.allowed.words}{reason}")
        return value


def canonical(definitions: Mapping[str, Definition], texts: Mapping[str, str]) -> dict[str, str]:
    """Returns each value in canonical form, such as `true` for ` True`.

    Unknown keys and invalid values are unchanged.
    """
    spelled = dict(texts)
    for name in texts.keys() & definitions.keys():
        with suppress(InvalidValueError):
            spelled[name] = text_of(parse_value(definitions[name].type, texts[name])) or ""
    return spelled


def text_of(value: Value) -> str | None:
    """The value as Kafka writes it in DescribeConfigs responses."""
    if value is None:
        return None
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, tuple):
        return ",".join(value)
    if isinstance(value, Enum):
        return str(value.value)
    if isinstance(value, float):
        return str(value).replace("e+", "E").replace("e", "E")  # 1.0E308, as Java writes it
    return str(value)


_LIMITS: Final[dict[ConfigType, tuple[int, int]]] = {
    ConfigType.SHORT: (-(2**15), 2**15 - 1),
    ConfigType.INT: (-(2**31), 2**31 - 1),
    ConfigType.LONG: (-(2**63), 2**63 - 1),
}
_INTEGER: Final = re.compile(r"[+-]?[0-9]{1,20}", re.ASCII)
_DECIMAL: Final = re.compile(r"[+-]?([0-9]+(\.[0-9]*)?|\.[0-9]+)([eE][+-]?[0-9]+)?", re.ASCII)


def parse_value(kind: ConfigType, text: str) -> Value:
    """Parses by the type alone. Raises `InvalidValueError`."""
    if kind in _LIMITS:
        low, high = _LIMITS[kind]
        if not _INTEGER.fullmatch(text.strip()):
            raise InvalidValueError(f"must be a whole number ({kind.name})")
        number = int(text)
        if not low <= number <= high:
            raise InvalidValueError(f"must be from {low} to {high} ({kind.name})")
        return number
    if kind is ConfigType.BOOLEAN:
        word = text.strip().lower()
        if word not in ("true", "false"):
            raise InvalidValueError("must be true or false")
        return word == "true"
    if kind is ConfigType.DOUBLE:
        if not _DECIMAL.fullmatch(text.strip()):
            raise InvalidValueError("must be a decimal number")
        return float(text)
    if kind is ConfigType.LIST:
        return split_list(text)
    return text.strip()


def split_list(text: str) -> tuple[str, ...]:
    """Splits a comma-separated list, trims the items, and removes duplicates."""
    if not text.strip():
        return ()
    return tuple(dict.fromkeys(item.strip() for item in text.split(",")))


_KEY: Final = "sprawl.definition"


def setting(
    kind: ConfigType,
    default: Any,
    doc: str,
    allowed: Allowed | None = None,
    *,
    inert: str = "",
    internal: bool = False,
    dynamic: bool = False,
    enum: type[Enum] | None = None,
    topic_key: str = "",
) -> Any:
    """Declares a field of a settings dataclass. With `enum`, the value is converted to a member of that enum."""
    if enum is not None and allowed is None:
        allowed = one_of(*(str(member.value) for member in enum))
    text = default.value if isinstance(default, Enum) else default
    definition = Definition("", kind, text, doc, allowed, (), inert, internal, dynamic, topic_key, enum)
    return dataclasses.field(default=default, repr=kind is not ConfigType.PASSWORD, metadata={_KEY: definition})


def definitions_of(settings: type[Any]) -> dict[str, Definition]:
    """Returns the definitions that a settings dataclass declares, by key. Inherited keys come last."""
    fields = {field.name: field for field in dataclasses.fields(settings)}
    definitions: dict[str, Definition] = {}
    for attribute in (name for kind in settings.__mro__ for name in inspect.get_annotations(kind)):
        if attribute in fields and _KEY in fields[attribute].metadata:
            name = attribute.replace("__", "-").replace("_", ".")
            definitions[name] = dataclasses.replace(fields[attribute].metadata[_KEY], name=name)
    return definitions


def attribute(name: str) -> str:
    """The attribute that holds the key `name`."""
    return name.replace("-", "__").replace(".", "_")


class ConfigError(ValueError):
    """An invalid setting. The message and the attributes have its key, value, allowed values and source."""

    def __init__(self, key: str, value: str | None, problem: str, source: str = "") -> None:
        self.key = key
        self.value = value
        self.problem = problem
        self.source = source
        subject = key if value is None else f"{key}={value}"
        origin = f" (from {source})" if source else ""
        super().__init__(f"{subject}{origin}: {problem}")


def compile_pattern(pattern: str) -> Any:
    """Compiles a client's regular expression in RE2's syntax, as Kafka does. Raises `ValueError` with the reason.

    RE2 takes linear time whatever the expression is, so a client cannot stop the broker with one.
    """
    options = re2.Options()
    options.log_errors = False
    try:
        return re2.compile(pattern, options=options)
    except re2.error as problem:
        reason = problem.args[0] if problem.args else "not valid"
        raise ValueError(reason.decode(errors="replace") if isinstance(reason, bytes) else str(reason)) from None
