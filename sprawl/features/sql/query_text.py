"""Checks and rewrites a query with DuckDB's tokenizer, so that strings and comments are left unchanged."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Final

import duckdb

from sprawl.features.sql.messages import LATEST, TableName
from sprawl.features.sql.sql_text import quoted_name

ONLY_QUERIES: Final = "Only a single query is allowed: SELECT, WITH, FROM, DESCRIBE, SUMMARIZE, PIVOT or EXPLAIN."
_PIVOTS: Final = frozenset({"pivot", "unpivot", "pivot_wider", "pivot_longer"})
_ABOUT_TABLES: Final = frozenset({"describe", "desc", "show", "summarize", "table", *_PIVOTS})
_QUERY_STARTS: Final = frozenset({"select", "with", "from", "values", "(", *_ABOUT_TABLES})
_CHANGES: Final = frozenset({"insert", "update", "delete", "merge", "copy", "create"})
_NO_NAMES: Final = (_QUERY_STARTS | {"lateral", "only"}) - {"desc", "show"}
_AFTER_TABLES: Final = frozenset(
    {"select", "where", "group", "having", "window", "qualify", "order", "limit", "union", "except", "intersect"}
)
"""Words that end a list of tables."""
_FROM_IN_ARGUMENTS: Final = frozenset({"extract", "substring", "trim", "overlay"})
_EQUALITIES: Final = ("=", "==", "<>", "!=")

_QUOTED: Final = r'"(?:[^"]|"")*"'
_WORD: Final = re.compile(rf"[uU]&\"|{_QUOTED}|[\w$\x80-\U0010ffff]+|[=<>!]+|.", re.DOTALL)
_TEXT: Final = re.compile(r"'(?:[^']|'')*'|[eE]'(?:[^'\\]|\\.|'')*'|(\$\w*\$).*?\1", re.DOTALL)
_NAME_PART: Final = re.compile(rf"{_QUOTED}|[\w-]+")
_NAME: Final = re.compile(rf"(?:{_QUOTED}|[\w-]+)(?:\.(?:{_QUOTED}|[\w-]+))*")
_BLOB_LITERAL: Final = re.compile(r"'(?:[ -\[\]-~]|\\x[0-9a-fA-F]{2})*'")
"""Texts that DuckDB itself reads as bytes."""


@dataclass(frozen=True, slots=True)
class Token:
    start: int
    text: str
    is_string: bool

    @property
    def word(self) -> str:
        """Returns a keyword, an unquoted name or an operator in lowercase, and an empty string for a literal."""
        return "" if self.is_string else self.text.lower()

    @property
    def name(self) -> str:
        return _unquoted(self.word)

    @property
    def end(self) -> int:
        return self.start + len(self.text)


Edit = tuple[int, int, str]
"""Start, end and the new text."""


def tokens_of(query: str) -> list[Token]:
    """Splits a query into tokens, without comments. DuckDB reports only each token's starting byte offset."""
    encoded = query.encode()
    tokens = []
    position = start = 0
    for next_position, kind in duckdb.tokenize(query):
        start += len(encoded[position:next_position].decode())
        position = next_position
        if kind.name != "comment" and start < len(query):
            is_string = kind.name == "string_const"
            match = (_TEXT.match(query, start) if is_string else None) or _WORD.match(query, start)
            tokens.append(Token(start, match[0] if match else "", is_string))
    return tokens


def without_explain(query: str) -> str:
    """Strips a leading `EXPLAIN`, `EXPLAIN ANALYZE` or `EXPLAIN (FORMAT JSON)`."""
    tokens = tokens_of(query)
    words = [token.word for token in tokens]
    if words[:1] != ["explain"] or len(words) < 3:
        return query
    first = 2 if words[1] in ("analyze", "analyse") else 1
    if words[1] == "(" and words[2] not in _QUERY_STARTS and ")" in words[:-1]:
        first = words.index(")") + 1
    return query[tokens[first].start :]


def check_query(query: str, forbidden_functions: Collection[str]) -> None:
    """Checks that the text is a single query without forbidden functions. Raises `duckdb.Error`."""
    tokens = tokens_of(query)
    while tokens and tokens[-1].word == ";":
        tokens.pop()
    if not tokens or tokens[0].word not in _QUERY_STARTS or any(token.word in (";", 'u&"') for token in tokens):
        raise duckdb.InvalidInputException(ONLY_QUERIES)
    for token, following in pairwise(tokens):
        if following.word == "(" and (token.is_string or token.name in forbidden_functions):
            raise duckdb.PermissionException(
                f"{token.text}() is not available here: a query reads only topics, and no files or settings."
            )


def is_pivot(query: str) -> bool:
    """Returns True for a PIVOT query, unless its `WITH` clause precedes a statement that modifies tables."""
    words = [token.word for token in tokens_of(query)]
    changes = any(word == ")" and following in _CHANGES for word, following in pairwise(words))
    return not changes and not _PIVOTS.isdisjoint(words)


def table_names(query: str) -> list[TableName]:
    """Returns the names in table positions. It is only for PIVOT queries, for which DuckDB returns no syntax tree."""
    return [tuple(map(_unquoted, _NAME_PART.findall(name[0]))) for name in _names(query, tokens_of(query))]


def with_quotes(query: str, needs_quotes: Callable[[str], bool]) -> str:
    """Puts names of tables such as `orders-v1` into quotes."""
    names = [name for name in _names(query, tokens_of(query)) if '"' not in name[0] and needs_quotes(name[0])]
    return _edited(query, [(*name.span(), quoted_name(name[0])) for name in names])


def with_latest(query: str) -> str:
    """Turns `latest(customers)` into the name of a view, whose columns the query may call `customers.name`."""
    tokens = tokens_of(query)
    closings = {token.start for token in tokens if token.word == ")"}
    edits = []
    for at in _table_places(tokens):
        if [token.word for token in tokens[at : at + 2]] != ["latest", "("] or at + 2 >= len(tokens):
            continue
        argument = tokens[at + 2]
        name = _TEXT.match(query, argument.start) if argument.is_string else _NAME.match(query, argument.start)
        end = len(query) - len(query[name.end() :].lstrip()) if name else -1
        if name is None or end not in closings:
            raise duckdb.InvalidInputException("latest() takes the name of one topic: FROM latest(customers)")
        topic = name[0][1:-1] if argument.is_string else ".".join(map(_unquoted, _NAME_PART.findall(name[0])))
        edits.append((tokens[at].start, end + 1, f"{quoted_name(LATEST)}.{quoted_name(topic)}"))
    return _edited(query, edits)


def with_encoded_keys(query: str) -> str:
    """Lets `kafka.key` be compared with any text. A key is bytes, for which DuckDB accepts only ASCII literals."""
    tokens = tokens_of(query)
    words = [token.word for token in tokens]
    texts: dict[int, Token] = {}
    for at in range(len(tokens) - 2):
        if [token.name for token in tokens[at : at + 3]] != ["kafka", ".", "key"]:
            continue
        before = at - 3 if at >= 2 and words[at - 1] == "." else at - 1
        after = at + 4 if words[at + 3 : at + 4] == ["not"] else at + 3
        places = []
        if before >= 1 and words[before] in _EQUALITIES:
            places.append(before - 1)
        if after + 1 < len(words) and words[after] in _EQUALITIES:
            places.append(after + 1)
        if words[after : after + 2] == ["in", "("]:
            places += _listed_strings(tokens, after + 2)
        texts.update({place: tokens[place] for place in places if tokens[place].is_string})
    edits = [(text.start, text.end, f"encode({text.text})") for text in texts.values() if _needs_encoding(text.text)]
    return _edited(query, sorted(edits))


def _needs_encoding(literal: str) -> bool:
    has_quotes = "'" in literal[1:-1] or '"' in literal
    return bool(_TEXT.fullmatch(literal)) and (has_quotes or not _BLOB_LITERAL.fullmatch(literal))


def _listed_strings(tokens: Sequence[Token], first: int) -> Iterator[int]:
    for at in range(first, len(tokens) - 1, 2):
        if not tokens[at].is_string or tokens[at + 1].word not in (",", ")"):
            return
        yield at
        if tokens[at + 1].word == ")":
            return


@dataclass(slots=True)
class _Parentheses:
    has_from_argument: bool = False
    is_in_tables: bool = False


def _table_places(tokens: Sequence[Token]) -> Iterator[int]:
    """Yields the indexes of tokens at which a table may be named."""
    levels = [_Parentheses()]
    is_table = False
    previous = ""
    for at, token in enumerate(tokens):
        if is_table:
            yield at
        word = "" if previous in (".", "-") and token.word.isalpha() else token.word
        level = levels[-1]
        was_table = is_table
        is_table = False
        if word in ("(", "[", "{"):
            levels.append(_Parentheses(previous in _FROM_IN_ARGUMENTS, was_table))
            is_table = was_table
        elif word in (")", "]", "}") and len(levels) > 1:
            levels.pop()
        elif word == "join" or (word == "from" and previous != "distinct" and not level.has_from_argument):
            is_table = level.is_in_tables = True
        elif word in _ABOUT_TABLES and (word != "desc" or at == 0):
            is_table = True
            level.is_in_tables = False
        elif word == ",":
            is_table = level.is_in_tables
        elif word in _AFTER_TABLES and (word == "select" or not was_table):
            level.is_in_tables = False
        previous = token.word


def _names(query: str, tokens: Sequence[Token]) -> Iterator[re.Match[str]]:
    """Yields the names of tables, but not those of functions."""
    for at in _table_places(tokens):
        name = None if tokens[at].is_string else _NAME.match(query, tokens[at].start)
        if name and name[0].lower() not in _NO_NAMES and not query[name.end() :].lstrip().startswith("("):
            yield name


def _unquoted(name: str) -> str:
    return name[1:-1].replace('""', '"') if name.startswith('"') else name


def _edited(query: str, edits: Sequence[Edit]) -> str:
    parts = []
    position = 0
    for start, end, text in edits:
        if start >= position:
            parts += [query[position:start], text]
            position = end
    return "".join(parts) + query[position:]
