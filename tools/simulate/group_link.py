"""A group member's connection to its coordinator, which is rediscovered after each failure, as in real clients."""

from __future__ import annotations

import asyncio
from typing import Any, Final

from sprawl.base.wire.client import ClientError
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import (
    FindCoordinatorRequest,
    FindCoordinatorResponse,
    OffsetCommitResponse,
    OffsetFetchResponse,
)
from tools.simulate.clients import PAUSE, ClientLinks

_REDISCOVERY_ERRORS: Final = frozenset(
    {
        ErrorCode.NOT_COORDINATOR,
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode.REQUEST_TIMED_OUT,
    }
)


class GroupLink:
    def __init__(self, links: ClientLinks, group: str) -> None:
        self._links = links
        self._group = group
        self._coordinator = ""

    def forget(self) -> None:
        """Marks the coordinator as unknown, so that the next request rediscovers it."""
        self._coordinator = ""

    async def ask[R: Response](
        self, request: Request, expect: type[R], version: int, timeout: float | None = None
    ) -> R | None:
        """Sends a request to the coordinator. Backs off and returns None if it is unreachable or has moved."""
        try:
            if not self._coordinator:
                client = await self._links.any()
                found = await client.request(
                    FindCoordinatorRequest(key=self._group), version=3, expect=FindCoordinatorResponse
                )
                if found.error_code:
                    await asyncio.sleep(PAUSE)
                    return None
                self._coordinator = found.host
            client = await self._links.to(self._coordinator)
            answer = await client.request(request, version=version, expect=expect, timeout=timeout)
        except ClientError, OSError:
            self.forget()
            await asyncio.sleep(PAUSE)
            return None
        if error_of(answer) in _REDISCOVERY_ERRORS:
            self.forget()
            await asyncio.sleep(PAUSE)
            return None
        return answer


def error_of(answer: Any) -> ErrorCode:
    if isinstance(answer, OffsetCommitResponse):
        return ErrorCode(answer.topics[0].partitions[0].error_code)
    if isinstance(answer, OffsetFetchResponse):
        return ErrorCode(answer.groups[0].error_code)
    return ErrorCode(answer.error_code)
