"""The HTTP client of `sprawl-admin`: finds the API's address, sends a request, and maps errors to exit codes.

Any broker responds for the whole cluster. The address comes from `--http`, or from the brokers' `sprawl.http.listener`
setting.
"""

from __future__ import annotations

import asyncio
import http.client
import ipaddress
import json
import socket
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from typing import TYPE_CHECKING, Any, Final

from msgspec import ValidationError, convert, to_builtins

from sprawl.admin.target import Target
from sprawl.base.config import listeners
from sprawl.base.config.listeners import is_loopback, split_address
from sprawl.base.runtime.host_trust import host_trust
from sprawl.base.runtime.http_get import basic_authorization
from sprawl.operations.configs import setting_of
from sprawl.operations.errors import CONFLICT, DENIED, NOT_FOUND, REFUSED, UNREACHABLE, USAGE, ClusterRefusedError
from sprawl_protocol.errors import ErrorCode

if TYPE_CHECKING:
    from sprawl.admin.session import Session


_LISTENER: Final = "sprawl.http.listener"
_NO_SUCH_PATH: Final = "no such path;"
"""Tells an unknown operation from an unknown topic or group, which has the same status."""
_EXITS: Final = {401: DENIED, 403: DENIED, 404: NOT_FOUND, 409: CONFLICT, 503: UNREACHABLE, 504: UNREACHABLE}
_CHUNK: Final = 64 * 1024


class OlderNodeError(ClusterRefusedError):
    """The node has no such operation, and has done nothing."""


def request[A](
    where: Target,
    address: str,
    method: str,
    path: str,
    body: object = None,
    *,
    answer: type[A],
    timeout: float,
) -> A:
    """Sends a blocking request to a broker. Authenticates with the user name and password of `where`.

    Raises `ClusterRefusedError`.
    """
    try:
        with _response(where, address, method, path, body, timeout) as response:
            content = json.loads(response.read() or b"null")
    except (OSError, http.client.HTTPException, ValueError) as problem:
        may_need_tls = isinstance(problem, ConnectionResetError) and not address.startswith("https://")
        advice = ". If the broker has TLS, use --http https://HOST:PORT" if may_need_tls else ""
        raise ClusterRefusedError(f"{address} does not respond: {problem}{advice}", UNREACHABLE) from None
    if response.status >= 400:
        detail = content.get("detail", content.get("message", content)) if isinstance(content, dict) else content
        exit_code = _EXITS.get(response.status, REFUSED)
        is_unknown = response.status == http.client.METHOD_NOT_ALLOWED or f"{detail}".startswith(_NO_SUCH_PATH)
        if is_unknown and all(path.split("/")[1:]):  # a path with an empty name is unknown to all versions
            message = (
                f"the broker at {address} runs an older version, which does not support {method} {path}: upgrade it "
                "first"
            )
            raise OlderNodeError(message, exit_code)
        error = f"{content.get('error')}" if isinstance(content, dict) else ""
        raise ClusterRefusedError(f"{detail}", exit_code, code=ErrorCode.__members__.get(error, ErrorCode.NONE))
    try:
        typed: A = convert(content, answer, str_keys=True)
    except ValidationError as problem:
        message = (
            f"{address} returned an unrecognized response to {method} {path} ({problem}): use the sprawl-admin of "
            "the broker's version"
        )
        raise ClusterRefusedError(message) from None
    return typed


@contextmanager
def _response(
    where: Target, address: str, method: str, path: str, body: Any, timeout: float
) -> Iterator[http.client.HTTPResponse]:
    with closing(connection_to(where, address, timeout)) as connection:
        headers = login_headers(where, connection.host, encrypted=isinstance(connection, http.client.HTTPSConnection))
        if body is not None:
            headers["Content-Type"] = "application/json"
        connection.request(
            method, path, b"" if body is None else json.dumps(body, default=to_builtins).encode(), headers
        )
        yield connection.getresponse()


def login_headers(where: Target, host: str, *, encrypted: bool) -> dict[str, str]:
    """Returns the authentication headers. Raises `ClusterRefusedError` if others could read the password."""
    if where.credentials is None:
        return {}
    if not encrypted and not is_loopback(host):
        raise ClusterRefusedError(
            f"{host}: password authentication requires https://, but the broker serves HTTP without TLS", DENIED
        )
    return {"Authorization": basic_authorization(where.credentials.username, where.credentials.password)}


def connection_to(where: Target, address: str, timeout: float) -> http.client.HTTPConnection:
    """Creates an HTTP or HTTPS connection for an address. Raises `ClusterRefusedError`."""
    scheme = address.rpartition("://")[0]
    host, port = split_address(address)
    if scheme not in ("", "http", "https") or not host or port is None:
        raise ClusterRefusedError(f"{address}: expected an HTTP address as host:port or https://host:port.", USAGE)
    if scheme != "https":
        return http.client.HTTPConnection(host, port, timeout=timeout)
    context = where.tls or host_trust()
    return http.client.HTTPSConnection(host, port, timeout=timeout, context=context)


async def address_at(session: Session, broker: int) -> str | None:
    """Returns the HTTP address of a broker; None if it has none, or only a loopback address on another host.

    Raises `ClusterRefusedError`.
    """
    try:
        address = await setting_of(session, "broker", broker, _LISTENER)
    except ClusterRefusedError as refusal:
        if refusal.exit_code != DENIED:
            raise
        reason = (
            "discovering a broker's HTTP address requires DESCRIBE_CONFIGS on the cluster: specify the address with "
            "--http HOST:PORT"
        )
        raise ClusterRefusedError(f"{refusal.code.name}: {reason}", DENIED, code=refusal.code) from refusal
    if not address:
        return None
    broker_host, _ = await session.address(broker)
    http_host = split_address(address)[0]
    if is_loopback(http_host) and not await asyncio.to_thread(_is_this_machine, broker_host):
        return None  # the password would go to whatever has that port here
    return _reachable(address, await session.host_of(broker))


def _is_this_machine(host: str) -> bool:
    """Checks whether an address is local by binding it, which sends nothing to the host."""
    try:
        addresses = socket.getaddrinfo(host, 0, type=socket.SOCK_DGRAM)
    except OSError, UnicodeError:
        return False
    for family, kind, _, _, address in addresses:
        with suppress(OSError), socket.socket(family, kind) as probe:
            probe.bind(address)
            return True
    return False


def _reachable(address: str, broker: str) -> str:
    """Returns a broker's HTTP address, with its client address in place of a wildcard."""
    scheme, separator, _ = address.rpartition("://")
    host, port = split_address(address)
    try:
        everywhere = not host or ipaddress.ip_address(host).is_unspecified
    except ValueError:
        everywhere = False
    return f"{scheme}{separator}{listeners.address(broker, port)}" if everywhere and port is not None else address


def read_page(
    where: Target, address: str, path: str, *, seconds: float, max_bytes: int, now: Callable[[], float]
) -> bytes:
    """Returns the page, or its first `max_bytes`. Blocks. `now` returns the time in seconds.

    Raises `ClusterRefusedError`.
    """
    deadline, body = now() + seconds, bytearray()
    try:
        with _response(where, address, "GET", path, None, seconds) as answer:
            while len(body) < max_bytes and (chunk := answer.read1(_CHUNK)):
                body += chunk
                if now() > deadline:
                    told = f"{address}{path}: the request timed out after {seconds:.0f} s"
                    raise ClusterRefusedError(told, UNREACHABLE)
    except (OSError, http.client.HTTPException) as problem:
        raise ClusterRefusedError(f"{address}{path}: no response: {problem}", UNREACHABLE) from None
    if answer.status >= 400:
        said = bytes(body[:500]).decode("utf-8", "replace").strip()
        exit_code = DENIED if answer.status in (401, 403) else REFUSED
        raise ClusterRefusedError(f"{address}{path}: HTTP status {answer.status}: {said}", exit_code)
    return bytes(body[:max_bytes])
