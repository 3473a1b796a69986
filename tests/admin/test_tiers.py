"""`sprawl-admin tier list|verify` and `cluster restore` on a bucket that is whole, and on ones that are not."""

from __future__ import annotations

import json
import os
import re
import time
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from click.testing import CliRunner

from sprawl.admin import cli
from sprawl.base.contract.tiers import TrashReason
from sprawl.base.runtime.real import RealRuntime
from sprawl.broker.groups.offsets import CommittedOffset
from sprawl.broker.groups.records import GroupRecord, OffsetRecord, decode, encode
from sprawl.operations.errors import CONFLICT, NOT_FOUND, REFUSED, UNHEALTHY, USAGE
from sprawl.operations.groups.restored_groups import restore_groups
from sprawl.testing import Cluster
from sprawl.tiers.audit import audit
from sprawl.tiers.audit.checks import check_content
from sprawl.tiers.backup.backup import (
    BACKUP,
    ClusterBody,
    GroupsBody,
    LogExtent,
    NoBackup,
    NodeBody,
    Section,
    TierBody,
    section_key,
)
from sprawl.tiers.backup.backup_history import HISTORY, SectionHistory, values_in
from sprawl.tiers.backup.backup_pages import list_backed
from sprawl.tiers.backup.backup_reading import Backup, read_backup
from sprawl.tiers.bucket.trash import SegmentTrash
from sprawl.tiers.catalog.segments import LOG, MANIFEST
from sprawl.tiers.objects.deletion import without_history
from sprawl.tiers.objects.marker import MARKER, read_marker
from sprawl.tiers.objects.store import ObjectStore
from tests.admin.tier import CLUSTER, KEY, Place


@pytest.fixture
def place(tmp_path: Path) -> Place:
    made = Place(tmp_path / "bucket")
    made.fill()
    return made


def ask(*words: str) -> tuple[int, Any, str]:
    done = CliRunner().invoke(cli.app, [*words, "-o", "json"])
    return done.exit_code, json.loads(done.stdout) if done.stdout else None, done.stderr


def verify(place: Place, *words: str) -> tuple[int, Any]:
    code, told, said = ask("tier", "verify", "--from", place.url, "--orphan-age", "0", *words)
    assert told is not None, said
    return code, told


def restore(place: Place, *words: str) -> tuple[int, Any, str]:
    return ask("cluster", "restore", "--from", place.url, "--data-dir", str(place.path.parent / "data"), *words)


# -- verify ----------------------------------------------------------------------------------------------------


def test_a_whole_bucket_is_healthy(place: Place) -> None:
    code, told = verify(place, "--deep")
    assert (code, told["healthy"], told["findings"]) == (0, True, [])
    assert (told["segments"], told["objects"]) == (2, 4)
    assert told["bytes_read"] == told["bytes"] == sum(each.size for each in place.segments)


def test_a_passing_verify_ends_with_its_result(place: Place) -> None:
    done = CliRunner().invoke(cli.app, ["tier", "verify", "--from", place.url, "-o", "table"])
    assert done.stdout.endswith("No problems found.\n")


@pytest.mark.parametrize(("age_seconds", "absent"), [(5, []), (90, ["orders-1", "orders-2"])])
def test_tier_verify_names_partitions_whose_leaders_wrote_nothing(
    place: Place, age_seconds: int, absent: list[str]
) -> None:
    cluster, now_ms = place.do(read_backup).cluster, int(time.time() * 1000)
    body = replace(cluster, topics=(replace(cluster.topics[0], leader_epochs=(2, 0, 0)),)).to_json()
    history = SectionHistory().after_poll(now_ms - age_seconds * 1000, values_in("cluster", body), bool)
    rewritten_just_now = Section("cluster", CLUSTER, 3, now_ms, body | {HISTORY: history.encoded})
    place.put(section_key(CLUSTER, "cluster"), rewritten_just_now.pack())
    code, summary, stderr = ask("tier", "verify", "--from", place.url)
    assert [(row["trouble"], row["partition"]) for row in summary["findings"]] == [("no backup", p) for p in absent]
    assert (code, summary["healthy"]) == ((UNHEALTHY, False) if absent else (0, True))
    assert ("tier status" if absent else "too new to be in the backup: orders-1") in stderr


def test_tier_verify_reports_missing_objects_with_their_offsets(place: Place) -> None:
    place.file(place.name(0, LOG)).unlink()
    place.file(place.name(1, MANIFEST)).unlink()
    assert "Fix: running leaders upload these segments again" in ask("tier", "verify", "--from", place.url)[2]
    code, told = verify(place)
    assert (code, told["lacks_journals"]) == (UNHEALTHY, False)
    found = {
        (each["object"], each["trouble"], each["partition"], each["first_offset"], each["last_offset"])
        for each in told["findings"]
    }
    assert found == {
        (place.name(0, LOG), "missing", "orders-0", 0, 9),
        (place.name(1, MANIFEST), "missing", "orders-0", 10, 19),
    }


def test_tier_verify_judges_segments_that_are_newer_than_the_backup(place: Place) -> None:
    place.put(section_key(CLUSTER, "tier-0"), Section("tier-0", CLUSTER, 4, 0, TierBody(()).to_json()).pack())
    code, told = verify(place, "--deep")
    assert (code, told["segments"], told["unsettled"]) == (0, 2, 0)
    place.file(place.name(1, LOG)).unlink()
    code, told = verify(place)
    assert (code, [(each["trouble"], each["first_offset"]) for each in told["findings"]]) == (
        UNHEALTHY,
        [("missing", 10)],
    )


def test_a_segment_that_is_uploaded_during_the_list_is_not_missing(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    backup = place.do(read_backup)
    _, whole = place.do(lambda store: list_backed(store, backup))
    early = {key: each for key, each in whole.items() if key != place.name(1, LOG)}
    monkeypatch.setattr(audit, "list_backed", AsyncMock(side_effect=[(backup, early), (backup, whole)]))
    assert verify(place)[1]["findings"] == []


def test_another_size_is_found_by_the_list_alone(place: Place) -> None:
    place.put(place.name(1, LOG), b"short")
    code, told = verify(place)
    assert (code, [each["trouble"] for each in told["findings"]]) == (UNHEALTHY, ["wrong size"])


@pytest.mark.parametrize("ending", [LOG, MANIFEST])
def test_a_byte_that_turned_over_is_found_by_reading(place: Place, ending: str) -> None:
    file = place.file(place.name(1, ending))
    raw = bytearray(file.read_bytes())
    raw[1500 if ending == LOG else 20] ^= 0x10
    file.write_bytes(raw)
    assert verify(place)[0] == 0, "names and sizes are right"
    code, told = verify(place, "--deep")
    assert code == UNHEALTHY
    assert [(each["object"], each["trouble"]) for each in told["findings"]] == [
        (place.name(1, ending), "wrong checksum")
    ]


def test_a_large_segment_is_read_piece_by_piece_and_the_bad_piece_named(place: Place) -> None:
    file = place.file(place.name(1, LOG))
    raw = bytearray(file.read_bytes())
    raw[2500] ^= 0x10
    file.write_bytes(raw)
    sizes: list[int] = []

    async def came(size: int) -> None:
        sizes.append(size)

    found = place.do(lambda store: check_content(store, KEY, place.segments[1], came, read_bytes=2000))
    assert [each.cause for each in found] == ["bytes 2000 to 3000 differ from the uploaded ones"]
    assert sum(sizes) == place.segments[1].size
    assert max(sizes) == 2000


def test_tier_verify_reports_only_old_orphaned_objects(place: Place) -> None:
    key = f"topics/{KEY[0]}/0/00000000000000000020-late.log"
    place.put(key, b"x")
    code, told = verify(place)
    assert (code, [(each["object"], each["trouble"]) for each in told["findings"]]) == (UNHEALTHY, [(key, "orphaned")])
    code, told, _ = ask("tier", "verify", "--from", place.url)
    assert (code, told["unsettled"]) == (0, 1)


def test_a_cluster_without_a_backup_is_not_healthy(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(audit, "_NEW_CLUSTER_SECONDS", 0.0)
    for section in (place.path / BACKUP).rglob("*.json"):
        section.unlink()
    for age in ("7200", "0"):  # a new cluster that has written none so far, and an old one
        code, _, said = ask("tier", "verify", "--from", place.url, "--orphan-age", age)
        assert code == UNHEALTHY
        assert "has no backup" in said


def test_tier_verify_waits_for_the_first_backup_of_a_new_cluster(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    read, reads = audit.read_backup, 0

    async def late(store: ObjectStore) -> Backup:
        nonlocal reads
        reads += 1
        if reads == 1:
            raise NoBackup("not yet")
        return await read(store)

    monkeypatch.setattr(audit, "_POLL_SECONDS", 0.0)
    monkeypatch.setattr(audit, "read_backup", late)
    assert ask("tier", "verify", "--from", place.url)[0] == 0


def test_tier_verify_refuses_location_without_cluster_json(tmp_path: Path) -> None:
    code, _, said = ask("tier", "verify", "--from", f"file://{tmp_path}/nothing")
    assert code == NOT_FOUND
    assert "no cluster.json" in said
    assert ask("tier", "verify", "--from", "http://somewhere")[0] == USAGE


# -- restore ---------------------------------------------------------------------------------------------------


def test_restore_plan_lists_restorable_and_missing_offsets_without_changes(place: Place) -> None:
    before = sorted(each for each in place.path.rglob("*") if each.is_file())
    code, told, said = restore(place)
    assert code == 0, said
    assert "nothing was changed" in said
    (row,) = told["partitions"]
    assert (row["id"], row["start"], row["last_offset"], row["next_offset"], row["segments"]) == (
        "orders-0",
        0,
        19,
        20,
        2,
    )
    assert row["missing"] == ["20 to 24: was not uploaded yet"]
    assert told["commits_drawn_back"] == [
        {"group": "billing", "topic": "orders", "partition": 0, "committed": 23, "restored": 20}
    ]
    assert sorted(each for each in place.path.rglob("*") if each.is_file()) == before
    assert not (place.path.parent / "data").exists()


def test_restore_states_the_time_of_the_oldest_log_end_that_it_uses(place: Place) -> None:
    def put(name: str, time_ms: int, body: ClusterBody | NodeBody) -> None:
        place.put(section_key(CLUSTER, name), Section(name, CLUSTER, 3, time_ms, body.to_json()).pack())

    cluster = place.do(read_backup).cluster
    put("cluster", 1_700_000_050_000, replace(cluster, topics=(replace(cluster.topics[0], leader_epochs=(2, 2, 2)),)))
    put("node-2", 1_700_000_020_900, NodeBody((LogExtent((KEY[0], 1), 2, 0, 0),)))
    put("node-3", 1_600_000_000_000, NodeBody((LogExtent(KEY, 1, 0, 5),)))  # a former leader
    code, told, said = restore(place)
    assert code == 0, said
    assert [(each["known_until"], each["missing"]) for each in told["partitions"]] == [
        ("2023-11-14T22:13:20+00:00", ["20 to 24: was not uploaded yet"]),
        ("2023-11-14T22:13:40+00:00", []),
        (None, ["from 0 on: the backup does not record the log end offset, so the number of lost records is unknown"]),
    ]
    assert (told["known_until"], told["backup_written"]) == ("2023-11-14T22:13:20+00:00", "2023-11-14T22:14:10+00:00")
    assert "Records committed after 2023-11-14T22:13:20+00:00 may be missing even if they are not listed" in said


def test_the_bucket_passes_to_the_new_cluster_which_can_itself_be_restored(place: Place) -> None:
    code, told, said = restore(place, "--yes", "--node-id", "4")
    assert code == 0, said
    data = place.path.parent / "data"
    assert {"node.sqlite", "cluster.secret", "orders-0", "__cluster_metadata-0"} <= {
        each.name for each in data.iterdir()
    }
    assert data.stat().st_mode & 0o077 == (data / "cluster.secret").stat().st_mode & 0o077 == 0, "nobody else's secret"
    assert place.do(read_marker).cluster_id == told["new_cluster_id"] != CLUSTER
    found = place.do(read_backup)
    assert [each.segment for each in found.tier[KEY].segments] == place.segments
    again = ask("cluster", "restore", "--from", place.url, "--data-dir", f"{data}-2", "--yes")
    assert again[0] == 0, again[2]
    assert again[1]["partitions"][0]["next_offset"] == 20
    assert again[1]["commits_drawn_back"] == []
    assert verify(place, "--deep")[0] == 0


def test_a_directory_that_has_topics_is_refused_and_they_are_named(place: Place) -> None:
    assert restore(place, "--yes")[0] == 0
    code, _, said = restore(place)
    assert code == CONFLICT
    assert re.search(r"is not empty: it has the data of a broker with the topics .*orders", said)


def test_a_backup_of_a_future_format_is_refused(place: Place) -> None:
    file = place.file(section_key(CLUSTER, "cluster"))
    raw = file.read_bytes()[:-64].replace(b'"format": 2', b'"format": 9')
    place.put(section_key(CLUSTER, "cluster"), raw.rstrip())
    code, _, said = restore(place)
    assert code == REFUSED
    assert "of format 9" in said
    assert "Restore with a newer version" in said
    place.put(MARKER, b'{"format": 7, "cluster_id": "x", "created_ms": 0}')
    code, _, said = restore(place)
    assert code == REFUSED
    assert "upgrade the broker" in said


@pytest.mark.parametrize("name", ["cluster", "tier-0", "groups-1", "node-1"])
def test_a_damaged_section_is_named_with_what_to_do(place: Place, name: str) -> None:
    key = section_key(CLUSTER, name)
    raw = place.do(lambda store: store.get(key))
    place.put(key, raw.replace(b'"', b"'", 1) if name == "cluster" else raw[:-9])
    os.utime(place.file(key), (0, 0))  # a restore would wait two minutes for the writer of a recent node section
    code, _, said = restore(place, "--yes")
    assert code == UNHEALTHY
    assert key in said
    assert "restore an older version of the object" in said
    assert not (place.path.parent / "data").exists()


def test_a_section_of_another_cluster_is_not_believed(place: Place) -> None:
    key = section_key(CLUSTER, "tier-0")
    raw = place.do(lambda store: store.get(key))
    section = Section.parse(raw, key)
    place.put(key, Section("tier-0", "d" * 22, 3, 0, section.body).pack())
    code, _, said = restore(place)
    assert code == UNHEALTHY
    assert "cluster dddd" in said


def test_a_bucket_without_a_backup_is_refused(place: Place) -> None:
    place.file(section_key(CLUSTER, "cluster")).unlink()
    code, _, said = restore(place)
    assert code == UNHEALTHY
    assert f"no backup of cluster {CLUSTER}" in said
    code, _, said = ask("cluster", "restore", "--from", f"file://{place.path}/x", "--data-dir", f"{place.path}/data")
    assert code == NOT_FOUND
    assert "no cluster.json" in said


def test_restore_skips_damaged_segments_only_with_accept_loss(place: Place) -> None:
    place.put(place.name(1, MANIFEST), b"{}")
    code, _, said = restore(place, "--yes")
    assert code == UNHEALTHY
    assert f"{place.name(1, MANIFEST)} is damaged" in said
    code, told, said = restore(place, "--accept-loss", "--yes")
    assert code == 0, said
    (row,) = told["partitions"]
    assert (row["next_offset"], row["segments"]) == (10, 1)
    assert row["missing"][0].startswith("10 to 19: ")


def test_groups_are_empty_and_their_offsets_begin_their_time_anew(place: Place) -> None:
    found = restore_groups(place.do(read_backup), {("orders", 0): range(20)}, None, 5000)
    assert found.groups == {"audit", "billing"}
    read = [decode(key, value) for key, value in found.records[1]]
    groups = {each.group_id: each.stored for each in read if isinstance(each, GroupRecord)}
    assert groups["billing"] is not None
    assert (groups["billing"].members, groups["billing"].generation, groups["billing"].since_ms) == ((), 5, 5000)
    offsets = {each.group_id: each.committed for each in read if isinstance(each, OffsetRecord)}
    assert offsets["billing"] is not None
    assert offsets["audit"] is not None
    assert (offsets["billing"].offset, offsets["billing"].leader_epoch) == (20, -1)
    assert (offsets["audit"].offset, offsets["audit"].leader_epoch, offsets["audit"].metadata) == (7, 1, "note")
    assert {each.committed_ms for each in offsets.values() if each is not None} == {5000}
    assert len(offsets) == 2, "of topics that are gone nothing is kept"


# -- list ------------------------------------------------------------------------------------------------------


def test_topics_with_a_tier_are_listed_with_where_they_are(tmp_path: Path) -> None:
    settings = {"remote.log.storage.system.enable": "true", "sprawl.tier.url": f"file://{tmp_path}/bucket"}
    with Cluster(1, settings) as cluster:
        where = ("-b", cluster.bootstrap_servers, "--timeout", "60")
        assert ask("topic", "create", "cold", "-p", "1", "--set", "remote.storage.enable=true", *where)[0] == 0
        assert ask("topic", "create", "warm", "-p", "1", *where)[0] == 0
        assert ask("topic", "produce", "cold", "--value", "x", *where)[0] == 0
        code, (row,), _ = ask("tier", "list", *where)
    assert (code, row["id"], row["start"], row["end"]) == (0, "cold-0", 0, 1)
    assert (row["in_cloud_to"], row["on_disk_from"], row["only_in_cloud"]) == (None, 0, 0), "its segment is still open"


def test_restore_names_the_file_of_the_new_secret(place: Place) -> None:
    secret = place.path.parent / "data" / "cluster.secret"
    assert f"uses the new secret in {secret}, unless --secret-file" in restore(place, "--yes")[2]
    assert secret.exists()


def test_objects_that_a_restore_does_not_use_are_no_orphans_until_their_release(place: Place) -> None:
    place.put(f"topics/{KEY[0]}/0/00000000000000000050-late.log", b"xyz")
    assert restore(place, "--yes")[0] == 0
    kept = [{"prefix": f"topics/{KEY[0]}/0/", "content": "orders-0", "objects": 1, "bytes": 3}]
    assert ask("tier", "release", "--from", place.url)[:2] == (0, kept)
    assert verify(place)[1]["findings"] == []
    assert ask("tier", "release", "--from", place.url, "--yes")[:2] == (0, kept)
    assert [finding["trouble"] for finding in verify(place)[1]["findings"]] == ["orphaned"]
    assert ask("tier", "release", "--from", place.url)[:2] == (0, [])


def test_backup_without_a_history_names_the_groups_that_may_skip_work(place: Place) -> None:
    _, report, _ = restore(place)
    assert (report["moment"], report["groups_that_may_skip"]) == (None, ["audit", "billing"])


def put_history(place, name, bodies):
    """Stores a backup section whose content changed once a minute."""
    history = SectionHistory()
    for minute, body in enumerate(bodies, 1):
        history = history.after_poll(minute * 60_000, values_in(name, body), bool)
    section = Section(name, CLUSTER, 3, history.time_ms, bodies[-1] | {HISTORY: history.encoded})
    place.put(section_key(CLUSTER, name), section.pack())


def put_commits(place, commits):
    """Stores the history of a group, and that of a partition which was last complete in the second minute."""
    records = (encode(OffsetRecord("audit", "orders", 0, committed)) for committed in commits)
    bodies = [GroupsBody(() if value is None else ((key, value),)).to_json() for key, value in records]
    put_history(place, "node-1", [NodeBody((LogExtent(KEY, 2, 0, end),)).to_json() for end in (10, 20, 25)])
    put_history(place, "groups-1", bodies)


def test_rewind_of_only_the_metadata_is_reported(place):
    """The copier of a delay topic keeps its progress there, while one waiting record holds its offset."""
    put_commits(place, [CommittedOffset(8, 1, progress, 1) for progress in ("first", "second", "third")])
    _, report, said = restore(place)
    assert [(commit["committed"], commit["restored"]) for commit in report["commits_rewound"]] == [(8, 8)]
    assert "group audit" in said
    assert "0 offsets" not in said
    assert restore(place, "--newest-offsets")[1]["groups_that_may_skip"] == ["audit"]


@pytest.mark.parametrize(
    ("offsets", "restored"),
    [((3, 8, 15), 8), ((None, None, 15), 0), ((3, 8, 2, 15), 2), ((3, 15, 15), 15)],
    ids=["working", "new group", "seek", "idle"],
)
def test_groups_return_to_the_last_time_with_complete_logs(
    place: Place, offsets: tuple[int | None, ...], restored: int
) -> None:
    put_commits(place, [None if offset is None else CommittedOffset(offset, 1, "", 1) for offset in offsets])
    _, report, said = restore(place)
    is_rewound = restored < 15
    assert (report["moment"], report["moment_set_by"]) == ("1970-01-01T00:02:00+00:00", "orders-0")
    assert [commit["restored"] for commit in report["commits_rewound"]] == [restored] * is_rewound
    assert (f"group audit will reprocess {15 - restored} offsets" in said) is is_rewound
    assert report["groups_that_may_skip"] == []
    _, report, _ = restore(place, "--newest-offsets")
    assert (report["commits_rewound"], report["groups_that_may_skip"]) == ([], ["audit"] * is_rewound)


def test_undelete_brings_records_from_the_trash_of_a_lost_cluster_with_their_offsets(place):
    def discard(store):
        return SegmentTrash(store, RealRuntime(), without_history, 1, lambda: 1000).discard(
            place.name(1, ""), TrashReason.RETENTION
        )

    place.do(discard)
    _, (row,), _ = ask("tier", "trash", "--from", place.url)
    assert (row["topic"], row["reason"], row["first_offset"], row["last_offset"]) == ("orders", "retention", 10, 19)
    assert ask("tier", "undelete", "other", "--from", place.url)[0] == NOT_FOUND
    with Cluster(1) as cluster:
        undelete = ("tier", "undelete", "orders", "--from", place.url, "-b", cluster.bootstrap_servers)
        assert "nothing was changed" in ask(*undelete)[2]
        for _ in range(2):
            assert "10 record(s) to" in ask(*undelete, "--yes")[2]
        assert [record.offset for record in cluster.records("orders-undeleted")] == list(range(10, 20))
        for start in ("15", "20"):
            trim = ("topic", "trim", "orders-undeleted", "--partition", "0", "--before", start, "--yes")
            assert ask(*trim, "-b", cluster.bootstrap_servers)[0] == 0
            code, _, said = ask(*undelete, "--yes")
            assert (code, f"starts at offset {start}" in said, "--as" in said) == (CONFLICT, True, True)


def test_a_mistyped_bucket_is_no_empty_trash(place, tmp_path):
    assert ask("tier", "trash", "--from", place.url.removeprefix("file://"))[:2] == (0, [])
    (tmp_path / "empty").mkdir()
    for name in ("empty", "missing"):
        assert ask("tier", "trash", "--from", f"{tmp_path}/{name}")[0] == NOT_FOUND
    assert not (tmp_path / "missing").exists()
