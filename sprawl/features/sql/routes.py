"""HTTP routes for SQL queries on topics."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from difflib import get_close_matches
from functools import cached_property
from importlib.util import find_spec
from typing import TYPE_CHECKING, Final

from sprawl.base.config.topics import TopicConfig
from sprawl.base.contract.sql import SqlColumn, SqlRequest, SqlResult, SqlTopic
from sprawl.base.contract.topics import RestField
from sprawl.base.runtime.installation import is_installing
from sprawl.base.security.access import EVERYWHERE, Operation, ResourceType, check_access, may_see_topic, topic
from sprawl.extras import why_unavailable
from sprawl.features.sql.feature import SqlFeature
from sprawl.features.sql.topic_names import topic_named
from sprawl.features.sql.topic_report import QueriedTopic
from sprawl.node.services import Services
from sprawl.operations.http.declarations import ApiCall, Caller, EncodedAnswer, HttpRoutes, LongRunning, route
from sprawl.operations.http.problems import Problem
from sprawl.records.reading.mask_rules import UserMasks
from sprawl.records.reading.quota import QuotaUsedUp
from sprawl.records.schemas.errors import RegistryError
from sprawl.tiers.objects.errors import StoreError

if TYPE_CHECKING:
    from sprawl.features.sql.service import QueryAnswer

_QUOTA_SECONDS: Final = 10.0
"""Maximum time that a query waits for its user's quota."""


class SqlRoutes(HttpRoutes):
    @route("POST", "/v1/sql", problems=(422, 429, 501), long=LongRunning(slot=None))
    async def run_sql(self, call: ApiCall, body: SqlRequest) -> EncodedAnswer[SqlResult]:
        """Run a query on topics. Changes nothing. A query that cannot return its whole result fails."""
        services = self._cluster.services
        if is_installing("sql"):
            raise Problem(503, why_unavailable("SQL", "sql"), Retry_After="5")
        if any(find_spec(library) is None for library in ("duckdb", "pyarrow")):
            raise Problem(501, why_unavailable("SQL", "sql"))
        service = await services.feature(SqlFeature).service()
        from sprawl.features.sql.conversation import QueryError  # the service has imported it

        try:
            topics = CallersTopics(services, call.caller)
            quota = self._cluster.readers.quota(call.caller, _QUOTA_SECONDS)
            answer = await service.answer(call.caller, body.query, topics, body.rows, body.records or None, quota)
        except QuotaUsedUp as refusal:
            refusal.message += ", and read fewer records: add a time condition, or request a sample with `records`"
            raise
        except QueryError as problem:
            raise Problem(422 if problem.is_limit else 400, str(problem)) from None
        except (RegistryError, StoreError) as problem:
            raise Problem(503, str(problem), Retry_After="1") from None
        if not body.partial:
            _require_complete(answer, body.rows)
        result = SqlResult(
            columns=[SqlColumn(name, kind) for name, kind in answer.rows.columns],
            more_rows=answer.rows.is_cut,
            topics=list(map(sql_topic, answer.topics)),
            notes=[report.summary() for report in answer.topics],
            milliseconds=round(answer.seconds * 1000),
            rows=[],
        )
        head, _, tail = EncodedAnswer.of(result).json.rpartition(b'"rows": []')  # the rows are JSON already
        return EncodedAnswer(b"".join((head, b'"rows": ', answer.rows.rows, tail)))


def _require_complete(answer: QueryAnswer, max_rows: int) -> None:
    """Raises `Problem` if a result lacks records, values or rows."""
    causes = [report.failure() for report in answer.topics if report.is_partial]
    if answer.rows.is_cut and answer.rows.count == max_rows:
        causes.append(f"It has more than {max_rows:,} rows: add a LIMIT, or raise --rows (`rows` over HTTP).")
    elif answer.rows.is_cut:
        causes.append(f"Only {answer.rows.count:,} rows fit into a response: select fewer rows or columns.")
    if not causes:
        return
    advice = "To accept a partial result, add --partial (`partial` over HTTP)."
    detail = "\n".join(["The result would be incomplete.", *causes, advice])
    if any(report.is_retriable for report in answer.topics):
        raise Problem(503, detail, Retry_After="1")
    raise Problem(422, detail)


def sql_topic(report: QueriedTopic) -> SqlTopic:
    return SqlTopic(
        name=report.name,
        table_rows=report.table_rows,
        records=report.records,
        left_out=report.left_out,
        since=report.since_ms,
        missing_partitions=report.missing_partitions,
        held_back=report.held_back,
        may_lack_fields=report.rows.has_hidden_fields,
        invalid=report.rows.invalid,
        may_be_outdated=report.may_be_outdated,
        partial=report.is_partial,
        sample=report.is_sample,
        without_fields=report.rows.without_fields,
        warnings=report.warnings(),
        rest=[RestField(name, count) for name, count in report.rows.rest.items()],
    )


class CallersTopics:
    """The topics as the caller may read them."""

    def __init__(self, services: Services, caller: Caller) -> None:
        self._services = services
        self._caller = caller

    def find(self, name: str) -> str | None:
        topics = self._services.image().topics
        return name if self._may_see(name) and name in topics else topic_named(name, self.names())

    def names(self) -> Iterable[str]:
        return filter(self._may_see, self._services.image().topics)

    def similar(self, name: str) -> str:
        matches = get_close_matches(name, list(self.names()), 1)
        return (
            f'Did you mean the topic "{matches[0]}"?'
            if matches
            else "The topic does not exist, or you are not authorized to describe it."
        )

    def _may_see(self, name: str) -> bool:
        return may_see_topic(self._services.metadata.authorizer, self._caller, name)

    def settings(self, name: str) -> TopicConfig:
        """Returns the settings of a topic that the caller may read. Raises `ApiError`."""
        check_access(self._services.metadata.authorizer, self._caller, Operation.READ, topic(name))
        self._services.metadata.old_rights.check(self._caller)
        return self._services.settings.topic(self._services.image(), name)

    def masks(self) -> Sequence[str]:
        scope = self._services.metadata.authorizer.scope(self._caller, Operation.ALTER, ResourceType.TOPIC)
        return () if scope == EVERYWHERE else self._masks.rules

    def may_alter(self, name: str) -> bool:
        return self._masks.may_alter(name)

    @cached_property
    def _masks(self) -> UserMasks:
        return self._services.metadata.masks_of(self._caller)
