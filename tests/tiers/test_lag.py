"""Closed segments that may be uploaded later."""

from __future__ import annotations

from typing import cast

import pytest

from sprawl.base.config.topics import TopicConfig
from sprawl.base.runtime import File
from sprawl.storage.files.segment import Segment
from sprawl.tiers.upload.archiver import is_upload_due

NOW = 10_000
FILE = cast(File, None)
SEGMENTS = [
    Segment(0, FILE, 100, 10, max_timestamp=5_000),
    Segment(10, FILE, 100, 20, max_timestamp=-1, modified_ms=8_000),
    Segment(20, FILE, 30, 25, max_timestamp=9_900),
]


@pytest.mark.parametrize(
    ("words", "ripe"),
    [
        ("", [True, True]),
        ("remote.copy.lag.ms=0 remote.copy.lag.bytes=1000000", [True, True]),
        ("remote.copy.lag.ms=1000000 remote.copy.lag.bytes=0", [True, True]),
        ("remote.copy.lag.ms=5000", [True, False]),
        ("remote.copy.lag.ms=2000", [True, True]),
        ("remote.copy.lag.ms=1000000 remote.copy.lag.bytes=30", [True, True]),
        ("remote.copy.lag.ms=1000000 remote.copy.lag.bytes=31", [True, False]),
        ("remote.copy.lag.ms=1000000 remote.copy.lag.bytes=131", [False, False]),
        ("remote.copy.lag.ms=-1 local.retention.ms=5000", [True, False]),
        ("remote.copy.lag.ms=-1 retention.ms=-1 retention.bytes=130", [True, False]),
        ("remote.copy.lag.ms=-1 retention.ms=-1", [False, False]),
    ],
)
def test_segment_is_uploaded_after_copy_lag_time_or_bytes(words: str, ripe: list[bool]) -> None:
    config = TopicConfig.of(dict(each.split("=") for each in words.split()))
    assert [is_upload_due(each, SEGMENTS, config, NOW) for each in SEGMENTS[:2]] == ripe


def test_future_timestamp_does_not_delay_segment_upload() -> None:
    config = TopicConfig.of({"remote.copy.lag.ms": "100000"})
    assert is_upload_due(Segment(0, FILE, 100, 10, max_timestamp=NOW + 1), SEGMENTS, config, NOW)
