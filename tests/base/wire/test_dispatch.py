"""Requests that the dispatcher rejects before it calls a handler."""

from __future__ import annotations

import pytest

from sprawl.base.wire.dispatch import Dispatcher
from sprawl_protocol.api import ApiKey
from sprawl_protocol.asking import frame_request
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import HeartbeatRequest


@pytest.mark.parametrize("version", [0, 4], ids=["plain", "compact"])
def test_oversized_string_is_rejected_even_if_neighboring_bytes_resemble_it(version):
    dispatcher = Dispatcher({ApiKey.HEARTBEAT: lambda context, request: pytest.fail("the handler was called")})
    connection = dispatcher.new_connection(client_host="127.0.0.1", listener="PLAINTEXT", connection_id=1)
    for size in range(20_000, 20_256):
        request = HeartbeatRequest(group_id="g" * size, generation_id=-1)
        frame = b"".join(frame_request(1, "", request, version))[4:]
        head, _, tail = frame.rpartition(b"g" * size)
        pending = dispatcher.dispatch(head + b"\xff" * size + tail, connection)
        assert pending.outcome.error_code == ErrorCode.INVALID_REQUEST
        assert (pending.request.group_id, pending.request.generation_id) == ("?" * size, -1)
