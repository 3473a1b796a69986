"""Helps classic group members follow a planned move of their coordinator, if their client cannot do so by itself.

- sarama and kafkajs look for a new coordinator only after NOT_COORDINATOR, not after a disconnect. A stopping broker
  therefore stays until it has rejected their next heartbeat.
- kafka-go and kafkajs do not retry a commit at the new coordinator. Until that heartbeat, their commits take the route
  of `sprawl.routing=any`. Neither client reports a software name (KIP-511).
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import Mapping
from functools import partial
from math import inf
from typing import Any, Final

from sprawl.base.wire.dispatch import Handler, Outcome, RequestContext, response_of
from sprawl.broker.coordinators.topic import CoordinatorTopic
from sprawl.broker.groups.records import TOPIC
from sprawl.broker.handlers.forwarder import LEADER_SECONDS, RETRY_PAUSE, Forwarder
from sprawl.broker.handlers.served_by import CoordinatorOfGroup
from sprawl.broker.partitions.leader_moves import LeaderMoves
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Response
from sprawl_protocol.messages import OffsetCommitRequest, OffsetCommitResponse

_SOFTWARE_NEEDING_REDIRECT: Final = frozenset({"", "sarama"})
REDIRECT_SECONDS: Final = 7.0
"""Time in which a member sends its next heartbeat. Most clients take 3 s, and an idle kafkajs consumer takes 5 s."""
_LAST_COMMIT_SECONDS: Final = 1.2
"""Time after its redirect in which a member may still commit here. sarama commits once per second."""
_SESSION_SECONDS: Final = 30.0
"""Time without a heartbeat after which a connection no longer counts as a member's."""
_POLL_SECONDS: Final = 0.1


class FormerCoordinator:
    def __init__(self, topic: CoordinatorTopic[Any], moves: LeaderMoves, forwarder: Forwarder) -> None:
        """Creates the broker's instance. `forwarder` must route as with `sprawl.routing=any`."""
        self._topic = topic
        self._moves = moves
        self._forwarder = forwarder
        self._needed_until: dict[int, float] = {}
        """The time until which each member's connection may still be used, by connection ID."""
        self._commits_in_flight = 0
        self._last_commit_at = -inf

    def wrap(self, routes: Mapping[ApiKey, Handler]) -> dict[ApiKey, Handler]:
        """Returns the handlers that replace some of these direct routes."""
        return {
            ApiKey.HEARTBEAT: self._track_members(routes[ApiKey.HEARTBEAT]),
            ApiKey.SYNC_GROUP: self._track_members(routes[ApiKey.SYNC_GROUP]),
            ApiKey.OFFSET_COMMIT: self._forward_commits(routes[ApiKey.OFFSET_COMMIT]),
        }

    def _track_members(self, handler: Handler) -> Handler:
        def handle(context: RequestContext, request: Any) -> Outcome:
            if context.software_name in _SOFTWARE_NEEDING_REDIRECT and _is_connected_client(context):
                self._record_member(context, request.group_id)
            return handler(context, request)

        return handle

    def _record_member(self, context: RequestContext, group_id: str) -> None:
        if context.connection_id not in self._needed_until:
            context.when_closed(partial(self._forget_member, context.connection_id))

        is_coordinator = self._topic.led.leads(group_id)
        seconds = _SESSION_SECONDS if is_coordinator else _LAST_COMMIT_SECONDS
        self._needed_until[context.connection_id] = asyncio.get_running_loop().time() + seconds

    def _forget_member(self, connection_id: int) -> None:
        del self._needed_until[connection_id]

    async def until_members_have_left(self) -> None:
        """Waits until all members have been redirected, for at most `REDIRECT_SECONDS`."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + min(REDIRECT_SECONDS, self._moves.handed_over.seconds)
        while loop.time() < deadline:
            needed_until = max([self._last_commit_at + _LAST_COMMIT_SECONDS, *self._needed_until.values()])
            if loop.time() >= needed_until and not self._commits_in_flight:
                return
            await sleep(_POLL_SECONDS)

    def _forward_commits(self, handler: Handler) -> Handler:
        routed = CoordinatorOfGroup().route(handler, self._forwarder)

        def handle(context: RequestContext, request: Any) -> Outcome:
            is_unnamed_member = not context.software_name and context.connection_id in self._needed_until
            if is_unnamed_member and self._is_moving(request.group_id):
                return self._commit_with_retries(routed, context, request)
            return handler(context, request)

        return handle

    def _is_moving(self, group_id: str) -> bool:
        key = (TOPIC, self._topic.led.partition_of(group_id))
        now = asyncio.get_running_loop().time()
        moves = self._moves
        if moves.handed_over.contains(key, now):
            return now < moves.handed_over.added_at[key] + REDIRECT_SECONDS + _LAST_COMMIT_SECONDS
        return moves.handed_over.seconds > 0 and moves.handing_over.contains(key, now)

    async def _commit_with_retries(
        self, routed: Handler, context: RequestContext, request: OffsetCommitRequest
    ) -> Response | None:
        """Retries while the two brokers disagree about the coordinator. A repeated commit changes nothing."""
        loop = asyncio.get_running_loop()
        self._commits_in_flight += 1
        try:
            response = await response_of(routed(context, request))
            deadline = loop.time() + LEADER_SECONDS
            while _is_redirect(response) and loop.time() < deadline:
                await sleep(RETRY_PAUSE)
                response = await response_of(routed(context, request))
            return response
        finally:
            self._commits_in_flight -= 1
            self._last_commit_at = loop.time()


def _is_connected_client(context: RequestContext) -> bool:
    return not (context.is_inter_broker or context.connection.is_internal)


def _is_redirect(response: Response | None) -> bool:
    return isinstance(response, OffsetCommitResponse) and any(
        partition.error_code == ErrorCode.NOT_COORDINATOR for topic in response.topics for partition in topic.partitions
    )
