"""Some cells of the corruption matrix; `python -m tools.corruption` has all of them."""

from __future__ import annotations

import random

import pytest

from tools.corruption.cells import FileKind, strike
from tools.corruption.damage import FileDamage, damaged

pytestmark = pytest.mark.cpu_bound


@pytest.mark.long
@pytest.mark.parametrize(
    ("kind", "damage"),
    [
        (FileKind.CLOSED_SEGMENT, FileDamage.BIT_FLIP),
        (FileKind.INDEX, FileDamage.MISSING),
        (FileKind.PARTITION_METADATA, FileDamage.MISSING),
        (FileKind.STATE, FileDamage.STALE),
        (FileKind.METADATA_LOG, FileDamage.BIT_FLIP),
        (FileKind.UPLOADED_SEGMENT, FileDamage.BIT_FLIP),
    ],
)
def test_a_damaged_file_is_repaired_and_nothing_wrong_is_served(kind: FileKind, damage: FileDamage) -> None:
    outcome = strike(kind, damage, 1)
    assert outcome.applies
    assert not outcome.wrong
    assert outcome.repaired, outcome.message


@pytest.mark.long
def test_damaged_segment_without_local_copy_is_refused() -> None:
    outcome = strike(FileKind.LONE_SEGMENT, FileDamage.BIT_FLIP, 1)
    assert outcome.applies
    assert not outcome.wrong
    assert "KAFKA_STORAGE_ERROR" in outcome.message


def test_damage_is_what_its_name_says() -> None:
    data, rng = bytes(range(256)) * 64, random.Random(1)
    flipped = damaged(FileDamage.BIT_FLIP, data, None, rng)
    assert flipped is not None
    assert sum((one ^ other).bit_count() for one, other in zip(data, flipped, strict=True)) == 1
    cut = damaged(FileDamage.TRUNCATION, data, None, rng)
    assert cut is not None
    assert len(cut) < len(data)
    assert data.startswith(cut)
    zeroed = damaged(FileDamage.ZEROED_PAGE, data, None, rng)
    assert zeroed is not None
    assert len(zeroed) == len(data)
    assert bytes(4096) in zeroed
    assert damaged(FileDamage.MISSING, data, None, rng) is None
    assert damaged(FileDamage.STALE, data, b"before", rng) == b"before"
