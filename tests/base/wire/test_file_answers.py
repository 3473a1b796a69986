"""A connection creates its file transport when a response first contains a file region."""

from __future__ import annotations

import gc
import weakref
from typing import Any

from sprawl.base.security.access import ANONYMOUS
from sprawl.base.wire.admission import ConnectionLimits
from sprawl.base.wire.dispatch import RequestContext
from sprawl_protocol.api import ApiKey
from sprawl_protocol.message import Response
from sprawl_protocol.messages import HeartbeatRequest, HeartbeatResponse
from tests.base.wire.connection_harness import Harness, Transport


class WithFiles(Transport):
    def __init__(self, *_: Any) -> None:
        super().__init__()
        self.ended = 0

    def on_connection_lost(self) -> None:
        self.ended += 1


class Consumer:
    """A connection whose requests ask for files."""

    def __init__(self, *, possible: bool = True) -> None:
        self.made: list[WithFiles] = []
        self.possible = possible
        self.took: list[bool] = []
        self.harness = Harness(
            {ApiKey.HEARTBEAT: self.answer}, ConnectionLimits(), zero_copy_transport=self.zero_copy_transport
        )

    def zero_copy_transport(self, *_: Any) -> WithFiles | None:
        if self.possible:
            self.made.append(WithFiles())
        return self.made[-1] if self.possible else None

    def answer(self, context: RequestContext, request: Any) -> Response:
        takes = context.connection.supports_file_regions
        self.took.append(takes is not None and takes())
        return HeartbeatResponse()


async def test_a_connection_has_one_transport_for_files() -> None:
    consumer = Consumer()
    for correlation_id in (1, 2):
        consumer.harness.request(correlation_id, HeartbeatRequest(), 4)
    assert consumer.took == [True, True]
    (transport,) = consumer.made
    assert transport.correlation_ids() == [1, 2]
    assert not consumer.harness.transport.sent
    consumer.harness.connection.connection_lost(None)
    assert transport.ended == 1


async def test_encrypted_connections_need_no_transport_for_files() -> None:
    consumer = Consumer()
    consumer.harness.connection.log_in(ANONYMOUS, b"hash of the certificate")
    consumer.harness.request(1, HeartbeatRequest(), 4)
    assert consumer.took == [True]
    assert not consumer.made


async def test_connection_without_sendfile_uses_the_regular_transport() -> None:
    consumer = Consumer(possible=False)
    for correlation_id in (1, 2):
        consumer.harness.request(correlation_id, HeartbeatRequest(), 4)
    assert consumer.took == [False, False]
    assert consumer.harness.transport.correlation_ids() == [1, 2]


async def test_client_eof_closes_the_file_transport_gracefully() -> None:
    consumer = Consumer()
    consumer.harness.request(1, HeartbeatRequest(), 4)
    assert consumer.harness.connection.eof_received(), "the loop must not close it"
    assert consumer.made[0].closed
    assert not consumer.made[0].aborted


async def test_a_lost_connection_leaves_no_garbage() -> None:
    consumer = Consumer()
    consumer.harness.request(1, HeartbeatRequest(), 4)
    gone = weakref.ref(consumer.harness.connection)
    gc.disable()
    try:
        consumer.harness.connection.connection_lost(None)
        consumer.harness.transport.full = lambda: None
        consumer.harness.lost.clear()
        del consumer.harness.connection
        assert gone() is None
    finally:
        gc.enable()
