"""Finds the fields that a query names, so that a value which fits no column fails only the queries that depend on it.

It compares words, because PIVOT has no syntax tree. A word that only looks like a field counts as one.
"""

from __future__ import annotations

from collections.abc import Iterator

from sprawl.features.sql.query_text import tokens_of


class NamedFields:
    def __init__(self, query: str) -> None:
        self._paths = {tuple(path[first:]) for path in _dotted_names(query) for first in range(len(path))}
        """Each name with and without its first parts, which may be the alias of a table."""
        self._prefixes = {path[:end] for path in self._paths for end in range(1, len(path) + 1)}

    def names(self, field: str) -> bool:
        """Returns True if the query has this dotted path, or one of its fields."""
        return _parts(field) in self._prefixes

    def uses(self, field: str) -> bool:
        """Returns True if the query names the field, a part of it, or a whole object that contains it."""
        parts = _parts(field)
        is_contained = any(parts[:end] in self._paths for end in range(1, len(parts)))
        return self.names(field) or is_contained or ("columns",) in self._paths


def _parts(name: str) -> tuple[str, ...]:
    return tuple(name.lower().split("."))


def _dotted_names(query: str) -> Iterator[list[str]]:
    path: list[str] = []
    follows_dot = False
    for token in tokens_of(query):
        if token.word != "." and not follows_dot:
            yield path
            path = []
        follows_dot = token.word == "."
        if token.word and not follows_dot:
            path += _parts(token.name)
    yield path
