"""Asks a topic's leaders to prepare a promotion or a return, and commits the change.

The controller changes the home only if the partitions still have the leaders and epochs that responded. Otherwise it
starts new leader epochs, which release the held produce requests to be handled as before.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

import msgspec

from sprawl.base.contract.calls import NodeCall
from sprawl.base.contract.link_calls import (
    PREPARE,
    HomeOrder,
    NotReady,
    PreparePartitions,
    ReadyToPromote,
    ReadyToReturn,
    WayBackOpen,
    parse_readiness,
)
from sprawl.base.runtime import Clock
from sprawl.base.wire.client import ClientError
from sprawl.cluster.controller.controller import Controller
from sprawl.cluster.controller.topic_changes import DecisionContext
from sprawl.cluster.metadata.image import MetadataImage, TopicImage
from sprawl.cluster.metadata.link_settings import link_settings
from sprawl.cluster.metadata.records import MetadataRecord
from sprawl.features.links.changes import raise_epochs
from sprawl_protocol.errors import ApiError, ErrorCode

_MAX_CONCURRENT_TOPICS: Final = 8
"""Maximum number of topics whose producers are held concurrently."""
_DEADLINE_SECONDS: Final = 15.0
"""The time after which no further topic is started, so that the response precedes the caller's timeout."""


class AskLeader(Protocol):
    async def __call__[Q, A](self, node: int, call: NodeCall[Q, A], query: Q) -> A:
        """Asks a node about the partitions that it leads. Raises `ApiError`, `ClientError`."""


@dataclass(frozen=True, slots=True)
class PreparedTopic[Ready: (ReadyToPromote, ReadyToReturn, WayBackOpen)]:
    """A topic whose leaders are all ready."""

    topic: TopicImage
    partitions: Sequence[Ready]
    """The leaders' responses, by partition index."""


class TopicLeaders:
    def __init__(
        self, order: HomeOrder, controller: Controller, ask_leader: AskLeader, clock: Clock, *, returning: bool
    ) -> None:
        self._order = order
        self._controller = controller
        self._ask_leader = ask_leader
        self._clock = clock
        self._returning = returning
        self._preparation_slots = asyncio.Semaphore(_MAX_CONCURRENT_TOPICS)
        """Limits concurrent preparations, because each call occupies a connection to the leader."""

    async def change_all(self, topics: Sequence[str], change: Callable[[str], Awaitable[str]]) -> dict[str, str]:
        """Calls `change` for a few topics at a time. Returns each topic with the problem that `change` returns."""
        until = self._clock.monotonic() + _DEADLINE_SECONDS
        turns = asyncio.Semaphore(_MAX_CONCURRENT_TOPICS)

        async def change_with_limit(topic: str) -> str:
            async with turns:
                if self._clock.monotonic() > until:
                    return "not done yet: repeat the command"
                return await change(topic)

        return dict(zip(topics, await asyncio.gather(*map(change_with_limit, topics)), strict=True))

    async def prepare[Ready: (ReadyToPromote, ReadyToReturn, WayBackOpen)](
        self, topic: TopicImage, ready: type[Ready], *, hold: bool
    ) -> PreparedTopic[Ready] | NotReady:
        """Asks the leaders of all partitions. With `hold`, the caller must `commit` or `release` the topic."""
        led: defaultdict[int, list[int]] = defaultdict(list)
        for partition in topic.partitions:
            led[partition.leader].append(partition.index)
        until = self._clock.monotonic() + _DEADLINE_SECONDS
        answers: dict[int, Ready | NotReady] = {}
        async with self._preparation_slots:
            if self._clock.monotonic() > until:
                return NotReady(f"not checked within {_DEADLINE_SECONDS:g} s: specify fewer topics")
            asking = [self._ask(leader, topic, indexes, ready, hold=hold) for leader, indexes in led.items()]
            for of_leader in await asyncio.gather(*asking):
                answers |= of_leader
        refusals = {index: answer for index, answer in answers.items() if isinstance(answer, NotReady)}
        if refusals:
            first = min(refusals)
            producers = {producer for refusal in refusals.values() for producer in refusal.transactions}
            return NotReady(f"partition {first}: {refusals[first].problem}", tuple(sorted(producers)))
        in_order = (answers[partition.index] for partition in topic.partitions)
        return PreparedTopic(topic, [answer for answer in in_order if not isinstance(answer, NotReady)])

    async def _ask[Ready: (ReadyToPromote, ReadyToReturn, WayBackOpen)](
        self, leader: int, topic: TopicImage, indexes: Sequence[int], ready: type[Ready], *, hold: bool
    ) -> dict[int, Ready | NotReady]:
        order = self._order
        question = PreparePartitions(
            order.link_name, topic.id, tuple(indexes), hold, self._returning, order.quiet, order.force
        )
        try:
            answers = await self._ask_leader(leader, PREPARE, question)
            return {index: parse_readiness(answer, ready) for index, answer in zip(indexes, answers, strict=True)}
        except (ApiError, ClientError, msgspec.ValidationError) as problem:
            return dict.fromkeys(indexes, NotReady(f"broker {leader} does not respond: {problem}"))

    async def commit[Ready: (ReadyToPromote, ReadyToReturn, WayBackOpen)](
        self,
        before: MetadataImage,
        prepared: PreparedTopic[Ready],
        decide: Callable[[DecisionContext], list[MetadataRecord]],
    ) -> str:
        """Commits the records of `decide`. If that is rejected, releases the topic and returns the reason.

        `before`: the image in which the topic was prepared. Raises `ApiError`.
        """
        link = self._order.link_name
        answered = [
            (partition.leader, answer.leader_epoch)
            for partition, answer in zip(prepared.topic.partitions, prepared.partitions, strict=True)
        ]

        def checked(context: DecisionContext) -> list[MetadataRecord]:
            topic = context.image.topics_by_id.get(prepared.topic.id)
            partitions = () if topic is None else topic.partitions
            leaders = [(partition.leader, partition.leader_epoch) for partition in partitions]
            if leaders != answered or link_settings(context.image, link) != link_settings(before, link):
                why = "a leader or the link changed in the meantime: repeat the command"
                raise ApiError(ErrorCode.POLICY_VIOLATION, why)
            return decide(context)

        try:
            await self._controller.commit(checked)
        except ApiError as refusal:
            await self.release(prepared.topic)
            return refusal.message
        return ""

    async def release(self, topic: TopicImage) -> None:
        """Begins new leader epochs, so that held producers continue as before. Raises `ApiError`.

        If this fails, the leaders ask for new epochs themselves.
        """

        def decide(context: DecisionContext) -> list[MetadataRecord]:
            present = context.image.topics_by_id.get(topic.id)
            partitions = () if present is None else present.partitions
            minimum = {(topic.id, partition.index): partition.leader_epoch + 1 for partition in partitions}
            return raise_epochs(context.image, minimum)

        await self._controller.commit(decide)
