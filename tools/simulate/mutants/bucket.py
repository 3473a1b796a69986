"""Bugs that let a mistake of the cluster or its operator damage the bucket."""

from __future__ import annotations

from typing import Final

from tools.simulate.planting import Mutant

_LOGS: Final = "sprawl.server.recovery.logs:RecoveredLogs.plan"


def _bug(name: str, mistake: str, where: str, old: str, new: str, **world: object) -> Mutant:
    return Mutant(name, where, old, new, story="mistake", world={"mistake": mistake, "workloads": (), **world})


def _identity_bug(name: str, step: str, where: str, old: str, new: str, **world: object) -> Mutant:
    options = {
        "step": step,
        "workloads": (),
        "nodes": 1,
        "replicas": 1,
        "min_isr": 1,
        "starts_unshared": False,
        **world,
    }
    return Mutant(name, f"sprawl.{where}", old, new, story="bucket", world=options)


_IDENTITY: Final = (
    _identity_bug(
        "empty-store-is-adopted",
        "swap_stores",
        "tiers.bucket.identity:ExpectedBucket.accept",
        "not wanted.bucket_id and evidence.metadata_offset < self.binding.offset",
        "False",
    ),
    _identity_bug(
        "any-bucket-id-passes",
        "swap_stores",
        "tiers.bucket.identity:ExpectedBucket.accept",
        "wanted.bucket_id and wanted.bucket_id != self.binding.id",
        "False",
        wrong_stores=("unshared",),
    ),
    _identity_bug(
        "upload-is-not-verified",
        "swap_stores",
        "tiers.upload.uploads:Uploads._put",
        "await self._bucket.fence.verify(name + LOG, name + MANIFEST)",
        "pass",
        is_directory=True,
        swaps_during_uploads=True,
        diskless=(),
    ),
    _identity_bug(
        "journal-is-not-verified",
        "swap_stores",
        "tiers.diskless.writer:JournalWriter._store_object",
        "not await self._is_in_bucket(key)",
        "False",
        is_directory=True,
        diskless=("invoices", "ledger"),
    ),
    _identity_bug(
        "right-store-stays-rejected",
        "swap_stores",
        "tiers.bucket.fence:BucketFence._claim",
        "if self._first is not None:",
        "if self.losses:\n        raise ForeignBucket('it was lost once')\n    if self._first is not None:",
    ),
    _identity_bug(
        "disk-drops-segments-without-bucket",
        "start_over",
        "tiers.service:TierService._is_in_bucket",
        "self.usable and",
        "",
    ),
    _identity_bug(
        "reset-keeps-the-former-catalog",
        "start_over",
        "tiers.catalog.catalog:Catalog.is_abandoned",
        "bool(segment_tag)",
        "False",
    ),
    _identity_bug(
        "restore-ignores-writers",
        "restore_as_drill",
        "tiers.restore.bucket_writers:find_writer",
        "if not deadlines:",
        "if True:",
    ),
)


MUTANTS: Final = (
    *_IDENTITY,
    _bug(
        "restore-forgets-defaults",
        "forget_retention",
        "sprawl.tiers.restore.restore_directory:restored_settings",
        "records += defaults.records",
        "pass",
    ),
    _bug(
        "bucket-gets-no-stamps",
        "revert_single_node",
        "sprawl.tiers.bucket.fence:BucketFence._compare_stamp",
        "stamp != known",
        "known is None",
    ),
    _bug(
        "peers-keep-no-stamps",
        "revert_voter",
        "sprawl.storage.files.directory_stamps:DirectoryStamps.advance",
        "dict(self.witnessed)",
        "{}",
        tiered=False,
    ),
    _bug(
        "clone-seeks-no-original",
        "start_clone",
        "sprawl.node.wiring.stamps_feature:reject_running_original",
        "stamps.running_at is None",
        "True",
        tiered=False,
    ),
    _bug(
        "restore-needs-the-marker",
        "expire_marker",
        "sprawl.tiers.backup.backup_reading:owner_of",
        "await newest_backup_owner(store)",
        "''",
    ),
    _bug(
        "any-node-may-join",
        "join_without_tier",
        "sprawl.node.wiring.tiers_feature:TiersFeature.check_may_join",
        "not others or not tiered",
        "True",
    ),
    _bug("recovery-ignores-newer-groups", "recover_behind_groups", _LOGS, "self._take_offsets(self._bucket)", "pass"),
    _bug("recovery-ignores-trims", "recover_behind_groups", _LOGS, "self._take_log_starts(self._bucket)", "pass"),
    _bug(
        "first-upload-sets-the-moment",
        "lose_first_upload",
        "sprawl.tiers.restore.restore_moment:find_moment",
        "topics_without_backup(plan)",
        "backup.left_out",
    ),
    _bug(
        "segments-skip-the-trash",
        "delete_by_a_bug",
        "sprawl.tiers.bucket.trash:SegmentTrash.discard",
        "marker is None",
        "True",
    ),
)
