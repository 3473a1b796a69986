"""Selects the pace of a world: overlapping faults under load, or rare faults in a mostly idle cluster.

The pace and its settings are drawn from the seed. Most real clusters are mostly idle, and some bugs appear only after
idle time: expired or accumulated state, and work that only timers start. Idle time is cheap to simulate, so quiet
worlds are long and dense ones are short.
"""

from __future__ import annotations

import random
from dataclasses import dataclass
from typing import Final

from tools.simulate.node_timeouts import NodeTimeouts, long_timeouts


@dataclass(frozen=True, slots=True)
class ClientPace:
    """Average seconds between two requests of one client."""

    records: float
    polls: float = 1.0
    """0 means that consumers long-poll."""
    commits: float = 2.0
    beats: float = 2.0

    @classmethod
    def drawn(cls, rng: random.Random) -> ClientPace:
        """Draws each interval independently, so that slow consumers meet fast producers."""
        return cls(
            records=rng.choice([0.5, 1.0, 3.0]),
            polls=rng.choice([0.5, 2.0, 15.0]),
            commits=rng.choice([1.0, 4.0]),
            beats=rng.choice([1.0, 3.0]),
        )


@dataclass(frozen=True, slots=True)
class WorldPace:
    """The intervals of faults and client requests, in seconds. One value is drawn from each tuple."""

    faults: tuple[float, ...]
    longest: float
    """The maximum duration of a fault, in seconds."""
    records: tuple[float, ...]
    """Seconds between the records of one producer."""
    polls: float
    """Seconds between the fetches of one consumer, or 0 if it long-polls."""
    commits: float
    beats: float
    """Seconds between the heartbeats of a group's member."""
    looks: float
    """Seconds between checks of the invariants while there are faults."""
    share: float
    """The fraction of worlds with this pace."""
    stretch: float
    """Length relative to the average world."""
    nodes: tuple[int, ...]
    patient: bool
    """True if the nodes may have timeouts as long as Kafka's."""

    def timeouts(self, rng: random.Random) -> NodeTimeouts:
        return long_timeouts(rng) if self.patient else NodeTimeouts()

    def settings(self, rng: random.Random) -> dict[str, str]:
        heartbeat = rng.choice([1000, 2000, 2000] if self.patient else [400, 400, 1000])
        return {
            "broker.heartbeat.interval.ms": str(heartbeat),
            "broker.session.timeout.ms": str(heartbeat * rng.choice([4, 5])),
            "replica.fetch.wait.max.ms": str(rng.choice([5000, 10_000, 10_000] if self.patient else [100, 500, 500])),
            "remote.log.manager.task.interval.ms": "2000" if self.patient else "200",
            "transaction.abort.timed.out.transaction.cleanup.interval.ms": "5000" if self.patient else "1000",
        }


PACES: Final = {
    "dense": WorldPace(
        faults=(0.5, 1.0, 3.0),
        longest=8.0,
        records=(0.05, 0.1, 0.3),
        polls=0.0,
        commits=0.5,
        beats=0.5,
        looks=0.05,
        share=0.5,
        stretch=0.15,
        nodes=(3, 3, 3, 4, 5, 7),
        patient=False,
    ),
    "calm": WorldPace(
        faults=(5.0, 15.0, 30.0),
        longest=20.0,
        records=(0.5, 1.0, 3.0),
        polls=1.0,
        commits=2.0,
        beats=2.0,
        looks=0.1,
        share=0.2,
        stretch=0.6,
        nodes=(3, 3, 4, 5),
        patient=False,
    ),
    "quiet": WorldPace(
        faults=(20.0, 40.0, 80.0),
        longest=60.0,
        records=(5.0, 20.0),
        polls=5.0,
        commits=10.0,
        beats=5.0,
        looks=0.25,
        share=0.3,
        stretch=2.7,
        nodes=(3, 3, 3, 3, 5),
        patient=True,
    ),
}


def draw(rng: random.Random) -> WorldPace:
    paces = list(PACES.values())
    return rng.choices(paces, [pace.share for pace in paces])[0]
