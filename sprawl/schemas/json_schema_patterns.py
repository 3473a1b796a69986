"""Matches the regular expressions of JSON Schemas, which are written as for JavaScript (ECMA-262).

RE2 takes all patterns that it can, in linear time. The library `regex` takes the others, such as lookahead, with a time
limit. Python's `re` knows too few, and takes minutes for `^(a+)+$` and forty letters while no other thread can run.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import lru_cache
from typing import Final

from sprawl.config.definitions import compile_pattern
from sprawl.schemas.errors import SchemaError, SlowPattern, needs_extra

_SECONDS: Final = 1.0
"""Longest search for one pattern in a short text."""
_SECONDS_PER_CHARACTER: Final = 30e-6
"""The library counts the CPU time of all threads, and waits for the interpreter lock now and then in a long text."""
_MOST_PARTS: Final = 10_000
"""`regex` compiles `a{1000}` to a thousand parts, of some hundred bytes each."""
_ESCAPE: Final = r"\\(?:Q.*?(?:\\E|\Z)|ud[89ab]..\\ud[c-f]..|[upx]\{[^{}]*\}|u[0-9a-f]{4}|c[a-z]|k<\w+>|.)"
_TOKEN: Final = re.compile(
    rf"{_ESCAPE}|\[(?:\\.|[^\]\\])*+\]?|\{{(?P<least>[0-9]+)(?:,[0-9]*)?\}}|.", re.DOTALL | re.IGNORECASE
)
_IN_CLASS: Final = re.compile(rf"-?\\[dw]-?|{_ESCAPE}", re.DOTALL | re.IGNORECASE)
_ASCII_RANGES: Final = {r"\d": "0-9", r"\w": "0-9A-Za-z_"}
_WORD: Final = "[0-9A-Za-z_]"
_SPELLINGS: Final = {
    **{escape: f"[{members}]" for escape, members in _ASCII_RANGES.items()},
    **{escape.upper(): f"[^{members}]" for escape, members in _ASCII_RANGES.items()},
    r"\b": f"(?:(?<={_WORD})(?!{_WORD})|(?<!{_WORD})(?={_WORD}))",
    r"\B": f"(?:(?<={_WORD})(?={_WORD})|(?<!{_WORD})(?!{_WORD}))",
    "$": r"\Z",
    "{": r"\{",
    "[^]": "(?s:.)",
    "[]": "(?!)",
}
"""Tokens that have another meaning in `regex`. Its `$` also matches before a last line break."""


@lru_cache(256)
def pattern_matcher(pattern: str) -> Callable[[str], bool]:
    """Returns a function that searches a text for the pattern, and may raise `SlowPattern`. Raises `SchemaError`."""
    try:
        linear = compile_pattern(pattern)
    except ValueError:
        return _backtracking_matcher(pattern)
    return lambda text: linear.search(text) is not None


def _backtracking_matcher(pattern: str) -> Callable[[str], bool]:
    with needs_extra("This pattern"):
        import regex

    try:
        compiled = regex.compile(_translated(pattern), regex.VERSION0, cache_pattern=False)
    except (regex.error, ValueError, OverflowError, RecursionError) as problem:
        raise SchemaError(f"the pattern {pattern!r:.200} cannot be checked: {problem}") from None

    def matches(text: str) -> bool:
        seconds = _SECONDS + len(text) * _SECONDS_PER_CHARACTER
        try:
            return compiled.search(text, concurrent=True, timeout=seconds) is not None
        except (TimeoutError, MemoryError):
            raise SlowPattern(
                f"the pattern {pattern!r:.200} takes more than {seconds:.0f} s for one text: simplify the pattern"
            ) from None

    return matches


def _translated(pattern: str) -> str:
    """Returns the pattern in the syntax of `regex`. Raises `ValueError`."""
    if len(pattern) > _MOST_PARTS:
        raise ValueError(f"it has more than {_MOST_PARTS:,} characters")
    tokens = list(_TOKEN.finditer(pattern))
    if _compiled_size(tokens) > _MOST_PARTS:
        raise ValueError(f"it repeats more than {_MOST_PARTS:,} parts; use minLength instead")
    return "".join(_translated_token(token[0]) for token in tokens)


def _compiled_size(tokens: list[re.Match[str]]) -> int:
    open_groups = [0]
    last_part = 0
    for token in tokens:
        if token[0] == "(":
            open_groups.append(0)
        elif token["least"]:
            open_groups[-1] += last_part * int(token["least"])
        elif token[0] == "+":
            open_groups[-1] += last_part
        else:
            last_part = open_groups.pop() if token[0] == ")" and len(open_groups) > 1 else 1
            open_groups[-1] += last_part
    return sum(open_groups)


def _translated_token(token: str) -> str:
    if token in _SPELLINGS:
        return _SPELLINGS[token]
    if token.startswith("["):
        return _IN_CLASS.sub(_translated_member, token)
    return _translated_escape(token)


def _translated_member(member: re.Match[str]) -> str:
    """A dash beside `\\d` or `\\w` stands for itself."""
    escape = member[0].strip("-")
    if escape not in _ASCII_RANGES:
        return _translated_escape(member[0])
    return member[0].replace("-", r"\-").replace(escape, _ASCII_RANGES[escape])


def _translated_escape(token: str) -> str:
    """Raises `ValueError`. `\\Q...\\E` and `\\x{...}` are Java's, in which many schemas are tried."""
    kind, argument = token[:2], token[2:]
    if kind in (r"\u", r"\x") and argument.startswith("{"):
        return rf"\U{int(argument[1:-1], 16):08x}"
    if kind == r"\u" and argument:
        return re.escape(bytes.fromhex(argument.replace(r"\u", "")).decode("utf-16-be", "surrogatepass"))
    if kind == r"\c" and argument:
        return rf"\x{ord(argument) % 32:02x}"
    if kind == r"\k" and argument:
        return f"(?P={argument[1:-1]})"
    if kind == r"\Q":
        return re.escape(argument.removesuffix(r"\E"))
    return token
