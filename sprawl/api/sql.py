"""Answers SQL queries on topics."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from difflib import get_close_matches
from importlib.util import find_spec
from typing import Any, Final

from sprawl.api.declarations import ApiCall, Caller, EncodedAnswer, HttpRoutes, route
from sprawl.api.problems import Problem
from sprawl.api.shapes import array, boolean, integer, nullable, obj, text
from sprawl.config.topics import TopicConfig
from sprawl.extras import install_advice
from sprawl.node.services import Services
from sprawl.objects.errors import StoreError
from sprawl.reading.quota import QuotaUsedUp
from sprawl.schemas.errors import RegistryError
from sprawl.security.access import EVERYWHERE, Operation, ResourceType, check_access, topic
from sprawl.sql.topic_names import topic_named
from sprawl.sql.topic_report import QueriedTopic

_ROWS: Final = 10_000
_MOST_ROWS: Final = 100_000
_MOST_RECORDS: Final = 100_000_000
_QUOTA_SECONDS: Final = 10.0
"""Time after which a query waits no longer for its author's quota."""

COLUMN = obj({"name": text(), "type": text("Type in DuckDB, such as `BIGINT`.")})
QUERIED_TOPIC = obj(
    {
        "name": text(),
        "table_rows": nullable("integer", "Number of rows in the files of the topic's table; null: read without it."),
        "records": integer("Number of records that were read from the topic itself."),
        "left_out": integer("Number of older records that were not read."),
        "since": nullable("integer", "Time since which all records were read, in milliseconds since 1970."),
        "missing_partitions": array(integer(), "Partitions whose leaders do not answer."),
        "held_back": integer("Number of offsets behind the start of open transactions, which were not read."),
        "may_lack_fields": boolean("True: fields are hidden from the caller."),
        "invalid": integer("Number of records that cannot be read, and are not in the answer."),
        "may_be_outdated": boolean("True: `latest()` may have an older record in place of an unreadable one."),
        "without_fields": integer(
            "Number of records that are null in all columns, because their values have no fields."
        ),
        "warnings": array(text(), "All reasons why a number in the answer may not be that of all records."),
        "rest": array(
            obj({"field": text("Path of the field."), "values": integer()}),
            "Fields with values that do not fit their column, and are in the column `rest`.",
        ),
    }
)
ROWS = obj(
    {
        "columns": array(COLUMN),
        "rows": array(array({}), "Numbers with more digits than a float has are text, and so are times."),
        "more_rows": boolean("True if the query has further rows."),
        "topics": array(QUERIED_TOPIC),
        "notes": array(text(), "What people should know about the answer."),
        "milliseconds": integer(),
    }
)
QUERY = obj(
    {"query": text("A query in DuckDB's SQL. Topics are its tables.", minLength=1, maxLength=100_000)},
    {
        "rows": integer("Largest number of rows. Default: 10000.", minimum=1, maximum=_MOST_ROWS),
        "records": integer(
            "Largest number of records that are read from each topic itself, the newest first. Default: 1000000, "
            "and no limit for `latest()`.",
            minimum=1,
            maximum=_MOST_RECORDS,
        ),
    },
)


class SqlRoutes(HttpRoutes):
    @route("POST", "/v1/sql", ROWS, body=QUERY, problems=(422, 429, 501))
    async def run_sql(self, call: ApiCall) -> EncodedAnswer[Any]:
        """Run a query on topics. Changes nothing."""
        services = self._cluster.services
        if any(find_spec(library) is None for library in ("duckdb", "pyarrow")):
            raise Problem(501, f"this node has no libraries for SQL: {install_advice('sql')}")
        service = await services.sql.service()
        from sprawl.sql.conversation import QueryError  # the service has imported it

        try:
            records = call.body.get("records")
            topics = CallersTopics(services, call.caller)
            quota = self._cluster.readers.quota(call.caller, _QUOTA_SECONDS)
            answer = await service.answer(call.body["query"], topics, call.body.get("rows", _ROWS), records, quota)
        except QuotaUsedUp as refusal:
            refusal.message += ", and read fewer records, by a condition for the time or by `records`"
            raise
        except QueryError as problem:
            raise Problem(422 if problem.is_limit else 400, str(problem)) from None
        except (RegistryError, StoreError) as problem:
            raise Problem(503, str(problem), Retry_After="1") from None
        facts: dict[str, Any] = {
            "columns": [{"name": name, "type": kind} for name, kind in answer.rows.columns],
            "more_rows": answer.rows.is_cut,
            "topics": list(map(topic_json, answer.topics)),
            "notes": [report.note() for report in answer.topics],
            "milliseconds": round(answer.seconds * 1000),
        }
        head = json.dumps(facts)[:-1].encode()
        return EncodedAnswer(b"".join((head, b', "rows": ', answer.rows.rows, b"}\n")))


def topic_json(report: QueriedTopic) -> dict[str, Any]:
    return {
        "name": report.name,
        "table_rows": report.table_rows,
        "records": report.records,
        "left_out": report.left_out,
        "since": report.since_ms,
        "missing_partitions": report.missing_partitions,
        "held_back": report.held_back,
        "may_lack_fields": report.rows.has_hidden_fields,
        "invalid": report.rows.invalid,
        "may_be_outdated": report.may_be_outdated,
        "without_fields": report.rows.without_fields,
        "warnings": report.warnings(),
        "rest": [{"field": name, "values": count} for name, count in report.rows.rest.items()],
    }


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
            f'Did you mean the topic "{matches[0]}"?' if matches else "There is no such topic, or you may not see it."
        )

    def _may_see(self, name: str) -> bool:
        return self._services.metadata.authorizer.authorize(self._caller, Operation.DESCRIBE, topic(name), quiet=True)

    def settings(self, name: str) -> TopicConfig:
        """Returns the settings of a topic that the caller may read. Raises `ApiError`."""
        check_access(self._services.metadata.authorizer, self._caller, Operation.READ, topic(name))
        return self._services.settings.topic(self._services.image(), name)

    def masks(self) -> Sequence[str]:
        scope = self._services.metadata.authorizer.scope(self._caller, Operation.ALTER, ResourceType.TOPIC)
        return () if scope == EVERYWHERE else self._services.present().sprawl_masked_fields

    def may_alter(self, name: str) -> bool:
        return self._services.metadata.authorizer.authorize(self._caller, Operation.ALTER, topic(name), quiet=True)
