"""Broker settings for the object store, the cloud tier and diskless topics, with the names of Kafka and its KIPs."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from sprawl.base.config.definitions import BOOLEAN, INT, LONG, MIB, STRING, at_least, between, setting

if TYPE_CHECKING:
    pass

_GIB: Final = 1024 * 1024 * 1024


@dataclass(frozen=True, kw_only=True)
class TierConfig:
    remote_log_storage_system_enable: bool = setting(
        BOOLEAN, False, "Turns the cloud tier on. Topics can then set `remote.storage.enable=true`."
    )
    sprawl_tier_url: str = setting(
        STRING,
        "",
        "Location of the cloud tier: `s3://bucket/prefix`, `gs://bucket/prefix` or `az://container/prefix`, with "
        "credentials as for the cloud's own tools; or `file:///directory`. Empty: the directory `tier` in the data "
        "directory, for a single node.",
    )
    sprawl_tier_by_default: bool = setting(
        BOOLEAN,
        False,
        "New topics get `remote.storage.enable=true`, and so a backup, unless they set it. All nodes need a tier.",
        dynamic=True,
    )
    sprawl_defaults_unconfirmed: bool = setting(
        BOOLEAN,
        False,
        "Stops compaction, and all retention that depends on a broker's default. A restore or a recovery sets it if "
        "the backup lacks these defaults.",
        dynamic=True,
    )
    sprawl_tier_replica_url: str = setting(
        STRING,
        "",
        "Location of a copy in another region, from which the cluster can be restored, in the form of "
        "`sprawl.tier.url`. With `?profile=NAME`, endpoint, region and credentials come from this AWS profile. "
        "`?account=NAME` names another storage account of Azure. Empty: no copy.",
    )
    sprawl_tier_replica_bytes_per_second: int = setting(
        LONG, 67_108_864, "Largest rate at which a node uploads to it.", at_least(1)
    )
    sprawl_tier_cache_bytes: int = setting(
        LONG, _GIB, "Size of the cache on the disk for data read from the cloud tier.", at_least(0)
    )
    sprawl_tier_idle_ms: int = setting(
        LONG,
        -1,
        "Time without reads from the disk after which an uploaded segment leaves the disk, before its local "
        "retention ends; -1: never.",
        at_least(-1),
    )
    sprawl_tier_delete_grace_ms: int = setting(
        LONG, 60_000, "Time after which objects that the log no longer needs are deleted.", at_least(0)
    )
    sprawl_tier_trash_ms: int = setting(
        LONG,
        86_400_000,
        "A deleted segment stays in the bucket for as long as it or its newest record had existed, up to this time, so "
        "that `tier undelete` can restore its records. 0 disables the trash.",
        at_least(0),
        dynamic=True,
    )
    sprawl_tier_page_segments: int = setting(
        INT,
        480,
        "Old segments in one page of the tier's catalog. Pages are in the bucket, and cost no memory. Versions before "
        "0.6.0 cannot run a cluster that has had pages. 0: no new pages.",
        between(0, 1000),
    )
    sprawl_tier_orphan_grace_ms: int = setting(
        LONG,
        3_600_000,
        "Age at which orphaned objects are deleted, and time until the objects of a deleted topic are deleted.",
        at_least(1),
    )
    sprawl_tier_uploads_max: int = setting(
        INT, 4, "Number of segments that a node uploads at the same time.", at_least(1)
    )
    sprawl_tier_upload_timeout_ms: int = setting(
        LONG, 1_800_000, "Longest time for the upload of one segment. Then the upload starts again.", at_least(1)
    )
    sprawl_tier_backup_interval_ms: int = setting(
        LONG,
        30_000,
        "Time between two updates of the cluster's backup in the bucket. New topics are in it within 4 seconds.",
        at_least(100),
    )
    sprawl_tier_backup_age_ms: int = setting(
        LONG,
        900_000,
        "Time within which new records of tiered topics reach the bucket; -1: only when their segment is closed.",
        at_least(-1),
    )
    sprawl_tier_verify_interval_ms: int = setting(
        LONG,
        2_592_000_000,
        "Time in which leaders read and check all their segments in the cloud tier once, so that damage is found "
        "while a replica still has the records. -1: never.",
        at_least(-1),
    )
    sprawl_tier_verify_bytes_per_second: int = setting(
        LONG, 10_485_760, "Largest rate at which a node reads the cloud tier for that check.", at_least(1)
    )
    remote_log_manager_task_interval_ms: int = setting(
        LONG, 1000, "Time between two checks for segments to upload or delete. (Kafka: 30000.)", at_least(1)
    )
    remote_fetch_max_wait_ms: int = setting(
        INT,
        500,
        "Longest time for which a fetch waits for the cloud tier. Then the response has no records.",
        at_least(1),
        dynamic=True,
    )
    remote_list_offsets_request_timeout_ms: int = setting(
        LONG,
        30_000,
        "Longest time for which a search by timestamp waits for the cloud tier.",
        at_least(1),
        dynamic=True,
    )


WITHOUT_VOLUME: Final[Mapping[str, str]] = {
    "remote.log.storage.system.enable": "true",
    "diskless.storage.system.enable": "true",
    "log.diskless.enable": "true",
    "sprawl.forecast.enable": "false",  # it writes records also if no client does, and each costs a request
}
"""Settings that `sprawl.diskless.node` implies, unless they are given."""


@dataclass(frozen=True, kw_only=True)
class DisklessConfig:
    """Names as in KIP-1150 and KIP-1163 where they have one."""

    diskless_storage_system_enable: bool = setting(
        BOOLEAN,
        False,
        "Lets this node lead diskless topics, whose records are only in the object store. Needs "
        "`remote.log.storage.system.enable`. Set it on every node.",
    )
    sprawl_diskless_node: bool = setting(
        BOOLEAN,
        False,
        "Keeps everything that this node knows in the object store, so that it needs no volume. For a cluster of one "
        "node. Turns on the cloud tier and diskless topics; needs `sprawl.tier.url`.",
    )
    log_diskless_enable: bool = setting(
        BOOLEAN,
        False,
        "New topics are diskless unless they set `diskless.enable`. Internal topics never are.",
        dynamic=True,
    )
    diskless_append_commit_interval_ms: int = setting(
        INT,
        250,
        "Shortest time between two objects in which a node stores new records of diskless topics.",
        at_least(1),
    )
    diskless_append_buffer_max_bytes: int = setting(
        INT, 4 * MIB, "Size at which such an object is stored at once.", at_least(65_536)
    )
    sprawl_diskless_unstored_bytes: int = setting(
        LONG,
        64 * MIB,
        "Size of the records that may wait for the object store. Above it, producers get an error and retry.",
        at_least(1),
    )
