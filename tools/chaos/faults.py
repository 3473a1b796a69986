"""The kinds of faults, and an endless seeded schedule of them."""

from __future__ import annotations

import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Final


class ChaosKind(Enum):
    KILL = "kill"
    """SIGKILL, and a restart after a delay."""
    PAUSE = "pause"
    """SIGSTOP, then SIGCONT."""
    RESTART = "restart"
    """A clean shutdown and a restart."""
    DRAIN = "drain"
    """The broker is drained, sometimes killed meanwhile, and resumed."""
    WIPE = "wipe"
    """The broker is killed, and restarts with an empty, newly formatted disk."""
    CACHES = "caches"
    """All nodes are killed at once, and lose their directories of diskless partitions."""
    FLIP = "flip"
    """The broker is killed, and restarts with a flipped bit in a closed segment."""
    FULL = "full"
    """The broker's disk is full."""
    ISOLATE = "isolate"
    """The broker is cut off from the other brokers and from clients."""
    SPLIT = "split"
    """The broker is cut off from the other brokers, but not from clients."""
    DEAF = "deaf"
    """All packets from the other brokers are dropped."""
    MUTE = "mute"
    """All packets to the other brokers are dropped."""
    BRIDGE = "bridge"
    """The cluster splits into two halves, both of which reach only this broker."""
    SLOW = "slow"
    """The broker's packets are delayed in both directions."""
    LOSS = "loss"
    """The broker loses packets in both directions."""
    STORE_GONE = "store-gone"
    """The object store is killed, and started again after a while."""
    STORE_HANGS = "store-hangs"
    """The object store accepts connections, but does not respond."""


OF_NETWORK: Final = frozenset(
    {
        ChaosKind.ISOLATE,
        ChaosKind.SPLIT,
        ChaosKind.DEAF,
        ChaosKind.MUTE,
        ChaosKind.BRIDGE,
        ChaosKind.SLOW,
        ChaosKind.LOSS,
    }
)
OF_DISK: Final = frozenset({ChaosKind.FULL})
DAMAGING: Final = frozenset({ChaosKind.WIPE, ChaosKind.FLIP})
"""Faults that destroy data. They strike only while all replicas are in sync and nothing else is wrong."""
OF_STORE: Final = frozenset({ChaosKind.STORE_GONE, ChaosKind.STORE_HANGS})
OF_DISKLESS: Final = frozenset({ChaosKind.CACHES})
"""Faults that only diskless topics survive."""
OF_PROCESS: Final = frozenset(ChaosKind) - OF_NETWORK - OF_STORE

NOWHERE: Final = 0
"""The node ID of a fault that strikes no broker."""
_MAX_SECONDS: Final = {
    ChaosKind.KILL: 8.0,
    ChaosKind.RESTART: 3.0,
    ChaosKind.CACHES: 3.0,
    ChaosKind.WIPE: 5.0,
    ChaosKind.FLIP: 5.0,
    ChaosKind.PAUSE: 15.0,
}
"""The maximum duration in seconds, for the kinds that differ from the default."""
_DEFAULT_MAX_SECONDS: Final = 20.0


@dataclass(frozen=True, slots=True)
class ChaosFault:
    kind: ChaosKind
    node: int
    seconds: float
    """Duration of the fault."""
    pause: float
    """Quiet time before the fault."""
    chance: float
    """Number from 0 to 1 that decides details of the fault, such as the delay."""


def draw(rng: random.Random, nodes: Sequence[int], kinds: Sequence[ChaosKind], *, pause: float) -> Iterator[ChaosFault]:
    """Yields faults that are at most `pause` seconds apart. Every kind occurs once before any repeats."""
    while True:
        shuffled = list(kinds)
        rng.shuffle(shuffled)
        for kind in shuffled:
            seconds = rng.uniform(0.2, 1.0) ** 2 * _MAX_SECONDS.get(kind, _DEFAULT_MAX_SECONDS)
            yield ChaosFault(
                kind, rng.choice(list(nodes)), max(0.3, seconds), rng.uniform(0.1, 1.0) * pause, rng.random()
            )
