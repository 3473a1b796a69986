"""Turns the numbers that the HTTP API sends as strings back into numbers, by the types of their columns."""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable
from typing import Any, Final

from sprawl.records.schemas.exact_json import read_json

Restore = Callable[[Any], Any]

_TOKEN: Final = re.compile(r""""(?:[^"]|"")*"|'(?:[^']|'')*'|\[\d*\]|[(),]|[^\s"'(),\[]+""")
_EXACT_TYPES: Final = frozenset({"BIGINT", "UBIGINT", "HUGEINT", "UHUGEINT", "DECIMAL"})


def number_restorer(column_type: str) -> Restore:
    """Returns the function for the cells of a column with this type of DuckDB, such as `STRUCT(id BIGINT)[]`."""
    return _restorer(deque([*_TOKEN.findall(column_type), ")"]))


def _restorer(tokens: deque[str]) -> Restore:
    """Consumes one type, up to the comma or parenthesis that follows it."""
    name = tokens.popleft()
    arguments: list[deque[str]] = []
    while tokens[0] not in (",", ")") and not tokens[0].startswith("["):
        if tokens.popleft() == "(":
            arguments = _arguments(tokens)

    restore: Restore = _number if name in _EXACT_TYPES else _unchanged
    if name == "MAP":
        restore = _for_entries({}, _restorer(arguments[1]))
    elif name == "STRUCT":
        fields = {_unquoted(field.popleft()): field for field in arguments}
        restore = _for_entries({field: _restorer(kind) for field, kind in fields.items() if len(kind) > 1}, _unchanged)
    while tokens[0].startswith("["):
        tokens.popleft()
        restore = _for_items(restore)
    return restore


def _arguments(tokens: deque[str]) -> list[deque[str]]:
    """Consumes the rest of a parenthesis. Each argument keeps the token that ends it."""
    arguments: list[deque[str]] = [deque()]
    depth = 1
    while depth:
        word = tokens.popleft()
        depth += (word == "(") - (word == ")")
        arguments[-1].append(word)
        if word == "," and depth == 1:
            arguments.append(deque())
    return arguments


def _unquoted(name: str) -> str:
    return name[1:-1].replace('""', '"') if name.startswith('"') else name


def _unchanged(value: Any) -> Any:
    return value


def _number(value: Any) -> Any:
    return read_json(value) if isinstance(value, str) else value


def _for_items(item: Restore) -> Restore:
    return lambda value: list(map(item, value)) if isinstance(value, list) else value


def _for_entries(by_name: dict[str, Restore], others: Restore) -> Restore:
    def restore(value: Any) -> Any:
        if not isinstance(value, dict):
            return value
        return {name: by_name.get(name, others)(part) for name, part in value.items()}

    return restore
