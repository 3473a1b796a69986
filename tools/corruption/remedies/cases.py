"""Names the cases, and draws the damage of a partition's replicas."""

from __future__ import annotations

import random
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from tools.corruption.cases import DamageMoment
from tools.corruption.damage import FileDamage
from tools.corruption.site import REPLICATED, VICTIM, ClusterShape

PREFIX: Final = "remedy:"
_SINGLE_BROKER: Final = ClusterShape(brokers=(VICTIM,), replicas=(VICTIM,), min_in_sync=1)
SHAPES: Final = (
    REPLICATED,
    ClusterShape(min_in_sync=1),
    ClusterShape(replicas=(1, 2), min_in_sync=1),
    ClusterShape(replicas=(VICTIM,), min_in_sync=1),
    _SINGLE_BROKER,
)


class RemedyStory(StrEnum):
    DAMAGE = "damage"
    """The replicas of a partition have different damage."""
    PUT_BACK = "put-back"
    """Brokers start without some files, which the operator then restores."""
    REPLACED_DISK = "replaced-disk"
    TWO_PASS_COPY = "two-pass-copy"
    """The files of a stopped broker are copied over an earlier copy of its directory."""
    CONTROL = "control"


_WEIGHTS: Final = {RemedyStory.DAMAGE: 3}
"""Relative number of cases, if it is not 1."""


@dataclass(frozen=True, slots=True)
class RemedyCase:
    story: RemedyStory
    shape: ClusterShape
    moment: DamageMoment
    number: int
    """Determines everything else, together with the seed."""

    def __str__(self) -> str:
        return f"{PREFIX}{self.story}:{self.shape}:{self.moment}:{self.number}"

    @classmethod
    def parse(cls, text: str) -> RemedyCase:
        """Raises `ValueError`."""
        story, shape, moment, number = text.removeprefix(PREFIX).split(":")
        shapes = list(map(str, SHAPES))
        return cls(RemedyStory(story), SHAPES[shapes.index(shape)], DamageMoment(moment), int(number))

    @property
    def is_possible(self) -> bool:
        if self.story is RemedyStory.REPLACED_DISK:
            return self.shape != _SINGLE_BROKER  # that needs a restore from the bucket
        needs_stop = self.story in (RemedyStory.PUT_BACK, RemedyStory.TWO_PASS_COPY)
        return not (needs_stop and self.moment is DamageMoment.RUNNING)


def remedy_cases(variants: int, seed: int) -> list[RemedyCase]:
    """Returns `variants` cases for each story, shape and moment, in an order in which any prefix is a sample."""
    cases = [
        RemedyCase(story, shape, moment, number)
        for story in RemedyStory
        for shape in SHAPES
        for moment in DamageMoment
        for number in range(1 if story is RemedyStory.CONTROL else variants * _WEIGHTS.get(story, 1))
    ]
    random.Random(seed).shuffle(cases)
    return [case for case in cases if case.is_possible]


@dataclass(frozen=True, slots=True)
class PlannedDamage:
    broker: int
    path: str
    damage: FileDamage


Replicas = Mapping[int, Sequence[str]]
"""The paths of a partition's segments by broker, oldest first."""


def mixed_damage(name: str, replicas: Replicas, rng: random.Random) -> Iterator[PlannedDamage]:
    """Damages all replicas of a partition, or all but one, each in its own way."""
    spared = rng.choice(list(replicas)) if len(replicas) > 1 and rng.random() < 0.25 else None
    for broker, segments in replicas.items():
        if broker == spared:
            continue
        if rng.random() < 0.5:
            yield from (PlannedDamage(broker, path, FileDamage.MISSING) for path in _removed(name, segments, rng))
        else:
            for path in rng.sample(segments, min(rng.randint(1, 3), len(segments))):
                yield PlannedDamage(broker, path, rng.choice(list(FileDamage)))


def disjoint_damage(replicas: Replicas, rng: random.Random) -> Iterator[PlannedDamage]:
    """Damages the replicas of a partition so that each of its segments stays intact on some broker."""
    for path in sorted(set.intersection(*map(set, replicas.values()))):
        for broker in rng.sample(list(replicas), rng.randrange(len(replicas))):
            yield PlannedDamage(broker, path, rng.choice(list(FileDamage)))


def same_removal(name: str, replicas: Replicas, rng: random.Random) -> Iterator[PlannedDamage]:
    """Removes the folder or the same segments from all replicas of a partition."""
    paths = [f"{name}/"] if rng.random() < 0.4 else _removed(name, max(replicas.values(), key=len), rng)
    for broker, segments in replicas.items():
        for path in paths:
            if path in segments or path.endswith("/"):
                yield PlannedDamage(broker, path, FileDamage.MISSING)


def _removed(name: str, segments: Sequence[str], rng: random.Random) -> Sequence[str]:
    """Returns what a cleanup job or a mistake removes: the folder, or the oldest, newest or any segments."""
    count = rng.randint(1, max(1, len(segments) - 1))
    oldest = segments[:count]
    return rng.choice([[f"{name}/"], oldest, oldest, segments[-count:], rng.sample(segments, count)])
