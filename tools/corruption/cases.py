"""Derives the cases of the matrix from the contents of a data directory, and packs independent cases into rounds."""

from __future__ import annotations

import random
import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import StrEnum
from itertools import zip_longest
from typing import Final
from zlib import crc32

from sprawl.cluster.metadata.image import METADATA_TOPIC
from tools.corruption.damage import FileDamage

Listing = Mapping[str, bytes]
"""Contents by path, relative to the data directory. A folder ends with a slash, and its contents are empty."""

ROOT: Final = "./"
_PARTITION_FOLDER: Final = re.compile(r"^(\w+)-(?:[0-9]+|\*)(?=(?:\.[^/]+)?/)")
_NEVER_READ: Final = re.compile(r"\.deleted$|/LOG\b")
"""Deleted segments and RocksDB's text logs, which can share a round with the other files of their folder."""
_TOPIC_ID: Final = re.compile(r"(?<=\.)[\w-]{22}(?=-)")
_NUMBERS: Final = re.compile(r"\b(?:[0-9a-f]{8,}|[0-9]{6,})(?:[-.][0-9a-f]+\b)*")


class DamageMoment(StrEnum):
    RUNNING = "running"
    KILLED = "killed"
    REBOOTED = "rebooted"
    """All brokers stop cleanly, and their hosts reboot. The damaged broker stops last and starts first."""


class FileAge(StrEnum):
    """Selects one of the files of a kind, in the order of their names."""

    NEWEST = "newest"
    OLDEST = "oldest"
    MIDDLE = "middle"


@dataclass(frozen=True, slots=True)
class DamageCase:
    kind: str
    age: FileAge
    damage: FileDamage
    moment: DamageMoment

    def __str__(self) -> str:
        return f"{self.kind}:{self.age}:{self.damage.value}:{self.moment}"

    @classmethod
    def parse(cls, text: str) -> DamageCase:
        kind, age, damage, moment = text.split(":")
        return cls(kind, FileAge(age), FileDamage(damage), DamageMoment(moment))

    def path_in(self, listing: Listing) -> str | None:
        """Returns the file to damage. Empty files can only be deleted, so other damage skips them."""
        paths = sorted(path for path in listing if kind_of(path) == self.kind)
        if self.damage is not FileDamage.MISSING:
            paths = [path for path in paths if listing[path]]
        indexes = (-1, 0, len(paths) // 2)[: len(paths)]
        return {age: paths[index] for age, index in zip(FileAge, indexes, strict=False)}.get(self.age)


@dataclass(frozen=True, slots=True)
class DamageRound:
    """Cases that strike one cluster together. A round without cases is a control."""

    moment: DamageMoment
    cases: tuple[DamageCase, ...] = ()


def kind_of(path: str) -> str:
    """Replaces the partition numbers, offsets, counters and IDs in a path with `*`."""
    path = _PARTITION_FOLDER.sub(r"\1-*", path)
    return _NUMBERS.sub("*", _TOPIC_ID.sub("*", path))


def topic_of(path: str) -> str | None:
    """Returns the topic that owns a file, or None for a broker-wide file, which includes the metadata log."""
    folder = _PARTITION_FOLDER.match(path)
    return folder[1] if folder and folder[1] != METADATA_TOPIC else None


def largest_partitions(listing: Listing) -> Listing:
    """Keeps only the largest partition of each topic, because damage in an unused partition would test little."""
    sizes: dict[str, Counter[str]] = defaultdict(Counter)
    for path in sorted(listing):
        if folder := _PARTITION_FOLDER.match(path):
            sizes[folder[1]][folder[0]] += len(listing[path])

    largest = {partitions.most_common(1)[0][0] for partitions in sizes.values()}
    return {
        path: data
        for path, data in listing.items()
        if not (folder := _PARTITION_FOLDER.match(path)) or folder[0] in largest
    }


def cases_in(listing: Listing, earlier: Listing, moment: DamageMoment) -> list[DamageCase]:
    """Returns every damage that can change a file of `listing`. `earlier` has the stale versions."""
    files_by_kind: dict[str, dict[str, bytes]] = defaultdict(dict)
    for path in sorted(largest_partitions(listing)):
        files_by_kind[kind_of(path)][path] = listing[path]

    cases = []
    for kind, files in files_by_kind.items():
        for case in (DamageCase(kind, age, damage, moment) for age in FileAge for damage in FileDamage):
            path = case.path_in(files)
            if path and (case.damage is not FileDamage.STALE or earlier.get(path, files[path]) != files[path]):
                cases.append(case)
    return cases


def one_file_per_moment(cases: Iterable[DamageCase], seed: int) -> list[DamageCase]:
    """Keeps one file for each kind, damage and moment. The files of a kind rotate with the moment and the seed."""
    variants: dict[tuple[str, FileDamage, DamageMoment], list[DamageCase]] = defaultdict(list)
    for case in cases:
        variants[case.kind, case.damage, case.moment].append(case)
    return [
        files[(rotation(kind, damage, seed) + list(DamageMoment).index(moment)) % len(files)]
        for (kind, damage, moment), files in variants.items()
    ]


def rotation(kind: str, damage: FileDamage, seed: int) -> int:
    return crc32(f"{kind} {damage.value}".encode()) + seed


def rounds_of(cases: Iterable[DamageCase], rng: random.Random) -> list[DamageRound]:
    """Packs the cases so that a round damages one file of each topic, or one of each family of broker-wide files.

    A family shares the first word of its names, like `node.sqlite` and its copy. Topics and broker-wide files never
    share a round, because the broker needs the latter to detect damage in the former.
    """
    series: dict[tuple[DamageMoment, str], dict[str, list[DamageCase]]] = defaultdict(lambda: defaultdict(list))
    for case in cases:
        topic = topic_of(case.kind)
        scope = "topics" if topic else "directory" if case.kind == ROOT else "broker"
        family = case.kind if _NEVER_READ.search(case.kind) else topic or re.split(r"\b[-./]", case.kind)[0]
        series[case.moment, scope][family].append(case)

    rounds = []
    for (moment, _), families in series.items():
        shuffled = [rng.sample(family, len(family)) for family in families.values()]
        rounds += [DamageRound(moment, tuple(filter(None, row))) for row in zip_longest(*shuffled)]
    return rounds
