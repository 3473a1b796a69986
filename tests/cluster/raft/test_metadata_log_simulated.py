"""The metadata log never starts from an incomplete state, and deletes only what a valid snapshot replaces."""

import errno
from dataclasses import replace
from unittest.mock import Mock, patch

import pytest

from sprawl.base.reporting.repairs import FileRepairs
from sprawl.cluster.metadata.records import encoded_batch
from sprawl.cluster.metadata.snapshots import MetadataSnapshotId, Snapshot, write_snapshot
from sprawl.cluster.raft.metadata_log import DamagedMetadataError, MetadataLogError
from sprawl.cluster.raft.startup_repair import drop_damaged_prefix, record_start
from tests.cluster.controller.world import DIRECTORY, METADATA_DIRECTORY
from tests.cluster.raft.quorum_world import CLUSTER_ID, simulated
from tools.harness.waiting import eventually


async def stopped_host_with_snapshots(world):
    (host,) = await world.start()
    await host.trim_log()
    await host.create("after-snapshots")
    await host.stop()
    return host


@simulated
async def test_startup_fails_if_all_snapshots_are_corrupt(world):
    host = await stopped_host_with_snapshots(world)
    for path in host.files(".checkpoint"):
        host.disk.corrupt(path, 70)
    with pytest.raises(DamagedMetadataError, match=r"\.checkpoint"):
        await host.start()


@simulated
async def test_snapshot_of_a_newer_version_fails_startup_and_is_not_discarded(world):
    host = await stopped_host_with_snapshots(world)
    snapshots = host.files(".checkpoint")
    unknown_type = encoded_batch([(None, bytes([1, 99, 0]))], 0, 1, 0, control=False)
    host.node.runtime.files.write_atomic(snapshots[-1], bytes(unknown_type))

    with pytest.raises(MetadataLogError, match="newer version") as raised:
        await host.start()
    assert not isinstance(raised.value, DamagedMetadataError), "a voter would discard its log"
    assert host.files(".checkpoint") == snapshots


@pytest.mark.parametrize("was_installing", [False, True])
@simulated
async def test_snapshot_past_the_log_end_is_accepted_only_after_an_interrupted_installation(world, was_installing):
    host = await stopped_host_with_snapshots(world)
    files = host.node.runtime.files
    snapshot = Snapshot(replace(host.quorum.image, offset=999), host.quorum.voters.to_record())
    files.write_atomic(f"{METADATA_DIRECTORY}/{MetadataSnapshotId(1000, 1).file_name}", write_snapshot(snapshot, 0))

    if was_installing:
        files.write_atomic(host.log._install_marker, b"")
        await host.start()
        assert host.log.start_offset == 1000
        assert not files.exists(host.log._install_marker)
    else:
        with pytest.raises(DamagedMetadataError, match="1000"):
            await host.start()


@simulated
async def test_acknowledged_offset_is_lowered_before_a_truncation(world):
    """Otherwise a start after a crash in between would take the truncated log for a damaged one."""
    (host,) = await world.start()
    end_offset = host.log.end_offset
    await host.create("orders")
    truncation = type(host.log._replica.truncation)
    with patch.object(truncation, "truncate_to", side_effect=InterruptedError), pytest.raises(InterruptedError):
        await host.call(host.log.truncate, end_offset)
    assert host.log._acknowledged.last() == end_offset


@simulated
async def test_read_error_during_replay_fails_startup(world):
    host = await stopped_host_with_snapshots(world)
    await host.open()
    host.disk.make_unreadable(host.files(".log")[-1], 0)
    with pytest.raises(DamagedMetadataError, match=METADATA_DIRECTORY):
        await host.call(host.quorum.start)


@pytest.mark.parametrize("is_snapshot_valid", [True, False])
@pytest.mark.parametrize("suffix", [".log", "log-start-offset"])
@simulated
async def test_damaged_prefix_is_deleted_only_if_the_snapshot_is_valid(world, suffix, is_snapshot_valid):
    host = await stopped_host_with_snapshots(world)
    files = host.node.runtime.files
    segments = host.files(".log")
    files.write_atomic(host.files(suffix)[0], b"garbage" * 20)
    if not is_snapshot_valid:
        host.disk.corrupt(host.files(".checkpoint")[-1], 70)

    drop_damaged_prefix(files, DIRECTORY, CLUSTER_ID, FileRepairs())

    assert len(segments) > 1
    assert host.files(".log") == (segments[-1:] if is_snapshot_valid else segments)


@simulated
async def test_failed_snapshot_leaves_the_log_untrimmed(world):
    (host,) = await world.start()
    await host.write_snapshot()
    await host.create("orders")
    with patch.object(type(host.node.runtime.files), "write_atomic", side_effect=OSError(errno.ENOSPC, "disk full")):
        await host.write_snapshot()
    assert host.log.start_offset == 0

    await host.write_snapshot()
    assert host.log.start_offset > 0


@simulated
async def test_commit_succeeds_if_the_acknowledged_offset_cannot_be_stored(world, caplog):
    (host,) = await world.start()
    with patch.object(host.log._acknowledged, "_file", size=0) as file:
        file.append.side_effect = OSError(errno.ENOSPC, "disk full")
        await host.create("orders")
    assert host.log._acknowledged.path in caplog.text


@simulated
async def test_damaged_log_is_not_rebuilt_before_the_high_watermark_is_known(world):
    _, follower = await world.start(observers=1)
    await follower.stop()
    follower.is_isolated = True
    await follower.start()
    follower.disk.delete(follower.files(".log")[0])

    assert "damaged" in await follower.call(follower.quorum.failed)
    assert not follower.files(".checkpoint")


@simulated
async def test_failed_file_check_prevents_neither_commits_nor_shutdown(world, caplog):
    (host,) = await world.start()
    with patch.object(host.log, "check_files", side_effect=OSError(errno.EMFILE, "too many open files")):
        await eventually(lambda: "cannot check the files" in caplog.text, pause=1)
        await host.create("orders")
        await host.stop()
    await host.start()
    assert "orders" in host.quorum.image.topics


@simulated
async def test_log_that_starts_at_its_snapshot_is_intact_and_can_serve_it(world):
    (leader,) = await world.start()
    await leader.trim_log()
    follower = world.add_host()
    await follower.start()
    await follower.until_topic("second")
    assert follower.log.latest_snapshot().end_offset == follower.log.start_offset

    await follower.stop()
    record_start(follower.node.runtime.files, METADATA_DIRECTORY, follower.log.start_offset)
    repairs = Mock()
    drop_damaged_prefix(follower.node.runtime.files, DIRECTORY, CLUSTER_ID, repairs)
    repairs.record.assert_not_called()
