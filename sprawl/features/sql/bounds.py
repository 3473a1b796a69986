"""Derives predicates to push down, so that a query reads fewer records.

`WHERE kafka.timestamp > now() - INTERVAL 1 HOUR` excludes older records, and `WHERE kafka.key = 'c77'` excludes other
keys. A predicate is pushed down only if the query reads the topic once, and every row must satisfy it. `LIMIT 10` needs
only ten matching records, if each row depends on one record alone.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator
from typing import Any, Final

import duckdb

Tree = dict[str, Any]
Paths = list[list[str]]

_GREATER_THAN: Final = ("COMPARE_GREATERTHAN", "COMPARE_GREATERTHANOREQUALTO")
_LESS_THAN: Final = ("COMPARE_LESSTHAN", "COMPARE_LESSTHANOREQUALTO")
_FUNCTIONS: Final = frozenset(
    {
        *("+", "-", "now", "get_current_timestamp", "transaction_timestamp", "today", "current_date", "date_trunc"),
        "encode",
        "trunc",  # `INTERVAL 1 HOUR` is `to_hours(trunc(1))`
        *("to_seconds", "to_minutes", "to_hours", "to_days", "to_weeks", "to_months", "to_years"),
    }
)
"""Functions that may be evaluated to find a bound. Others could be slow, or reveal what the query must not see."""
_CLASSES: Final = ("FUNCTION", "CONSTANT", "CAST", "TYPE")  # the last one in DuckDB 2 only


def time_bound(parser: duckdb.DuckDBPyConnection, select: Tree, table: Tree) -> int | None:
    """Returns the time in milliseconds since 1970 before which no record can match, or None if there is no such bound.

    `select` is a SELECT in DuckDB's JSON, from this table alone.
    """
    paths = _paths(table, "timestamp", is_alone=True)
    times = [
        _evaluate_constant(parser, bound, "epoch_ms(COLUMNS(*)::TIMESTAMPTZ)")
        for condition in _conditions(select.get("where_clause"))
        for bound in _earliest_times(condition, paths)
    ]
    return max((time for time in times if time is not None), default=None)


def key_bound(parser: duckdb.DuckDBPyConnection, select: Tree, table: Tree, *, is_alone: bool) -> list[str]:
    """Returns the only keys that can match, in hex. The result is empty if any key can match."""
    paths = _paths(table, "key", is_alone=is_alone)
    for condition in _conditions(select.get("where_clause")):
        keys = _keys(parser, condition, paths)
        if keys and None not in keys:
            return sorted({key.hex() for key in keys})
    return []


def row_limit(parser: duckdb.DuckDBPyConnection, select: Tree, scalar_functions: Collection[str]) -> int | None:
    """Returns the LIMIT of a statement that any matching records can fill, or None for other statements."""
    match select:
        case {
            "type": "SELECT_NODE",
            "from_table": {"type": "BASE_TABLE", "sample": None},
            "modifiers": [
                {"type": "LIMIT_MODIFIER", "limit": {"class": "CONSTANT"} as limit, "offset": None} as clause
            ],
            "cte_map": {"map": []},
            "group_expressions": [],
            "group_sets": [],
            "aggregate_handling": "STANDARD_HANDLING",
            "having": None,
            "qualify": None,
            "sample": None,
        } if clause.get("limit_type", "ROW_COUNT") == "ROW_COUNT" and _is_per_row(select, scalar_functions):
            count: int | None = _evaluate_constant(parser, limit, "COLUMNS(*)::BIGINT")
            return count or None  # LIMIT 0 asks for the columns of all records
    return None


def _is_per_row(value: Any, scalar_functions: Collection[str]) -> bool:
    """Returns False if a tree has a window, a subquery, an aggregate, or a macro, which may hide any of them."""
    if isinstance(value, dict):
        is_call = value.get("class") == "FUNCTION"
        if value.get("class") in ("WINDOW", "SUBQUERY") or (
            is_call and value["function_name"].lower() not in scalar_functions
        ):
            return False
        value = list(value.values())
    return not isinstance(value, list) or all(_is_per_row(part, scalar_functions) for part in value)


def _conditions(condition: Any) -> Iterator[Any]:
    """Yields the conditions that each row must fulfil."""
    if isinstance(condition, dict) and condition["type"] == "CONJUNCTION_AND":
        for part in condition["children"]:
            yield from _conditions(part)
    else:
        yield condition


def _earliest_times(condition: Any, paths: Paths) -> Iterator[Tree]:
    match condition:
        case {"type": kind, "left": left, "right": right} if kind in _GREATER_THAN and _is_column(left, paths):
            yield right
        case {"type": kind, "left": left, "right": right} if kind in _LESS_THAN and _is_column(right, paths):
            yield left
        case {"type": "COMPARE_BETWEEN", "input": value, "lower": lower} if _is_column(value, paths):
            yield lower


def _keys(parser: duckdb.DuckDBPyConnection, condition: Any, paths: Paths) -> list[Any]:
    """Returns the keys that a condition allows. None among them stands for any key."""
    match condition:
        case {"type": "CONJUNCTION_OR", "children": parts}:
            return [key for part in parts for key in _keys(parser, part, paths)]
        case {"type": "COMPARE_EQUAL", "left": left, "right": right}:
            comparisons = [(left, [right]), (right, [left])]
        case {"type": "COMPARE_IN", "children": [column, *values]}:
            comparisons = [(column, values)]
        case _:
            return [None]
    for column, values in comparisons:
        if _is_column(column, paths):
            return [_evaluate_constant(parser, value, "COLUMNS(*)::BLOB") for value in values]
        if _is_column(_decoded(column), paths):
            return [_evaluate_constant(parser, value, "encode(COLUMNS(*))") for value in values]
    return [None]


def _decoded(value: Tree) -> Tree:
    """Returns the argument of `decode(...)`; an empty tree for any other expression."""
    # DuckDB 1 and 2.
    arguments = value.get("children") or [argument["expression"] for argument in value.get("arguments", ())]
    return arguments[0] if value.get("function_name", "").lower() == "decode" and len(arguments) == 1 else {}


def _paths(table: Tree, field: str, *, is_alone: bool) -> Paths:
    """Returns the paths by which a query can name a field of `kafka`.

    If the table itself is called `kafka`, the name may refer to one of its own columns.
    """
    name = (table["alias"] or table["table_name"]).lower()
    if name == "kafka":
        return []
    return [[name, "kafka", field], ["kafka", field]] if is_alone else [[name, "kafka", field]]


def _is_column(value: Tree, paths: Paths) -> bool:
    return [name.lower() for name in value.get("column_names", ())] in paths


def _evaluate_constant(parser: duckdb.DuckDBPyConnection, expression: Tree, form: str) -> Any:
    """Evaluates a constant expression, formatted by the SQL in `form`. Returns None for other expressions."""
    if not _is_constant(expression):
        return None
    tree = json.loads(parser.execute("SELECT json_serialize_sql('SELECT 1')").fetchall()[0][0])
    tree["statements"][0]["node"]["select_list"] = [expression]
    try:
        query = f"SELECT {form} FROM json_execute_serialized_sql($1)"  # noqa: S608 - the form is a constant
        return parser.execute(query, [json.dumps(tree)]).fetchall()[0][0]
    except duckdb.Error:
        return None  # the query itself will report the error


def _is_constant(value: Any) -> bool:
    """Returns True for constants and the functions above, including nested calls."""
    if isinstance(value, list):
        return all(map(_is_constant, value))
    if not isinstance(value, dict):
        return True
    if "class" in value and value["class"] not in _CLASSES:
        return False
    if value.get("class") == "FUNCTION" and value["function_name"].lower() not in _FUNCTIONS:
        return False
    return all(map(_is_constant, value.values()))
