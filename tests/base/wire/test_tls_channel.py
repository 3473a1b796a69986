"""The channel between asyncio's TLS transport and a connection, driven without a socket."""

from __future__ import annotations

import asyncio
import ssl
from typing import Any

from sprawl.base.security.access import ANONYMOUS, Principal
from sprawl.base.security.certificate_principals import PrincipalRefused
from sprawl.base.security.listener_tls import ServerContext
from sprawl.base.wire.tls_channel import CLOSING_SECONDS, PIECE_BYTES, TURN_BYTES, TlsChannel
from tools.simulated_runtime import Simulation


class TlsTransport(asyncio.Transport):
    """Takes everything until it is `full`."""

    def __init__(self) -> None:
        super().__init__()
        self.written: list[bytes] = []
        self.closed = self.aborted = False

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self if name == "ssl_object" else default

    @property
    def context(self) -> ServerContext:
        context = ServerContext(ssl.PROTOCOL_TLS_SERVER)
        context.certificate_hash = b"hash"
        return context

    def getpeercert(self, binary_form: bool = False) -> bytes | None:
        return b"certificate" if binary_form else None

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        pass

    def get_write_buffer_size(self) -> int:
        return 0

    def write(self, data: Any) -> None:
        self.written.append(bytes(data))

    def is_closing(self) -> bool:
        return self.closed

    def close(self) -> None:
        self.closed = True

    def abort(self) -> None:
        self.closed = self.aborted = True


class Served:
    """Stands for the connection."""

    def __init__(self, *, busy: bool = False) -> None:
        self.busy = busy
        self.paused = False
        self.lost = False
        self.principal = ANONYMOUS
        self.refused = ""

    def connection_made(self, transport: Any) -> None:
        self.transport = transport

    def log_in(self, principal: Principal, certificate_hash: bytes) -> None:
        self.principal, self.certificate_hash = principal, certificate_hash

    def pause_writing(self) -> None:
        self.paused = True

    def resume_writing(self) -> None:
        self.paused = False

    def eof_received(self) -> bool:
        return self.busy

    def connection_lost(self, exc: Exception | None) -> None:
        self.lost = True


def opened(served: Served) -> tuple[TlsChannel, TlsTransport]:
    def principal_of(certificate: bytes | None) -> Principal:
        assert certificate == b"certificate"
        return Principal("User", "ann")

    channel, transport = TlsChannel(served, principal_of), TlsTransport()  # type: ignore[arg-type]
    channel.connection_made(transport)
    return channel, transport


async def test_a_large_answer_leaves_in_pieces_over_several_turns_of_the_loop() -> None:
    served = Served()
    channel, transport = opened(served)
    answer = [b"head", b"", bytes(3 * TURN_BYTES), b"tail"]
    channel.writelines(answer)
    assert served.paused and sum(map(len, transport.written)) == TURN_BYTES
    await asyncio.sleep(0)
    assert sum(map(len, transport.written)) == 2 * TURN_BYTES
    channel.pause_writing()
    await asyncio.sleep(0)
    assert sum(map(len, transport.written)) == 2 * TURN_BYTES
    channel.close()
    assert not transport.closed
    channel.resume_writing()
    while not transport.closed:
        await asyncio.sleep(0)
    assert b"".join(transport.written) == b"".join(answer) and not served.paused
    assert max(map(len, transport.written)) == PIECE_BYTES


def test_the_socket_closes_although_the_client_overlooks_the_end_of_tls() -> None:
    async def story() -> None:
        channel, transport = opened(Served())
        channel.pause_writing()
        channel.writelines([b"the last answer"])
        channel.close()
        await asyncio.sleep(2 * CLOSING_SECONDS)
        channel.resume_writing()
        assert transport.written and transport.closed and not transport.aborted
        await asyncio.sleep(2 * CLOSING_SECONDS)
        assert transport.aborted

    with Simulation(1, strict=False) as world:
        world.run(story(), limit=60)


class PartOfFile:
    """Knows one piece at a time."""

    def __init__(self, data: bytes) -> None:
        self.data = data
        self.loaded = False

    def __len__(self) -> int:
        return len(self.data)

    def take(self, size: int) -> bytes | None:
        if not self.loaded:
            return None
        taken, self.data, self.loaded = self.data[:size], self.data[size:], False
        return taken

    async def load(self) -> None:
        self.loaded = True


async def test_parts_of_files_are_read_while_the_client_reads() -> None:
    served = Served()
    channel, transport = opened(served)
    part = PartOfFile(bytes(3 * PIECE_BYTES))
    channel.writelines([b"head", part, b"tail"])  # type: ignore[list-item]
    channel.pause_writing()
    for _ in range(5):
        await asyncio.sleep(0)
    assert len(part) >= 2 * PIECE_BYTES, "the client does not read"
    channel.resume_writing()
    while served.paused or channel.get_write_buffer_size():
        await asyncio.sleep(0)
    assert b"".join(transport.written) == b"head" + bytes(3 * PIECE_BYTES) + b"tail"


async def test_small_answers_are_joined() -> None:
    channel, transport = opened(Served())
    channel.writelines([b"a", b"b", b"c"])
    assert transport.written == [b"abc"]


async def test_requests_before_the_end_of_a_connection_are_carried_out() -> None:
    served = Served(busy=True)
    channel, _ = opened(served)
    channel.eof_received()
    channel.connection_lost(None)
    assert not served.lost
    channel.writelines([b"too late"])
    channel.close()
    await asyncio.sleep(0)
    assert served.lost
    idle = Served()
    channel, _ = opened(idle)
    channel.connection_lost(None)
    assert idle.lost


async def test_a_certificate_names_the_principal_or_admits_only_nodes() -> None:
    served = Served()
    opened(served)
    assert (served.principal, served.certificate_hash) == (Principal("User", "ann"), b"hash")

    def reject(_: bytes | None) -> Principal:
        raise PrincipalRefused("no rule fits")

    TlsChannel(served, reject).connection_made(TlsTransport())  # type: ignore[arg-type]
    assert served.principal == ANONYMOUS and "no rule fits" in served.refused
