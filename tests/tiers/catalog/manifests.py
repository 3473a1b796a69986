"""Builds batches and the manifest of their segment."""

from __future__ import annotations

import random
from uuid import UUID

from sprawl.tiers.catalog.manifest import Manifest, ManifestBuilder, Origin
from sprawl.tiers.catalog.segments import TierSegment
from sprawl_protocol.records import Record, build_batch

ORIGIN = Origin("cluster", "orders", UUID(int=7), 3, 6, {"retention.ms": "5"}, 4, 1, 99)
CHUNK = 1000


def batches(sizes: list[int], base: int = 100) -> list[bytes]:
    rng, found = random.Random(1), []
    for n, size in enumerate(sizes):
        value = rng.randbytes(size)
        found.append(bytes(build_batch([Record(0, 1000 + 10 * n, None, value)], base_offset=base + n)))
    return found


def built(data: bytes, base: int, end: int) -> Manifest:
    builder = ManifestBuilder(base, end, CHUNK)
    for at in range(0, len(data), CHUNK):
        builder.feed(data[at : at + CHUNK])
    return builder.finish(ORIGIN, TierSegment("id", base, end, 0, -1, ((4, base),)), b"states")
