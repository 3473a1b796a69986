"""Holds back each answer of a coordinator until this node has proven that it still is the coordinator.

A paused or cut off node would otherwise answer from stale groups, transactions and share partitions. The declaration of
an API names the keys of its requests (`served_by.Coordinated`), so no handler asks for itself. With the node's lease,
an answer goes at once. Without it, the fetches that commit a request's records are mostly its proof, too.
"""

from __future__ import annotations

from collections.abc import Awaitable
from functools import partial
from typing import Any

from sprawl.base.wire.dispatch import Handler, Later, Outcome, RequestContext, Settled
from sprawl.broker.coordinators.journal import client_error
from sprawl.broker.handlers.api import Api, refused
from sprawl.broker.handlers.coordinators import Coordinators
from sprawl.broker.handlers.served_by import Coordinated
from sprawl.broker.partitions.leader_proof import LeaderProof, prove_all
from sprawl_protocol.errors import ApiError
from sprawl_protocol.message import Request, Response


def proven(declared: Api, handler: Handler, coordinators: Coordinators) -> Handler:
    """Returns `handler` itself for an API that no coordinator answers."""
    served_by = declared.served_by
    if not isinstance(served_by, Coordinated):
        return handler
    led = coordinators[served_by.kind].led

    def handle(context: RequestContext, request: Any) -> Outcome:
        proofs = led.proofs(served_by.keys(request))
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
    """A refusal needs its proof, too, because it may end a producer or a member for good. Raises `ApiError`."""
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
