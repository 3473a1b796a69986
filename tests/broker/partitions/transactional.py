"""Writes transactional batches and markers to a partition."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any

from sprawl.base.config.transactions import TransactionConfig
from sprawl.base.runtime.real import RealRuntime
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.transaction_verification import TopicPartition, TransactionGuard, TransactionSupport
from sprawl.broker.partitions.waiting import Appended
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import BatchHeader, Record, build_batch, read_header

ADDED, VERIFIED = TransactionSupport.ADDED, TransactionSupport.VERIFIED


class Coordinator:
    """Answers with what it is told to, one answer after the other; the last one stays."""

    def __init__(self, *answers: ErrorCode | ApiError) -> None:
        self._answers = list(answers) or [ErrorCode.NONE]
        self.asked: list[tuple[int, int, bool]] = []
        self.may_answer = asyncio.Event()
        self.may_answer.set()

    async def verify(
        self, transactional_id: str, producer_id: int, epoch: int, partitions: Sequence[TopicPartition], *, add: bool
    ) -> Mapping[TopicPartition, ErrorCode]:
        assert transactional_id == "pay"
        self.asked.append((producer_id, epoch, add))
        answer = self._answers.pop(0) if len(self._answers) > 1 else self._answers[0]
        await self.may_answer.wait()
        if isinstance(answer, ApiError):
            raise answer
        return {} if answer is ErrorCode.NONE else dict.fromkeys(partitions, answer)


def guard_of(coordinator: Coordinator, **settings: Any) -> TransactionGuard:
    config = TransactionConfig(**settings)
    return TransactionGuard(coordinator, lambda: config, RealRuntime().clock)


def batch(sequence: int = 0, epoch: int = 0, producer: int = 7) -> memoryview:
    record = Record(0, 1_000, b"key", b"value")
    return memoryview(
        build_batch([record], producer_id=producer, producer_epoch=epoch, base_sequence=sequence, transactional=True)
    )


def header(**fields: int) -> BatchHeader:
    return read_header(batch(**fields))


def write(led: Partition, **fields: int) -> Appended:
    view = batch(**fields)
    return led.append(view, read_header(view), all_replicas=True)


async def begin(led: Partition, support: TransactionSupport = VERIFIED, **fields: int) -> Appended:
    """Begins a transaction that the coordinator has verified."""
    await guard_of(Coordinator()).admit("pay", [(led, header(**fields))], support)
    return write(led, **fields)


def end(led: Partition, *, epoch: int = 0, coordinator: int = 3, commit: bool = True, version: int = 1) -> Appended:
    return led.append_marker(7, epoch, coordinator, commit=commit, transaction_version=version)
