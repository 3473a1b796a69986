"""Checks with DuckDB's parser that a text is a single query, and lists its tables."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Any, Final

import duckdb

from sprawl.features.sql import query_text
from sprawl.features.sql.bounds import key_bound, row_limit, time_bound
from sprawl.features.sql.messages import LATEST, TableName, TableUse

_TABLE_FUNCTIONS: Final = frozenset(
    {
        *("range", "generate_series", "unnest", "repeat", "repeat_row", "json_each", "json_tree", "summary"),
        *("histogram", "histogram_values", "pg_timezone_names", "icu_calendar_names", "pragma_version"),
        *("duckdb_columns", "duckdb_functions", "duckdb_keywords", "duckdb_tables", "duckdb_types", "duckdb_views"),
    }
)
"""The table functions that a query may call. Some others write logs, or run texts as SQL, in spite of the lock."""


class Statements:
    def __init__(self, parser: duckdb.DuckDBPyConnection) -> None:
        self._parser = parser
        functions = parser.execute("SELECT lower(function_name), function_type FROM duckdb_functions()").fetchall()
        self._forbidden = {name for name, kind in functions if kind.startswith("table")} - _TABLE_FUNCTIONS
        others = {name for name, kind in functions if kind not in ("scalar", "table")}
        self._scalar_functions = {name for name, _ in functions} - others

    def parse(self, query: str) -> tuple[str, list[TableUse]]:
        """Returns the query as DuckDB runs it, and its tables. Raises `duckdb.Error`, also for other statements."""
        query = query_text.with_encoded_keys(query_text.with_latest(query))
        if not self._is_valid(query):
            query = query_text.with_quotes(query, lambda name: not self._is_valid(f"FROM {name} AS a"))
        self._parser.extract_statements(query)
        explained = query_text.without_explain(query)
        query_text.check_query(explained, self._forbidden)
        kinds = [statement.type.name for statement in self._parser.extract_statements(explained)]
        if kinds == ["SELECT"]:
            (serialized,) = self._parser.execute("SELECT json_serialize_sql($1)", [explained]).fetchall()[0]
            tree = json.loads(serialized)
            if not tree["error"]:
                return query, self._tables(tree)
        # DuckDB 1 and 2 expand it to several statements.
        if query_text.is_pivot(explained) and kinds[-1] in ("SELECT", "MULTI"):
            return query, list(map(TableUse, dict.fromkeys(query_text.table_names(explained))))
        raise duckdb.InvalidInputException(query_text.ONLY_QUERIES)

    def _is_valid(self, query: str) -> bool:
        try:
            self._parser.extract_statements(query)
        except duckdb.ParserException:
            return False
        return True

    def _tables(self, tree: Any) -> list[TableUse]:
        """Finds the query's tables. A table that is read in several places needs all its records."""
        counts = Counter(_name_of(table) for table in _nodes(tree, "BASE_TABLE"))
        uses = {name: TableUse(name) for name in counts}
        for select in _nodes(tree, "SELECT_NODE"):
            for table in _filtered_tables(select["from_table"]):
                name = _name_of(table)
                if counts[name] == 1 and not select.get("sample"):
                    is_alone = table is select["from_table"]
                    since_ms = time_bound(self._parser, select, table) if is_alone and name[0] != LATEST else None
                    keys = key_bound(self._parser, select, table, is_alone=is_alone)
                    may_stop = select is tree["statements"][0]["node"] and name[0] != LATEST
                    limit = row_limit(self._parser, select, self._scalar_functions) if may_stop else None
                    uses[name] = TableUse(name, since_ms, keys, limit)
        return list(uses.values())


def _filtered_tables(source: dict[str, Any]) -> Iterator[dict[str, Any]]:
    """Yields the tables into which a WHERE clause can be pushed down without changing the result."""
    if source["type"] == "BASE_TABLE" and not source.get("sample") and not source.get("column_name_alias"):
        yield source
    elif source["type"] == "JOIN" and source["ref_type"] in ("REGULAR", "CROSS") and not source.get("sample"):
        yield from _filtered_tables(source["left"])
        if source["join_type"] not in ("SEMI", "ANTI"):
            yield from _filtered_tables(source["right"])


def _nodes(tree: Any, kind: str) -> Iterator[dict[str, Any]]:
    if isinstance(tree, list):
        for item in tree:
            yield from _nodes(item, kind)
    elif isinstance(tree, dict):
        if tree.get("type") == kind:
            yield tree
        for part in tree.values():
            yield from _nodes(part, kind)


def _name_of(table: Mapping[str, str]) -> TableName:
    return tuple(filter(None, (table["catalog_name"], table["schema_name"], table["table_name"])))
