"""If the TLS handshake with a broker fails, the message names the step that repairs it."""

from __future__ import annotations

import asyncio
import ssl
from pathlib import Path

import pytest

from sprawl.admin.session import Target, connected
from sprawl.operations.errors import ClusterRefusedError
from tools.harness.certificates import Authority, trusting


@pytest.mark.parametrize(
    ("host", "days", "known", "step"),
    [
        ("127.0.0.1", -0.5, True, "Replace the certificate of the broker"),
        ("127.0.0.2", 30, True, "Connect to a host name that the certificate covers"),
        ("127.0.0.1", 30, False, "Add the CA that issued the certificate"),
    ],
)
async def test_the_next_step_fits_the_fault(tmp_path: Path, host: str, days: float, known: bool, step: str) -> None:
    authority = Authority()
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(authority.sign("broker", host, days=days).pem(tmp_path / "broker.pem"))
    listener = await asyncio.start_server(lambda *_: None, "127.0.0.1", 0, ssl=server)
    async with listener:
        port = listener.sockets[0].getsockname()[1]
        target = Target((f"127.0.0.1:{port}",), 10.0, tls=trusting(authority if known else Authority()))
        with pytest.raises(ClusterRefusedError, match=step) as refusal:
            await connected(target)
    assert "Check the address" not in str(refusal.value)


async def test_a_listener_without_tls_is_named(tmp_path: Path) -> None:
    async def greet(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"plain text, and no TLS")
        writer.close()

    listener = await asyncio.start_server(greet, "127.0.0.1", 0)
    async with listener:
        target = Target((f"127.0.0.1:{listener.sockets[0].getsockname()[1]}",), 10.0, tls=trusting(Authority()))
        with pytest.raises(ClusterRefusedError, match="This listener does not use TLS"):
            await connected(target)
