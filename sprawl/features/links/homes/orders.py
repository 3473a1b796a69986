"""Handles the operator requests that change a topic's home (promote, failover, return) on the active controller.

Each returns one row per topic, supports a dry run, and is idempotent. All raise `ApiError`, and a promotion also raises
`ClientError`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence

from sprawl.base.client.topic_client import BrokerRequests
from sprawl.base.contract.calls import NoQuery
from sprawl.base.contract.link_calls import LOW_PRODUCERS, HomeOrder, LowProducer
from sprawl.base.contract.links import TopicOutcome
from sprawl.base.runtime import Clock
from sprawl.base.wire.client import ClientError
from sprawl.cluster.controller.controller import Controller
from sprawl.cluster.metadata.link_settings import link_settings
from sprawl.cluster.metadata.mirrors import MirrorState
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl.features.links.changes import linked_topic, mirrors_of, promoted_topics
from sprawl.features.links.homes.failover import fail_over, plan_failover
from sprawl.features.links.homes.open_transactions import abort_open
from sprawl.features.links.homes.promotion import Promotion
from sprawl.features.links.homes.returning import TopicReturn
from sprawl.features.links.homes.topic_leaders import AskLeader, TopicLeaders
from sprawl.features.links.producer_ids import has_older_ids, producer_id_collisions
from sprawl.features.links.source import SourceCluster
from sprawl_protocol.errors import ApiError, ErrorCode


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

    async def promote(self, order: HomeOrder, source: SourceCluster) -> list[TopicOutcome]:
        image = self._quorum.proposed
        topics, done = self._select_topics(
            order, mirrors_of(image, order.link_name), promoted_topics(image, order.link_name)
        )
        if not order.topics:
            topics = [topic for topic in topics if linked_topic(image, topic).state is not MirrorState.EXCLUDED]
        promotion = Promotion(order, source, self._leaders(order, returning=False))
        problems = await promotion.problems(image, topics)
        if not order.force:
            problems |= producer_id_collisions(await self.low_ids(), topics)
        if not order.plan:
            reject_any(problems, "promoted")
            problems = await promotion.promote(self._quorum.proposed, topics)
            self.refusals |= {(order.link_name, topic): reason for topic, reason in problems.items()}
            if order.force:
                problems |= await self._abort_open([*topics, *done])
        return _rows(problems, promotion.notes)

    async def fail_over(self, order: HomeOrder) -> list[TopicOutcome]:
        image = self._quorum.proposed
        topics, done = self._select_topics(
            order, mirrors_of(image, order.link_name), promoted_topics(image, order.link_name)
        )
        if order.plan:
            return _rows(
                dict.fromkeys(topics, ""), await plan_failover(self._controller.context(), topics, self._nodes)
            )
        await fail_over(image, topics, self._controller, self._nodes)
        return _rows(dict.fromkeys(topics, "") | await self._abort_open([*topics, *done]))

    async def return_topics(self, order: HomeOrder) -> list[TopicOutcome]:
        image = self._quorum.proposed
        topics, _ = self._select_topics(
            order, promoted_topics(image, order.link_name), mirrors_of(image, order.link_name)
        )
        returning = TopicReturn(order.link_name, self._leaders(order, returning=True))
        problems = await returning.problems(image, topics)
        if not order.plan:
            reject_any(problems, "returned")
            problems = await returning.return_all(self._quorum.proposed, topics)
        return _rows(problems)

    async def low_ids(self) -> list[LowProducer]:
        """Asks all nodes for producers whose IDs may collide (`producer_ids.py`). Raises `ApiError`."""
        image = self._quorum.proposed
        if not has_older_ids(image):
            return []
        nodes = [broker.id for broker in image.brokers.values() if not broker.fenced]
        try:
            answers = await asyncio.gather(*(self._ask_leader(node, LOW_PRODUCERS, NoQuery()) for node in nodes))
        except ClientError as problem:
            raise ApiError(
                ErrorCode.BROKER_NOT_AVAILABLE, f"A broker did not report its producers: {problem}"
            ) from None
        return [producer for answer in answers for producer in answer]

    def _select_topics(
        self, order: HomeOrder, waiting: Collection[str], done: Collection[str]
    ) -> tuple[list[str], list[str]]:
        """Splits the order's topics into those that are `waiting` for the change, and those that are already `done`.

        Raises `ApiError` for other topics, and if there is no such link.
        """
        of_link = {*waiting, *done}
        if not of_link:
            link_settings(self._quorum.proposed, order.link_name)
        named = set(order.topics) or of_link
        if unknown := sorted(named - of_link):
            why = f"The topic {unknown[0]!r} does not belong to the link {order.link_name!r}."
            raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, why)
        return sorted(named.intersection(waiting)), sorted(named.intersection(done))

    async def _abort_open(self, topics: Sequence[str]) -> dict[str, str]:
        """Aborts the source's open transactions, and returns the topics in which some may still be open."""
        left = await abort_open(lambda: self._quorum.image, topics, self._nodes, self._clock)
        return {
            topic: f"transactions of the source may still be open ({reason}): repeat the command"
            for topic, reason in left.items()
        }

    def _leaders(self, order: HomeOrder, *, returning: bool) -> TopicLeaders:
        return TopicLeaders(order, self._controller, self._ask_leader, self._clock, returning=returning)


def reject_any(problems: Mapping[str, str], done: str) -> None:
    """Rejects the whole operation with `ApiError` if any topic has a problem."""
    if refused := next((f"{topic}: {reason}" for topic, reason in problems.items() if reason), ""):
        raise ApiError(ErrorCode.POLICY_VIOLATION, f"Nothing was {done}. {refused}")


def _rows(problems: Mapping[str, str], notes: Mapping[str, str] | None = None) -> list[TopicOutcome]:
    return [TopicOutcome(topic, reason, (notes or {}).get(topic, "")) for topic, reason in sorted(problems.items())]
