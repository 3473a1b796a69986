"""The TLS channel against a TLS client, without a socket."""

from __future__ import annotations

import asyncio
import random
import ssl
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest

from sprawl.base.runtime.real.files import readable_path
from sprawl.base.security.access import ANONYMOUS, Principal
from sprawl.base.security.certificate_principals import PrincipalRefused
from sprawl.base.security.listener_tls import ServerContext, unverifying_context
from sprawl.base.wire.tls_channel import CLOSING_SECONDS, HANDSHAKE_SECONDS, PIECE_BYTES, TURN_BYTES, TlsChannel
from tools.harness.certificates import Authority
from tools.simulated_runtime import Simulation

AUTHORITY = Authority()
SIGNED = AUTHORITY.sign("ann", "127.0.0.1")


def contexts() -> tuple[ServerContext, ssl.SSLContext]:
    server = ServerContext(ssl.PROTOCOL_TLS_SERVER)
    server.certificate_hash = b"hash"
    server.verify_mode = ssl.CERT_REQUIRED
    server.load_verify_locations(cadata=AUTHORITY.pem)
    client = unverifying_context()
    with readable_path((SIGNED.key_pem("") + SIGNED.certificate_pem).encode()) as path:
        server.load_cert_chain(path)
        client.load_cert_chain(path)
    return server, client


SERVER, CLIENT = contexts()


class TlsTransport(asyncio.Transport):
    """A socket's transport, with the client at its other end."""

    def __init__(self, context: ssl.SSLContext = CLIENT) -> None:
        super().__init__()
        self.incoming = ssl.MemoryBIO()
        self.outgoing = ssl.MemoryBIO()
        self.client = context.wrap_bio(self.incoming, self.outgoing)
        self.written: list[bytes] = []
        """The plaintext of each write."""
        self.reading = True
        self.got_shutdown = self.closed = self.aborted = False

    def shake_hands(self, channel: TlsChannel) -> None:
        with suppress(ssl.SSLWantReadError):
            self.client.do_handshake()
        while self.outgoing.pending:
            channel.data_received(self.outgoing.read())

    def encrypted(self, data: bytes) -> bytes:
        self.client.write(data)
        return self.outgoing.read()

    def close_notify(self) -> bytes:
        with suppress(ssl.SSLWantReadError):
            self.client.unwrap()
        return self.outgoing.read()

    def write(self, data: Any) -> None:
        assert not self.closed and not self.got_shutdown
        self.incoming.write(data)
        plaintext = b""
        with suppress(ssl.SSLWantReadError):
            with suppress(ssl.SSLZeroReturnError):
                while chunk := self.client.read(PIECE_BYTES):
                    plaintext += chunk
            self.got_shutdown = True
        if plaintext:
            self.written.append(plaintext)

    def write_eof(self) -> None:
        assert self.got_shutdown

    def set_protocol(self, protocol: Any) -> None:
        pass

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        pass

    def get_write_buffer_size(self) -> int:
        return 0

    def pause_reading(self) -> None:
        self.reading = False

    def resume_reading(self) -> None:
        self.reading = True

    def is_closing(self) -> bool:
        return self.closed

    def close(self) -> None:
        self.closed = True

    def abort(self) -> None:
        self.closed = self.aborted = True


class Served:
    """Stands for the connection. With `pauses`, it stops reading after each buffer."""

    def __init__(self, *, busy: bool = False, pauses: bool = False, buffer_size: int = 1000) -> None:
        self.busy = busy
        self.pauses = pauses
        self.buffer = bytearray(buffer_size)
        self.received = b""
        self.transport: Any = None
        self.paused = False
        self.lost = False
        self.principal = ANONYMOUS
        self.refused = ""

    def connection_made(self, transport: Any) -> None:
        self.transport = transport

    def run_handshake(self, step: Callable[[], None]) -> None:
        step()

    def log_in(self, principal: Principal, certificate_hash: bytes) -> None:
        self.principal, self.certificate_hash = principal, certificate_hash

    def get_buffer(self, sizehint: int) -> memoryview:
        return memoryview(self.buffer)

    def buffer_updated(self, nbytes: int) -> None:
        self.received += self.buffer[:nbytes]
        if self.pauses:
            self.transport.pause_reading()

    def pause_writing(self) -> None:
        self.paused = True

    def resume_writing(self) -> None:
        self.paused = False

    def eof_received(self) -> bool:
        return self.busy

    def connection_lost(self, exc: Exception | None) -> None:
        self.lost = True


def ann(certificate: bytes | None) -> Principal:
    assert certificate == ssl.PEM_cert_to_DER_cert(SIGNED.certificate_pem)
    return Principal("User", "ann")


def opened(served: Any, principal_of: Any = ann, client: ssl.SSLContext = CLIENT) -> tuple[TlsChannel, TlsTransport]:
    channel = TlsChannel(served, SERVER, principal_of)
    transport = TlsTransport(client)
    channel.connection_made(transport)
    transport.shake_hands(channel)
    return channel, transport


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
@pytest.mark.parametrize("buffer_size", [1000, 16_384, 65_536])
async def test_requests_arrive_intact_in_any_segments_and_with_pauses(
    version: ssl.TLSVersion, buffer_size: int
) -> None:
    rng = random.Random(buffer_size)
    _, client = contexts()
    client.maximum_version = version
    served = Served(pauses=True, buffer_size=buffer_size)
    channel, transport = opened(served, client=client)
    requests = [rng.randbytes(rng.choice([1, 1000, 16_384, 70_000])) for _ in range(30)] + [bytes(5000)]
    stream = b"".join(map(transport.encrypted, requests))

    while stream or not transport.reading:
        if transport.reading:
            size = rng.choice([1, 7, 5000, 200_000])
            channel.data_received(stream[:size])
            stream = stream[size:]
        else:
            channel.resume_reading()
            await asyncio.sleep(0)

    assert served.received == b"".join(requests)


async def test_socket_stays_paused_until_the_received_bytes_are_processed() -> None:
    served = Served(pauses=True)
    channel, transport = opened(served)
    channel.data_received(transport.encrypted(bytes(3000)))

    for processed in (1000, 2000):
        channel.resume_reading()
        assert (len(served.received), transport.reading) == (processed, False)
        await asyncio.sleep(0)
    channel.resume_reading()

    assert (len(served.received), transport.reading) == (3000, True)


async def test_bulk_sender_yields_to_other_connections_for_one_iteration() -> None:
    channel, transport = opened(Served(buffer_size=PIECE_BYTES))
    channel.data_received(transport.encrypted(bytes(TURN_BYTES)))
    assert not transport.reading
    await asyncio.sleep(0)
    assert transport.reading


async def test_corrupt_record_closes_the_connection() -> None:
    served = Served()
    channel, transport = opened(served)
    stream = bytearray(transport.encrypted(b"intact") + transport.encrypted(b"corrupt"))
    stream[-1] ^= 1

    channel.data_received(bytes(stream))

    assert served.received == b"intact" and transport.aborted


async def test_client_without_the_required_certificate_is_never_served() -> None:
    served = Served()
    channel, transport = opened(served, client=unverifying_context())
    channel.data_received(transport.encrypted(b"request"))
    assert transport.aborted and served.transport is None and not served.received


def test_only_an_incomplete_handshake_times_out() -> None:
    async def story() -> None:
        silent = TlsTransport()
        TlsChannel(Served(), SERVER).connection_made(silent)  # type: ignore[arg-type]
        _, complete = opened(Served())
        await asyncio.sleep(HANDSHAKE_SECONDS + 1)
        assert silent.aborted and not complete.aborted

    with Simulation(1, strict=False) as world:
        world.run(story(), limit=60)


async def test_responses_of_an_upgraded_connection_wait_for_the_handshake() -> None:
    channel = TlsChannel(Served(), SERVER)  # type: ignore[arg-type]
    transport = TlsTransport()
    channel.take_over(transport)
    channel.writelines([b"early"])
    transport.shake_hands(channel)
    assert transport.written == [b"early"]


async def test_close_with_unread_requests_ends_with_a_clean_shutdown() -> None:
    served = Served(pauses=True)
    channel, transport = opened(served)
    channel.data_received(transport.encrypted(bytes(50_000)))
    channel.writelines([b"last"])
    channel.close()
    assert transport.written == [b"last"] and transport.got_shutdown and transport.reading


async def test_large_response_is_written_in_chunks_over_several_loop_iterations() -> None:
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
    assert not transport.got_shutdown
    channel.resume_writing()
    while not transport.got_shutdown:
        await asyncio.sleep(0)
    assert b"".join(transport.written) == b"".join(answer) and not served.paused
    assert max(map(len, transport.written)) == PIECE_BYTES


def test_socket_is_aborted_if_the_client_ignores_close_notify() -> None:
    async def story() -> None:
        channel, transport = opened(Served())
        channel.pause_writing()
        channel.writelines([b"the last answer"])
        channel.close()
        await asyncio.sleep(2 * CLOSING_SECONDS)
        channel.resume_writing()
        assert transport.written and transport.got_shutdown and not transport.aborted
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


async def test_file_regions_are_read_only_as_fast_as_the_client_receives() -> None:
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


async def test_small_responses_are_coalesced_into_one_write() -> None:
    channel, transport = opened(Served())
    channel.writelines([b"a", b"b", b"c"])
    assert transport.written == [b"abc"]


async def test_requests_received_before_close_notify_are_processed() -> None:
    served = Served(busy=True)
    channel, transport = opened(served)
    channel.data_received(transport.encrypted(b"commit") + transport.close_notify())
    assert served.received == b"commit" and transport.got_shutdown and transport.closed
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


async def test_client_certificate_maps_to_a_principal_or_is_rejected() -> None:
    served = Served()
    opened(served)
    assert (served.principal, served.certificate_hash) == (Principal("User", "ann"), b"hash")

    def reject(_: bytes | None) -> Principal:
        raise PrincipalRefused("no rule fits")

    opened(served, reject)
    assert served.principal == ANONYMOUS and "no rule fits" in served.refused


async def test_half_closed_channel_delivers_requests_and_survives_the_clients_alert(monkeypatch: Any) -> None:
    served = Served(busy=True)
    channel, transport = opened(served)
    monkeypatch.setattr(transport, "write_eof", lambda: setattr(transport, "got_shutdown", True))
    channel.write_eof()
    assert transport.got_shutdown

    channel.data_received(transport.encrypted(b"in transit") + b"\x15\x03\x03\x00\x02\x02\x32")
    channel.connection_lost(None)
    assert served.received == b"in transit"
    assert not served.lost


async def test_request_that_arrives_with_the_end_of_a_waiting_handshake_survives_a_disconnect() -> None:
    served = Served(busy=True)
    steps: list[Callable[[], None]] = []
    served.run_handshake = steps.append
    channel, transport = opened(served)
    assert not transport.outgoing.pending, "the first step waits for its turn"

    steps.pop()()
    channel.data_received(transport.encrypted(b"commit"))
    assert served.received == b""
    channel.eof_received()
    steps.pop()()
    assert served.received == b"commit"
