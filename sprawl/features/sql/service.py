"""Executes queries: resolves their topics, reads the records, and runs the query in a separate process."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Final

from sprawl.base.config.topics import TopicConfig
from sprawl.base.runtime import Runtime
from sprawl.base.security.access import Requester
from sprawl.broker.quotas.long_requests import LongRequestBudget, WorkKind
from sprawl.features.sql.conversation import Conversation, QueryError
from sprawl.features.sql.memory_share import max_concurrent_queries, record_bytes
from sprawl.features.sql.messages import (
    ParsedQuery,
    ParseQuery,
    QueryRows,
    RunQuery,
    TableUse,
)
from sprawl.features.sql.query_processes import QueryProcesses
from sprawl.features.sql.topic_access import TopicAccess
from sprawl.features.sql.topic_names import asks_for_topics, list_of_topics, why_ambiguous, with_topics
from sprawl.features.sql.topic_reading import QuerySources, TopicReading, WantedRecords
from sprawl.features.sql.topic_report import QueriedTopic
from sprawl.features.tables.conversion import TableMode
from sprawl.features.tables.writer.node_requests import NodeRequests
from sprawl.records.reading.quota import ReadQuota
from sprawl.records.schemas.compiled import CompiledSchemas

if TYPE_CHECKING:
    from sprawl.features.tables.node_tables import NodeTables

_QUERY_SECONDS: Final = 30.0
_KILL_GRACE_SECONDS: Final = 5.0
"""Seconds after which a process that ignores its time limit is killed."""
_ANSWER_BYTES: Final = 16 * 1024 * 1024
_UNLIMITED: Final = 1 << 62
_SAMPLE_RECORDS: Final = 100_000
"""Number of recent records that are sampled to find columns which the selected records lack."""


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
        budget: LongRequestBudget,
        schemas: Callable[[], CompiledSchemas],
        tables: Callable[[], Awaitable[NodeTables | None]],
        spill_directory: str | None = None,
    ) -> None:
        """Sets up the query processes. `tables` returns None on a broker without tables."""
        self._tables = tables
        self._spill_directory = spill_directory
        self._cluster = cluster
        self._runtime = runtime
        self._schemas = schemas
        self._processes = QueryProcesses(runtime)
        self._budget = budget
        budget.slots[WorkKind.SQL].total = max_concurrent_queries()

    async def answer(
        self,
        user: Requester,
        query: str,
        access: TopicAccess,
        max_rows: int,
        max_records: int | None,
        quota: ReadQuota | None = None,
    ) -> QueryAnswer:
        """Runs a user's query within its quota.

        Raises `QueryError`, `QuotaUsedUp`, `ApiError`, and what `access` raises.
        """
        began = self._runtime.clock.monotonic()
        if asks_for_topics(query):
            query = list_of_topics(access.names())
        if quota is not None:
            await quota.admit()  # other queries need the process meanwhile
        async with self._budget.slot(WorkKind.SQL, user), self._processes.one() as process:
            schemas = self._schemas()
            file_bytes = record_bytes(self._processes.memory_bytes)
            sources = QuerySources(
                self._cluster,
                self._runtime.clock,
                schemas,
                await self._tables(),
                max_records,
                file_bytes,
                began,
                quota,
                self._spill_directory,
            )
            rows, topics = await run_query(query, sources, process, access, max_rows)
        if quota is not None:
            quota.charge_answer(len(rows.rows))
        return QueryAnswer(rows, topics, self._runtime.clock.monotonic() - began)

    async def stop(self) -> None:
        await self._processes.stop()


async def run_query(
    query: str,
    sources: QuerySources,
    process: Conversation,
    access: TopicAccess,
    max_rows: int,
    *,
    samples: bool = False,
    reads_all: bool = False,
) -> tuple[QueryRows, list[QueriedTopic]]:
    """Runs a query, and retries it with `samples` if a missing column may exist in records that were not selected.

    A query with a plain LIMIT first gets only the newest records, and is retried with `reads_all` if it needs more.
    Raises `QueryError`, and what `access` raises.
    """
    uses: dict[str, list[TableUse]] = {}
    for use in (await process.ask(ParseQuery(query), ParsedQuery)).tables:
        if (topic := access.find(use.topic)) is not None:
            uses.setdefault(topic, []).append(use)
    if reason := why_ambiguous(uses):
        raise QueryError(reason)
    settings = {topic: access.settings(topic) for topic in uses}
    reports = []
    is_bounded = False
    row_limit = None
    for topic, together in _group_uses(uses, settings):
        first, *others = together
        names = [use.name for use in together]
        wanted = WantedRecords(names) if others else WantedRecords(names, first.since_ms, first.keys)
        if first.limit is not None and not (reads_all or wanted.keys or sources.max_records):
            row_limit = first.limit
            wanted = replace(wanted, only_newest=True)
        is_latest = all(use.is_latest for use in together)
        limit = sources.max_records or _UNLIMITED
        report = await TopicReading(sources, process, access, topic, settings[topic], limit).read(wanted)
        is_joined = len(uses) > 1 and not any(use.is_latest for use in uses[topic])
        report.has_old_versions = is_joined and settings[topic].compacts
        reports.append(report)
        if wanted.since_ms is not None or wanted.keys:
            is_bounded = True
            if samples and not (is_latest and settings[topic].sprawl_table_mode == TableMode.UPSERT):
                sample = TopicReading(sources, process, access, topic, settings[topic], min(limit, _SAMPLE_RECORDS))
                await sample.read(WantedRecords())
    retry = partial(run_query, query, sources, process, access, max_rows, samples=samples, reads_all=True)
    stopped_early = row_limit is not None and reports[0].left_out > 0
    try:
        run = RunQuery(_QUERY_SECONDS, max_rows, _ANSWER_BYTES)
        rows = await process.ask(run, QueryRows, _QUERY_SECONDS + _KILL_GRACE_SECONDS)
    except QueryError as problem:
        if problem.is_unknown_name and is_bounded and not samples:
            return await retry(samples=True)
        if stopped_early and not problem.is_limit:  # older records may add a column, or change its type
            return await retry()
        raise QueryError(_explain_error(problem, reports, access), is_limit=problem.is_limit) from None
    if stopped_early:
        if rows.count != row_limit and not rows.is_cut:
            return await retry()
        reports[0] = replace(reports[0], left_out=0, stopped_at_limit=True)
    return rows, reports


def _group_uses(
    uses: Mapping[str, list[TableUse]], settings: Mapping[str, TopicConfig]
) -> Iterator[tuple[str, list[TableUse]]]:
    """Groups the uses that need the same rows. An upsert table serves only `latest()`, because it has no history."""
    for topic, of_topic in uses.items():
        groups = [of_topic]
        if settings[topic].sprawl_table_mode == TableMode.UPSERT:
            groups = [[use for use in of_topic if use.is_latest is wanted] for wanted in (True, False)]
        yield from ((topic, group) for group in groups if group)


def _explain_error(problem: QueryError, reports: Sequence[QueriedTopic], access: TopicAccess) -> str:
    """Extends an error, because a column may be missing only because its records were not read."""
    notes = [
        report.summary()
        for report in reports
        if problem.is_unknown_name and (report.warnings() or report.is_empty or report.rows.has_connect_types)
    ]
    return "\n".join([with_topics(str(problem), access.similar), *notes])
