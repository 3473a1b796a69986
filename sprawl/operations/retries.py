"""Retries operations that fail with retriable errors, as Kafka clients do."""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable
from typing import Final

from sprawl.base.wire.client import ClientError, ConnectionLostError, UnsupportedError
from sprawl.operations.errors import USAGE, ClusterRefusedError, NoAnswerError
from sprawl_protocol.errors import ErrorCode

_AGAIN_AFTER: Final = 0.2


def refusal_of(problem: ClientError) -> ClusterRefusedError:
    """Returns the error of an operation for a request without a response."""
    if isinstance(problem, UnsupportedError):
        return ClusterRefusedError(
            f"not supported by this broker: {problem}", USAGE, code=ErrorCode.UNSUPPORTED_VERSION
        )
    return NoAnswerError(str(problem), not_done=problem.not_done, lost=isinstance(problem, ConnectionLostError))


async def with_retries[T](work: Callable[[], Awaitable[T]], seconds: float, *, only_reads: bool = False) -> T:
    """Retries the work for a few seconds after retriable errors.

    If a response was lost, the broker may have acted, so only reads are retried. Raises the exceptions of the work.
    """
    clock = asyncio.get_running_loop()
    until = clock.time() + seconds
    while True:
        try:
            return await work()
        except NoAnswerError as problem:
            if not (problem.not_done or (problem.lost and only_reads)) or clock.time() > until:
                raise
        except ClusterRefusedError as problem:
            if not problem.retriable or clock.time() > until:
                raise
        await sleep(_AGAIN_AFTER)
