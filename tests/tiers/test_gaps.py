"""The rules that keep gaps out of the cloud tier. The simulator's story `churn` tests them in a cluster."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from sprawl.base.contract.buckets import ReplicaHold
from sprawl.storage.files.epochs import LeaderEpochs
from sprawl.tiers.bucket_admin import plan_partition
from sprawl.tiers.catalog.catalog import Catalog
from sprawl.tiers.catalog.divergence import uploaded_until
from sprawl.tiers.hold_keeper import next_hold
from sprawl.tiers.upload.gap_repair import GapSegment
from sprawl.tiers.upload.replica_ranges import PartitionCopies
from sprawl_protocol.batches import empty_batch
from sprawl_protocol.records import headers
from tests.tiers.catalog.segments import TOPIC, record, segment, uploaded
from tests.tiers.gaps import on_disk

KEY = (TOPIC, 0)


def old_catalog(*segments):
    """Builds a catalog from records of version 0.7.0, which have no log start offset."""
    catalog = Catalog()
    for base, end in segments:
        assert uploaded(catalog, segment(base, end)) is None
    return catalog


@pytest.mark.parametrize(
    ("base", "end", "log_start", "is_accepted"),
    [
        (30, 40, 0, True),
        (31, 40, 0, False),
        (35, 40, 35, True),
        (35, 40, 34, False),
        (10, 20, 0, True),
        (12, 15, 0, True),
        (9, 20, 0, False),
        (10, 21, 0, False),
        (10, 20, -1, False),
    ],
)
def test_catalog_accepts_only_segments_that_continue_it_or_fit_into_a_gap(base, end, log_start, is_accepted):
    catalog = old_catalog((0, 10), (20, 30))
    assert catalog.missing(0, 30) == [range(10, 20)]

    new = segment(base, end, "new")
    catalog.apply(record("copy-started", new))
    assert (catalog.apply(record("copy-finished", new, offset=log_start)) is None) == is_accepted
    assert (not catalog.missing(base, end)) == is_accepted


@pytest.mark.parametrize(("local_start", "expected"), [(0, 0), (5, 10), (15, 15), (20, 30)])
def test_local_retention_stops_at_the_first_record_that_the_tier_lacks(local_start, expected):
    log = SimpleNamespace(local_start_offset=local_start, log_end_offset=50, epochs=LeaderEpochs([(1, 0)]))
    assert uploaded_until(old_catalog((5, 10), (20, 30)), log) == expected


def test_reset_keeps_what_followers_have_and_names_replicas_that_may_have_more():
    logs = {1: on_disk(130, is_leader=True), 2: on_disk(60), 3: on_disk(20, 70), 4: on_disk(0, 10)}
    row, hold = plan_partition("orders", KEY, PartitionCopies((1, 2, 3, 4, 5), logs), 135)
    assert (row.lost_from, row.lost_to, row.upload_from, row.upload_to) == (0, 19, 20, 139)
    assert row.offline_replicas == [4, 5]
    assert hold.keep_from == 20


def test_reset_promises_nothing_for_an_offline_partition_and_holds_all_its_replicas():
    row, hold = plan_partition("orders", KEY, PartitionCopies((1, 2)), 135)
    assert (row.lost_offsets, row.offline_replicas) == (None, [1, 2])
    assert (hold.brokers, hold.keep_from) == ((1, 2), None)


def test_hold_lasts_until_the_tier_reaches_every_replica():
    hold = ReplicaHold(KEY, (1, 2), keep_from=20, end_offset=135)
    logs = {1: on_disk(20, log_start=20, is_leader=True), 2: on_disk(130)}
    assert next_hold(hold, old_catalog((20, 129)), PartitionCopies((1, 2), logs)).brokers == (1,)
    assert next_hold(hold, old_catalog((20, 130)), PartitionCopies((1, 2), logs)) is None
    assert next_hold(hold, old_catalog((20, 130)), PartitionCopies((1, 2, 3), logs)).brokers == (1, 2, 3)


def test_empty_batches_of_a_compacted_replica_are_clipped_to_the_gap():
    content = GapSegment(range(10, 20))
    content.add(empty_batch(5, 15, 1) + empty_batch(15, 25, 2) + empty_batch(25, 30, 3))
    assert [(header.base_offset, header.next_offset) for _, header in headers(content.batches)] == [(10, 15), (15, 20)]
    assert content.epochs.entries == ((1, 10), (2, 15))
