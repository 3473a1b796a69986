"""A seeded sample of the corruption matrix, and tests of its checks. `python -m tools.corruption` runs all cases."""

from __future__ import annotations

import os
import random
import re
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from sprawl_protocol.records import Record, build_batch
from tools.corruption.advice import OperatorAction
from tools.corruption.cases import (
    ROOT,
    DamageCase,
    DamageMoment,
    DamageRound,
    cases_in,
    kind_of,
    one_file_per_moment,
    rounds_of,
    topic_of,
)
from tools.corruption.client import NotHealedError, WrongDataError
from tools.corruption.damage import FileDamage, damaged
from tools.corruption.ledger import PartitionLedger, stored_records
from tools.corruption.matrix import RealMatrix, isolated, real_only_cases, simulated_matrix
from tools.corruption.real_site import mark_unreadable, preload_library
from tools.corruption.trial import RoundResult

REPOSITORY = Path(__file__).parents[2]


def round_of(*names: str) -> DamageRound:
    cases = tuple(map(DamageCase.parse, names))
    return DamageRound(cases[0].moment, cases)


@pytest.mark.long
@pytest.mark.cpu_bound
def test_controls_and_a_sample_of_rounds_pass() -> None:
    command = [sys.executable, "-m", "tools.corruption", "--brokers", "simulated", "--no-remedies", "--sample", "6"]
    run = subprocess.run(command, cwd=REPOSITORY, capture_output=True, text=True, check=False)
    assert run.returncode == 0, run.stderr


@pytest.mark.long
@pytest.mark.cpu_bound
@pytest.mark.parametrize(
    "round_",
    [
        round_of(
            "plain-*/*.log:oldest:missing:rebooted",
            "trimmed-*/*.log:middle:truncation:rebooted",
            "compacted-*/*.log:oldest:unreadable sector:rebooted",
            "tiered-*/log-start-in-tier:newest:missing:rebooted",
            "__consumer_offsets-*/:newest:missing:rebooted",
        ),
        round_of("uploaded segment, also on a disk:newest:bit flip:running"),
        round_of("uploaded segment, in the bucket only:oldest:bit flip:running"),
    ],
    ids=["partition files", "object with a local copy", "object without a copy"],
)
def test_damage_does_not_spread(round_: DamageRound) -> None:
    with simulated_matrix(1) as matrix:
        assert matrix.run(round_) == RoundResult(round_.cases)


@pytest.mark.long
@pytest.mark.needs("cc")
def test_each_file_of_a_real_broker_is_covered_and_documented() -> None:
    with simulated_matrix(1) as simulation:
        moments = (DamageMoment.RUNNING, DamageMoment.REBOOTED)
        simulated_kinds = {case.kind for moment in moments for case in simulation.cases(moment)}
    with closing(RealMatrix(1)) as matrix:
        real = matrix.cases()
        round_ = round_of("index.rocksdb/*.sst:newest:zeroed page:killed", "delays.rocksdb/CURRENT:newest:empty:killed")
        assert matrix.run(round_) == RoundResult(round_.cases)
        real_kinds = {case.kind for case in real} | set(map(kind_of, matrix.listing()))  # the victim has stopped

    real_only = {case.kind for case in real_only_cases(real, simulated_kinds)}
    assert {"node.sqlite", "index.rocksdb/*.sst", "delays.rocksdb/CURRENT"} <= real_only
    assert "clean-shutdown" in real_kinds
    assert {name for kind in real_kinds for name in names_in(kind)} <= {
        name for kind in simulated_kinds | real_only for name in names_in(kind)
    }

    page = (REPOSITORY / "docs/inside/storage-files.md").read_text()
    names = {name for kind in real_kinds | simulated_kinds for name in names_in(kind)}
    assert sorted(name for name in names if not re.search(re.escape(name).replace(r"\*", r"\S*"), page)) == []


def names_in(kind: str) -> list[str]:
    """Returns the names that Sprawl chooses in a path, which excludes topics and the files of RocksDB."""
    names = kind.removeprefix(ROOT).removeprefix(topic_of(kind) or "").split("/")
    return names[:1] if names[0].endswith(".rocksdb") else names


@pytest.mark.needs("cc")
def test_real_sector_is_unreadable_until_overwritten(tmp_path: Path) -> None:
    environment = os.environ | {"LD_PRELOAD": str(preload_library(tmp_path))}
    path = tmp_path / "file"

    def read_error(position: int) -> bytes:
        script = f"import os; os.pread(os.open({str(path)!r}, os.O_RDONLY), 512, {position})"
        return subprocess.run([sys.executable, "-c", script], env=environment, capture_output=True, check=False).stderr

    path.write_bytes(bytes(2048))
    mark_unreadable(path, 600)
    assert b"Input/output error" in read_error(512)
    assert not read_error(0)
    path.write_bytes(bytes(2048))
    assert not read_error(512)


@pytest.mark.parametrize(
    ("path", "kind"),
    [
        ("orders-12/00000000000000048211.log", "orders-*/*.log"),
        ("orders-0.c2VlIHVuZG8-c2VlIHVu_A-kept-delete/kept.json", "orders-*.*-kept-delete/kept.json"),
        ("write-ahead/0000000007-9f3c9f3c9f3c9f3c-1a2b3c4d.wal", "write-ahead/*.wal"),
        ("index.rocksdb/MANIFEST-000005", "index.rocksdb/MANIFEST-*"),
        ("usual-traffic.v1", "usual-traffic.v1"),
    ],
)
def test_kind_omits_numbers_and_ids(path: str, kind: str) -> None:
    assert kind_of(path) == kind


def test_unknown_file_gets_every_damage_and_its_folder_is_deleted() -> None:
    cases = cases_in({"new/": b"", "new/file": b"now"}, {"new/file": b"earlier"}, DamageMoment.KILLED)
    expected = [("new/", FileDamage.MISSING)] + [("new/file", damage) for damage in FileDamage]
    assert [(case.kind, case.damage) for case in cases] == expected


def test_reduced_matrix_damages_each_file_and_uses_each_moment() -> None:
    listing = {f"orders-0/{offset:020}.log": b"" for offset in range(5)}
    cases = [case for moment in DamageMoment for case in cases_in(listing, {}, moment)]

    reduced = one_file_per_moment(cases, 1)

    assert len(reduced) == len({case.age for case in reduced}) == len({case.moment for case in reduced}) == 3
    assert {case for seed in (1, 2, 3) for case in one_file_per_moment(cases, seed)} == set(cases)


def test_related_files_never_share_a_round() -> None:
    related = {"node.sqlite", "node.sqlite.copy", "a-*/first", "a-*/second"}
    listing = dict.fromkeys([*related, "stamps", "b-*/first"], b"data")
    cases = cases_in(listing, {}, DamageMoment.KILLED)

    rounds = rounds_of(cases, random.Random(1))

    assert sorted(str(case) for round_ in rounds for case in round_.cases) == sorted(map(str, cases))
    assert all(sum(case.kind in related for case in round_.cases) == 1 for round_ in rounds)


@pytest.mark.parametrize("culprits", [{"b"}, {"c", "d"}])
def test_failure_is_traced_to_its_cases_even_if_a_new_directory_hides_it(culprits: set[str]) -> None:
    def run(round_: DamageRound) -> RoundResult:
        kinds = {case.kind for case in round_.cases}
        if "a" in kinds:
            return RoundResult(round_.cases, actions=(OperatorAction.REPLACE_DIRECTORY,))
        return RoundResult(round_.cases, wrong="lost" if culprits <= kinds else "")

    results = isolated(round_of(*(f"{kind}:newest:missing:killed" for kind in "abcd")), run)

    assert [{case.kind for case in result.applied} for result in results if result.failure] == [culprits]


@pytest.mark.parametrize("is_compacted", [False, True])
def test_ledger_detects_lost_changed_and_aborted_records(is_compacted: bool) -> None:
    committed = {0: (b"key", b"old"), 2: (b"key", b"new")}
    ledger = PartitionLedger("orders-0", is_compacted, committed)

    ledger.check_consumed(committed, has_other_writers=False)
    assert ledger.missing_in({2: committed[2]}) == ([] if is_compacted else [0])
    for consumed in ({0: committed[0]}, committed | {2: (b"key", b"changed")}, committed | {1: (b"key", b"aborted")}):
        with pytest.raises(WrongDataError):
            ledger.check_consumed(consumed, has_other_writers=False)


def test_disk_check_detects_corrupt_segments() -> None:
    batch = bytes(build_batch([Record(0, 0, b"key", b"value")]))

    assert stored_records({"segment": batch}, ["segment"]) == {0: (b"key", b"value")}
    for corrupt in (batch[:-1], batch.replace(b"value", b"other"), batch + bytes(100)):
        with pytest.raises(NotHealedError):
            stored_records({"segment": corrupt}, ["segment"])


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
