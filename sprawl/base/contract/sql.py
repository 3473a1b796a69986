"""SQL queries on topics, and their answers."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Any

from msgspec import UNSET, Struct

from sprawl.base.contract.fields import Omittable, Spec
from sprawl.base.contract.topics import RestField


class SqlRequest(Struct, omit_defaults=True):
    query: Annotated[str, "A query in DuckDB's SQL. Topics are its tables.", Spec(1, 100_000, is_long=True)]
    rows: Annotated[int, "Maximum number of rows. A larger result fails. Default: 10000.", Spec(1, 100_000)] = 10_000
    records: Annotated[
        Omittable[int],
        "Query a sample: at most this many of the newest records in each topic's log. Default: all records.",
        Spec(1, 100_000_000),
    ] = UNSET
    partial: Annotated[bool, "Return a result that lacks records, values or rows, instead of an error."] = False


class SqlColumn(Struct):
    name: str
    type: Annotated[str, "Type in DuckDB, such as `BIGINT`."]


class SqlTopic(Struct, kw_only=True):
    name: str
    table_rows: Annotated[
        int | None, "Number of rows in the topic's Iceberg table. Null if the query did not use the table."
    ]
    records: Annotated[int, "Number of records that were read from the topic itself."]
    left_out: Annotated[int, "Number of older records that were not read."]
    since: Annotated[int | None, "Start of the period that the query covers completely, in milliseconds since 1970."]
    missing_partitions: Annotated[Sequence[int], "Partitions whose leaders do not respond."]
    held_back: Annotated[
        int, "Number of offsets that were not read because they follow the start of an open transaction."
    ] = 0
    may_lack_fields: Annotated[bool, "True if fields are hidden from the caller."]
    invalid: Annotated[int, "Number of records that cannot be read, and are not in the response."]
    may_be_outdated: Annotated[
        bool, "True if `latest()` may return an outdated value, because a newer record is unreadable."
    ] = False
    partial: Annotated[bool, "True if records or values are missing. Only if the request has `partial`."] = False
    sample: Annotated[bool, "True if older records were left out, because the request has `records`."] = False
    without_fields: Annotated[int, "Number of records whose values have no fields. All their columns are null."] = 0
    warnings: Annotated[Sequence[str], "All reasons why the result may not cover all records."] = ()
    rest: Annotated[
        list[RestField], "Fields with values of the wrong type for their column. These values are in the column `rest`."
    ]


class SqlResult(Struct):
    columns: list[SqlColumn]
    more_rows: Annotated[bool, "True if the query has further rows. Only if the request has `partial`."]
    topics: list[SqlTopic]
    notes: Annotated[list[str], "Notes about the result, for display."]
    milliseconds: int
    rows: Annotated[
        list[list[Any]], "Numbers that exceed a float's precision are returned as strings, and so are times."
    ]
