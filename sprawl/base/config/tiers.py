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
        BOOLEAN, False, "Enables the cloud tier (tiered storage), so that topics can set `remote.storage.enable=true`."
    )
    sprawl_tier_url: str = setting(
        STRING,
        "",
        "Location of the cloud tier: `s3://bucket/prefix`, `gs://bucket/prefix`, `az://container/prefix` or "
        "`file:///directory`. Credentials are configured as for the cloud provider's own tools. Defaults to `tier` "
        "in the data directory, which suits only a single broker.",
    )
    sprawl_tier_by_default: bool = setting(
        BOOLEAN,
        False,
        "Sets `remote.storage.enable=true` on new topics that do not specify it, so that they are backed up. "
        "Requires the cloud tier on all brokers.",
        dynamic=True,
    )
    sprawl_defaults_unconfirmed: bool = setting(
        BOOLEAN,
        False,
        "Suspends compaction and default retention after a restore or recovery whose backup lacked the broker "
        "defaults. Check the brokers' retention settings, then unset this setting to resume compaction and retention.",
        dynamic=True,
    )
    sprawl_tier_replica_url: str = setting(
        STRING,
        "",
        "Location of a copy of the cloud tier in another region, for disaster recovery, in the format of "
        "`sprawl.tier.url`. Append `?profile=NAME` to use the endpoint, region and credentials of an AWS profile, or "
        "`?account=NAME` for another Azure storage account. Empty disables the copy.",
    )
    sprawl_tier_replica_bytes_per_second: int = setting(
        LONG,
        67_108_864,
        "Maximum rate, in bytes/s, at which a broker uploads to `sprawl.tier.replica.url`.",
        at_least(1),
    )
    sprawl_tier_cache_bytes: int = setting(
        LONG, _GIB, "Size, in bytes, of the disk cache for data read from the cloud tier.", at_least(0)
    )
    sprawl_tier_idle_ms: int = setting(
        LONG,
        -1,
        "Time without reads, in ms, after which an uploaded segment is evicted from local disk, even before its "
        "local retention ends. -1 disables early eviction.",
        at_least(-1),
    )
    sprawl_tier_delete_grace_ms: int = setting(
        LONG,
        60_000,
        "Delay, in ms, before objects that a log no longer needs are deleted from the cloud tier.",
        at_least(0),
    )
    sprawl_tier_trash_ms: int = setting(
        LONG,
        86_400_000,
        "Maximum time, in ms, that a deleted segment stays in the bucket's trash, where `tier undelete` can restore "
        "it. A segment younger than this limit is kept only for a period equal to its age. 0 disables the trash.",
        at_least(0),
        dynamic=True,
    )
    sprawl_tier_page_segments: int = setting(
        INT,
        480,
        "Number of old segments per page of the cloud tier's catalog. Pages are stored in the bucket, which saves "
        "broker memory. 0 creates no new pages.",
        between(0, 1000),
    )
    sprawl_tier_orphan_grace_ms: int = setting(
        LONG,
        3_600_000,
        "Age, in ms, at which orphaned objects are deleted from the cloud tier. The objects of a deleted topic are "
        "kept for the same time.",
        at_least(1),
    )
    sprawl_tier_uploads_max: int = setting(
        INT, 4, "Maximum number of concurrent segment uploads per broker.", at_least(1)
    )
    sprawl_tier_upload_timeout_ms: int = setting(
        LONG, 1_800_000, "Timeout, in ms, after which the upload of a segment is restarted.", at_least(1)
    )
    sprawl_tier_backup_interval_ms: int = setting(
        LONG,
        30_000,
        "Interval, in ms, between updates of the cluster's backup in the bucket. New topics are added within 4 "
        "seconds.",
        at_least(100),
    )
    sprawl_tier_backup_age_ms: int = setting(
        LONG,
        900_000,
        "Time, in ms, within which new records of tiered topics reach the bucket. With -1, they are uploaded only "
        "after their segment is closed.",
        at_least(-1),
    )
    sprawl_tier_verify_interval_ms: int = setting(
        LONG,
        2_592_000_000,
        "Period, in ms, over which leaders verify all their segments in the cloud tier, to detect corruption while a "
        "replica still has the records. -1 disables verification.",
        at_least(-1),
    )
    sprawl_tier_verify_bytes_per_second: int = setting(
        LONG,
        10_485_760,
        "Maximum rate, in bytes/s, at which a broker reads segments from the cloud tier to verify them.",
        at_least(1),
    )
    remote_log_manager_task_interval_ms: int = setting(
        LONG,
        1000,
        "Interval, in ms, between checks for segments to upload to the cloud tier or delete from it. Kafka's default "
        "is 30000.",
        at_least(1),
    )
    remote_fetch_max_wait_ms: int = setting(
        INT,
        500,
        "Maximum time, in ms, that a fetch waits for the cloud tier before it returns without records.",
        at_least(1),
        dynamic=True,
    )
    remote_list_offsets_request_timeout_ms: int = setting(
        LONG,
        30_000,
        "Maximum time, in ms, that an offset lookup by timestamp waits for the cloud tier.",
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
        "Lets this broker lead diskless topics, whose records are stored only in the object store. Requires "
        "`remote.log.storage.system.enable`. Set it on every broker.",
    )
    sprawl_diskless_node: bool = setting(
        BOOLEAN,
        False,
        "Stores all of the broker's state in the object store, so that a single-broker cluster needs no persistent "
        "volume. Enables the cloud tier and diskless topics, and requires `sprawl.tier.url`.",
    )
    log_diskless_enable: bool = setting(
        BOOLEAN,
        False,
        "Makes new topics diskless unless they specify `diskless.enable`. Internal topics are exempt.",
        dynamic=True,
    )
    diskless_append_commit_interval_ms: int = setting(
        INT,
        250,
        "Minimum interval, in ms, between a broker's uploads of new diskless records to the object store.",
        at_least(1),
    )
    diskless_append_buffer_max_bytes: int = setting(
        INT,
        4 * MIB,
        "Bytes of buffered diskless records that trigger an upload before `diskless.append.commit.interval.ms` has "
        "elapsed.",
        at_least(65_536),
    )
    sprawl_diskless_unstored_bytes: int = setting(
        LONG,
        64 * MIB,
        "Maximum bytes of diskless records that can wait for the object store. Above this limit, producers get a "
        "retriable error.",
        at_least(1),
    )
