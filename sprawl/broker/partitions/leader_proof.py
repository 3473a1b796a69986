"""Proves that a replica still leads, before a request gets an answer from its state.

A leader that was paused or cut off may have a successor without knowing it. Its offsets, groups, transactions and
schemas are stale then. Two things prove the opposite:

- the lease: the controller has accepted a recent heartbeat, and no hand-over is under way (`Replica.surely_leads`);
- an answer of the in-sync replicas: each possible successor has fetched from this leader since the request arrived.
  This is Raft's read index (thesis, 6.4). It takes one round trip, and needs no controller.

Silence and refused connections prove nothing.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

from sprawl.broker.partitions.replica import Replica, unproven
from sprawl_protocol.errors import ApiError

PROOF_SECONDS: Final = 2.0
"""Time for which a request waits for a proof. The election of a controller mostly takes less."""


class LeaderProof:
    """Belongs to one request. Make it before the state is read, and wait for it before the answer."""

    __slots__ = ("_arrived", "_leader_epoch", "_replica")

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._leader_epoch = replica.leader_epoch
        self._arrived = asyncio.get_running_loop().time()

    @property
    def holds(self) -> bool:
        replica = self._replica
        return replica.leader_epoch == self._leader_epoch and replica.has_led_until(self._arrived)

    async def wait(self) -> None:
        """Raises `ApiError` NOT_LEADER_OR_FOLLOWER if the proof does not come in time."""
        if self.holds:
            return
        replica = self._replica
        replica.refuse_unless_leading()
        if replica.leader_epoch != self._leader_epoch:
            raise unproven(replica)
        replica.seek_proof()
        try:
            async with asyncio.timeout(PROOF_SECONDS):
                await replica.waiting.until_proven(self._arrived)
        except TimeoutError:
            raise unproven(replica) from None


async def prove_all(proofs: Sequence[LeaderProof]) -> list[ApiError | None]:
    """Waits for all proofs side by side. Returns the refusal for each one that has not come."""

    async def refusal_of(proof: LeaderProof) -> ApiError | None:
        try:
            await proof.wait()
        except ApiError as refusal:
            return refusal
        return None

    return await asyncio.gather(*map(refusal_of, proofs))
