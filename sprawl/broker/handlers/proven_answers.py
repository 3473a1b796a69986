"""Holds each coordinator response until the broker has proved that it is still the coordinator.

A paused or partitioned broker would otherwise respond from stale groups, transactions and share partitions. An API's
declaration specifies the keys of its requests (`served_by.Coordinated`), so handlers do not need their own checks.
While the broker holds its lease, a response is sent immediately. Otherwise, the follower fetches that commit a
request's records usually serve as its proof too.

A request for a coordinator that is still loading first waits for the load, because some clients report
COORDINATOR_LOAD_IN_PROGRESS to the application, or leave their group.
"""

from __future__ import annotations

from collections.abc import Awaitable, Iterable
from functools import partial
from typing import Any

from sprawl.base.wire.dispatch import Handler, Later, Outcome, RequestContext, Settled, response_of
from sprawl.broker.coordinators.writer import client_error
from sprawl.broker.handlers.api import Api, refused
from sprawl.broker.handlers.coordinators import Coordinators
from sprawl.broker.handlers.served_by import Coordinated
from sprawl.broker.partitions.leader_proof import LeaderProof, prove_all
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError
from sprawl_protocol.message import Request, Response


def proven(declared: Api, handler: Handler, coordinators: Coordinators) -> Handler:
    """Wraps `handler` with the proof, or returns it unchanged if no coordinator serves the API."""
    served_by = declared.served_by
    if not isinstance(served_by, Coordinated):
        return handler
    topic = coordinators[served_by.kind]
    needs_state = declared.key is not ApiKey.HEARTBEAT  # a loading coordinator accepts every classic heartbeat

    def handle(context: RequestContext, request: Any) -> Outcome:
        keys = served_by.keys(request)
        if needs_state and topic.pending_load(keys) is not None:
            return serve_once_loaded(context, request, keys)
        return serve(context, request, keys)

    async def serve_once_loaded(context: RequestContext, request: Any, keys: Iterable[str] | None) -> Response | None:
        await topic.until_loaded(keys)
        return await response_of(serve(context, request, keys))

    def serve(context: RequestContext, request: Any, keys: Iterable[str] | None) -> Outcome:
        proofs = topic.led.proofs(keys)
        outcome = handler(context, request)
        if isinstance(outcome, Later):
            return outcome.through(partial(_once_proven, context, request, proofs))
        return _once_proven(context, request, proofs, outcome)

    return handle


def _once_proven(context: RequestContext, request: Request, proofs: list[LeaderProof], outcome: Settled) -> Settled:
    if outcome is None or (isinstance(outcome, Response) and all(proof.holds for proof in proofs)):
        return outcome
    return _wait_for_proofs(context, request, proofs, outcome)


async def _wait_for_proofs(
    context: RequestContext, request: Request, proofs: list[LeaderProof], outcome: Response | Awaitable[Response | None]
) -> Response | None:
    """Waits for the proofs.

    An error needs one too, because it may be fatal to a producer or member. Raises `ApiError`.
    """
    answer: Response | ApiError | None
    try:
        answer = outcome if isinstance(outcome, Response) else await outcome
    except ApiError as refusal:
        answer = refusal
    missing = [proof for proof in proofs if not proof.holds]
    if missing and (doubt := next(filter(None, await prove_all(missing)), None)):
        return refused(context, request, client_error(doubt))
    if isinstance(answer, ApiError):
        raise answer
    return answer
