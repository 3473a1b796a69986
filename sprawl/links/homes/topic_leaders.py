"""Asks the leaders of a topic to prepare a change of its home, and makes it, for promotions and returns.

The controller changes the home only if the partitions still have the leaders and epochs that have answered. Otherwise
new leader epochs end the wait of producers, whose records go on as before.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from sprawl.links.changes import link_settings, raise_epochs
from sprawl.quorum.controller import Controller
from sprawl.quorum.image import MetadataImage
from sprawl.quorum.records import MetadataRecord
from sprawl.quorum.topic_changes import Ground
from sprawl.runtime import Clock
from sprawl.wire.client import ClientError
from sprawl_protocol.errors import ApiError, ErrorCode

_AT_ONCE: Final = 8
"""Topics whose producers wait at the same time."""
_SECONDS: Final = 15.0
"""Time after which no further topic is begun, because the caller does not wait forever."""

AskLeader = Callable[..., Awaitable[list[dict[str, Any]]]]
"""Asks a node to prepare partitions that it leads (`LinkService.prepare_change`). Raises `ApiError`, `ClientError`."""


@dataclass(frozen=True, slots=True)
class PreparedTopic:
    """A topic whose leaders were asked."""

    problem: str
    """Reason why its home cannot change now; empty if it can."""
    places: Sequence[tuple[int, int]]
    """The leader and the leader epoch of each partition."""
    states: Sequence[Mapping[str, Any]]
    """The leaders' answers for each partition."""


class TopicLeaders:
    def __init__(self, link: str, controller: Controller, ask_leader: AskLeader, clock: Clock) -> None:
        self._link = link
        self._controller = controller
        self._ask_leader = ask_leader
        self._clock = clock
        self._turns = asyncio.Semaphore(_AT_ONCE)
        """Each question takes a connection to the leader."""

    async def for_each(self, topics: Sequence[str], change: Callable[[str], Awaitable[str]]) -> dict[str, str]:
        """Changes one topic after the other, a few at once. Returns each with the problem that `change` returns."""
        until, turns = self._clock.monotonic() + _SECONDS, asyncio.Semaphore(_AT_ONCE)

        async def in_turn(topic: str) -> str:
            async with turns:
                if self._clock.monotonic() > until:
                    return "not done yet: repeat the command"
                return await change(topic)

        return dict(zip(topics, await asyncio.gather(*map(in_turn, topics)), strict=True))

    async def prepare(self, image: MetadataImage, topic: str, **conditions: Any) -> PreparedTopic:
        """Asks the leaders of all partitions."""
        present = image.topics[topic]
        led: defaultdict[int, list[int]] = defaultdict(list)
        for each in present.partitions:
            led[each.leader].append(each.index)

        async def ask(leader: int, partitions: list[int]) -> dict[int, dict[str, Any]]:
            given = {"link_name": self._link, "topic_id": str(present.id), "partitions": partitions}
            try:
                answer = await self._ask_leader(leader, **given, **conditions)
            except (ApiError, ClientError) as problem:
                return {index: {"problem": f"node {leader} does not answer: {problem}"} for index in partitions}
            return dict(zip(partitions, answer, strict=True))

        told: dict[int, dict[str, Any]] = {}
        until = self._clock.monotonic() + _SECONDS
        async with self._turns:
            if self._clock.monotonic() > until:
                return PreparedTopic(f"not checked within {_SECONDS:g} s: name fewer topics", (), ())
            for answer in await asyncio.gather(*(ask(leader, partitions) for leader, partitions in led.items())):
                told |= answer
        states = [told[each.index] for each in present.partitions]
        problems = (f"partition {index}: {each['problem']}" for index, each in enumerate(states) if each["problem"])
        parts = zip(present.partitions, states, strict=True)
        places = [(each.leader, int(state.get("leader_epoch", -1))) for each, state in parts]
        return PreparedTopic(next(problems, ""), places, states)

    async def change_home(
        self,
        image: MetadataImage,
        topic: str,
        state: PreparedTopic,
        given: Mapping[str, str],
        decide: Callable[[Ground], list[MetadataRecord]],
    ) -> str:
        """Commits what `decide` returns. If that is not possible, lets producers go on as before, and returns the
        reason. `given`: the settings of the link, as of the preparation."""
        problem = state.problem

        def checked(ground: Ground) -> list[MetadataRecord]:
            present = ground.image.topics.get(topic)
            places = [(each.leader, each.leader_epoch) for each in present.partitions] if present is not None else []
            if places != list(state.places) or link_settings(ground.image, self._link) != given:
                why = "a leader or the link has changed meanwhile: repeat the command"
                raise ApiError(ErrorCode.POLICY_VIOLATION, why)
            return decide(ground)

        if not problem:
            try:
                await self._controller.commit(checked)
            except ApiError as refusal:
                problem = refusal.message
        if problem:
            await self._give_up(image, topic)
        return problem

    async def _give_up(self, image: MetadataImage, topic: str) -> None:
        """Begins new leader epochs. Without an answer, the leaders ask for the same."""
        topic_id = image.topics[topic].id

        def decide(ground: Ground) -> list[MetadataRecord]:
            present = ground.image.topics_by_id.get(topic_id)
            parts = () if present is None else present.partitions
            return raise_epochs(ground.image, {(topic_id, each.index): each.leader_epoch + 1 for each in parts})

        await self._controller.commit(decide)
