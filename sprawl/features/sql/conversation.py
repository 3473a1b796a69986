"""Exchanges messages with the process of one query, and kills the process if it stops responding."""

from __future__ import annotations

import asyncio
from typing import Final

from sprawl.base.runtime import Worker
from sprawl.features.sql.messages import QueryMessage, QueryRefused, pack, unpack

MESSAGE_SECONDS: Final = 60.0
"""Timeout for every message except the query itself. A busy host takes seconds to start the process."""


class QueryError(Exception):
    """A query that cannot be answered."""

    def __init__(self, message: str, *, is_unknown_name: bool = False, is_limit: bool = False) -> None:
        super().__init__(message)
        self.is_unknown_name = is_unknown_name
        self.is_limit = is_limit
        """The query needs too much memory or time."""


class Conversation:
    def __init__(self, worker: Worker, memory_bytes: int) -> None:
        self._megabytes = memory_bytes // (1024 * 1024)
        self._worker = worker
        self._unanswered = 0

    @property
    def is_over(self) -> bool:
        """Returns True if the process has exited, or must be killed because it is still busy."""
        return self._unanswered > 0

    async def ask[M: QueryMessage](self, message: QueryMessage, answer: type[M], seconds: float = MESSAGE_SECONDS) -> M:
        """Sends a message to the query process, and returns its typed response. Raises `QueryError`."""
        reply = await self.say(message, seconds)
        assert isinstance(reply, answer), "the process answers each message in its own way"
        return reply

    async def say(self, message: QueryMessage, seconds: float = MESSAGE_SECONDS) -> QueryMessage:
        """Sends a message, and returns the response. Raises `QueryError` for a rejection."""
        self._unanswered += 1
        try:
            async with asyncio.timeout(seconds):
                reply = unpack(await self._worker.ask(*pack(message)))
        except TimeoutError:
            reason = (
                f"The query process did not respond within {seconds:g} s. Request less data, or retry when the "
                "broker is less busy."
            )
            raise QueryError(reason, is_limit=True) from None
        except OSError as problem:
            reason = (
                f"The query process exited, probably because it needed more than {self._megabytes} MB of memory. "
                f"Request fewer records, rows or columns ({problem})."
            )
            raise QueryError(reason, is_limit=True) from None
        self._unanswered -= 1
        if isinstance(reply, QueryRefused):
            raise QueryError(reply.reason, is_unknown_name=reply.is_unknown_name, is_limit=reply.is_limit)
        return reply
