"""A broker's settings of the object store: the cloud tier and diskless topics, by the names of Kafka and its KIPs."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from sprawl.config.definitions import BOOLEAN, INT, LONG, MIB, STRING, at_least, setting
from sprawl_protocol.errors import ApiError, ErrorCode

if TYPE_CHECKING:
    from sprawl.config.broker import BrokerConfig
    from sprawl.config.topics import TopicConfig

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


def check_tier(
    config: TopicConfig, broker: BrokerConfig, *, internal: bool = False, before: TopicConfig | None = None
) -> None:
    """Checks a topic's settings by Kafka's rules. `before`: of a topic that is there already. Raises `ApiError`.

    The check runs when settings change, not when they are read. So accepted settings stay readable.
    """
    _check_diskless(config, broker, internal=internal, before=before)
    if not config.remote_storage_enable:
        if before is not None and before.remote_storage_enable and not config.remote_log_delete_on_disable:
            raise _refusal(
                "The topic has records in the cloud tier. To keep them and stop uploads, set "
                "remote.log.copy.disable=true, with remote.storage.enable=true. To delete them, set "
                "remote.storage.enable=false with remote.log.delete.on.disable=true."
            )
        return
    if internal:
        raise _refusal("Internal topics stay on the disk: remote.storage.enable is not theirs.")
    if not broker.remote_log_storage_system_enable:
        raise _refusal(
            "Tiered storage is disabled in the broker: remote.storage.enable needs "
            "remote.log.storage.system.enable=true, and sprawl.tier.url, on every node."
        )
    if config.deletes:
        _check_within("local.retention.ms", config.local_retention_ms, "retention.ms", config.retention_ms)
        _check_within("local.retention.bytes", config.local_retention_bytes, "retention.bytes", config.retention_bytes)
    _check_within("remote.copy.lag.ms", config.remote_copy_lag_ms, "local.retention.ms", config.local_ms)
    _check_within("remote.copy.lag.bytes", config.remote_copy_lag_bytes, "local.retention.bytes", config.local_bytes)


def _check_diskless(config: TopicConfig, broker: BrokerConfig, *, internal: bool, before: TopicConfig | None) -> None:
    if before is not None and before.diskless_enable != config.diskless_enable:
        raise _refusal(
            "diskless.enable cannot be changed after the topic was created, because its records would have to move. "
            "Create another topic, and copy the records with `sprawl-admin import` or MirrorMaker."
        )
    if not config.diskless_enable:
        if broker.sprawl_diskless_node and not internal:
            raise _refusal(
                "This node has no volume (sprawl.diskless.node=true), so all its topics are diskless: leave out "
                "diskless.enable=false."
            )
        return
    if internal:
        raise _refusal("Internal topics stay on the disk: diskless.enable is not theirs.")
    if not broker.diskless_storage_system_enable:
        raise _refusal(
            "Diskless topics are disabled in the broker: diskless.enable needs diskless.storage.system.enable=true, "
            "remote.log.storage.system.enable=true and sprawl.tier.url on every node."
        )
    if not config.remote_storage_enable or config.remote_log_copy_disable:
        raise _refusal(
            "A diskless topic has its records in the cloud tier only: it needs remote.storage.enable=true and "
            "remote.log.copy.disable=false."
        )


def _check_within(name: str, value: int, limit_name: str, limit: int) -> None:
    """Raises `ApiError` if a value is above its limit. -1 means no limit; a derived value always fits."""
    derived = -2 if name.startswith("local.") else -1
    if limit >= 0 and value != derived and not 0 <= value <= limit:
        shown = "-1, no limit" if value == -1 else value
        raise _refusal(
            f"{name} ({shown}) must not be above {limit_name} ({limit}). Change either, or set {name}={derived}: "
            "then it follows the other."
        )


def _refusal(text: str) -> ApiError:
    return ApiError(ErrorCode.INVALID_CONFIG, text)
