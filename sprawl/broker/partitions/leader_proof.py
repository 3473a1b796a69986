"""Proves that a replica is still the leader, before a request is answered from its state.

A leader that was paused or partitioned may have been replaced without noticing, in which case its offsets, groups,
transactions and schemas are stale. There are two proofs that it has not:

- The lease: the controller has accepted a recent heartbeat, and no handover is in progress
  (`Replica.has_leader_lease`).
- The in-sync replicas: every possible successor has fetched from this leader since the request arrived. This is Raft's
  read index (thesis, 6.4), which takes one round trip and needs no controller.

Silence and refused connections prove nothing.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

from sprawl.base.runtime.cooperative import cooperatively
from sprawl.broker.partitions.replica import Replica, unproven
from sprawl_protocol.errors import ApiError

PROOF_SECONDS: Final = 2.0
"""Timeout for a proof of leadership. A controller election usually takes less."""
_PROOFS_PER_ITERATION: Final = 64


class LeaderProof:
    """The proof for one request. Create it before reading the state, and await it before responding."""

    __slots__ = ("_arrived", "_leader_epoch", "_replica")

    def __init__(self, replica: Replica, arrived: float | None = None) -> None:
        """`arrived` is the request's arrival by the event loop's clock, and defaults to now."""
        self._replica = replica
        self._leader_epoch = replica.leader_epoch
        self._arrived = asyncio.get_running_loop().time() if arrived is None else arrived

    @property
    def holds(self) -> bool:
        replica = self._replica
        return replica.leader_epoch == self._leader_epoch and replica.was_leader_at(self._arrived)

    async def wait(self) -> None:
        """Waits for the proof. Raises `ApiError` with NOT_LEADER_OR_FOLLOWER on timeout."""
        if self.holds:
            return

        replica = self._replica
        replica.reject_unless_leading()
        if replica.leader_epoch != self._leader_epoch:
            raise unproven(replica)

        replica.request_proof()
        try:
            async with asyncio.timeout(PROOF_SECONDS):
                await replica.waiting.until_proven(self._arrived)
        except TimeoutError:
            raise unproven(replica) from None


async def prove_all(proofs: Sequence[LeaderProof]) -> list[ApiError | None]:
    """Waits for all proofs concurrently. Returns the error for each one that failed."""

    async def error_of(proof: LeaderProof) -> ApiError | None:
        try:
            await proof.wait()
        except ApiError as error:
            return error
        return None

    async with asyncio.TaskGroup() as tasks:
        waits = [tasks.create_task(error_of(proof)) async for proof in cooperatively(proofs, _PROOFS_PER_ITERATION)]
    return [wait.result() for wait in waits]
