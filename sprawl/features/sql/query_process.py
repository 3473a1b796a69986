"""The query process, which receives a query's topics as records and exposes them to DuckDB as tables."""

from __future__ import annotations

import logging
from typing import Final

import duckdb

from sprawl.features.sql.locked_database import LockedDatabase, locked_connection, refusal_of
from sprawl.features.sql.memory_share import memory_share, record_bytes
from sprawl.features.sql.messages import (
    AddDeletes,
    AddFile,
    Done,
    FileSkipped,
    FindOrigins,
    FinishTopic,
    ForTopic,
    MaskFacts,
    MaskNeeds,
    MaskTopic,
    OpenTopic,
    ParsedQuery,
    ParseQuery,
    QueryMessage,
    QueryRefused,
    QueryRows,
    RowFacts,
    RunQuery,
    TopicSize,
    pack,
    unpack,
)
from sprawl.features.sql.opened_topic import OpenedTopic
from sprawl.features.sql.statement import Statements
from sprawl.features.sql.temporary_files import NoTemporarySpace
from sprawl.features.tables import conversion
from sprawl.records.reading.loaded_codecs import SchemaNeeded
from sprawl.records.reading.topic_mask import OriginNeeded

log = logging.getLogger(__name__)

_DATABASE: Final = 0.375
"""Part of the memory that DuckDB may take for sorting, groups and joins."""


class QueryProcess:
    def __init__(self) -> None:
        self._memory_bytes = memory_share()
        self._database_bytes = int(self._memory_bytes * _DATABASE)
        self._record_bytes = record_bytes(self._memory_bytes)
        self._statements = Statements(locked_connection(self._database_bytes))
        self._query = ""
        self._topics: list[OpenedTopic] = []
        self._is_sample = False

    def __call__(self, message: bytes) -> bytes:
        seconds = 0.0
        try:
            request = unpack(message)
            seconds = request.seconds if isinstance(request, RunQuery) else 0
            return b"".join(pack(self._answer(request)))
        except SchemaNeeded as needed:
            return b"".join(pack(MaskNeeds(schema=(*needed.subject, str(needed.schema)))))
        except OriginNeeded as needed:
            return b"".join(pack(MaskNeeds(sorted(needed.origins))))
        except (duckdb.Error, MemoryError) as problem:
            refusal = refusal_of(problem, seconds, self._memory_bytes)
        except NoTemporarySpace as problem:
            reason = (
                f"The query cannot store temporary files on the broker's disk: {problem}. Free some space, add a "
                "condition on kafka.timestamp, or request a sample with --records (`records` over HTTP)."
            )
            refusal = QueryRefused(reason, is_limit=True)
        except Exception as bug:
            log.exception("query failed")
            refusal = QueryRefused(f"The query failed because of a bug; see the broker's log: {bug!r}")
        self._forget()
        return b"".join(pack(refusal))

    def _answer(self, request: QueryMessage) -> QueryMessage:
        match request:
            case ParseQuery():
                self._forget()
                self._query, tables = self._statements.parse(request.text)
                return ParsedQuery(tables)
            case OpenTopic():
                if self._topics and not self._topics[-1].is_finished:
                    self._topics.pop().close()
                if sum(topic.size for topic in self._topics) > self._record_bytes // 2:
                    for topic in self._topics:
                        topic.spill()
                self._topics.append(OpenedTopic(request, self._query, self._record_bytes, self._database_bytes))
                self._is_sample = not request.names
            case AddFile(spills=True):
                return Done() if self._topics[-1].spill_file(request.content) else FileSkipped()
            case AddFile():
                self._topics[-1].add_file(request.content)
            case AddDeletes():
                self._topics[-1].add_deletes(request)
            case FindOrigins():
                return MaskNeeds(self._topics[-1].origins())
            case MaskTopic():
                self._topics[-1].mask(request)
            case MaskFacts():
                self._topics[-1].learn(request)
            case ForTopic():
                answer = self._topics[-1].answer(conversion.unpack(bytes(request.message)))
                return TopicSize(self._topics[-1].bytes_read, b"".join(conversion.pack(answer)))
            case FinishTopic():
                return self._finish_topic(request)
            case RunQuery():
                return self._run(request)
            case _:
                raise ValueError("the query process received an unexpected message")
        return Done()

    def _finish_topic(self, request: FinishTopic) -> RowFacts:
        facts = self._topics[-1].finish(overlaps_files=request.overlaps_files)
        if self._is_sample:
            sample = self._topics.pop()
            self._topics[-1].add_columns(sample)
            sample.close()
        return facts

    def _forget(self) -> None:
        while self._topics:
            self._topics.pop().close()

    def _run(self, request: RunQuery) -> QueryRows:
        """Runs the query on the loaded topics, and then discards them. Raises `duckdb.Error`, `MemoryError`."""
        database = LockedDatabase(self._database_bytes)
        try:
            for topic in self._topics:
                topic.add_to(database)
            result = database.run(self._query, seconds=request.seconds, rows=request.rows, max_bytes=request.bytes)
        finally:
            database.close()
            self._forget()
        return QueryRows(result.columns, len(result.rows), result.is_cut, f"[{','.join(result.rows)}]".encode())
