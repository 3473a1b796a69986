"""Segments in the tier that are past retention."""

from __future__ import annotations

from dataclasses import replace

from sprawl.base.config.topics import TopicConfig
from sprawl.storage.cleanup.log_retention import RetentionHold
from sprawl.tiers.catalog.catalog import Entry, SegmentState
from sprawl.tiers.upload.trimming import start_after_retention
from tests.tiers.catalog.segments import segment

CONFIG = replace(TopicConfig(), cleanup_policy=("compact", "delete"), retention_ms=1000, retention_bytes=-1)


def entry(base: int, newest: int, since_ms: int) -> Entry:
    of = replace(segment(base, base + 10), max_timestamp=newest)
    return Entry(of, SegmentState.COPY_FINISHED, 1, since_ms, base + 10)


def test_segment_emptied_by_compaction_does_not_stop_retention() -> None:
    chain = [entry(0, -1, 9_900), entry(10, 5_000, 5_100), entry(20, 9_500, 9_600)]
    assert start_after_retention(chain, 0, CONFIG, 10_000, 0) == 20


def test_retention_waits_for_the_table_of_a_topic() -> None:
    chain, year = [entry(0, 1_000, 1_000), entry(10, 2_000, 2_000)], 365 * 86_400_000
    assert start_after_retention(chain, 0, CONFIG, year, 0, table_end_offset=15) == 10
    assert start_after_retention(chain, 0, CONFIG, year, 0, table_end_offset=20) == 20
    small = replace(CONFIG, retention_ms=-1, retention_bytes=0)
    assert start_after_retention(chain, 0, small, year, 0, table_end_offset=15) == 10
    assert start_after_retention(chain, 0, small, year, 0, table_end_offset=20) == 20


def test_retention_waits_for_a_group_until_the_log_is_too_large() -> None:
    chain = [entry(0, 1_000, 1_000), entry(10, 2_000, 2_000)]
    assert start_after_retention(chain, 500, CONFIG, 10_000, 0, wait=RetentionHold(15, 2**30)) == 10
    assert start_after_retention(chain, 500, CONFIG, 10_000, 0, wait=RetentionHold(15, 500)) == 20


def test_records_without_a_time_count_from_their_upload() -> None:
    chain = [entry(0, -1, 5_000), entry(10, -1, 9_900)]
    assert start_after_retention(chain, 0, CONFIG, 10_000, 0) == 10
