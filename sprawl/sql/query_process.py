"""Answers queries in a process of its own: gets a query's topics as records, and gives them to DuckDB as tables."""

from __future__ import annotations

import logging
import os
from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, BinaryIO, Final

import duckdb

from sprawl.sql.locked_database import LockedDatabase, locked_connection, refusal_of
from sprawl.sql.memory_share import memory_share
from sprawl.sql.messages import (
    AddFile,
    Done,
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
    RunQuery,
    TopicSize,
    pack,
    unpack,
)
from sprawl.sql.statement import tables_of
from sprawl.tables import conversion
from sprawl_protocol.primitives import Buffer

if TYPE_CHECKING:
    from sprawl.sql.masked_records import MaskedRecords
    from sprawl.tables.query_source import RecordRows

log = logging.getLogger(__name__)

_DATABASE: Final = 0.375
_RECORDS: Final = 0.25
"""Parts of the memory that DuckDB and the records may take. Reading records takes the rest."""


class QueryProcess:
    def __init__(self) -> None:
        memory = memory_share()
        self._database_bytes, self._record_bytes = int(memory * _DATABASE), int(memory * _RECORDS)
        self._parser = locked_connection(self._database_bytes)
        self._query = ""
        self._topics: list[OpenedTopic] = []

    def __call__(self, message: bytes) -> bytes:
        try:
            answer = self._answer(unpack(message))
        except Exception as bug:
            log.exception("query failed")
            answer = QueryRefused(f"The query fails by a bug, of which the node's log has more: {bug!r}")
        return b"".join(pack(answer))

    def _answer(self, asked: QueryMessage) -> QueryMessage:
        match asked:
            case ParseQuery():
                self._query = asked.text
                self._forget()
                try:
                    tables = tables_of(self._parser, asked.text)
                    return ParsedQuery(list(tables), list(tables.values()))
                except duckdb.Error as problem:
                    return refusal_of(problem, 0, self._database_bytes)
            case OpenTopic():
                self._topics.append(OpenedTopic(asked))
                return Done()
            case AddFile():
                self._topics[-1].add_file(asked.content)
                return Done()
            case MaskTopic():
                self._topics[-1].mask(asked)
                return Done()
            case MaskFacts():
                self._topics[-1].learn(asked)
                return Done()
            case ForTopic():
                answer = self._topics[-1].answer(conversion.unpack(bytes(asked.message)))
                if isinstance(answer, MaskNeeds):
                    return answer
                size = sum(each.size for each in self._topics)
                return TopicSize(size, self._record_bytes, b"".join(conversion.pack(answer)))
            case RunQuery():
                return self._run(asked)
        raise ValueError("no message for the process of a query")

    def _forget(self) -> None:
        while self._topics:
            self._topics.pop().close()

    def _run(self, asked: RunQuery) -> QueryRows | QueryRefused:
        database = LockedDatabase(self._database_bytes)
        try:
            for each in self._topics:
                each.add_to(database)
            rest, invalid = [each.rest() for each in self._topics], [each.invalid for each in self._topics]
            found = database.run(self._query, seconds=asked.seconds, rows=asked.rows, most_bytes=asked.bytes)
        except (duckdb.Error, MemoryError) as problem:
            return refusal_of(problem, asked.seconds, self._database_bytes)
        finally:
            database.close()
            self._forget()
        rows = f"[{','.join(found.rows)}]".encode()
        return QueryRows(found.columns, len(found.rows), found.is_cut, rows, rest, invalid)


class OpenedTopic:
    """The records of a topic that a query reads."""

    def __init__(self, opened: OpenTopic) -> None:
        self._opened = opened
        self._rows: RecordRows | None = None
        self._files: list[BinaryIO] = []
        self._mask: MaskedRecords | None = None
        self.size = 0
        self.invalid = 0
        """Number of records without a row, once the topic is in the database."""

    def mask(self, asked: MaskTopic) -> None:
        from sprawl.sql.masked_records import MaskedRecords  # few topics have hidden fields

        self._mask = MaskedRecords(asked)

    def learn(self, facts: MaskFacts) -> None:
        assert self._mask is not None, "it has asked for them"
        self._mask.learn(facts)

    def answer(self, message: conversion.Message) -> conversion.Message | MaskNeeds:
        if isinstance(message, conversion.KnownSchema):
            self._records().know(message)
            return conversion.TakenRecords(0, -1, 0)
        assert isinstance(message, conversion.TakeRecords), "all that a topic of a query gets"
        if self._mask is None:
            return self._take(message)
        masked = self._mask.masked(message)
        if isinstance(masked, MaskNeeds):
            return masked
        taken = self._take(masked)
        return taken if taken.missing else replace(taken, next_offset=self._mask.end_of(message))

    def _take(self, records: conversion.TakeRecords) -> conversion.TakenRecords:
        rows = self._records()
        taken = rows.take(records)
        self.size = rows.size
        self.invalid += taken.rows
        return taken

    def add_file(self, content: Buffer) -> None:
        """Keeps the file in memory, where DuckDB finds it by a path."""
        file = os.fdopen(os.memfd_create("table"), "wb", buffering=0)
        file.write(content)
        self._files.append(file)

    def add_to(self, database: LockedDatabase) -> None:
        opened = self._opened
        files = [*opened.files, *(f"/dev/fd/{each.fileno()}" for each in self._files)]
        rows = self._records().finish() if self._rows is not None or not files else None
        self.invalid -= 0 if rows is None else rows.num_rows
        database.add([tuple(each) for each in opened.names], files, rows)

    def rest(self) -> Mapping[str, int]:
        return {} if self._rows is None else dict(self._rows.rest)

    def close(self) -> None:
        for each in self._files:
            each.close()

    def _records(self) -> RecordRows:
        """Imports Arrow, which a table without newer records does not need."""
        from sprawl.tables.query_source import RecordRows

        if self._rows is None:
            opened = self._opened
            self._rows = RecordRows(
                opened.mode, opened.columns, opened.last_id, opened.types, has_registry=opened.has_registry
            )
        return self._rows
