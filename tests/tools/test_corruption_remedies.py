"""A seeded sample of the cases that follow the doctor's advice, and tests of their check."""

from __future__ import annotations

import random
from collections.abc import Iterator
from dataclasses import replace
from typing import Any
from unittest.mock import patch
from uuid import UUID

import pytest

from sprawl.storage.files.directories import PartitionDirectory
from sprawl.storage.lost_markers import TransactionSpan
from sprawl.storage.salvage import LogLoss
from sprawl_protocol.batches import empty_batch, stamped
from sprawl_protocol.records import Record, build_batch
from sprawl_protocol.transaction_markers import TransactionMarker, build_marker
from tools.corruption.advice import UncleanElection
from tools.corruption.cases import DamageMoment
from tools.corruption.client import Records
from tools.corruption.damage import FileDamage
from tools.corruption.ledger import PartitionLedger, segments_in
from tools.corruption.matrix import SimulatedMatrix, in_fork
from tools.corruption.remedies.cases import (
    SHAPES,
    PlannedDamage,
    RemedyCase,
    RemedyStory,
    disjoint_damage,
    remedy_cases,
)
from tools.corruption.remedies.jobs import prepared_cluster, run_case
from tools.corruption.remedies.operator import RemedyAction
from tools.corruption.remedies.survivors import BUCKET, Copies, PartitionSurvivors, intact_batches
from tools.corruption.remedies.trial import RemedyResult, RemedyTrial
from tools.corruption.site import ClusterShape

TWO_REPLICAS = ClusterShape(replicas=(1, 2), min_in_sync=1)
PRODUCER = 7


@pytest.fixture(scope="module")
def cluster() -> Iterator[SimulatedMatrix]:
    with prepared_cluster(1, TWO_REPLICAS) as matrix:
        yield matrix


@pytest.mark.long
@pytest.mark.cpu_bound
@pytest.mark.parametrize("story", RemedyStory)
def test_advice_loses_no_surviving_record(cluster: SimulatedMatrix, story: RemedyStory) -> None:
    result = in_fork(run_case, cluster, RemedyCase(story, TWO_REPLICAS, DamageMoment.REBOOTED, 0))
    assert not result.failures, f"python -m tools.corruption --case {result.case}"


def run_with_lost_folder(cluster: SimulatedMatrix, loses_survivors: bool) -> RemedyResult:
    """One replica loses its folder, and the other its oldest segment. The second may lose another after the scan."""
    site = cluster.site
    oldest, second, *_ = segments_in(site.listing(2), "plain-0")
    plan = [PlannedDamage(1, "plain-0/", FileDamage.MISSING), PlannedDamage(2, oldest, FileDamage.MISSING)]
    resume = RemedyTrial._resume

    def resume_after_loss(trial: RemedyTrial) -> None:
        if loses_survivors:
            site.delete(second, 2)
        resume(trial)

    with patch.object(RemedyTrial, "_plan", return_value=plan), patch.object(RemedyTrial, "_resume", resume_after_loss):
        return run_case(cluster, RemedyCase(RemedyStory.DAMAGE, TWO_REPLICAS, DamageMoment.REBOOTED, 0))


@pytest.mark.long
@pytest.mark.cpu_bound
def test_case_fails_only_if_a_surviving_segment_is_dropped(cluster: SimulatedMatrix) -> None:
    passed = in_fork(run_with_lost_folder, cluster, False)
    failed = in_fork(run_with_lost_folder, cluster, True)

    assert not passed.failures
    assert passed.lost_records
    assert RemedyAction.ACCEPT_LOSS in passed.actions
    assert "plain-0: the surviving offsets 6-7 are not readable" in failed.wrong


def record(offset: int) -> tuple[bytes, bytes]:
    return b"key-%d" % offset, b"value"


def records(*offsets: int) -> Records:
    return {offset: record(offset) for offset in offsets}


def segment(*offsets: int, **options: Any) -> bytes:
    return b"".join(stamped(bytes(build_batch([Record(0, 0, *record(at))], **options)), at, 0) for at in offsets)


def marker_at(offset: int, *, commit: bool) -> bytes:
    return bytes(stamped(bytes(build_marker(TransactionMarker(commit, 0), PRODUCER, 0, 0)), offset, 0))


def preview(*lost: range, **fields: Any) -> LogLoss:
    directory = PartitionDirectory(topic_id=UUID(int=1), topic="orders", partition=0, path="/data/orders-0")
    loss = LogLoss(
        directory, list(lost), 4, may_lack_end=False, new_start=None, in_doubt=[], unasked=(), is_bucket_unread=False
    )
    return replace(loss, **fields)


def survivors_of(
    damaged: Copies, *, undamaged: bytes = segment(0, 1, 2, 3), committed: Records | None = None, start: int = 0
) -> PartitionSurvivors:
    ledger = PartitionLedger("orders-0", is_compacted=False, committed=committed or records(0, 1, 2, 3))
    survivors = PartitionSurvivors(ledger, start, {1: [undamaged]}, is_cleaned=False)
    survivors.scan(damaged)
    return survivors


def passes(survivors: PartitionSurvivors, consumed: Records, start: int = 0) -> bool:
    return not survivors.faults(consumed, start, has_other_writers=False)


def test_scan_continues_after_damage() -> None:
    data = segment(0) + segment(1).replace(b"value", b"other") + b"\x02" * 100 + segment(2) + segment(3)[:-1]
    assert [header.base_offset for _, header in intact_batches(data)] == [0, 2]


@pytest.mark.parametrize("dropped", [1, 2, 3])
def test_record_on_any_disk_or_in_the_bucket_must_be_readable(dropped: int) -> None:
    survivors = survivors_of({1: [segment(1)], 2: [segment(2)], BUCKET: [segment(3)]})
    survivors.accept(None)

    assert passes(survivors, records(1, 2, 3))
    assert not passes(survivors, records(*{1, 2, 3} - {dropped}))


def test_loss_must_be_listed_and_accepted() -> None:
    survivors = survivors_of({1: [segment(2, 3)]})
    survivors.accept(preview(range(1)))
    assert not passes(survivors, records(2, 3))

    survivors.accept(preview(range(1, 2)))
    assert passes(survivors, records(2, 3))


def test_aborted_moved_and_deleted_records_must_not_be_readable() -> None:
    committed = records(0, 1, 2)
    survivors = survivors_of({1: [segment(0, 1, 2, 3)]}, committed=committed, start=1)

    assert passes(survivors, records(1, 2), start=1)
    assert not passes(survivors, records(1, 2, 3), start=1)
    assert not passes(survivors, {1: record(2), 2: record(1)}, start=1)
    assert not passes(survivors, committed, start=0)


def test_preview_lists_only_offsets_that_no_readable_copy_has() -> None:
    survivors = survivors_of({1: [segment(3)], 2: [segment(1)], BUCKET: [segment(0)]})

    assert not survivors.preview_faults(preview(range(2, 3)))
    assert survivors.preview_faults(preview(range(1, 3)))
    assert not survivors.preview_faults(preview(range(1, 3), unasked=(2,)))
    assert survivors.preview_faults(preview(range(3), unasked=(2,)))
    assert survivors.preview_faults(preview(end_offset=3, may_lack_end=True))


def test_compacted_log_keeps_its_most_complete_replica_and_sets_the_rest_aside() -> None:
    removed = bytes(empty_batch(4, 6, 0))
    survivors = survivors_of({1: [segment(0, 1)], 2: [segment(2), removed]}, undamaged=segment(0, 1, 2, 3) + removed)
    survivors.accept(None)

    assert passes(survivors, records(2))
    assert not passes(survivors, records(0, 1))
    assert not survivors.destruction_faults(records(2), {1: [segment(0, 1)]})
    assert survivors.destruction_faults(records(2), {1: [segment(0)]})


@pytest.mark.parametrize("has_marker", [False, True])
@pytest.mark.parametrize("is_listed", [False, True])
def test_transaction_may_be_aborted_only_if_it_is_listed_and_has_no_marker(has_marker: bool, is_listed: bool) -> None:
    batch = segment(0, producer_id=PRODUCER, producer_epoch=0, base_sequence=0, transactional=True)
    marker = marker_at(1, commit=True)
    survivors = survivors_of({1: [batch], 2: [marker] * has_marker}, undamaged=batch + marker, committed=records(0))

    survivors.accept(preview(range(1, 2), in_doubt=[TransactionSpan(PRODUCER, range(1))] * is_listed))

    assert passes(survivors, {}) == (is_listed and not has_marker)


def test_abort_marker_of_a_remedy_is_no_surviving_commit_marker() -> None:
    batch = segment(0, producer_id=PRODUCER, producer_epoch=0, base_sequence=0, transactional=True)
    commit, abort = marker_at(1, commit=True), marker_at(1, commit=False)
    survivors = survivors_of({1: [batch]}, undamaged=batch + commit, committed=records(0))
    survivors.accept(preview(range(1, 2), in_doubt=[TransactionSpan(PRODUCER, range(1))]))
    survivors.scan({1: [batch + abort]})

    assert passes(survivors, {})


def test_former_segments_can_be_the_most_complete_copy_of_a_compacted_log() -> None:
    removed = bytes(empty_batch(4, 6, 0))
    survivors = survivors_of({1: [segment(0, 1)]}, undamaged=segment(0, 1, 2, 3) + removed)
    survivors.scan_former([segment(1, 2, 3)])
    survivors.accept(None)

    assert passes(survivors, records(1, 2, 3))
    assert not passes(survivors, records(0, 1))


def test_cases_cover_each_story_and_shape_and_can_be_repeated_by_name() -> None:
    cases = remedy_cases(1, seed=1)

    assert {case.story for case in cases} == set(RemedyStory)
    assert {case.shape for case in cases} == set(SHAPES)
    assert [RemedyCase.parse(str(case)) for case in cases] == cases


def test_disjoint_damage_leaves_a_copy_of_each_segment() -> None:
    paths = [str(number) for number in range(20)]
    plan = list(disjoint_damage({1: paths, 2: paths, 3: paths}, random.Random(1)))
    assert {sum(planned.path == path for planned in plan) for path in paths} == {0, 1, 2}


@pytest.mark.parametrize(
    ("arguments", "covered"),
    [
        ("", ["a-0", "a-1", "a-3", "b-0"]),
        ("a ", ["a-0", "a-1", "a-3"]),
        ("a 1 ", ["a-1"]),
        ("a 0,2-3 ", ["a-0", "a-3"]),
    ],
)
def test_election_covers_the_partitions_of_its_command(arguments: str, covered: list[str]) -> None:
    election = UncleanElection.parse(f"sprawl-admin partition elect {arguments}--unclean")
    assert election is not None
    assert list(filter(election.covers, ["a-0", "a-1", "a-3", "b-0"])) == covered
