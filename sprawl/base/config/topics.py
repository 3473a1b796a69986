"""Topic settings: Kafka's keys with Kafka's meaning, and those with the prefix `sprawl.`.

`TopicConfig` combines a topic's overrides with the broker's defaults, and raises `ApiError` with INVALID_CONFIG for
invalid values. Parsing, validation, DescribeConfigs and the documentation are all derived from one declaration per key.
Keys without an effect are accepted and validated, and their description gives the reason.
"""

from __future__ import annotations

import difflib
import logging
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, fields, replace
from functools import cached_property
from typing import Any, Final
from uuid import UUID

from sprawl.base.config.append_rules import AppendRules
from sprawl.base.config.append_rules import Durability as Durability
from sprawl.base.config.definitions import (
    BOOLEAN,
    DOUBLE,
    HOURS,
    INT,
    LIST,
    LONG,
    MINUTES,
    STRING,
    UNSET_OR_POSITIVE,
    Allowed,
    ConfigType,
    Definition,
    InvalidValueError,
    Synonym,
    at_least,
    attribute,
    between,
    definitions_of,
    list_of,
    one_of,
    setting,
)
from sprawl.base.config.delays import LONGEST_DELAY_MS
from sprawl.base.config.formats import KeyFormat, KeySettings, ValueFormat
from sprawl.base.config.tables import OTHER_TABLES, TableLayout, column_problem
from sprawl.base.config.validation import DEFAULT_STRATEGY, STRATEGY, SchemaRule, SubjectStrategy
from sprawl_protocol.errors import ApiError, ErrorCode

log = logging.getLogger(__name__)

TRAFFIC_DROP_LEVEL: Final = "sprawl.traffic.drop.level"
WAIT_BYTES: Final = "sprawl.retention.wait.bytes"
WAIT_GROUPS: Final = "sprawl.retention.wait.groups"
ACCEPTED_LOSS: Final = "sprawl.accepted.loss"
MIN_IN_SYNC: Final = "min.insync.replicas"
FOREVER: Final = 2**63 - 1
_DISKLESS_SEGMENT_BYTES: Final = 64 * 1024 * 1024
"""Largest segment of a diskless topic. A new leader reads up to this many bytes per partition."""


SET_BY_USERS: Final = one_of(*(each.value for each in (Durability.FSYNC, Durability.DISK, Durability.MEMORY)))


class _Derives:
    """Adds a `__dict__` to a slotted settings class, so that `cached_property` can cache values that each
    batch needs."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TopicConfig(_Derives):
    cleanup_policy: tuple[str, ...] = setting(
        LIST,
        ("delete",),
        "How old records are removed: `delete` removes segments by age and size, and `compact` keeps the latest "
        "record of each key. You can combine both. An empty list disables cleanup.",
        list_of("compact", "delete"),
    )
    compression_type: str = setting(
        STRING,
        "producer",
        "Compression codec of stored batches. With `producer`, each batch keeps the codec that it arrived with.",
        one_of("uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"),
    )
    compression_gzip_level: int = setting(
        INT,
        -1,
        "Compression level when `compression.type` is `gzip`. -1 selects the library's default.",
        Allowed("from 1 to 9, or -1", lambda value: 1 <= value <= 9 or value == -1),
    )
    compression_lz4_level: int = setting(INT, 9, "Compression level when `compression.type` is `lz4`.", between(1, 17))
    compression_zstd_level: int = setting(
        INT, 3, "Compression level when `compression.type` is `zstd`.", between(-131072, 22)
    )
    delete_retention_ms: int = setting(
        LONG, 86_400_000, "How long a tombstone remains readable after compaction, in ms.", at_least(0)
    )
    diskless_enable: bool = setting(
        BOOLEAN,
        False,
        "Stores the topic's records only in the object store, so that any broker can lead its partitions. Can be set "
        "only when the topic is created.",
    )
    diskless_segment_ms: int = setting(
        LONG,
        900_000,
        "Maximum time, in ms, until the records of a diskless topic are written to a segment in the cloud tier.",
        at_least(1),
    )
    errors_deadletterqueue_group_enable: bool = setting(
        BOOLEAN, False, "Allows share groups to use this topic as their dead-letter queue."
    )
    file_delete_delay_ms: int = setting(
        LONG, 60_000, "Delay, in ms, between removing a segment from the log and deleting its file.", at_least(0)
    )
    flush_messages: int = setting(
        LONG, FOREVER, "Number of appended records that triggers an fsync of the log.", at_least(1)
    )
    flush_ms: int = setting(LONG, FOREVER, "Time, in ms, after which appended records are fsynced.", at_least(0))
    follower_replication_throttled_replicas: tuple[str, ...] = setting(
        LIST,
        (),
        "Replicas that `follower.replication.throttled.rate` applies to, as `partition:broker` pairs, or `*` for all.",
    )
    index_interval_bytes: int = setting(
        INT,
        4096,
        "Minimum number of record bytes between two index entries. Small batches are indexed about once per 64 KB.",
        at_least(0),
    )
    internal_segment_bytes: int | None = setting(
        INT,
        None,
        "Segment size in bytes for tests, which may be below the minimum of `segment.bytes`.",
        at_least(1),
        internal=True,
    )
    leader_replication_throttled_replicas: tuple[str, ...] = setting(
        LIST,
        (),
        "Replicas that `leader.replication.throttled.rate` applies to, as `partition:broker` pairs, or `*` for all.",
    )
    local_retention_bytes: int = setting(
        LONG,
        -2,
        "How many bytes of a tiered partition stay on local disk after upload. -2 uses `retention.bytes`.",
        at_least(-2),
    )
    local_retention_ms: int = setting(
        LONG,
        -2,
        "How long the records of a tiered topic stay on local disk, in ms. Only uploaded records are removed. -2 "
        "uses `retention.ms`.",
        at_least(-2),
    )
    max_compaction_lag_ms: int = setting(
        LONG, FOREVER, "Maximum time, in ms, until a new record is compacted.", at_least(1)
    )
    max_decompressed_message_bytes: int = setting(
        INT,
        2_147_483_639,
        "Maximum decompressed size, in bytes, of a record in a producer's compressed batch.",
        at_least(1),
    )
    max_message_bytes: int = setting(
        INT,
        1_048_588,
        "Maximum size of a record batch in bytes, measured after the producer has compressed it.",
        at_least(0),
    )
    message_timestamp_after_max_ms: int = setting(
        LONG, 3_600_000, "How far a record's timestamp may be ahead of the broker's clock, in ms.", at_least(0)
    )
    message_timestamp_before_max_ms: int = setting(
        LONG, FOREVER, "How far a record's timestamp may be behind the broker's clock, in ms.", at_least(0)
    )
    message_timestamp_type: str = setting(
        STRING,
        "CreateTime",
        "Source of record timestamps: the producer (`CreateTime`), or the broker's clock at append (`LogAppendTime`).",
        one_of("CreateTime", "LogAppendTime"),
    )
    min_cleanable_dirty_ratio: float = setting(
        DOUBLE, 0.5, "Fraction of a log's bytes that must be uncompacted before compaction starts.", between(0, 1)
    )
    min_compaction_lag_ms: int = setting(
        LONG, 0, "How long a new record is exempt from compaction, in ms.", at_least(0)
    )
    min_insync_replicas: int = setting(
        INT,
        1,
        "Minimum number of in-sync replicas for a write with `acks=all` to succeed. Unless the topic or the brokers "
        "set it, a partition with three or more replicas requires 2.",
        at_least(1),
    )
    has_explicit_min_isr: bool = False
    """True if the topic or the broker sets `min.insync.replicas`."""
    preallocate: bool = setting(
        BOOLEAN,
        False,
        "Allocates the file of a new segment at its full size.",
        inert="segment files grow with each append, and modern file systems need no preallocation",
    )
    remote_copy_lag_bytes: int = setting(
        LONG,
        -1,
        "Uploads a closed segment once this many bytes follow it in the log. 0 uploads immediately, and -1 uses "
        "`local.retention.bytes`.",
        at_least(-1),
    )
    remote_copy_lag_ms: int = setting(
        LONG,
        0,
        "Uploads a closed segment once its newest record reaches this age, in ms. 0 uploads immediately, and -1 uses "
        "`local.retention.ms`.",
        at_least(-1),
    )
    remote_log_copy_disable: bool = setting(
        BOOLEAN, False, "Stops the topic's uploads to the cloud tier. Uploaded records remain readable."
    )
    remote_log_delete_on_disable: bool = setting(
        BOOLEAN, False, "Deletes the topic's records from the cloud tier when `remote.storage.enable` is set to false."
    )
    remote_storage_enable: bool = setting(
        BOOLEAN, False, "Enables tiered storage, which uploads the topic's records to the cloud tier."
    )
    retention_bytes: int = setting(
        LONG,
        -1,
        "Size limit of each partition in bytes, above which its oldest segments are deleted. -1 means no limit.",
    )
    retention_ms: int = setting(
        LONG,
        604_800_000,
        "Retention time in ms. A segment is deleted once its newest record is older than this. -1 means no limit.",
        at_least(-1),
    )
    segment_bytes: int = setting(
        INT,
        1_073_741_824,
        "Maximum segment size in bytes. The log rolls before a batch that would exceed it.",
        at_least(1_048_576),
    )
    segment_index_bytes: int = setting(
        INT,
        10_485_760,
        "Size of a segment's index file in bytes.",
        at_least(4),
        inert="the message index is in RocksDB, which needs no fixed size",
    )
    segment_jitter_ms: int = setting(
        LONG,
        0,
        "Upper bound, in ms, of a random time that is subtracted from `segment.ms`, so that partitions do not all "
        "roll together.",
        at_least(0),
    )
    segment_ms: int = setting(
        LONG, 604_800_000, "Age, in ms, at which the active segment is closed and a new one starts.", at_least(1)
    )
    unclean_leader_election_enable: bool = setting(
        BOOLEAN, False, "Allows an out-of-sync replica to become the leader, which can lose records."
    )
    sprawl_durability: Durability = setting(
        STRING,
        Durability.FSYNC,
        "Where a record must be before a replica counts it as stored: on stable storage (`fsync`), in the page cache "
        "(`disk`), or in the broker's memory (`memory`). With `memory`, only the other replicas have the record "
        "after a crash.",
        SET_BY_USERS,
        enum=Durability,
    )
    sprawl_delete_protection: bool = setting(
        BOOLEAN,
        False,
        "Rejects requests to delete the topic or its records. Retention and compaction still apply. Defaults to true "
        "for internal topics and `_schemas`.",
    )
    sprawl_retention_wait_groups: tuple[str, ...] = setting(
        LIST,
        (),
        "Consumer or share groups that retention waits for. Their offsets do not expire, and their unread records and "
        "tombstones are kept, unless `sprawl.retention.wait.bytes` is exceeded.",
    )
    sprawl_retention_wait_bytes: int = setting(
        LONG,
        FOREVER,
        "Partition size, in bytes, up to which retention waits for the groups in `sprawl.retention.wait.groups`. By "
        "default, unread records can fill the disk, which then rejects writes.",
        at_least(0),
    )
    sprawl_accepted_loss: tuple[str, ...] = setting(
        LIST,
        (),
        "The topic ID and each partition's leader epoch at the last `sprawl-admin topic accept-loss`.",
        internal=True,
    )
    sprawl_traffic_drop_level: str = setting(
        STRING,
        "advice",
        "How the cluster reports that the topic receives far fewer records than usual: as `advice`, as a `warning` "
        "that raises an alert, or not at all (`off`).",
        one_of("advice", "warning", "off"),
    )
    sprawl_link: str = setting(
        STRING,
        "",
        "Name of the link that mirrors this topic from another cluster, or empty if the topic is not a mirror. Only "
        "`sprawl-admin link` can change it.",
    )
    sprawl_link_stopped: str = setting(
        STRING, "", "Reason why mirroring of this topic has stopped, or empty if it has not. Managed by the link."
    )
    sprawl_link_promoted: str = setting(
        STRING,
        "",
        "Link that mirrored this topic until the topic was promoted, and the partitions' end offsets at that time. "
        "Managed by the link.",
    )
    sprawl_link_epochs: str = setting(
        STRING,
        "",
        "Mapping between local leader epochs and those of the source, for a topic that has failed back. Managed by "
        "the link.",
    )
    sprawl_link_stale: str = setting(
        STRING,
        "",
        "Reason why a compacted mirror may lack some keys, or still hold keys that its source has deleted. Managed "
        "by the link.",
    )
    sprawl_link_begun: int = setting(
        LONG, 0, "Creation time of a compacted mirror, in ms since the epoch. Managed by the link."
    )
    sprawl_deliver_to: str = setting(
        STRING,
        "",
        "Makes this a delay topic, whose records are delivered to the named topic when they are due. Can be set only "
        "when the topic is created.",
    )
    sprawl_deliver_after_ms: int = setting(
        LONG,
        0,
        "Delay, in ms, for records of a delay topic that have neither a `deliverAt` nor a `deliverAfter` header. 0 "
        "rejects such records. Can be set only when the topic is created.",
        between(0, LONGEST_DELAY_MS),
    )
    sprawl_deliver_key_check: bool = setting(
        BOOLEAN,
        False,
        "Makes a compacted delay topic reject records that are not in the partition that Java's producer chooses for "
        "their key, because other clients could not cancel them. New compacted delay topics get `true`.",
    )
    confluent_value_schema_validation: bool = setting(
        BOOLEAN,
        False,
        "Rejects records whose value lacks the ID of a schema that is registered under the topic's subject.",
    )
    confluent_key_schema_validation: bool = setting(
        BOOLEAN,
        False,
        "Rejects records whose key lacks the ID of a schema that is registered under the topic's subject.",
    )
    confluent_value_subject_name_strategy: str = setting(
        STRING,
        DEFAULT_STRATEGY,
        "How schema validation derives the subject for record values. Use the same strategy as the serializers.",
        STRATEGY,
    )
    confluent_key_subject_name_strategy: str = setting(
        STRING,
        DEFAULT_STRATEGY,
        "How schema validation derives the subject for record keys. Use the same strategy as the serializers.",
        STRATEGY,
    )
    redpanda_value_schema_id_validation: bool = setting(BOOLEAN, False, "Alias of `confluent.value.schema.validation`.")
    redpanda_key_schema_id_validation: bool = setting(BOOLEAN, False, "Alias of `confluent.key.schema.validation`.")
    redpanda_value_subject_name_strategy: str = setting(
        STRING, SubjectStrategy.TOPIC.value, "Alias of `confluent.value.subject.name.strategy`.", STRATEGY
    )
    redpanda_key_subject_name_strategy: str = setting(
        STRING, SubjectStrategy.TOPIC.value, "Alias of `confluent.key.subject.name.strategy`.", STRATEGY
    )
    sprawl_schema_content_validation: bool = setting(
        BOOLEAN,
        False,
        "Rejects values that do not conform to their schema, and keys too if key validation is enabled. JSON without "
        "a schema ID must conform to the subject's latest JSON Schema.",
    )
    sprawl_key_format: str = setting(
        STRING,
        KeyFormat.AUTO.value,
        "How `topic get`, erasure, `latest()` and tables compare keys: as `bytes`, by their fields in `json`, or also "
        "by any registered `schema` whose ID they begin with. `auto` decides from the topic's subjects and keys.",
        one_of(*KeyFormat),
    )
    sprawl_value_format: str = setting(
        STRING,
        ValueFormat.AUTO.value,
        "Whether an upsert table reads each value as a `row`, or as a change event of `debezium` if it has an `op`. "
        "`auto` requires a complete event.",
        one_of(*ValueFormat),
    )
    sprawl_table_mode: str = setting(
        STRING,
        "off",
        "Also writes the topic to an Apache Iceberg table, unless `off`. Values are decoded by their schema or as "
        "JSON (`auto`), only as JSON (`json`), by their schema ID (`value_schema_id_prefix`) or by the subject's "
        "latest schema (`value_schema_latest`), or are stored as bytes (`key_value`). `upsert` decodes like `auto`, "
        "but keeps only the current row of each key, and applies Debezium's change events.",
        one_of("off", "auto", "json", "value_schema_id_prefix", "value_schema_latest", "key_value", "upsert"),
    )
    sprawl_table_connect_types: bool = setting(
        BOOLEAN,
        False,
        "Makes SQL and the topic's table read the payload of Kafka Connect's JSON envelope, and the logical types of "
        "Connect and Debezium in JSON and Avro. An upsert table always does.",
    )
    sprawl_table_target_lag_ms: int = setting(
        LONG, 60_000, "Target time, in ms, until a new record appears in the topic's Iceberg table.", at_least(1000)
    )
    sprawl_table_columns: str = setting(
        STRING,
        "",
        "Column types for the topic's table, which override those inferred from values or schemas, such as `amount "
        "decimal(10,2), customer.since timestamptz`.",
        Allowed(
            "a list of NAME TYPE, such as `amount double, created timestamptz`",
            lambda text: not column_problem(text),
            column_problem,
        ),
    )
    sprawl_table_invalid_record_action: str = setting(
        STRING,
        "dlq_table",
        "What happens to records that `sprawl.table.mode` cannot decode: `dlq_table` writes them to the table "
        "`invalid/<topic>`, and `drop` omits them.",
        one_of("dlq_table", "drop"),
    )
    sprawl_table_retention_ms: int = setting(
        LONG,
        -1,
        "Age, in ms, at which rows are deleted from the topic's table, a whole file at a time. -1 means no limit, "
        "and -2 uses `retention.ms`.",
        at_least(-2),
    )
    sprawl_table_history_expire_max__snapshot__age__ms: int = setting(
        LONG,
        432_000_000,
        "Age, in ms, at which the table's snapshots expire, like the Iceberg property of the same name. The table "
        "always keeps the latest 100 snapshots, and never keeps more than 3,000.",
        at_least(0),
    )
    sprawl_table_erase_lag_ms: int = setting(
        LONG,
        -1,
        "Time, in ms, within which a tombstone in a compacted topic erases its key's rows from all files of the "
        "table. Erasing also drops the table's older snapshots. -1 disables erasing.",
        Allowed("-1 or at least 60000", lambda lag: lag == -1 or lag >= 60_000),
    )
    sprawl_table_delete: bool = setting(
        BOOLEAN, True, "Deletes the Iceberg table once its deleted topic can no longer be undeleted."
    )

    @cached_property
    def durability(self) -> Durability:
        return Durability.STORE if self.diskless_enable else self.sprawl_durability

    @cached_property
    def deletes(self) -> bool:
        """True if old segments are deleted by time or size."""
        return "delete" in self.cleanup_policy

    @cached_property
    def compacts(self) -> bool:
        return "compact" in self.cleanup_policy

    @cached_property
    def table_layout(self) -> TableLayout:
        return TableLayout.of(self.sprawl_table_mode, connect_types=self.sprawl_table_connect_types)

    @cached_property
    def value_strategy(self) -> SubjectStrategy:
        return SubjectStrategy.of(self.confluent_value_subject_name_strategy, self.redpanda_value_subject_name_strategy)

    @cached_property
    def key_settings(self) -> KeySettings:
        names = self.confluent_key_subject_name_strategy, self.redpanda_key_subject_name_strategy
        return KeySettings(KeyFormat(self.sprawl_key_format), SubjectStrategy.of(*names))

    @cached_property
    def schema_rules(self) -> tuple[SchemaRule, ...]:
        """Empty if the topic takes records of any schema."""
        content = self.sprawl_schema_content_validation
        rules = []
        if self.confluent_key_schema_validation or self.redpanda_key_schema_id_validation:
            rules.append(SchemaRule("key", self.key_settings.strategy, content))
        if self.confluent_value_schema_validation or self.redpanda_value_schema_id_validation or content:
            rules.append(SchemaRule("value", self.value_strategy, content))
        return tuple(rules)

    @cached_property
    def may_validate_schemas(self) -> bool:
        """A delay topic obeys the rules of its target, too. A mirror leaves validation to its source."""
        return bool(self.schema_rules or self.sprawl_deliver_to) and not self.sprawl_link

    @cached_property
    def roll_ms(self) -> int:
        """Age at which a segment is rolled."""
        return min(self.segment_ms, self.max_compaction_lag_ms) if self.compacts else self.segment_ms

    @cached_property
    def max_segment_bytes(self) -> int:
        if self.internal_segment_bytes is not None:
            return self.internal_segment_bytes
        return min(self.segment_bytes, _DISKLESS_SEGMENT_BYTES) if self.diskless_enable else self.segment_bytes

    @cached_property
    def max_batch_bytes(self) -> int:
        return min(self.max_message_bytes, self.max_segment_bytes)

    @cached_property
    def closing_ms(self) -> int:
        """Age at which a segment is rolled even if no further record arrives."""
        return min(self.roll_ms, self.diskless_segment_ms) if self.diskless_enable else self.roll_ms

    @cached_property
    def has_short_ages(self) -> bool:
        """True if segments are synced or rolled after less than ten minutes, which requires precise timing."""
        return min(self.flush_ms, self.closing_ms) < 600_000

    @property
    def local_ms(self) -> int:
        """Time for which records of a tiered topic stay on the local disk. Compacted topics have no limit."""
        if self.diskless_enable and self.local_retention_ms == -2:
            return 0
        inherited = self.retention_ms if self.deletes else -1
        return inherited if self.local_retention_ms == -2 else self.local_retention_ms

    @property
    def local_bytes(self) -> int:
        inherited = self.retention_bytes if self.deletes else -1
        return inherited if self.local_retention_bytes == -2 else self.local_retention_bytes

    @property
    def copy_lag_ms(self) -> int:
        """Age at which a closed segment is uploaded; -1: at any age."""
        if self.diskless_enable:
            return 0  # the journal keeps these records until they are uploaded
        return self.local_ms if self.remote_copy_lag_ms == -1 else self.remote_copy_lag_ms

    @property
    def copy_lag_bytes(self) -> int:
        return self.local_bytes if self.remote_copy_lag_bytes == -1 else self.remote_copy_lag_bytes

    @cached_property
    def is_backed_up(self) -> bool:
        """True if records reach the bucket within `sprawl.tier.backup.age.ms`."""
        is_prompt = 0 in (self.copy_lag_ms, self.copy_lag_bytes) and not self.remote_log_copy_disable
        return self.diskless_enable or (self.remote_storage_enable and is_prompt)

    @cached_property
    def log_append_time(self) -> bool:
        return self.message_timestamp_type == "LogAppendTime"

    @property
    def compression_level(self) -> int | None:
        """The level for `compression_type`; None if it has none."""
        match self.compression_type:
            case "gzip":
                return None if self.compression_gzip_level == -1 else self.compression_gzip_level
            case "lz4":
                return self.compression_lz4_level
            case "zstd":
                return self.compression_zstd_level
            case _:
                return None

    @cached_property
    def append_rules(self) -> AppendRules:
        return AppendRules(**{rule.name: getattr(self, rule.name) for rule in fields(AppendRules)})

    @classmethod
    def of(cls, overrides: Mapping[str, str], broker: TopicDefaults | None = None) -> TopicConfig:
        """Applies a topic's overrides to the broker's defaults. Raises `ApiError(INVALID_CONFIG)`."""
        return cls.over({name: parse_topic_setting(name, text) for name, text in overrides.items()}, broker)

    @classmethod
    def accepted(cls, overrides: Mapping[str, str], broker: TopicDefaults) -> TopicConfig:
        """As `of`, for values that a cluster has accepted before. Never raises."""
        return cls.over(accepted_values(overrides), broker)

    @classmethod
    def over(cls, values: Mapping[str, Any], broker: TopicDefaults | None) -> TopicConfig:
        """Puts parsed values over the broker's defaults."""
        defaults = {} if broker is None else broker.topic_defaults
        own = {attribute(name): value for name, value in values.items()}
        is_explicit = MIN_IN_SYNC in values or (broker is not None and broker.has_explicit_min_isr)
        return cls(**{**defaults, **own}, has_explicit_min_isr=is_explicit)

    def accepts_loss(self, topic_id: UUID, partition: int, leader_epoch: int) -> bool:
        """Returns True if this leader's log wins over copies that have other or more records.

        An operator's decision names the leader epochs, so that it covers no loss of a later leader.
        """
        decision = self.sprawl_accepted_loss
        named = decision[:1] + decision[partition + 1 : partition + 2]
        return self.unclean_leader_election_enable or named == (str(topic_id), f"{partition}:{leader_epoch}")

    def min_insync_replicas_for(self, replicas: int) -> int:
        """Returns the `min.insync.replicas` of a partition with this many replicas."""
        return self.min_insync_replicas if self.has_explicit_min_isr else default_min_isr(replicas)

    def value_of(self, name: str) -> Any:
        return getattr(self, attribute(name))


def accepted_loss_text(topic_id: UUID, leader_epochs: Iterable[int]) -> str:
    """Returns the value of `sprawl.accepted.loss`, for the epochs of all partitions in order."""
    return ",".join([str(topic_id), *(f"{partition}:{epoch}" for partition, epoch in enumerate(leader_epochs))])


def default_min_isr(replicas: int) -> int:
    """Returns 2 if writes can then still succeed with one replica offline, and otherwise 1."""
    return 2 if replicas >= 3 else 1


_OWN: Final = definitions_of(TopicConfig)
_UNITS: Final = {"minutes": MINUTES, "hours": HOURS}


def _default(topic_key: str, value: Any = ..., kind: ConfigType | None = None) -> Any:
    """Declares the broker setting for a topic setting's default. Its type and value are the same unless given."""
    topic = _OWN[topic_key]
    if value is ...:
        value = topic.default if topic.enum is None else topic.enum(topic.default)
    return setting(
        kind or topic.type,
        value,
        f"Default for topics that do not set `{topic_key}`.",
        UNSET_OR_POSITIVE if topic_key == "retention.ms" else topic.allowed,
        inert=topic.inert,
        dynamic=True,
        enum=topic.enum,
        topic_key=topic_key,
    )


@dataclass(frozen=True, kw_only=True)
class TopicDefaults:
    """A broker's defaults for the settings of topics."""

    log_cleanup_policy: tuple[str, ...] = _default("cleanup.policy")
    compression_type: str = _default("compression.type")
    compression_gzip_level: int = _default("compression.gzip.level")
    compression_lz4_level: int = _default("compression.lz4.level")
    compression_zstd_level: int = _default("compression.zstd.level")
    log_cleaner_delete_retention_ms: int = _default("delete.retention.ms")
    log_segment_delete_delay_ms: int = _default("file.delete.delay.ms")
    diskless_segment_ms: int = _default("diskless.segment.ms")
    log_flush_interval_messages: int = _default("flush.messages")
    log_flush_interval_ms: int | None = _default("flush.ms", None)
    log_flush_scheduler_interval_ms: int = _default("flush.ms")
    log_index_interval_bytes: int = _default("index.interval.bytes")
    log_index_size_max_bytes: int = _default("segment.index.bytes")
    log_local_retention_bytes: int = _default("local.retention.bytes")
    log_local_retention_ms: int = _default("local.retention.ms")
    log_cleaner_max_compaction_lag_ms: int = _default("max.compaction.lag.ms")
    log_cleaner_min_compaction_lag_ms: int = _default("min.compaction.lag.ms")
    log_cleaner_min_cleanable_ratio: float = _default("min.cleanable.dirty.ratio")
    max_decompressed_message_bytes: int = _default("max.decompressed.message.bytes")
    message_max_bytes: int = _default("max.message.bytes")
    log_message_timestamp_after_max_ms: int = _default("message.timestamp.after.max.ms")
    log_message_timestamp_before_max_ms: int = _default("message.timestamp.before.max.ms")
    log_message_timestamp_type: str = _default("message.timestamp.type")
    min_insync_replicas: int = _default("min.insync.replicas")
    log_preallocate: bool = _default("preallocate")
    log_remote_copy_lag_bytes: int = _default("remote.copy.lag.bytes")
    log_remote_copy_lag_ms: int = _default("remote.copy.lag.ms")
    log_retention_bytes: int = _default("retention.bytes")
    log_retention_ms: int | None = _default("retention.ms", None)
    log_retention_minutes: int | None = _default("retention.ms", None, INT)
    log_retention_hours: int = _default("retention.ms", 168, INT)
    log_segment_bytes: int = _default("segment.bytes")
    log_roll_jitter_ms: int | None = _default("segment.jitter.ms", None)
    log_roll_jitter_hours: int = _default("segment.jitter.ms", 0, INT)
    log_roll_ms: int | None = _default("segment.ms", None)
    log_roll_hours: int = _default("segment.ms", 168, INT)
    unclean_leader_election_enable: bool = _default("unclean.leader.election.enable")
    sprawl_durability: Durability = _default("sprawl.durability")

    @property
    def has_explicit_min_isr(self) -> bool:
        return False

    @cached_property
    def topic_defaults(self) -> Mapping[str, Any]:
        """The first value that is set among the synonyms of each topic key, by the attribute of `TopicConfig`."""
        values: dict[str, Any] = {}
        for name, definition in TOPIC_DEFINITIONS.items():
            for synonym in definition.synonyms:
                value = synonym.convert(getattr(self, attribute(synonym.name)))
                if value is not None:
                    values[attribute(name)] = value
                    break
        return values


def _synonyms(topic_key: str) -> tuple[Synonym, ...]:
    """The broker's keys that give a topic key its default. The unit of some is in their names."""
    names = (name for name, one in definitions_of(TopicDefaults).items() if one.topic_key == topic_key)
    return tuple(Synonym(name, _UNITS.get(name.rpartition(".")[2], 1)) for name in names)


TOPIC_DEFINITIONS: Final[Mapping[str, Definition]] = {
    name: replace(definition, synonyms=_synonyms(name)) for name, definition in _OWN.items()
}
"""Every topic key, by name."""


def parse_topic_setting(name: str, text: str) -> Any:
    """Returns the typed value of a topic setting. Raises `ApiError(INVALID_CONFIG)`."""
    definition = TOPIC_DEFINITIONS.get(name)
    if definition is None:
        near = difflib.get_close_matches(name, TOPIC_DEFINITIONS, n=1)
        hint = f" Did you mean {near[0]}?" if near else ""
        if name.startswith(OTHER_TABLES):
            hint = " Use sprawl.table.mode."
        raise ApiError(ErrorCode.INVALID_CONFIG, f"Unknown topic config name: {name}.{hint}")
    try:
        value: Any = definition.parse(text)
        if name.endswith("throttled.replicas") and not _throttle_list(value):
            raise InvalidValueError("must be * or a list of partition:broker pairs, such as 0:1,1:2")
    except InvalidValueError as problem:
        raise ApiError(ErrorCode.INVALID_CONFIG, f"Invalid value {text} for configuration {name}: {problem}.") from None
    return value if definition.enum is None else definition.enum(value)


def _throttle_list(items: tuple[str, ...]) -> bool:
    if items in ((), ("*",), ("none",)):
        return True
    return all(len(pair := item.split(":")) == 2 and pair[0].isdecimal() and pair[1].isdecimal() for item in items)


def accepted_values(texts: Mapping[str, str]) -> dict[str, Any]:
    """Parses stored settings. Leaves out values that this version does not allow."""
    values = {}
    for name, text in texts.items():
        try:
            values[name] = parse_topic_setting(name, text)
        except ApiError as problem:
            log.error("an invalid topic setting is ignored, and its default applies: %s", problem.message)
    return values
