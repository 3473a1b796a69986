"""Permanently stops a broker that meets a recovered cluster to which it does not belong (`base/wire/given_up.py`).

- If the peer has a recovery that this broker lacks, this broker joins only if that recovery kept it and covered all its
  records. Otherwise it stops.
- If the peer belongs to a different recovery, this broker stops if only the peer serves clients. If both or neither do,
  the one with the earlier recovery stops.

The handshake also carries the data directories' stamps. A stale copy stops, and other brokers do not connect to it.

A broker that stops leaves its disk unchanged. A recovered broker serves no clients while a broker of another recovery
responds, because only the caller of a handshake learns the outcome.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final

import msgspec

from sprawl.base.contract.stamps import DirectoryPast, DirectoryStamp
from sprawl.base.runtime import Clock
from sprawl.base.security.peers import PeerIdentity, PeerRefused
from sprawl.base.wire.client import ClientError
from sprawl.base.wire.given_up import PeerExcluded
from sprawl.base.wire.peers import AUTH_FAILURE_BACKOFF, PeerConnections
from sprawl.cluster.controller.survivors import given_up_directories, has_advanced_past
from sprawl.cluster.metadata.recoveries import ClusterRecovery, recoveries_of
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl.storage.files.directory_stamps import DirectoryStamps

log = logging.getLogger(__name__)

_JOIN_ANEW: Final = (
    "Move the data directory away, and join with an empty one. `sprawl-admin topic import` reads the records of the "
    "old directory"
)
_ANSWER_SECONDS: Final = 2.0
_POLL_SECONDS: Final = 10.0
_RIVAL_POLL_SECONDS: Final = 2 * AUTH_FAILURE_BACKOFF
"""An earlier call would fail without a new handshake."""
_SEARCH_MS: Final = 7 * 86_400_000
"""Time after a recovery in which nodes call the former addresses."""


class RecoveryHistory(msgspec.Struct, frozen=True):
    recoveries: Sequence[ClusterRecovery] = ()
    serves: bool = False
    past: DirectoryPast | None = None
    """None from versions up to 0.5.0."""
    witnessed: Mapping[str, DirectoryStamp] = {}

    @property
    def rank(self) -> tuple[bool, int, str]:
        return self.serves, self.recoveries[-1].time_ms, self.recoveries[-1].id

    def is_rival_of(self, other: RecoveryHistory) -> bool:
        return any(own.id != theirs.id for own, theirs in zip(self.recoveries, other.recoveries, strict=False))


def given_up_by(node_id: int) -> str:
    return (
        f"broker {node_id} removed this broker with `sprawl recover-quorum`, and the cluster continued without it. "
        + _JOIN_ANEW
    )


class RecoveryGuard:
    """Implements `ExcludedNodes`."""

    def __init__(
        self,
        me: PeerIdentity,
        clock: Clock,
        quorum: Callable[[], MetadataQuorum | None],
        stop_for_good: Callable[[PeerIdentity, str], None],
        stamps: DirectoryStamps,
    ) -> None:
        self._stamps = stamps
        self._me = me
        self._clock = clock
        self._quorum = quorum
        self._stop_for_good = stop_for_good
        self._serves = False
        self._has_met_rival = False
        self.known = asyncio.Event()

    def _own(self) -> RecoveryHistory:
        quorum = self._quorum()
        return RecoveryHistory(
            () if quorum is None else recoveries_of(quorum.image),
            self._serves,
            self._stamps.past,
            self._stamps.witnessed,
        )

    def history(self) -> bytes:
        return msgspec.json.encode(self._own())

    def check_client(self, peer: PeerIdentity) -> None:
        quorum = self._quorum()
        if quorum is not None and peer.directory_id in given_up_directories(quorum.image):
            raise PeerExcluded(peer)

    def check_server(self, peer: PeerIdentity, history: bytes, *, excludes_this_node: bool) -> None:
        try:
            other = msgspec.json.decode(history, type=RecoveryHistory) if history else RecoveryHistory()
        except msgspec.DecodeError as problem:
            raise PeerRefused(f"the quorum recovery history of {peer} cannot be read: {problem}") from problem
        own = self._own()
        if own.is_rival_of(other):
            raise self._reject_rival(peer, own, other)
        self.check_client(peer)  # First, so that two hosts that have excluded each other do not both stop.
        missed = other.recoveries[len(own.recoveries) :]
        if reason := given_up_by(peer.node_id) if excludes_this_node else self._why_not_to_join(peer, missed):
            self._stop_for_good(peer, reason)
            raise PeerRefused(reason)
        self._compare_stamps(peer, other)

    def _compare_stamps(self, peer: PeerIdentity, other: RecoveryHistory) -> None:
        """Checks that neither broker runs from a stale copy of its data directory. Raises `PeerRefused`."""
        if not self._stamps.check(other.witnessed.get(self._me.directory_id), str(peer)):
            raise PeerRefused("this broker is running from an old copy of its data directory")
        known = self._stamps.witnessed.get(peer.directory_id)
        if known is not None and other.past is not None and not other.past.has(known):
            raise PeerRefused(f"{peer} is running from an old copy of its data directory")

    def _reject_rival(self, peer: PeerIdentity, own: RecoveryHistory, other: RecoveryHistory) -> PeerRefused:
        cause = (
            f"`sprawl recover-quorum` has run on two hosts: {peer} belongs to recovery {other.recoveries[-1].id}, "
            f"and this broker to recovery {own.recoveries[-1].id}"
        )
        self._has_met_rival = True
        if own.rank < other.rank:
            self._stop_for_good(peer, f"{cause}. The cluster of {peer} continues. {_JOIN_ANEW}")
        elif self._serves:
            log.error("%s. This cluster continues: make sure that %s is stopped", cause, peer)
        else:
            log.error("%s. Waiting until %s has stopped or started", cause, peer)
        return PeerRefused(cause)

    def _why_not_to_join(self, peer: PeerIdentity, missed: Sequence[ClusterRecovery]) -> str | None:
        quorum = self._quorum()
        if not missed or quorum is None or self._me.node_id not in (image := quorum.newest_image()).brokers:
            return None
        if any(self._me.directory_id not in recovery.directories for recovery in missed):
            return given_up_by(peer.node_id)
        if has_advanced_past(missed[0], image):
            return (
                f"`sprawl recover-quorum` was run on broker {missed[0].node_id}, but this broker has newer data, "
                "which it would lose by joining. To keep that data, stop the recovered brokers, and run the command "
                f"on this host. Otherwise: {_JOIN_ANEW}"
            )
        return None

    async def before_serving(self, peers: PeerConnections) -> None:
        """Returns once no broker of another recovery responds."""
        await self._call_former_nodes(peers)
        while self._has_met_rival:
            await sleep(_RIVAL_POLL_SECONDS)
            self._has_met_rival = False
            await self._call_former_nodes(peers)
        self._serves = True

    async def run(self, peers: PeerConnections) -> None:
        """Contacts the former brokers periodically, until this broker stops."""
        while True:
            await self._call_former_nodes(peers)
            await sleep(_POLL_SECONDS)

    async def _call_former_nodes(self, peers: PeerConnections) -> None:
        async def call(address: tuple[str, int]) -> None:
            with suppress(ClientError, TimeoutError):  # the handshake performs all checks
                await asyncio.wait_for(peers.identity_at(*address), _ANSWER_SECONDS)

        recent = (
            recovery for recovery in self._own().recoveries if self._clock.wall_ms() < recovery.time_ms + _SEARCH_MS
        )
        await asyncio.gather(*map(call, sorted({address for recovery in recent for address in recovery.addresses})))
