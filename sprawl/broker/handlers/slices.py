"""Serves a long list of groups or transactional IDs in slices, between which the broker serves other clients."""

from __future__ import annotations

import copy
from asyncio.tasks import sleep
from typing import Any

from sprawl.base.runtime.cooperative import ITEMS_PER_ITERATION
from sprawl.base.wire.dispatch import Handler, Outcome, RequestContext, response_of
from sprawl.broker.handlers.api import refused
from sprawl_protocol.errors import ApiError
from sprawl_protocol.message import Response


def in_slices(handler: Handler) -> Handler:
    """Wraps the handler of an API whose items are independent of each other."""

    def handle(context: RequestContext, request: Any) -> Outcome:
        is_long = len(getattr(request, request.ITEMS[-1].asked)) > ITEMS_PER_ITERATION
        return _serve_slices(handler, context, request) if is_long else handler(context, request)

    return handle


async def _serve_slices(handler: Handler, context: RequestContext, request: Any) -> Response:
    items = request.ITEMS[-1]
    asked = getattr(request, items.asked)
    if isinstance(asked[0], str):  # a later slice would not find a group that DeleteGroups names twice
        asked = list(dict.fromkeys(asked))

    response: Response = request.RESPONSE()
    for start in range(0, len(asked), ITEMS_PER_ITERATION):
        part = copy.copy(request)
        setattr(part, items.asked, asked[start : start + ITEMS_PER_ITERATION])
        try:
            answer = await response_of(handler(context, part))
        except ApiError as error:
            answer = refused(context, part, error)
        getattr(response, items.answered).extend(getattr(answer, items.answered))
        await sleep(0)
    return response
