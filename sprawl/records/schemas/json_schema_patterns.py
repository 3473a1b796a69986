"""Matches the regular expressions of JSON Schemas, which use JavaScript's syntax (ECMA-262).

RE2 matches all patterns that it supports, in linear time. The `regex` library matches the others, such as lookaheads,
with a timeout. Python's `re` lacks features, and holds the GIL for minutes on `^(a+)+$` with forty characters. Each
pattern is translated for its engine, so that it has the same meaning in both.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Final

from sprawl.base.config.definitions import compile_pattern
from sprawl.records.schemas.errors import SchemaError, SlowPattern, needs_extra

_SECONDS: Final = 1.0
"""Timeout for matching one pattern against a short text."""
_SECONDS_PER_CHARACTER: Final = 30e-6
"""Extra timeout per character. The library counts all threads' CPU time, and waits for the GIL in a long text."""
_MAX_PARTS: Final = 10_000
"""`regex` compiles `a{1000}` to a thousand parts, of some hundred bytes each."""
_ESCAPE: Final = r"\\(?:Q.*?(?:\\E|\Z)|ud[89ab]..\\ud[c-f]..|[upx]\{[^{}]*\}|u[0-9a-f]{4}|c[a-z]|k<\w+>|.)"
_POSIX: Final = r"\[:\^?[a-z]+:\]"
_TOKEN: Final = re.compile(
    rf"{_ESCAPE}|\[(?:{_POSIX}|\\.|[^\]\\])*+\]?|\{{(?P<least>[0-9]+)(?:,[0-9]*)?\}}"
    r"|\(\?(?P<on>[ims]*)(?:-(?P<off>[ims]+))?[:)]|.",
    re.DOTALL | re.IGNORECASE,
)
_IN_CLASS: Final = re.compile(rf"-?\\[dsw]-?|{_POSIX}|{_ESCAPE}", re.DOTALL | re.IGNORECASE)
_CLASSES: Final = {
    r"\d": "0-9",
    r"\D": "\\x00-/:-\U0010ffff",
    r"\w": "0-9A-Za-z_",
    r"\W": "\\x00-/:-@\\[-\\^`{-\U0010ffff",
    r"\s": "\\t-\\r \xa0\u1680\u2000-\u200a\u2028\u2029\u202f\u205f\u3000\ufeff",
    r"\S": "\\x00-\\x08\\x0e-\\x1f!-\x9f\xa1-\u167f\u1681-\u1fff\u200b-\u2027\u202a-\u202e\u2030-\u205e\u2060-\u2fff"
    "\u3001-\ufefe\uff00-\U0010ffff",
}
"""Members of JavaScript's character classes, which each engine defines differently."""
_WORD: Final = "[0-9A-Za-z_]"
_LINEAR_SPELLINGS: Final = {
    **{escape: f"[{members}]" for escape, members in _CLASSES.items()},
    r"\B": f"(?:(?<={_WORD})(?={_WORD})|(?<!{_WORD})(?!{_WORD}))",
    ".": "[^\\n\\r\u2028\u2029]",
    "{": r"\{",
    "[^]": "(?s:.)",
    "[]": "[^\\x00-\U0010ffff]",
}
"""Tokens that have another meaning in RE2. It must leave `\\B` to `regex`, because it finds one within a character."""
_BACKTRACKING_SPELLINGS: Final = {
    **_LINEAR_SPELLINGS,
    r"\b": f"(?:(?<={_WORD})(?!{_WORD})|(?<!{_WORD})(?={_WORD}))",
    r"\z": r"\Z",
    "$": r"\Z",
    "[]": "(?!)",
}
"""The same for `regex`. Its `$` also matches before a last line break."""
_FLAGS: Final = {".": "s", "$": "m"}
"""Tokens that stay as they are where the pattern has set a flag, as by `(?s)`."""


@lru_cache(256)
def pattern_matcher(pattern: str) -> Callable[[str], bool]:
    """Returns a function that searches a text for the pattern, and may raise `SlowPattern`. Raises `SchemaError`."""
    try:
        linear = compile_pattern(_translated(pattern, _LINEAR_SPELLINGS))
    except ValueError, OverflowError:
        return _backtracking_matcher(pattern)
    return lambda text: linear.search(text.encode(errors="surrogatepass")) is not None


def _backtracking_matcher(pattern: str) -> Callable[[str], bool]:
    with needs_extra("Advanced pattern"):
        import regex

    try:
        compiled = regex.compile(
            _translated(_bounded(pattern), _BACKTRACKING_SPELLINGS), regex.VERSION0, cache_pattern=False
        )
    except (regex.error, ValueError, OverflowError, RecursionError) as problem:
        raise SchemaError(f"the pattern {pattern!r:.200} cannot be checked: {problem}") from None

    def matches(text: str) -> bool:
        seconds = _SECONDS + len(text) * _SECONDS_PER_CHARACTER
        try:
            return compiled.search(text, concurrent=True, timeout=seconds) is not None
        except TimeoutError, MemoryError:
            raise SlowPattern(
                f"the pattern {pattern!r:.200} takes more than {seconds:.0f} s for one string: simplify the pattern"
            ) from None

    return matches


def _bounded(pattern: str) -> str:
    """Returns the pattern if `regex` can compile it in little memory. Raises `ValueError`."""
    if len(pattern) > _MAX_PARTS:
        raise ValueError(f"it has more than {_MAX_PARTS:,} characters")
    if _compiled_size(list(_TOKEN.finditer(pattern))) > _MAX_PARTS:
        raise ValueError(f"it repeats more than {_MAX_PARTS:,} parts; use minLength instead")
    return pattern


def _compiled_size(tokens: list[re.Match[str]]) -> int:
    open_groups = [0]
    last_part = 0
    for token in tokens:
        if _opens_group(token[0]):
            open_groups.append(0)
        elif token["least"]:
            open_groups[-1] += last_part * int(token["least"])
        elif token[0] == "+":
            open_groups[-1] += last_part
        else:
            last_part = open_groups.pop() if token[0] == ")" and len(open_groups) > 1 else 1
            open_groups[-1] += last_part
    return sum(open_groups)


def _opens_group(token: str) -> bool:
    return token.startswith("(") and not token.endswith(")")


def _translated(pattern: str, spellings: Mapping[str, str]) -> str:
    """Returns the pattern in the syntax of an engine. Raises `ValueError`."""
    parts = []
    flags: list[set[str]] = [set()]  # of each open group
    for token in _TOKEN.finditer(pattern):
        text = token[0]
        if _opens_group(text):
            flags.append(flags[-1])
        elif text == ")" and len(flags) > 1:
            flags.pop()
        if token["on"] is not None:
            flags[-1] = flags[-1].union(token["on"]).difference(token["off"] or "")
        if text in spellings and _FLAGS.get(text) not in flags[-1]:
            parts.append(spellings[text])
        elif text.startswith("["):
            parts.append("[" + _IN_CLASS.sub(_translated_member, text[1:]))
        else:
            parts.append(_translated_escape(text))
    return "".join(parts)


def _translated_member(member: re.Match[str]) -> str:
    """Translates a member of a character class. A dash next to a class such as `\\d` is literal."""
    if member[0].startswith("["):
        return _posix_members(member[0])
    escape = member[0].strip("-")
    if escape not in _CLASSES:
        return _translated_escape(member[0])
    return member[0].replace("-", r"\-").replace(escape, _CLASSES[escape])


@lru_cache(32)
def _posix_members(name: str) -> str:
    """Returns the members that a class such as `[:alpha:]` has in RE2. Raises `ValueError`."""
    members = compile_pattern(f"[{name}]")
    beyond_ascii = "\x80-\U0010ffff" if "^" in name else ""
    return "".join(rf"\x{code:02x}" for code in range(128) if members.search(chr(code))) + beyond_ascii


def _translated_escape(token: str) -> str:
    """Translates one regex escape to Python's syntax. Raises `ValueError`.

    `\\Q...\\E` and `\\x{...}` are Java syntax, supported because many schemas are tested in Java.
    """
    kind, argument = token[:2], token[2:]
    if kind in (r"\u", r"\x") and argument.startswith("{"):
        return re.escape(chr(int(argument[1:-1], 16)))
    if kind == r"\u" and argument:
        return re.escape(bytes.fromhex(argument.replace(r"\u", "")).decode("utf-16-be", "surrogatepass"))
    if kind == r"\c" and argument:
        return rf"\x{ord(argument) % 32:02x}"
    if kind == r"\k" and argument:
        return f"(?P={argument[1:-1]})"
    if kind == r"\Q":
        return re.escape(argument.removesuffix(r"\E"))
    return token
