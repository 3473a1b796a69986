"""Metadata is the same after it was encoded and decoded in parts."""

from __future__ import annotations

import json

import pytest

from sprawl.features.tables.iceberg.metadata_json import decoded, encoded

ODD = ', "snapshots": [{"a": 1}]'


@pytest.mark.parametrize("count", [0, 1, 600])
async def test_metadata_is_read_as_it_was_written(count: int) -> None:
    snapshots = [{"snapshot-id": at, "summary": {"note": ODD}} for at in range(count)]
    metadata = {"properties": {"name": ODD}, "snapshots": snapshots, "refs": {}}
    text = await encoded(metadata)
    assert json.loads(text) == await decoded(text.encode()) == metadata


async def test_metadata_by_other_programs_can_be_read() -> None:
    assert await decoded(b'{"snapshots":[{"snapshot-id":1}],"refs":{}}') == {
        "snapshots": [{"snapshot-id": 1}],
        "refs": {},
    }
