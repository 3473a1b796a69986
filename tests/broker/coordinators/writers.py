"""Builds a coordinator's writer on an in-memory log."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence

from sprawl.broker.coordinators.writer import CoordinatorWriter
from sprawl.broker.internal_topics.keyed_log import KeyValue
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.broker.groups.fakes import EPOCH, FakeLog

NOT_LEADER = ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, "moved")


def journal_of(log: FakeLog, snapshot_bytes: int = 10**9) -> CoordinatorWriter:
    return CoordinatorWriter(log, "topic", 0, EPOCH, snapshot_bytes)


def serving(writer: CoordinatorWriter, live: dict[bytes, bytes] | None = None) -> asyncio.Task[None]:
    def snapshot() -> Iterator[Sequence[KeyValue]]:
        for key in list(live or {}):
            if live and key in live:
                yield [(key, live[key])]

    return asyncio.create_task(writer.run(snapshot))
