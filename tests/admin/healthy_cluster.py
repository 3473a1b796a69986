"""The facts of a healthy cluster, which tests of the doctor modify."""

from __future__ import annotations

from uuid import UUID

from sprawl.operations.disks import Disk
from sprawl.operations.doctor.facts import Facts, VoterLag
from sprawl.operations.layout import Placed

GIB = 1 << 30


def placed(topic: str = "t", leader: int = 1, replicas: tuple[int, ...] = (1, 2, 3), away: int = 0) -> Placed:
    in_sync = replicas[: len(replicas) - away]
    return Placed(topic, UUID(int=1), 0, leader, 1, replicas, in_sync, internal=topic.startswith("__"))


WELL = Facts(
    active=(1, 2, 3),
    fenced=(),
    placed=(placed(), placed("__consumer_offsets")),
    controller=1,
    voters=tuple(VoterLag(node, 0) for node in (1, 2, 3)),
    skew_ms=10,
    disks={1: (Disk("/data", 100 * GIB, 50 * GIB, False, ()),)},
    lags={"billing": 5},
    settings={"t": {"min.insync.replicas": "2", "unclean.leader.election.enable": "false"}},
)
