"""Queries partition leaders about the records that groups have not read, and caches the results.

Each poll sends a bounded number of queries, stalest first, so a thousand lagging groups cost no more than a few.
"""

from __future__ import annotations

import asyncio
import logging
from collections import OrderedDict, defaultdict
from collections.abc import Callable, Container, Mapping
from dataclasses import dataclass, replace
from heapq import nsmallest
from math import inf
from typing import Final, NamedTuple

from sprawl.base.contract.calls import NodeCall
from sprawl.base.contract.unread import (
    OPEN_TRANSACTIONS,
    UNREAD,
    KeySample,
    OpenTransaction,
    ProducersQuery,
    UnreadFacts,
    UnreadQuery,
    UnreadQuestion,
)
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.wire.client import ClientError
from sprawl.broker.groups.health.facts import NEAR_OFFSETS
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.errors import ApiError

log: Final = logging.getLogger(__name__)

_QUESTIONS: Final = 300
_READS: Final = 50
_SAMPLES: Final = 4
"""Limits per poll: queries, queries for which the leader reads a few batches, and key samples."""
_SAMPLE_SECONDS: Final = 120.0
_NEW_SECONDS: Final = 600.0
"""Staleness assumed for a part that was never queried, which determines its place in the queue."""
_URGENCY: Final = 100
_MAX_PUT_ASIDE: Final = 100_000


class UnreadPart(NamedTuple):
    """The part of a partition that begins at the next offset of a group."""

    topic: str
    partition: int
    offset: int


@dataclass(slots=True)
class _UnreadAnswer:
    facts: UnreadFacts | None = None
    asked_at: float = -inf

    def read_from(self, part: UnreadPart, end: int) -> int | None:
        """Returns the offset from which the next record is still to be found. A transaction may yet be aborted."""
        record = None if self.facts is None else self.facts.next_record
        if self.facts is None or record is None:
            return part.offset if part.offset < end else None
        if record.time_ms is None:
            return record.offset if record.offset < end else None
        return record.offset if record.offset >= self.facts.stable else None


class UnreadRecords:
    def __init__(self, image: Callable[[], MetadataImage], calls: NodeCalls) -> None:
        self._image = image
        self._calls = calls
        self._answers: dict[UnreadPart, _UnreadAnswer] = {}
        self._put_aside = OrderedDict[UnreadPart, _UnreadAnswer]()
        self._keys: dict[tuple[str, int], tuple[float, KeySample]] = {}
        self.wanted_keys: Container[tuple[str, int]] = ()
        """Partitions whose keys are to be sampled."""

    async def facts(
        self,
        ends: Mapping[UnreadPart, int],
        now: float,
        urgent: Container[UnreadPart] = (),
        *,
        keeps_others: bool = False,
    ) -> dict[UnreadPart, UnreadFacts]:
        """Returns the facts about each part, given its log end. Omits parts that no leader has reported on yet.

        The `urgent` parts are those of groups with members. Abandoned groups must not keep them waiting.
        `keeps_others`: the responses about other parts will be needed again.
        """
        self._put_aside.update(self._answers)
        self._answers = {part: self._put_aside.pop(part, _UnreadAnswer()) async for part in cooperatively(ends)}
        if not keeps_others:
            self._put_aside.clear()
        while len(self._put_aside) > _MAX_PUT_ASIDE:
            self._put_aside.popitem(last=False)
        self._keys = {key: sample for key, sample in self._keys.items() if key in self.wanted_keys}
        questions = self._questions(ends, now, urgent)
        await asyncio.gather(*(self._ask_leader(node, some, now) for node, some in questions.items()))
        await self._find_transactions()
        return {
            part: replace(answer.facts, keys=self._keys[part[:2]][1]) if part[:2] in self._keys else answer.facts
            async for part, answer in cooperatively(self._answers.items())
            if answer.facts is not None
        }

    def _questions(
        self, ends: Mapping[UnreadPart, int], now: float, urgent: Container[UnreadPart]
    ) -> dict[int, list[UnreadQuestion]]:
        by_leader: defaultdict[int, list[UnreadQuestion]] = defaultdict(list)
        topics, reads, samples = self._image().topics, 0, 0

        def turn_of(part: UnreadPart) -> float:
            asked_at = self._answers[part].asked_at
            waited = _NEW_SECONDS if asked_at == -inf else now - asked_at
            return -waited * (_URGENCY if part in urgent else 1)

        for part in nsmallest(_QUESTIONS, self._answers, key=turn_of):
            answer, topic = self._answers[part], topics.get(part.topic)
            read_from = answer.read_from(part, ends[part])
            reads += read_from is not None
            if read_from is not None and reads > _READS:
                read_from = None  # the part keeps its place in the line
            else:
                answer.asked_at = now
            sampled_at = self._keys[part[:2]][0] if part[:2] in self._keys else -inf
            wants_keys = part[:2] in self.wanted_keys and now - sampled_at >= _SAMPLE_SECONDS and samples < _SAMPLES
            samples += wants_keys
            if topic is not None and part.partition < len(topic.partitions):
                by_leader[topic.partitions[part.partition].leader].append(UnreadQuestion(*part, read_from, wants_keys))
        by_leader.pop(-1, None)
        return by_leader

    async def _ask_leader(self, node: int, questions: list[UnreadQuestion], now: float) -> None:
        answered = await self._answer_of(node, UNREAD, UnreadQuery(questions))
        for question, facts in zip(questions, answered, strict=False):
            if facts is None:
                continue
            answer = self._answers[UnreadPart(question.topic, question.partition, question.offset)]
            earlier = None if answer.facts is None else answer.facts.next_record
            record = facts.next_record or earlier
            if record and earlier and earlier.markers_until < earlier.offset:  # aborted records came before
                record = replace(record, markers_until=earlier.markers_until)
            answer.facts = replace(facts, next_record=record, keys=None)
            if facts.keys is not None:
                self._keys[question.topic, question.partition] = now, facts.keys

    async def _find_transactions(self) -> None:
        """Finds the open transactions that block groups. It queries all brokers, because any may coordinate them."""
        waiting = [
            (answer, answer.facts)
            async for part, answer in cooperatively(self._answers.items())
            if answer.facts
            and answer.facts.open_producer is not None
            and answer.facts.stable - part.offset <= NEAR_OFFSETS
        ]
        if not waiting:
            return
        producers = list({facts.open_producer for _, facts in waiting if facts.open_producer is not None})
        nodes = [node for node, broker in self._image().brokers.items() if broker.active]
        asking = (self._answer_of(node, OPEN_TRANSACTIONS, ProducersQuery(producers)) for node in nodes)
        transactions: dict[int | None, OpenTransaction] = {
            transaction.producer_id: transaction
            for answered in await asyncio.gather(*asking)
            for transaction in answered
        }
        for answer, facts in waiting:
            answer.facts = replace(facts, transaction=transactions.get(facts.open_producer))

    async def _answer_of[Q, A](self, node: int, call: NodeCall[Q, list[A]], query: Q) -> list[A]:
        """Queries a broker. Returns an empty list if it is offline."""
        try:
            return await self._calls.ask_node(node, call, query)
        except (ApiError, ClientError) as problem:
            log.debug(
                "broker %d did not respond to the query %r; retrying at the next check: %s", node, call.name, problem
            )
            return []
