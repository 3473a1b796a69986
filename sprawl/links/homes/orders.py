"""The requests of operators that change the home of topics: promote, failover, return. The active controller answers.

Each returns a row for each topic, and changes nothing if only the plan is wanted. Each may be repeated.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from sprawl.links import changes
from sprawl.links.homes.failover import fail_over, plan_failover
from sprawl.links.homes.open_transactions import abort_open
from sprawl.links.homes.promoting_leader import Conditions
from sprawl.links.homes.promotion import Promotion
from sprawl.links.homes.returning import TopicReturn
from sprawl.links.homes.topic_leaders import AskLeader, TopicLeaders
from sprawl.links.producer_ids import has_older_ids, why_ids_meet
from sprawl.links.source import SourceCluster
from sprawl.quorum.controller import Controller
from sprawl.quorum.quorum import MetadataQuorum
from sprawl.routing.topic_client import BrokerRequests
from sprawl.runtime import Clock
from sprawl.wire.client import ClientError
from sprawl_protocol.errors import ApiError, ErrorCode

_QUIET_SECONDS: Final = 60
Rows = list[dict[str, str]]


class HomeOrders:
    def __init__(
        self, quorum: MetadataQuorum, controller: Controller, nodes: BrokerRequests, ask_leader: AskLeader, clock: Clock
    ) -> None:
        self._quorum = quorum
        self._controller = controller
        self._nodes = nodes
        self._ask_leader = ask_leader
        self._clock = clock
        self.refusals: dict[tuple[str, str], str] = {}
        """Reasons why topics of links were not promoted."""

    async def promote(self, given: Mapping[str, Any], source: SourceCluster) -> Rows:
        """Raises `ApiError`, `ClientError`."""
        name, image = str(given["link_name"]), self._quorum.proposed
        topics, done = self._chosen(given, changes.mirrors_of, changes.promoted_topics)
        conditions = Conditions(int(given.get("quiet", _QUIET_SECONDS)), bool(given.get("force")))
        promotion = Promotion(name, source, self._leaders(name))
        problems = await promotion.problems(image, topics, conditions)
        if not conditions.force:
            problems |= why_ids_meet(await self.low_ids(), topics)
        if given["plan"]:
            return _rows(problems, promotion.notes)
        refuse_any(problems, "promoted")
        problems = await promotion.promote(self._quorum.proposed, topics, conditions)
        self.refusals |= {(name, topic): reason for topic, reason in problems.items()}
        if conditions.force:
            problems |= await self._abort_open([*topics, *done])
        return _rows(problems)

    async def fail_over(self, given: Mapping[str, Any]) -> Rows:
        """Raises `ApiError`."""
        image = self._quorum.proposed
        topics, done = self._chosen(given, changes.mirrors_of, changes.promoted_topics)
        if given["plan"]:
            return _rows(dict.fromkeys(topics, ""), await plan_failover(image, topics, self._nodes))
        await fail_over(image, topics, self._controller, self._nodes)
        return _rows(dict.fromkeys(topics, "") | await self._abort_open([*topics, *done]))

    async def return_topics(self, given: Mapping[str, Any]) -> Rows:
        """Raises `ApiError`."""
        name = str(given["link_name"])
        topics, _ = self._chosen(given, changes.promoted_topics, changes.mirrors_of)
        returning = TopicReturn(name, self._leaders(name))
        problems = await returning.problems(self._quorum.proposed, topics)
        if not given["plan"]:
            refuse_any(problems, "returned")
            problems = await returning.return_all(self._quorum.proposed, topics)
        return _rows(problems)

    async def low_ids(self) -> list[dict[str, Any]]:
        """Asks all nodes for producers whose ids may meet (`producer_ids.py`). Raises `ApiError`."""
        image = self._quorum.proposed
        if not has_older_ids(image):
            return []
        asking = (self._ask_leader(each.id, question="producers") for each in image.brokers.values() if not each.fenced)
        try:
            return [producer for told in await asyncio.gather(*asking) for producer in told]
        except ClientError as problem:
            raise ApiError(ErrorCode.BROKER_NOT_AVAILABLE, f"A node does not tell its producers: {problem}") from None

    def _chosen(
        self, given: Mapping[str, Any], to_change: Callable[..., Any], changed: Callable[..., Any]
    ) -> tuple[list[str], list[str]]:
        """Returns the topics to change, and those that an earlier request has changed. Raises `ApiError`."""
        name, image = str(given["link_name"]), self._quorum.proposed
        waiting, done = set(to_change(image, name)), set(changed(image, name))
        if not waiting | done:
            changes.link_settings(image, name)
        named = {str(each) for each in given["topics"]} or waiting | done
        if unknown := sorted(named - waiting - done):
            why = f"The topic {unknown[0]!r} does not belong to the link {name!r}."
            raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, why)
        return sorted(named & waiting), sorted(named & done)

    async def _abort_open(self, topics: Sequence[str]) -> dict[str, str]:
        """Returns the topics for which something is left to do."""
        left = await abort_open(lambda: self._quorum.image, topics, self._nodes, self._clock)
        return dict.fromkeys(left, "transactions of the source may still be open: repeat the command")

    def _leaders(self, link: str) -> TopicLeaders:
        return TopicLeaders(link, self._controller, self._ask_leader, self._clock)


def refuse_any(problems: Mapping[str, str], done: str) -> None:
    """Raises `ApiError` if a topic has a problem."""
    if refused := next((f"{topic}: {reason}" for topic, reason in problems.items() if reason), ""):
        raise ApiError(ErrorCode.POLICY_VIOLATION, f"Nothing was {done}. {refused}")


def _rows(problems: Mapping[str, str], notes: Mapping[str, str] | None = None) -> Rows:
    return [
        {"topic": topic, "problem": reason, "note": (notes or {}).get(topic, "")}
        for topic, reason in sorted(problems.items())
    ]
