"""Exchanges data directory stamps with other brokers, and stores theirs (`base/contract/stamps.py`).

The inter-broker handshake compares the stamps (`node/recovery_guard.py`), so a stale copy exchanges neither votes nor
records with a broker that has seen a newer stamp. The bucket is the second witness (`tiers/bucket/fence.py`).
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import Coroutine, Mapping
from contextlib import suppress
from typing import Any, Final

from sprawl.base.contract.stamps import WITNESS, DirectoryStamp, ShownPast
from sprawl.base.security.access import CLUSTER, Operation, Requester, check_access
from sprawl.base.wire.client import ClientError
from sprawl.base.wire.peers import PeerConnections
from sprawl.node.feature import NodeFeature, NodeParts
from sprawl.node.wiring.metadata_feature import MetadataFeature
from sprawl.storage.files.directory_stamps import DirectoryStamps

_SHOW_SECONDS: Final = 5.0
_AT_STOP_SECONDS: Final = 0.5
_ORIGINAL_SECONDS: Final = 1.0
_FEWEST_WITNESSES: Final = 2


def stale_directory(evidence: str) -> str:
    return (
        f"this data directory is an old copy, such as a disk snapshot or a clone: {evidence}. The broker stops, "
        "because it would destroy newer records. If the original is still running, remove this copy. If the cluster "
        "still runs on other brokers, move the directory away, and join with an empty one. Otherwise run `sprawl "
        "recover-quorum` here, which adds the bucket's records, or `sprawl-admin cluster restore` "
        "(docs/undo.md#disk-snapshots)"
    )


async def reject_running_original(stamps: DirectoryStamps, peers: PeerConnections) -> None:
    """Looks for this directory's node at the address of its last run, because a fresh clone has all stamps.

    Call it before the listeners open. Raises `OSError`."""
    if stamps.running_at is None:
        return
    host, port = stamps.running_at
    try:
        other = await asyncio.wait_for(peers.identity_at(host, port), _ORIGINAL_SECONDS)
    except ClientError, TimeoutError:
        return  # as after each crash
    if other.directory_id == stamps.directory_id:
        raise OSError(
            f"this data directory is a clone, and its original runs as {other} at {host}:{port}. To add a broker, "
            "start it with an empty directory. To move the broker, stop it, and copy its directory again"
        )


class StampsFeature(NodeFeature):
    def __init__(self, node: NodeParts, metadata: MetadataFeature) -> None:
        self._node = node
        self._stamps = node.stamps
        self._calls = metadata.calls
        self._authorizer = metadata.authorizer
        self._shown: dict[int, tuple[int, DirectoryStamp | None]] = {}
        """The broker epoch of each witness, and the stamp that it has confirmed in that epoch."""
        self._stamps.progress = lambda: (node.quorum.epoch, sum(log.log_end_offset for log in node.logs.logs))
        self._calls.serve(WITNESS, self._witness)

    def tasks(self) -> Mapping[str, Coroutine[Any, Any, None]]:
        return {"stamps": self._run()}

    async def show_before_stop(self) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(_AT_STOP_SECONDS):
                await self._show()

    async def _witness(self, requester: Requester, shown: ShownPast) -> DirectoryStamp | None:
        check_access(self._authorizer, requester, Operation.CLUSTER_ACTION, CLUSTER)
        return self._stamps.witness(shown)

    async def _run(self) -> None:
        await self._node.quorum.until(lambda image: len(image.brokers) > 1)
        while True:
            await self._show()
            await sleep(_SHOW_SECONDS)

    async def _show(self) -> None:
        stamps, epochs = self._stamps, self._witnesses()
        if epochs:
            await stamps.advance()
        if stamps.newest is None:
            return
        behind = [node for node, epoch in epochs.items() if self._shown.get(node) != (epoch, stamps.newest)]
        answers = await self._calls.ask(WITNESS, ShownPast(stamps.directory_id, stamps.past), nodes=behind)
        for node, stamp in answers.by_node.items():
            stamps.check(stamp, f"broker {node}")
            self._shown[node] = epochs[node], stamp

    def _witnesses(self) -> dict[int, int]:
        """Returns the broker epochs of the other voters, which each node meets at its start; else of other brokers."""
        quorum = self._node.quorum
        voters = set(quorum.voters.ids) - {quorum.node_id}
        others = [
            broker for broker in quorum.image.brokers.values() if broker.id != quorum.node_id and not broker.fenced
        ]
        others.sort(key=lambda broker: (broker.id not in voters, broker.id))
        return {broker.id: broker.epoch for broker in others[: max(len(voters), _FEWEST_WITNESSES)]}
