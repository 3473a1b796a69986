"""Answers queries on topics: finds the topics, reads their records, and lets a process run the query."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from sprawl.runtime import Runtime
from sprawl.schemas.compiled import CompiledSchemas
from sprawl.sql.conversation import Conversation, QueryError
from sprawl.sql.messages import (
    ParsedQuery,
    ParseQuery,
    QueryRows,
    RunQuery,
    TableName,
)
from sprawl.sql.query_processes import QueryProcesses
from sprawl.sql.topic_access import TopicAccess
from sprawl.sql.topic_names import asks_for_topics, list_of_topics, why_ambiguous, with_quotes, with_topics
from sprawl.sql.topic_reading import QueriedTopic, QuerySources, TopicReading
from sprawl.tables.node_requests import NodeRequests

if TYPE_CHECKING:
    from sprawl.tables.node_tables import NodeTables

_QUERY_SECONDS: Final = 30.0
_GRACE: Final = 5.0
"""Seconds after which a process that ignores its limit of time is ended."""
_ANSWER_BYTES: Final = 16 * 1024 * 1024


@dataclass(frozen=True, slots=True)
class QueryAnswer:
    rows: QueryRows
    topics: Sequence[QueriedTopic]
    seconds: float


class SqlService:
    def __init__(
        self,
        cluster: NodeRequests,
        runtime: Runtime,
        schemas: Callable[[], CompiledSchemas],
        tables: Callable[[], Awaitable[NodeTables | None]],
    ) -> None:
        """`tables` returns None on a node without tables."""
        self._tables = tables
        self._cluster = cluster
        self._runtime = runtime
        self._schemas = schemas
        self._processes = QueryProcesses(runtime)

    async def answer(self, query: str, access: TopicAccess, most_rows: int, most_records: int) -> QueryAnswer:
        """Raises `QueryError`, and what `access` raises."""
        began = self._runtime.clock.monotonic()
        if asks_for_topics(query):
            query = list_of_topics(access.names())
        async with self._processes.one() as process:
            names: dict[str, list[TableName]] = {}
            parsed = await self._parsed(process, query, access)
            since: dict[str, int | None] = {}
            for table, time_ms in zip(map(tuple, parsed.tables), parsed.since, strict=True):
                topic = access.find(".".join(table))
                if topic is not None:
                    since[topic] = None if topic in names else time_ms
                    names.setdefault(topic, []).append(table)
            if reason := why_ambiguous(names):
                raise QueryError(reason)
            settings = {topic: access.settings(topic) for topic in names}
            tables = await self._tables()
            sources = QuerySources(self._cluster, self._runtime.clock, self._schemas(), tables, most_records)
            topics = [
                await TopicReading(sources, process, access, topic).read(settings[topic], named, since[topic])
                for topic, named in names.items()
            ]
            run = RunQuery(_QUERY_SECONDS, most_rows, _ANSWER_BYTES)
            try:
                rows = await process.ask(run, QueryRows, _QUERY_SECONDS + _GRACE)
            except QueryError as problem:
                raise QueryError(with_topics(str(problem), access.similar), is_limit=problem.is_limit) from None
        for read, rest, invalid in zip(topics, rows.rest, rows.invalid, strict=True):
            read.add_rest(rest)
            read.invalid = invalid
        return QueryAnswer(rows, topics, self._runtime.clock.monotonic() - began)

    async def stop(self) -> None:
        await self._processes.stop()

    async def _parsed(self, process: Conversation, query: str, access: TopicAccess) -> ParsedQuery:
        try:
            return await process.ask(ParseQuery(query), ParsedQuery)
        except QueryError as problem:
            quoted = with_quotes(query, lambda name: access.find(name) is not None) if problem.is_syntax else query
            if quoted == query:
                raise
            try:
                return await process.ask(ParseQuery(quoted), ParsedQuery)
            except QueryError:
                raise problem from None
