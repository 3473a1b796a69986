"""Overrides the timeouts of gossip and of the metadata quorum, which have no settings."""

from __future__ import annotations

import random
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Final
from unittest.mock import patch

from sprawl.cluster.gossip.lifeguard import SwimSettings
from sprawl.cluster.raft import quorum
from sprawl.cluster.raft.raft import RaftTimeouts
from sprawl.node import membership


@dataclass(frozen=True, slots=True)
class NodeTimeouts:
    gossip: SwimSettings = membership.SETTINGS
    quorum: RaftTimeouts = field(default_factory=RaftTimeouts)

    @contextmanager
    def applied(self) -> Iterator[None]:
        with (
            patch.object(membership, "SETTINGS", self.gossip),
            patch.object(quorum, "RaftTimeouts", lambda: self.quorum),
        ):
            yield


_GOSSIP: Final = (
    SwimSettings(probe_interval=1.0, probe_timeout=0.5),
    SwimSettings(probe_interval=5.0, probe_timeout=3.0),
    SwimSettings(probe_interval=5.0, probe_timeout=3.0),
)
"""The defaults of HashiCorp's memberlist for a LAN and for a WAN."""
_QUORUM: Final = (
    RaftTimeouts(election=1.0, fetch=2.0),
    RaftTimeouts(election=3.0, fetch=6.0),
    RaftTimeouts(election=3.0, fetch=6.0),
)
"""Kafka's defaults, and three times as long."""


def long_timeouts(rng: random.Random) -> NodeTimeouts:
    return NodeTimeouts(rng.choice(_GOSSIP), rng.choice(_QUORUM))
