"""Stops this broker if another one runs a release that is too old to share a cluster with it.

The metadata alone cannot decide that, because registrations remain after all brokers have stopped for an upgrade. So a
broker with an old registration is asked a call that all supported releases serve.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from typing import Final

from sprawl.base.contract.diagnosis import brokers_named
from sprawl.base.contract.replica_status import REPLICA_STATUS, ReplicaStatusQuery
from sprawl.base.wire.client import ClientError
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.cluster.metadata.features import OLDEST_PEER_RELEASE, is_supported_release
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl_protocol.errors import ApiError, ErrorCode

log = logging.getLogger(__name__)

_RETRY_SECONDS: Final = 1.0


class ReleaseCheck:
    def __init__(self, quorum: MetadataQuorum, calls: NodeCalls) -> None:
        self._quorum = quorum
        self._calls = calls

    async def problem(self) -> str | None:
        """Returns the reason to stop, if a running broker is too old."""
        suspects = self._suspects(self._quorum.image)
        answers = await asyncio.gather(*map(self._is_too_old, suspects))
        too_old = [broker for broker, is_too_old in zip(suspects, answers, strict=True) if is_too_old]
        if not too_old:
            return None
        return (
            f"a rolling upgrade needs version {OLDEST_PEER_RELEASE} or newer, but an older one runs on "
            f"{brokers_named(too_old)}. Upgrade all brokers to {OLDEST_PEER_RELEASE} first, or stop them all, and then "
            "start them with this version"
        )

    async def until_problem(self) -> str:
        """Covers an old broker that starts later, and becomes the controller or is admitted by one."""
        while True:
            await self._quorum.until(lambda image: bool(self._suspects(image)))
            if (problem := await self.problem()) is not None:
                return problem
            await sleep(_RETRY_SECONDS)

    def _suspects(self, image: MetadataImage) -> list[int]:
        return [
            broker.id
            for broker in image.brokers.values()
            if not is_supported_release(broker.features) and not broker.fenced and broker.id != self._quorum.node_id
        ]

    async def _is_too_old(self, broker: int) -> bool:
        try:
            await self._calls.ask_node(broker, REPLICA_STATUS, ReplicaStatusQuery([], metadata_offset=-1))
        except ApiError as error:
            return error.code is ErrorCode.INVALID_REQUEST
        except ClientError as problem:
            log.debug("broker %d has an old registration, and does not respond: %s", broker, problem)
        return False
