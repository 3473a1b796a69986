"""Parses and formats JAAS text: login configuration files, and the setting `sasl.jaas.config`.

    KafkaServer {
        org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="secret";
    };

A file has named sections, and a setting has the entries of one section. Text that Java accepts has Java's meaning. A
client's setting that Java rejects is parsed again with lenient tokens, because stored links can have `password=a/b+c`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final


class JaasError(ValueError):
    """A syntax error. Its message never quotes the text, because any token can be part of a password."""

    def __init__(self, line: int, problem: str) -> None:
        super().__init__(f"line {line}: {problem}")
        self.line = line


@dataclass(frozen=True, slots=True)
class JaasEntry:
    """A login module with its options. The module is only a name, and no class is loaded."""

    module: str
    options: Mapping[str, str] = field(repr=False)


@dataclass(frozen=True, slots=True)
class _JaasTokens:
    """The patterns of one dialect. In `name` and `value`, a group captures the content of a quoted string."""

    space: re.Pattern[str]
    name: re.Pattern[str]
    value: re.Pattern[str]


# As in Java's StreamTokenizer, a single slash begins a comment, and the end of a line closes a quoted string.
_JAVA_SPACE: Final = re.compile(r"(?s)(?:[\x00- ]+|/\*.*?(?:\*/|\Z)|/[^\r\n]*)*+")
_JAVA_WORD: Final = r"(?![0-9.-])(?:[A-Za-z0-9$_*.-]|[^\x00-\x9f])++"
_FILE_STRING: Final = re.compile(rf'(?s){_JAVA_WORD}|"((?:[^"\\\r\n]|\\.)*+)"?')
_SETTING_STRING: Final = re.compile(rf"{_FILE_STRING.pattern}|'((?:[^'\\\r\n]|\\.)*+)'?")

_FILE: Final = _JaasTokens(_JAVA_SPACE, _FILE_STRING, _FILE_STRING)
_SETTING: Final = _JaasTokens(_JAVA_SPACE, _SETTING_STRING, _SETTING_STRING)
_LENIENT: Final = _JaasTokens(
    space=re.compile(r"(?s)(?:\s+|//[^\r\n]*|/\*.*?(?:\*/|\Z))*+"),
    name=re.compile(r"""[^\s=;"'{}]+"""),
    value=re.compile(r"""(?s)"((?:[^"\\]|\\.)*+)"|'((?:[^'\\]|\\.)*+)'|[^\s;"']+"""),
)
_WORD_OR_CHARACTER: Final = re.compile(r"(?s)[\w.]+|.")

_CONTROL_FLAGS: Final = ("required", "requisite", "sufficient", "optional")
_ESCAPE: Final = re.compile(r"(?s)\\(?:([0-3][0-7]{2}|[0-7]{1,2})|(.))")
_ESCAPED_CHARACTERS: Final = dict(zip("abfnrtv", "\a\b\f\n\r\t\v", strict=True))
_QUOTING: Final = str.maketrans({"\\": r"\\", '"': r"\"", "\n": r"\n", "\r": r"\r", "\0": r"\000"})
_PROPERTY: Final = re.compile(r"\$\{([^${}]*)\}")


def parse_jaas_file(text: str, properties: Mapping[str, str]) -> dict[str, list[JaasEntry]]:
    """Returns the sections that have entries, by name. Raises `JaasError`.

    `${NAME}` in a value is replaced if it is among the system `properties`. Other placeholders remain, so that the
    broker resolves or rejects them like those in any setting.
    """
    return _JaasParser(text, _FILE, {"/": "/", **properties}).sections()


def parse_jaas(text: str) -> list[JaasEntry]:
    """Returns the entries of a broker's `sasl.jaas.config`. Raises `JaasError`."""
    return _JaasParser(text, _SETTING, {}).entries()


def jaas_options(settings: Mapping[str, str]) -> dict[str, str]:
    """Returns the options of a client's `sasl.jaas.config`, in which the module and the semicolon are optional."""
    text = settings.get("sasl.jaas.config", "")
    try:
        entries = _JaasParser(text, _SETTING, {}).entries()
    except JaasError:
        return _JaasParser(text, _LENIENT, {}).loose_options()
    return {name: value for entry in entries for name, value in entry.options.items()}


def format_jaas(entries: Iterable[JaasEntry]) -> str:
    """Returns one line that `parse_jaas` turns into the same entries."""
    return " ".join(f"{_format_name(entry.module)} required {format_options(entry.options)};" for entry in entries)


def format_options(options: Mapping[str, str]) -> str:
    return " ".join(f"{_format_name(name)}={_quote(value)}" for name, value in options.items())


def _format_name(name: str) -> str:
    return name if re.fullmatch(_JAVA_WORD, name) else _quote(name)


def _quote(text: str) -> str:
    return f'"{text.translate(_QUOTING)}"'


def _unescape(escape: re.Match[str]) -> str:
    octal, character = escape.groups()
    return chr(int(octal, 8)) if octal else _ESCAPED_CHARACTERS.get(character, escape[2])


class _JaasParser:
    def __init__(self, text: str, tokens: _JaasTokens, properties: Mapping[str, str]) -> None:
        self._text = text
        self._tokens = tokens
        self._properties = properties
        self._position = 0
        """The start of the next token."""
        self._advance(0)

    def sections(self) -> dict[str, list[JaasEntry]]:
        sections: dict[str, list[JaasEntry]] = {}
        while not self._at_end:
            start = self._position
            name = self._expect_string(self._tokens.name, "a section name")
            if name in sections:
                raise self._error("an earlier section has the same name", start)

            sections[name] = []
            self._expect("{", "after the section name")
            while not self._accept("}"):
                sections[name].append(self._entry())
            self._expect(";", "after the section")
        return {name: entries for name, entries in sections.items() if entries}

    def entries(self) -> list[JaasEntry]:
        entries = []
        while not self._at_end:
            entries.append(self._entry())
        return entries

    def loose_options(self) -> dict[str, str]:
        """Returns every `NAME=VALUE` outside of comments, and skips all other tokens."""
        options = {}
        while name := self._accept_string(_WORD_OR_CHARACTER):
            if self._accept("=") and (value := self._accept_string(self._tokens.value)) is not None:
                options[name] = value
        return options

    def _entry(self) -> JaasEntry:
        module = self._expect_string(self._tokens.name, "the name of a login module")

        start = self._position
        flag = self._accept_string(self._tokens.name)
        if flag is None or flag.lower() not in _CONTROL_FLAGS:
            raise self._error(f"expected one of {', '.join(_CONTROL_FLAGS)} after the login module", start)

        options = {}
        while not self._accept(";"):
            name = self._expect_string(self._tokens.name, "an option or `;`")
            self._expect("=", "after the option name")
            options[name] = self._value()
        return JaasEntry(module, options)

    def _value(self) -> str:
        start = self._position
        value = self._expect_string(self._tokens.value, "a value in double quotes")
        expanded = _PROPERTY.sub(lambda reference: self._properties.get(reference[1], reference[0]), value)
        if value and not expanded:
            raise self._error("the value refers to an empty system property", start)
        return expanded

    @property
    def _at_end(self) -> bool:
        return self._position == len(self._text)

    def _advance(self, token_end: int) -> None:
        space = self._tokens.space.match(self._text, token_end)
        assert space is not None, "the pattern matches the empty string"
        self._position = space.end()

    def _accept(self, symbol: str) -> bool:
        is_next = self._text.startswith(symbol, self._position)
        if is_next:
            self._advance(self._position + 1)
        return is_next

    def _expect(self, symbol: str, where: str) -> None:
        if not self._accept(symbol):
            raise self._error(f"expected `{symbol}` {where}", self._position)

    def _accept_string(self, pattern: re.Pattern[str]) -> str | None:
        token = pattern.match(self._text, self._position)
        if token is None:
            return None
        self._advance(token.end())
        return _ESCAPE.sub(_unescape, token[token.lastindex]) if token.lastindex else token[0]

    def _expect_string(self, pattern: re.Pattern[str], expected: str) -> str:
        string = self._accept_string(pattern)
        if string is None:
            raise self._error(f"expected {expected}", self._position)
        return string

    def _error(self, problem: str, position: int) -> JaasError:
        preceding = self._text[:position] if position < len(self._text) else self._text.rstrip()
        return JaasError(len(re.findall(r"\r\n?|\n", preceding)) + 1, problem)
