"""A broker's settings of transactions, by Kafka's names."""

from __future__ import annotations

from dataclasses import dataclass

from sprawl.base.config.definitions import BOOLEAN, INT, MIB, SHORT, at_least, setting


@dataclass(frozen=True, kw_only=True)
class TransactionConfig:
    transaction_max_timeout_ms: int = setting(
        INT, 900_000, "Longest `transaction.timeout.ms` that a producer may request.", at_least(1)
    )
    transactional_id_expiration_ms: int = setting(
        INT, 604_800_000, "Time after which the coordinator removes an unused transactional id.", at_least(1)
    )
    transaction_abort_timed_out_transaction_cleanup_interval_ms: int = setting(
        INT, 10_000, "Time between two checks for timed-out transactions.", at_least(1)
    )
    transaction_remove_expired_transaction_cleanup_interval_ms: int = setting(
        INT, 3_600_000, "Time between two checks for unused transactional ids.", at_least(1)
    )
    transaction_partition_verification_enable: bool = setting(
        BOOLEAN,
        True,
        "For older clients, asks the coordinator before the first record of a transaction is appended to a "
        "partition. Otherwise, a late record could open a transaction that never ends.",
        dynamic=True,
    )
    unstable_api_versions_enable: bool = setting(
        BOOLEAN,
        False,
        "Also announces version 6 of InitProducerId, which belongs to two-phase commit and is not finished in Kafka.",
        internal=True,
    )
    transaction_state_log_num_partitions: int = setting(
        INT,
        50,
        "Number of partitions of `__transaction_state`. It cannot change after the topic is created.",
        at_least(1),
    )
    transaction_state_log_replication_factor: int = setting(
        SHORT, 3, "Replicas of `__transaction_state`: this many, or as many as there are nodes.", at_least(1)
    )
    transaction_state_log_min_isr: int = setting(
        INT,
        2,
        "`min.insync.replicas` of `__transaction_state`: this many, or fewer if it has fewer replicas.",
        at_least(1),
    )
    transaction_state_log_segment_bytes: int = setting(
        INT, 100 * MIB, "Segment size of `__transaction_state`.", at_least(MIB)
    )
    add_partitions_to_txn_retry_backoff_ms: int = setting(
        INT, 20, "Time after which a broker repeats its request to add a partition to a transaction.", at_least(1)
    )
    add_partitions_to_txn_retry_backoff_max_ms: int = setting(
        INT,
        100,
        "Time for which a broker repeats this request before it answers CONCURRENT_TRANSACTIONS to the producer.",
        at_least(0),
    )
