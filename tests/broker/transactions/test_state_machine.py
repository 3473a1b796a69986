"""The state machine of a transactional id, as in Apache Kafka."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path

import pytest

from sprawl.broker.transactions.metadata import (
    LAST_EPOCH,
    TRANSITIONS,
    ProducerIdentity,
    TransactionMetadata,
    TransactionPartition,
    TransactionProtocol,
    TransactionStatus,
)
from sprawl.broker.transactions.records import TransactionRecord, decode, encode
from sprawl.broker.transactions.state_machine import TransactionStateMachine
from sprawl_protocol.errors import ApiError, ErrorCode

V1, V2 = TransactionProtocol.V1, TransactionProtocol.V2
T0 = frozenset({TransactionPartition("t", 0)})
T1 = frozenset({TransactionPartition("t", 1)})
TIMEOUT_MS = 1000


class Driver:
    """Asks a state machine, and writes each decision at once unless `writes` is False."""

    def __init__(self, metadata: TransactionMetadata | None = None) -> None:
        self.machine = TransactionStateMachine(metadata)
        self.writes = True
        self.now_ms = 10_000
        self.next_id = 100

    def _fresh(self) -> int | None:
        if not self.machine.needs_producer_id:
            return None
        self.next_id += 1
        return self.next_id

    def _write(self, metadata: TransactionMetadata | None) -> None:
        if metadata is not None and self.writes:
            self.machine.written(metadata)

    def init(self, claimed: ProducerIdentity | None = None) -> TransactionMetadata:
        found = self.machine.init_producer_id(TIMEOUT_MS, claimed, self._fresh(), self.now_ms)
        self._write(found)
        return found

    def started(self) -> ProducerIdentity:
        """Initializes a producer, after it has fenced the former one if necessary."""
        if self.init().is_decided:
            self.complete()
            self.init()
        return self.identity

    def add(
        self,
        identity: ProducerIdentity,
        protocol: TransactionProtocol = V1,
        partitions: frozenset[TransactionPartition] = T0,
    ) -> TransactionMetadata | None:
        found = self.machine.add_partitions(identity, partitions, protocol, self.now_ms)
        self._write(found)
        return found

    def end(
        self, identity: ProducerIdentity, protocol: TransactionProtocol, *, commit: bool
    ) -> TransactionMetadata | None:
        found = self.machine.end(identity, commit=commit, protocol=protocol, fresh_id=self._fresh(), now_ms=self.now_ms)
        self._write(found)
        return found

    def complete(self) -> None:
        self.machine.written(self.machine.complete(self.now_ms))

    def time_out(self) -> None:
        self.now_ms += TIMEOUT_MS + 1
        self._write(self.machine.abort_overdue(self._fresh(), self.now_ms))

    @property
    def identity(self) -> ProducerIdentity:
        return self.now.identity

    @property
    def now(self) -> TransactionMetadata:
        assert self.machine.metadata is not None
        return self.machine.metadata


def code_of(ask: Callable[[], object]) -> ErrorCode:
    try:
        ask()
    except ApiError as refusal:
        assert refusal.message
        return refusal.code
    return ErrorCode.NONE


def test_documented_transaction_states_match_the_transitions() -> None:
    page = (Path(__file__).parents[3] / "docs" / "inside" / "transactions.md").read_text("utf-8")
    drawn = set(re.findall(r"^    (\w+) --> (\w+):", page, re.MULTILINE))
    allowed = {(before.label, after.label) for before, following in TRANSITIONS.items() for after in following}
    assert drawn == {(before, after) for before, after in allowed if before != after}


# InitProducerId


def test_init_producer_id_bumps_the_epoch() -> None:
    driver = Driver()
    first = driver.started()
    assert first.epoch == 0
    assert driver.started() == ProducerIdentity(first.producer_id, 1)


def test_init_producer_id_aborts_an_open_transaction_and_skips_the_fencing_epoch() -> None:
    driver = Driver()
    first = driver.started()
    driver.add(first)
    fence = driver.init()
    assert (fence.status, fence.epoch) == (TransactionStatus.PREPARE_ABORT, first.epoch + 1)
    assert code_of(driver.init) is ErrorCode.CONCURRENT_TRANSACTIONS
    driver.complete()
    fenced = (
        lambda: driver.end(first, V1, commit=False),
        lambda: driver.end(first, V2, commit=False),
        lambda: driver.add(first),
        lambda: driver.init(first),
        lambda: driver.add(fence.identity),
    )
    assert [code_of(ask) for ask in fenced] == [ErrorCode.PRODUCER_FENCED] * len(fenced)
    assert driver.init().epoch == first.epoch + 2


def test_producer_that_reinitializes_during_its_transaction_is_not_fenced() -> None:
    driver = Driver()
    first = driver.started()
    driver.add(first)
    driver.init(first)
    driver.complete()
    assert driver.init(first).epoch == first.epoch + 2
    assert driver.init(first).epoch == first.epoch + 2, "the answer may have been lost"


def test_init_producer_id_with_the_current_epoch_bumps_it_idempotently() -> None:
    driver = Driver()
    first = driver.started()
    second = driver.init(first).identity
    assert second.epoch == first.epoch + 1
    assert driver.init(first).identity == second
    assert driver.init(second).identity.epoch == second.epoch + 1
    assert code_of(lambda: driver.init(first)) is ErrorCode.PRODUCER_FENCED
    other = ProducerIdentity(first.producer_id + 1, driver.identity.epoch)
    assert code_of(lambda: driver.init(other)) is ErrorCode.PRODUCER_FENCED


def test_a_fenced_producer_cannot_abort_the_transaction_of_its_successor() -> None:
    driver = Driver()
    first = driver.started()
    second = driver.started()
    driver.add(second)
    assert code_of(lambda: driver.init(first)) is ErrorCode.PRODUCER_FENCED
    assert driver.now.status is TransactionStatus.ONGOING


def exhausted() -> Driver:
    return Driver(TransactionMetadata(7, LAST_EPOCH, TIMEOUT_MS, TransactionStatus.EMPTY, 0))


def test_epoch_exhaustion_assigns_a_new_producer_id_idempotently() -> None:
    driver = exhausted()
    old = driver.identity
    new = driver.init(old).identity
    assert new.producer_id != old.producer_id
    assert new.epoch == 0
    assert driver.init(old).identity == new
    assert driver.init(old).identity == new
    other = exhausted()
    other.started()
    assert code_of(lambda: other.init(old)) is ErrorCode.PRODUCER_FENCED, "a later producer has the id"


def test_producer_at_the_maximum_epoch_can_be_fenced() -> None:
    driver = exhausted()
    old = driver.identity
    driver.add(old)
    assert driver.init().epoch == LAST_EPOCH + 1
    driver.complete()
    assert driver.identity.producer_id != old.producer_id
    assert driver.init().epoch == 1
    assert code_of(lambda: driver.add(old)) is ErrorCode.INVALID_PRODUCER_ID_MAPPING


def test_requests_during_a_pending_transition_return_concurrent_transactions() -> None:
    driver = Driver()
    first = driver.started()
    driver.writes = False
    pending = driver.init()
    busy = (driver.init, lambda: driver.add(first), lambda: driver.end(first, V1, commit=True))
    assert [code_of(ask) for ask in busy] == [ErrorCode.CONCURRENT_TRANSACTIONS] * 3
    driver.machine.written(pending)
    driver.writes = True
    second = driver.identity
    driver.add(second)
    driver.end(second, V1, commit=True)
    assert code_of(driver.init) is ErrorCode.CONCURRENT_TRANSACTIONS
    driver.complete()
    assert code_of(driver.init) is ErrorCode.NONE


def test_a_failed_write_changes_nothing() -> None:
    driver = Driver()
    first = driver.started()
    driver.writes = False
    driver.add(first)
    driver.machine.not_written()
    assert driver.now.status is TransactionStatus.EMPTY
    assert code_of(lambda: driver.end(first, V1, commit=True)) is ErrorCode.INVALID_TXN_STATE


def test_partitions_can_be_added_concurrently() -> None:
    driver = Driver()
    first = driver.started()
    driver.writes = False
    one, both = driver.add(first, V2, T0), driver.add(first, V2, T1)
    assert one is not None
    assert both is not None
    driver.machine.written(one)
    assert driver.machine.missing(first, T0 | T1) == T1
    driver.machine.written(both)
    assert driver.now.partitions == T0 | T1
    assert driver.add(first, V2, T1) is None, "nothing to write"


# EndTxn


def test_end_txn_v1_validates_state_and_epoch_and_is_idempotent() -> None:
    driver = Driver()
    first = driver.started()
    assert code_of(lambda: driver.end(first, V1, commit=True)) is ErrorCode.INVALID_TXN_STATE
    assert code_of(lambda: driver.end(first, V1, commit=False)) is ErrorCode.INVALID_TXN_STATE
    for commit in (True, False):
        driver.add(first)
        wrong = ProducerIdentity(first.producer_id, first.epoch + 1), ProducerIdentity(first.producer_id, -1)
        for other in wrong:
            assert code_of(lambda other=other: driver.end(other, V1, commit=True)) is ErrorCode.PRODUCER_FENCED
        driver.end(first, V1, commit=commit)
        assert driver.identity == first
        assert code_of(lambda c=commit: driver.end(first, V1, commit=c)) is ErrorCode.CONCURRENT_TRANSACTIONS
        driver.complete()
        assert driver.end(first, V1, commit=commit) is None
        assert code_of(lambda c=commit: driver.end(first, V1, commit=not c)) is ErrorCode.INVALID_TXN_STATE


FENCED, WRONG, NO_CHANGE, RAISED = "PRODUCER_FENCED", "INVALID_TXN_STATE", "ok, no change", "ok, epoch raised"


@pytest.mark.parametrize("reloaded", [False, True])
@pytest.mark.parametrize(
    ("state", "commit", "retry", "expected"),
    [
        ("Empty", False, True, FENCED),
        ("Empty", False, False, RAISED),
        ("Empty", True, True, FENCED),
        ("Empty", True, False, WRONG),
        ("aborted", False, True, NO_CHANGE),
        ("aborted", False, False, RAISED),
        ("aborted", True, True, FENCED),
        ("aborted", True, False, WRONG),
        ("committed", False, True, WRONG),
        ("committed", False, False, RAISED),
        ("committed", True, True, NO_CHANGE),
        ("committed", True, False, WRONG),
    ],
)
def test_end_txn_v2_result_depends_on_state_and_epoch(
    state: str, commit: bool, retry: bool, expected: str, reloaded: bool
) -> None:
    driver = Driver()
    driver.started()
    before = driver.started()
    if state != "Empty":
        driver.add(before, V2)
        driver.end(before, V2, commit=state == "committed")
        driver.complete()
    if reloaded:
        record = decode(*encode(TransactionRecord("id", driver.now)))
        assert record is not None
        driver.machine = TransactionStateMachine(record.metadata)
    current = driver.identity
    asking = ProducerIdentity(current.producer_id, current.epoch - 1) if retry else current
    try:
        found = driver.end(asking, V2, commit=commit)
    except ApiError as refusal:
        assert refusal.code.name == expected
        return
    assert expected == (NO_CHANGE if found is None else RAISED)
    assert driver.identity.epoch == current.epoch + (found is not None)


def test_each_transaction_of_v2_has_its_own_epoch() -> None:
    driver = Driver()
    identity = driver.started()
    for epoch in range(1, 4):
        driver.add(identity, V2)
        ended = driver.end(identity, V2, commit=True)
        assert ended is not None
        assert ended.epoch == epoch, "the markers have the raised epoch"
        assert code_of(lambda identity=identity: driver.end(identity, V2, commit=True)) is (
            ErrorCode.CONCURRENT_TRANSACTIONS
        )
        driver.complete()
        identity = ended.next_identity
        assert identity == driver.identity


def test_after_a_timeout_commit_is_fenced_and_abort_succeeds() -> None:
    driver = Driver()
    first = driver.started()
    driver.add(first, V2)
    driver.time_out()
    assert code_of(lambda: driver.end(first, V2, commit=True)) is ErrorCode.CONCURRENT_TRANSACTIONS
    driver.complete()
    assert code_of(lambda: driver.end(first, V2, commit=True)) is ErrorCode.PRODUCER_FENCED
    assert driver.end(first, V2, commit=False) is None
    assert driver.now.next_identity.epoch == first.epoch + 1


def test_end_txn_returns_a_new_producer_id_on_epoch_overflow() -> None:
    driver = exhausted()
    old = driver.identity
    driver.add(old, V2)
    ended = driver.end(old, V2, commit=True)
    assert ended is not None
    assert ended.identity == (old.producer_id, LAST_EPOCH + 1), "the markers end the old producer id"
    new = ended.next_identity
    assert new.producer_id != old.producer_id
    assert new.epoch == 0
    assert code_of(lambda: driver.add(new, V2)) is ErrorCode.CONCURRENT_TRANSACTIONS, "and not a wrong producer id"
    assert code_of(lambda: driver.end(new, V2, commit=False)) is ErrorCode.CONCURRENT_TRANSACTIONS
    driver.complete()
    assert driver.end(old, V2, commit=True) is None, "a repeated request"
    assert driver.now.next_identity == new
    driver.add(new, V2)
    assert code_of(lambda: driver.end(old, V2, commit=True)) is ErrorCode.INVALID_PRODUCER_ID_MAPPING


def test_end_txn_with_the_reserved_fencing_epoch_is_rejected() -> None:
    driver = Driver(TransactionMetadata(7, LAST_EPOCH + 1, TIMEOUT_MS, TransactionStatus.COMPLETE_ABORT, 0))
    for protocol in (V1, V2):
        assert code_of(lambda p=protocol: driver.end(driver.identity, p, commit=False)) is ErrorCode.PRODUCER_FENCED
    assert driver.started().epoch == 0


# Verification, timeouts, expiry


def test_only_partitions_of_the_open_transaction_are_verified() -> None:
    driver = Driver()
    first = driver.started()
    assert driver.machine.missing(first, T0) == T0
    driver.add(first)
    assert driver.machine.missing(first, T0 | T1) == T1
    driver.end(first, V1, commit=True)
    assert code_of(lambda: driver.machine.missing(first, T0)) is ErrorCode.CONCURRENT_TRANSACTIONS
    driver.complete()
    assert driver.machine.missing(first, T0) == T0
    driver.started()
    assert code_of(lambda: driver.machine.missing(first, T0)) is ErrorCode.PRODUCER_FENCED


def test_transaction_timeout_starts_at_the_first_partition_and_bumps_the_epoch() -> None:
    driver = Driver()
    first = driver.started()
    driver.now_ms += 10 * TIMEOUT_MS
    driver.add(first)
    driver.now_ms += TIMEOUT_MS
    driver.add(first, V1, T1)
    assert not driver.machine.is_overdue(driver.now_ms)
    driver.now_ms += 1
    assert driver.machine.is_overdue(driver.now_ms)
    driver.time_out()
    assert (driver.now.status, driver.now.epoch) == (TransactionStatus.PREPARE_ABORT, first.epoch + 1)
    assert code_of(lambda: driver.end(first, V1, commit=True)) is ErrorCode.PRODUCER_FENCED


@pytest.mark.parametrize("protocol", [V1, V2])
@pytest.mark.parametrize("epoch", [0, LAST_EPOCH])
def test_a_producer_whose_transaction_timed_out_recovers_until_another_one_starts(
    protocol: TransactionProtocol, epoch: int
) -> None:
    driver = Driver(TransactionMetadata(7, epoch, TIMEOUT_MS, TransactionStatus.EMPTY, 0))
    first = driver.identity
    driver.add(first, protocol)
    driver.time_out()
    assert code_of(lambda: driver.init(first)) is ErrorCode.CONCURRENT_TRANSACTIONS
    driver.complete()
    assert code_of(lambda: driver.add(first, protocol)) is not ErrorCode.NONE
    recovered = driver.init(first).identity
    assert recovered == driver.init(first).identity, "the answer may be lost"
    assert recovered == (ProducerIdentity(7, 1) if epoch == 0 else ProducerIdentity(101, 0))
    driver.add(recovered, protocol)
    driver.end(recovered, protocol, commit=True)
    driver.complete()
    driver.started()
    assert code_of(lambda: driver.init(recovered)) is ErrorCode.PRODUCER_FENCED


def test_only_finished_transactional_ids_expire() -> None:
    driver = Driver()
    first = driver.started()
    driver.add(first)
    assert not driver.machine.expire(driver.now_ms)
    driver.end(first, V1, commit=True)
    assert not driver.machine.expire(driver.now_ms)
    driver.complete()
    assert not driver.machine.expire(driver.now_ms - 1)
    assert driver.machine.expire(driver.now_ms)
    assert code_of(driver.init) is ErrorCode.CONCURRENT_TRANSACTIONS
    driver.machine.written(None)
    assert driver.machine.is_blank
    assert code_of(lambda: driver.add(first)) is ErrorCode.INVALID_PRODUCER_ID_MAPPING


def test_adding_the_same_partitions_again_writes_nothing():
    driver = Driver()
    producer = driver.started()
    assert driver.add(producer) is not None
    assert driver.add(producer) is None
