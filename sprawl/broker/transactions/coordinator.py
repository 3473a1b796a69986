"""The interface of the transaction coordinator for request handlers: validates a request, and passes it to its shard.

Requests and responses are independent of wire versions, and errors are raised as `ApiError`. It holds no state.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from typing import Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.broker.coordinators.led_partitions import CoordinatorTopicSettings, LedPartitions
from sprawl.broker.transactions.metadata import (
    ProducerIdentity,
    TransactionMetadata,
    TransactionPartition,
    TransactionProtocol,
    TransactionStatus,
)
from sprawl.broker.transactions.shard import TransactionShard
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.text import MAX_TEXT_BYTES

_MAX_CLIENTS: Final = 10_000


@dataclass(frozen=True, slots=True)
class TransactionFilter:
    """The filters of ListTransactions. Empty collections and None match every transaction."""

    producer_ids: Collection[int] = ()
    states: Collection[str] = ()
    """Names of states, as in Kafka's responses."""
    open_for_ms: int | None = None
    """Matches transactions that began more than this long ago."""
    matches: Callable[[str], bool] | None = None
    """A predicate on transactional IDs."""


class TransactionCoordinator:
    def __init__(
        self,
        led: LedPartitions[TransactionShard],
        settings: TransactionSettings,
        now_ms: Callable[[], int],
    ) -> None:
        self._led = led
        self.clients: dict[str, str] = {}
        """The client that most recently initialized each transactional ID here, for display."""
        self._settings = settings
        self._now_ms = now_ms

    async def init_producer_id(
        self, transactional_id: str, timeout_ms: int, claimed: ProducerIdentity | None
    ) -> ProducerIdentity:
        """Handles InitProducerId. `claimed` is the producer's previous ID and epoch, if sent. Raises `ApiError`."""
        _check_id(transactional_id)
        max_timeout_ms = self._settings.max_timeout_ms
        if not 0 < timeout_ms <= max_timeout_ms:
            raise ApiError(
                ErrorCode.INVALID_TRANSACTION_TIMEOUT,
                f"transaction.timeout.ms is {timeout_ms}, but must be between 1 and the broker's "
                f"transaction.max.timeout.ms ({max_timeout_ms}): lower the timeout, or raise the limit",
            )
        shard = self._led.shard_of(transactional_id)
        return await shard.init_producer_id(transactional_id, timeout_ms, claimed)

    async def add_partitions(
        self,
        transactional_id: str,
        identity: ProducerIdentity,
        partitions: AbstractSet[TransactionPartition],
        protocol: TransactionProtocol,
        *,
        may_wait: bool = True,
    ) -> None:
        """Adds all partitions or none. Raises `ApiError`.

        With `may_wait`, waits for a moment if the last transaction is about to complete.
        """
        _check_id(transactional_id)
        shard = self._led.shard_of(transactional_id)
        await shard.add_partitions(transactional_id, identity, partitions, protocol, may_wait=may_wait)

    def missing(
        self, transactional_id: str, identity: ProducerIdentity, partitions: AbstractSet[TransactionPartition]
    ) -> AbstractSet[TransactionPartition]:
        """Returns the partitions that do not take part in the open transaction. Raises `ApiError`."""
        _check_id(transactional_id)
        shard = self._led.shard_of(transactional_id)
        return shard.missing(transactional_id, identity, partitions)

    async def end_transaction(
        self, transactional_id: str, identity: ProducerIdentity, protocol: TransactionProtocol, *, commit: bool
    ) -> ProducerIdentity:
        """Commits or aborts, and returns the producer ID and epoch for the next transaction. Raises `ApiError`."""
        _check_id(transactional_id)
        shard = self._led.shard_of(transactional_id)
        return await shard.end_transaction(transactional_id, identity, protocol, commit=commit)

    # Administration

    def describe(self, transactional_id: str) -> TransactionMetadata:
        """Returns the metadata of a transactional ID. Raises `ApiError`."""
        _check_id(transactional_id)
        description = self._led.shard_of(transactional_id).describe(transactional_id)
        if description is None:
            raise ApiError(
                ErrorCode.TRANSACTIONAL_ID_NOT_FOUND, f"transactional ID {transactional_id!r} is unknown or has expired"
            )
        return description

    async def list_transactions(self, filters: TransactionFilter) -> list[tuple[str, TransactionMetadata]]:
        """Lists this broker's transactional IDs. Raises `ApiError` while any of its partitions is loading."""
        for led in self._led.all_led():
            if led.shard is None:
                raise ApiError(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, f"{led.name} is still loading: try again")
        now_ms, shards = self._now_ms(), [shard for _, shard in self._led.loaded()]
        return [
            (transactional_id, metadata)
            async for transactional_id, metadata in cooperatively(
                entry for shard in shards for entry in shard.all_metadata()
            )
            if _matches_filters(filters, transactional_id, metadata, now_ms)
        ]

    def unfinished(self) -> list[tuple[str, TransactionMetadata]]:
        """Returns the transactions that are open or waiting for their markers."""
        return [entry for _, shard in self._led.loaded() for entry in shard.unfinished().items()]

    def record_client(self, transactional_id: str, client: str) -> None:
        self.clients.pop(transactional_id, None)
        self.clients[transactional_id] = client
        if len(self.clients) > _MAX_CLIENTS:
            del self.clients[next(iter(self.clients))]

    def count_unfinished(self) -> int:
        """Returns the number of transactions that are open or waiting for their markers."""
        return sum(len(shard.unfinished()) for _, shard in self._led.loaded())

    def longest_open_ms(self) -> int:
        """Returns the age of the oldest transaction without all its markers; 0 if there is none."""
        now_ms = self._now_ms()
        ages = (
            now_ms - metadata.started_ms for _, shard in self._led.loaded() for metadata in shard.unfinished().values()
        )
        return max(ages, default=0)


def unknown_states(names: Collection[str]) -> list[str]:
    """Returns the names that are not transaction states."""
    known = {status.label for status in TransactionStatus}
    return [name for name in names if name not in known]


def _matches_filters(
    filters: TransactionFilter, transactional_id: str, metadata: TransactionMetadata, now_ms: int
) -> bool:
    return (
        (not filters.producer_ids or metadata.producer_id in filters.producer_ids)
        and (not filters.states or metadata.status.label in filters.states)
        and (filters.open_for_ms is None or now_ms - metadata.started_ms > filters.open_for_ms)
        and (filters.matches is None or filters.matches(transactional_id))
    )


def _check_id(transactional_id: str) -> None:
    if not transactional_id:
        raise ApiError(ErrorCode.INVALID_REQUEST, "the transactional ID must not be empty")
    if len(transactional_id.encode()) > MAX_TEXT_BYTES:
        raise ApiError(
            ErrorCode.INVALID_REQUEST,
            f"a transactional ID of {len(transactional_id)} characters is too long: the limit is {MAX_TEXT_BYTES} "
            "bytes",
        )


TOPIC: Final = "__transaction_state"


@dataclass(frozen=True, slots=True)
class TransactionSettings:
    max_timeout_ms: int
    id_expiration_ms: int
    timeout_check_interval_ms: int
    expiration_check_interval_ms: int
    topic: CoordinatorTopicSettings
    """`__transaction_state` as Kafka creates it."""
    marker_retry_ms: int = 50
    """Initial backoff before a marker is resent. It doubles with each attempt, up to a second."""

    @classmethod
    def of(cls, config: BrokerConfig) -> TransactionSettings:
        return cls(
            max_timeout_ms=config.transaction_max_timeout_ms,
            id_expiration_ms=config.transactional_id_expiration_ms,
            timeout_check_interval_ms=config.transaction_abort_timed_out_transaction_cleanup_interval_ms,
            expiration_check_interval_ms=config.transaction_remove_expired_transaction_cleanup_interval_ms,
            topic=CoordinatorTopicSettings(
                topic=TOPIC,
                partitions=config.transaction_state_log_num_partitions,
                replication_factor=config.transaction_state_log_replication_factor,
                config={
                    "cleanup.policy": "compact",
                    "compression.type": "uncompressed",
                    "min.insync.replicas": str(config.transaction_state_log_min_isr),
                    "segment.bytes": str(config.transaction_state_log_segment_bytes),
                    "unclean.leader.election.enable": "false",
                },
            ),
        )
