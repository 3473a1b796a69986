"""Asks a node whether it is ready, by HTTP or HTTPS: `sprawl status`, which containers run every few seconds.

Health checks have no certificates at hand, and the question and its answer hold nothing secret. The certificate of the
node is therefore not verified.
"""

from __future__ import annotations

import socket
import ssl
import sys
from typing import Final

from sprawl.config.definitions import ConfigError
from sprawl.config.listeners import http_address
from sprawl.server.options import USAGE

UNREACHABLE: Final = 5
NOT_READY: Final = 7
_MOST_BYTES: Final = 16_384


def status(address: str, timeout: float) -> int:
    """Prints the status of the node at an address. Returns the exit code."""
    host, _, port = address.rpartition(":")
    encrypted = False
    if not host or set(host) & set("/[]:") or not port.isdecimal() or int(port) > 65535:
        try:
            where = http_address(address, insecure=True)
        except ConfigError as problem:
            return _failed(str(problem), USAGE)
        if where is None:
            return _failed("--http must be host:port, such as 127.0.0.1:9644.", USAGE)
        host, port, encrypted = where.host, str(where.port), where.encrypted
    try:
        ready, words = ask_ready(host or "127.0.0.1", int(port), timeout, encrypted=encrypted)
    except OSError as problem:
        return _failed(f"{address}: no answer ({problem}). Is a node running there with --http {address}?", UNREACHABLE)
    if not ready:
        return _failed(f"{address}: not ready: {words}", NOT_READY)
    print(f"{address}: ready{words.removeprefix('ok')}")  # noqa: T201 - the command's answer
    return 0


def _failed(message: str, code: int) -> int:
    print(f"Error: {message}", file=sys.stderr)  # noqa: T201 - the command's answer
    return code


def ask_ready(host: str, port: int, timeout: float, *, encrypted: bool = False) -> tuple[bool, str]:
    """Returns the answer and its reason. A node that serves HTTPS only is asked that way. Raises `OSError`."""
    try:
        answer = _asked(host, port, timeout, encrypted=encrypted)
    except ConnectionResetError:
        answer = b""
    if answer.startswith(b"HTTP/"):
        head, _, body = answer.partition(b"\r\n\r\n")
        return head.split(maxsplit=2)[1:2] == [b"200"], body.decode("utf-8", "replace").strip()
    if encrypted:
        raise ConnectionError("no HTTP answer")
    return ask_ready(host, port, timeout, encrypted=True)


def _asked(host: str, port: int, timeout: float, *, encrypted: bool) -> bytes:
    """Returns all that the node answers before it closes the connection. Raises `OSError`."""
    with _connected(host, port, timeout, encrypted=encrypted) as connection:
        connection.sendall(f"GET /readyz HTTP/1.0\r\nHost: {host}:{port}\r\n\r\n".encode())
        answer = b""
        while len(answer) < _MOST_BYTES and (piece := connection.recv(_MOST_BYTES)):
            answer += piece
        return answer


def _connected(host: str, port: int, timeout: float, *, encrypted: bool) -> socket.socket:
    """Raises `OSError`."""
    connection = socket.create_connection((host, port), timeout)
    if not encrypted:
        return connection

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    try:
        return context.wrap_socket(connection, server_hostname=host)
    except OSError:
        connection.close()
        raise
