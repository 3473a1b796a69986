"""Asks the process of a query within the test's own process."""

from __future__ import annotations

import json
from typing import Any

from sprawl.features.sql.messages import (
    FinishTopic,
    ForTopic,
    OpenTopic,
    ParsedQuery,
    ParseQuery,
    QueryMessage,
    QueryRefused,
    QueryRows,
    RunQuery,
    pack,
    unpack,
)
from sprawl.features.sql.query_process import QueryProcess
from sprawl.features.tables import conversion
from sprawl.features.tables.table_columns import NEW_TABLE
from sprawl_protocol.records import Record, build_batch


def send_to_process(process: QueryProcess, message: QueryMessage) -> Any:
    return unpack(process(b"".join(pack(message))))


def answer(query: str, topics: dict[str, list[bytes]] | None = None, seconds: float = 30.0, rows: int = 1000) -> Any:
    """Returns the rows, or the reason why there are none. The values are those of partition 0, since 1970."""
    process = QueryProcess()
    parsed = send_to_process(process, ParseQuery(query))
    if isinstance(parsed, QueryRefused):
        return parsed
    assert isinstance(parsed, ParsedQuery)
    for use in parsed.tables:
        values = (topics or {}).get(use.topic)
        if values is not None:
            send_to_process(
                process,
                OpenTopic([use.name], conversion.BeginTable(NEW_TABLE.columns, NEW_TABLE.last_id, "auto", True)),
            )
            batch = build_batch([Record(at, at, None, each) for at, each in enumerate(values)])
            take = conversion.TakeRecords(0, 0, [], None, [], None, batch)
            send_to_process(process, ForTopic(b"".join(conversion.pack(take))))
            send_to_process(process, FinishTopic())
    found = send_to_process(process, RunQuery(seconds, rows, 1_000_000))
    return json.loads(bytes(found.rows)) if isinstance(found, QueryRows) else found
