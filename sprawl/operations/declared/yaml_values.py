"""Parses YAML so that each value has its line number and keeps its original text. `no` and `007` stay names."""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from decimal import Decimal
from difflib import get_close_matches
from typing import Final

import yaml

from sprawl.base.config.text_files import EncodingError, decode_text
from sprawl.operations.declared.state import DeclaredKind, DeclaringFiles, Settings
from sprawl.operations.errors import USAGE, ClusterRefusedError
from sprawl.records.schemas.exact_json import SpelledNumber
from sprawl_protocol.text import InvalidFieldError, check_text

_NOTHING: Final = yaml.ScalarNode("tag:yaml.org,2002:null", "")
_ADVICE: Final = {"\t": "indent with spaces", "\xa0": "replace the no-break space", " *": 'put quotes around "*"'}
"""Usual causes of invalid YAML, by a character near the error."""
_CURLY_QUOTES: Final = tuple("\u201c\u201d\u201e\u2018\u2019\u201a\xab\xbb")
_SPELLED_NUMBER: Final = re.compile(r"-?\d+(_\d+)+|-?\d+(\.\d+)?e\+[01]?\d")
"""People write 86_400_000, and Helm writes 8.64e+07."""
_ANY_NUMBER: Final = re.compile(r"[-+]?[\d_.]+[eE][-+]?\d+|0o\d+|0\d+|-?\d+(_\d+)+")
"""Numbers of YAML 1.2, which PyYAML does not quote."""


def documents(file: str, content: bytes) -> list[YamlValue]:
    """Returns the documents that are not empty. Raises `ClusterRefusedError`."""
    try:
        text = decode_text(content)
        roots = [YamlValue(file, node) for node in yaml.compose_all(text, yaml.SafeLoader)]
    except EncodingError as problem:
        raise ClusterRefusedError(f"{file}: {problem}", USAGE) from None
    except yaml.MarkedYAMLError as problem:
        line = problem.problem_mark.line
        typed = "".join(text.splitlines()[max(line - 1, 0) : line + 1])
        advice = "".join(f"; {advice}" for sign, advice in _ADVICE.items() if sign in typed)
        raise ClusterRefusedError(f"{file}, line {line + 1}: invalid YAML: {problem.problem}{advice}", USAGE) from None
    except yaml.reader.ReaderError as problem:
        line = text.count("\n", 0, problem.position)
        raise ClusterRefusedError(f"{file}, line {line + 1}: YAML allows no control characters", USAGE) from None
    except RecursionError:
        raise ClusterRefusedError(f"{file}: the values are nested too deeply", USAGE) from None
    return [root for root in roots if not root.is_null]


class _QuotingDumper(yaml.SafeDumper):  # type: ignore[misc, unused-ignore]
    """Has its own representer for strings, so that other users of `SafeDumper` are not affected."""


def _quoted_if_needed(dumper: yaml.SafeDumper, text: str) -> yaml.Node:
    is_misread = text.startswith(_CURLY_QUOTES) or _ANY_NUMBER.fullmatch(text) or not text.isprintable()
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style='"' if is_misread else None)


yaml.add_representer(str, _quoted_if_needed, Dumper=_QuotingDumper)
yaml.add_representer(
    SpelledNumber,
    lambda dumper, number: dumper.represent_scalar("tag:yaml.org,2002:float", number.text),
    Dumper=_QuotingDumper,
)


def yaml_of(content: object) -> str:
    """Returns YAML in which `documents` finds the same texts again."""
    return str(yaml.dump(content, Dumper=_QuotingDumper, sort_keys=False, allow_unicode=True))


def _joined_pairs(text: str) -> str:
    """JSON is valid YAML, and escapes an emoji as a surrogate pair. PyYAML returns the two halves separately."""
    return text.encode("utf-16", "surrogatepass").decode("utf-16", "surrogatepass")


@dataclass(frozen=True, slots=True)
class YamlValue:
    """A YAML value with its location. Its methods raise `ClusterRefusedError` with the file and the line."""

    file: str
    node: yaml.Node
    key: yaml.Node | None = None

    @property
    def place(self) -> str:
        return f"{self.file}, line {(self.key or self.node).start_mark.line + 1}"

    @property
    def is_null(self) -> bool:
        return bool(self.node.tag == _NOTHING.tag)

    @property
    def _merges(self) -> bool:
        return self.key is not None and bool(self.key.tag == "tag:yaml.org,2002:merge")

    def source(self) -> str:
        """Returns the value as YAML, without comments."""
        return str(yaml.serialize(self.node))

    def error(self, problem: str) -> ClusterRefusedError:
        return ClusterRefusedError(f"{self.place}: {problem}", USAGE)

    def parsed[T](self, parse: Callable[[str], T]) -> T:
        """Parses the text, and adds the file and line to any error."""
        text = self.text()
        try:
            return parse(text)
        except ClusterRefusedError as refusal:
            raise self.error(str(refusal)) from None

    def declares(self, files: DeclaringFiles, kind: DeclaredKind, name: str) -> None:
        """Records this location for a name that may be declared only once."""
        if earlier := files.places.get((kind, name)):
            raise self.error(f"{kind} {name} is declared twice, first in {earlier}")
        files.places[kind, name] = self.place

    def text(self) -> str:
        if self.is_null or not isinstance(self.node, yaml.ScalarNode):
            raise self.error("a single value is expected here")
        text = _joined_pairs(str(self.node.value))
        try:
            check_text(text, "the text" if self.key is None else f"the value of {self.key.value}")
        except InvalidFieldError as problem:
            raise self.error(str(problem)) from None
        if not self.node.style and text.startswith(_CURLY_QUOTES):
            raise self.error(f'{text} contains typographic quotes: use " instead')
        return text

    def choice[T](self, choices: Mapping[str, T]) -> T:
        if self.text() not in choices:
            raise self.error(f"{self.text()!r} must be one of {', '.join(choices)}")
        return choices[self.text()]

    def count(self, maximum: int) -> int:
        text = self._plain_text()
        if not (text.isascii() and text.isdecimal() and 1 <= Decimal(text) <= maximum):
            raise self.error(f"{text!r} is not an integer from 1 to {maximum}")
        return int(text)

    def rate(self) -> float:
        try:
            rate = float(self.text())
        except ValueError:
            rate = math.nan
        if not 0 < rate < math.inf:
            raise self.error(f"{self.text()!r} is not a positive number")
        return rate

    def settings(self) -> Settings:
        """Returns the fields as Kafka takes them, with commas between the items of a list."""
        return {name: value._setting() for name, value in self.fields().items()}

    def _setting(self) -> str:
        if self.is_null:
            raise self.error('the setting has no value: remove it for the default, or write "" for an empty one')
        return ",".join(item._plain_text() for item in self.items())

    def _plain_text(self) -> str:
        text = self.text()
        return format(Decimal(text), "f") if not self.node.style and _SPELLED_NUMBER.fullmatch(text) else text

    def items(self) -> list[YamlValue]:
        """Returns the items of a list. A single value counts as a list of one."""
        if isinstance(self.node, yaml.SequenceNode):
            return [YamlValue(self.file, node) for node in self.node.value]
        return [] if self.is_null else [self]

    def fields(self, known: Collection[str] = ()) -> YamlFields:
        """Returns the fields of a mapping. If `known` is given, it rejects all other fields."""
        fields = YamlFields(self)
        sources, seen = [self], set()
        while sources:
            source = sources.pop()
            if source.node not in seen:
                seen.add(source.node)
                own = source._own_fields()
                sources += reversed(own.pop("<<").items()) if "<<" in own and own["<<"]._merges else ()
                fields |= {name: value for name, value in own.items() if name not in fields}
        for name, value in fields.items():
            if known and name not in known:
                similar = get_close_matches(name, known, n=1) or known
                raise value.error(f"unknown key {name!r}; use {' or '.join(similar)}")
        return fields

    def _own_fields(self) -> dict[str, YamlValue]:
        fields: dict[str, YamlValue] = {}
        if self.is_null:
            return fields
        if not isinstance(self.node, yaml.MappingNode):
            raise self.error("expected a mapping (`name: value`), not a list")
        for key, node in self.node.value:
            name, value = YamlValue(self.file, key).text(), YamlValue(self.file, node, key)
            if name in fields:
                raise value.error(f"{name} occurs twice, first in {fields[name].place}")
            fields[name] = value
        return fields


class YamlFields(dict[str, YamlValue]):
    """The fields of a mapping. A missing one is an error at the mapping's line."""

    def __init__(self, mapping: YamlValue) -> None:
        self._mapping = mapping

    def __missing__(self, name: str) -> YamlValue:
        raise self._mapping.error(f"{name} is missing")

    def section(self, name: str) -> YamlValue:
        """Returns a list or mapping, which is empty if it is missing."""
        return self.get(name) or YamlValue(self._mapping.file, _NOTHING, self._mapping.node)

    def count(self, name: str, maximum: int) -> int | None:
        return self[name].count(maximum) if name in self else None

    def text(self, name: str, default: str) -> str:
        return self[name].text() if name in self else default
