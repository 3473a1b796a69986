"""Produce and Fetch authorize a topic once, and still apply every ACL change."""

import asyncio
import random

from sprawl.base.runtime.cooperative import ITEMS_PER_ITERATION
from sprawl.base.runtime.real import RealRuntime
from sprawl.base.security.access import Principal
from sprawl.base.wire.dispatch import RequestContext, response_of
from sprawl.broker.partitions.fetch_sessions import FetchSessions
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    FetchPartition,
    FetchRequest,
    FetchTopic,
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from sprawl_protocol.records import Record, build_batch
from tests import unguarded
from tests.broker.handlers.fetching import Router
from tests.broker.partitions.building import partition, send
from tests.unguarded import fetch_handlers


class Rights:
    def __init__(self, *allowed):
        self.allowed = set(allowed)
        self.version = 0
        self.checks = 0

    def authorize(self, context, operation, resource, quiet=False):
        self.checks += 1
        return (context.principal.name, resource.name) in self.allowed


def context_of(user):
    return RequestContext(12, "test", "", Principal("User", user), "PLAINTEXT", 1)


def batches_for(topic, count):
    data = [PartitionProduceData(index=0, records=build_batch([Record(0, 1, b"k", b"v")])) for _ in range(count)]
    return TopicProduceData(name=topic, partition_data=data)


async def test_produce_authorizes_an_allowed_topic_once_and_a_denied_topic_per_batch(tmp_path):
    async with partition(tmp_path) as led:
        rights = Rights(("ann", "orders"))
        handlers = unguarded.produce_handlers(Router([led]), rights, lambda: 1)
        request = ProduceRequest(acks=1, topic_data=[batches_for("orders", 5), batches_for("secrets", 2)])
        orders, secrets = (await response_of(handlers.produce(context_of("ann"), request))).responses
        assert [answer.base_offset for answer in orders.partition_responses] == [0, 1, 2, 3, 4]
        assert [answer.error_code for answer in secrets.partition_responses] == [
            ErrorCode.TOPIC_AUTHORIZATION_FAILED
        ] * 2
        assert rights.checks == 1 + 2


async def test_produce_request_with_many_batches_lets_others_run(tmp_path):
    async with partition(tmp_path) as led:
        handlers = unguarded.produce_handlers(Router([led]), Rights(("ann", "orders")), lambda: 1)
        request = ProduceRequest(acks=1, topic_data=[batches_for("orders", 3 * ITEMS_PER_ITERATION)])
        outcome = handlers.produce(context_of("ann"), request)
        assert led.log.log_end_offset < ITEMS_PER_ITERATION
        (orders,) = (await response_of(outcome)).responses
        assert [answer.base_offset for answer in orders.partition_responses] == list(range(3 * ITEMS_PER_ITERATION))


class Session:
    def __init__(self, led, rights):
        sessions = FetchSessions(10, 60.0, random.Random(1))
        self._handlers = fetch_handlers(Router([led]), sessions, rights, RealRuntime().clock, 1 << 20)
        self._id = self._epoch = 0

    async def fetch(self, user, offset, max_wait_ms=0):
        """Returns the error code, and True if records came."""
        places = [FetchPartition(partition=0, fetch_offset=offset, partition_max_bytes=1 << 20)]
        request = FetchRequest(
            max_wait_ms=max_wait_ms,
            min_bytes=1,
            session_id=self._id,
            session_epoch=self._epoch,
            topics=[FetchTopic(topic="orders", partitions=places)],
        )
        response = await response_of(self._handlers.fetch(context_of(user), request))
        self._id = response.session_id
        self._epoch += 1
        (data,) = response.responses[0].partitions
        return data.error_code, bool(data.records)


async def test_other_user_cannot_read_through_a_fetch_session(tmp_path):
    async with partition(tmp_path) as led:
        await send(led).wait()
        rights = Rights(("ann", "orders"))
        session = Session(led, rights)
        assert [await session.fetch("ann", 0) for _ in range(2)] == [(0, True)] * 2
        assert rights.checks == 1
        assert await session.fetch("bob", 0) == (ErrorCode.TOPIC_AUTHORIZATION_FAILED, False)


async def test_pending_fetch_fails_after_its_acl_is_revoked(tmp_path):
    async with partition(tmp_path) as led:
        rights = Rights(("ann", "orders"))
        waiting = asyncio.ensure_future(Session(led, rights).fetch("ann", 0, max_wait_ms=60_000))
        await asyncio.sleep(0)
        rights.allowed.clear()
        rights.version += 1
        send(led)
        assert await waiting == (ErrorCode.TOPIC_AUTHORIZATION_FAILED, False)
