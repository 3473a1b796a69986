"""A broker's settings of transactions, by Kafka's names."""

from __future__ import annotations

from dataclasses import dataclass

from sprawl.base.config.definitions import BOOLEAN, INT, MIB, SHORT, at_least, setting


@dataclass(frozen=True, kw_only=True)
class TransactionConfig:
    transaction_max_timeout_ms: int = setting(
        INT, 900_000, "Maximum `transaction.timeout.ms` that a producer may request.", at_least(1)
    )
    transactional_id_expiration_ms: int = setting(
        INT, 604_800_000, "Time, in ms, after which the coordinator removes an unused transactional ID.", at_least(1)
    )
    transaction_abort_timed_out_transaction_cleanup_interval_ms: int = setting(
        INT, 10_000, "Interval, in ms, between checks for timed-out transactions.", at_least(1)
    )
    transaction_remove_expired_transaction_cleanup_interval_ms: int = setting(
        INT, 3_600_000, "Interval, in ms, between checks for expired transactional IDs.", at_least(1)
    )
    transaction_partition_verification_enable: bool = setting(
        BOOLEAN,
        True,
        "Verifies an older client's transaction with the coordinator before the transaction's first record is "
        "appended to a partition. Without this check, a late record could cause a hanging transaction.",
        dynamic=True,
    )
    unstable_api_versions_enable: bool = setting(
        BOOLEAN,
        False,
        "Advertises InitProducerId version 6, which belongs to two-phase commit and is still unstable in Kafka.",
        internal=True,
    )
    transaction_state_log_num_partitions: int = setting(
        INT,
        50,
        "Number of partitions of `__transaction_state`. It cannot change after the topic is created.",
        at_least(1),
    )
    transaction_state_log_replication_factor: int = setting(
        SHORT, 3, "Replication factor of `__transaction_state`, capped at the number of brokers.", at_least(1)
    )
    transaction_state_log_min_isr: int = setting(
        INT,
        2,
        "`min.insync.replicas` of `__transaction_state`, capped at its replication factor.",
        at_least(1),
    )
    transaction_state_log_segment_bytes: int = setting(
        INT, 100 * MIB, "Segment size of `__transaction_state` in bytes.", at_least(MIB)
    )
    add_partitions_to_txn_retry_backoff_ms: int = setting(
        INT, 20, "Backoff, in ms, before a broker retries adding a partition to a transaction.", at_least(1)
    )
    add_partitions_to_txn_retry_backoff_max_ms: int = setting(
        INT,
        100,
        "How long a broker retries adding a partition to a transaction, in ms, before it returns "
        "CONCURRENT_TRANSACTIONS to the producer.",
        at_least(0),
    )
