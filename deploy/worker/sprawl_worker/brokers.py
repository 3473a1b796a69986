"""Sends requests to the HTTP API of any broker, and fails over to the others."""

from __future__ import annotations

import base64
import http.client
import json
import os
import random
import ssl
import time
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import parse_qsl, quote, unquote, urlsplit

DEFAULT_PORT: Final = 9644
_TLS_FILES: Final = frozenset({"ca_certs", "certfile", "keyfile"})
_RETRIABLE: Final = frozenset({429, 500, 502, 503, 504})
_CONNECT_SECONDS: Final = 3.0
_PAUSE_SECONDS: Final = 0.25
_IDLE_SECONDS: Final = 5.0
"""Time after which an unused connection is replaced, because a broker or a firewall may have dropped it."""


class SprawlError(Exception):
    """A broker has rejected a request."""

    def __init__(self, message: str, status: int = 0, refused: Sequence[Mapping[str, str]] = ()) -> None:
        super().__init__(message)
        self.status = status
        """The HTTP status, or 0 without a response."""
        self.refused = refused
        """The rejected receipts of an acknowledgment whose other receipts took effect."""


class BrokersUnavailable(SprawlError, ConnectionError):
    """No broker has completed a request in time. It may still have taken effect."""


@dataclass(frozen=True, slots=True)
class _Endpoint:
    host: str
    port: int
    tls: ssl.SSLContext | None
    headers: Mapping[str, str] = field(repr=False)
    idle: deque[tuple[http.client.HTTPConnection, float]] = field(default_factory=deque)
    """Open connections, each with the time of its last use."""

    def idle_connection(self) -> http.client.HTTPConnection | None:
        while True:
            try:
                connection, used_at = self.idle.pop()
            except IndexError:
                return None
            if time.monotonic() < used_at + _IDLE_SECONDS:
                return connection
            connection.close()

    def new_connection(self) -> http.client.HTTPConnection:
        """Raises `OSError`."""
        if self.tls is None:
            connection = http.client.HTTPConnection(self.host, self.port, timeout=_CONNECT_SECONDS)
        else:
            connection = http.client.HTTPSConnection(self.host, self.port, timeout=_CONNECT_SECONDS, context=self.tls)
        connection.connect()
        return connection


class BrokerClient:
    """Safe to share between threads, and to use after a fork."""

    def __init__(self, *urls: str, tls_files: Mapping[str, str] | None = None) -> None:
        """Parses `sprawl[s]://[USER:PASSWORD@]HOST[:PORT][,HOST...][?TLS_FILE=PATH...]`. Raises `ValueError`.

        `tls_files` enables TLS with any scheme.
        """
        self._endpoints = [endpoint for url in urls for endpoint in _endpoints_in(url, tls_files)]
        self._current = random.SystemRandom().randrange(len(self._endpoints))
        self._process = os.getpid()

    def request(self, method: str, path: str, body: object = None, *, seconds: float, response_seconds: float) -> Any:
        """Returns the decoded response. Raises `SprawlError`.

        After a retriable failure, it tries each broker once, and continues for `seconds`. Each broker has
        `response_seconds` to respond.
        """
        if self._process != os.getpid():
            self._process = os.getpid()
            self.close()
        data = None if body is None else json.dumps(body).encode()
        deadline = time.monotonic() + seconds
        while True:
            failures = []
            first = self._current
            for number in range(first, first + len(self._endpoints)):
                endpoint = self._endpoints[number % len(self._endpoints)]
                try:
                    return _exchange(endpoint, method, path, data, response_seconds)
                except (SprawlError, OSError, http.client.HTTPException) as problem:
                    if isinstance(problem, SprawlError) and (problem.refused or problem.status not in _RETRIABLE):
                        if problem.status in _RETRIABLE:
                            self._current = (number + 1) % len(self._endpoints)
                        raise
                    failures.append(f"{endpoint.host}:{endpoint.port}: {str(problem) or repr(problem)}")
                self._current = (number + 1) % len(self._endpoints)
            if time.monotonic() >= deadline:
                raise BrokersUnavailable(
                    f"no broker has completed {method} {path}: {'; '.join(failures)}. Check that the brokers run, and "
                    f"that the URL has their HTTP port, by default {DEFAULT_PORT}"
                )
            time.sleep(_PAUSE_SECONDS)

    def close(self) -> None:
        """Closes the idle connections. A later request opens a new one."""
        for endpoint in self._endpoints:
            while True:
                try:
                    endpoint.idle.pop()[0].close()
                except IndexError:
                    break


def in_path(name: str) -> str:
    return quote(name, safe="")


def _exchange(endpoint: _Endpoint, method: str, path: str, data: bytes | None, seconds: float) -> Any:
    if (idle := endpoint.idle_connection()) is not None:
        with suppress(ConnectionError, ssl.SSLEOFError):  # a busy broker closes idle connections early
            return _exchange_on(idle, endpoint, method, path, data, seconds)
    return _exchange_on(endpoint.new_connection(), endpoint, method, path, data, seconds)


def _exchange_on(
    connection: http.client.HTTPConnection,
    endpoint: _Endpoint,
    method: str,
    path: str,
    data: bytes | None,
    seconds: float,
) -> Any:
    try:
        connection.sock.settimeout(seconds)
        connection.request(method, path, data, endpoint.headers)
        response = connection.getresponse()
        content = response.read()
    except BaseException:
        connection.close()
        raise
    if not response.will_close:
        endpoint.idle.append((connection, time.monotonic()))
    try:
        answer = json.loads(content) if "json" in response.getheader("Content-Type", "") else None
    except ValueError as problem:
        raise http.client.HTTPException(f"the response is invalid JSON: {problem}") from None
    if response.status < 300:
        return answer
    details = answer if isinstance(answer, dict) else {}
    reason = details.get("detail") or content[:200].decode(errors="replace").strip()
    raise SprawlError(f"{reason} (HTTP {response.status})", response.status, details.get("refused", ()))


def _endpoints_in(url: str, tls_files: Mapping[str, str] | None) -> list[_Endpoint]:
    scheme, _, rest = url.partition("://")
    if scheme not in ("sprawl", "sprawls"):
        raise ValueError("the URL must begin with sprawl://, or with sprawls:// for TLS")
    rest, _, query = rest.partition("?")
    login, _, addresses = rest.rstrip("/").rpartition("@")
    if "/" in addresses:
        raise ValueError("the URL must have no path, because Sprawl has no virtual hosts")

    files = {**dict(parse_qsl(query)), **(tls_files or {})}
    if files.keys() - _TLS_FILES:
        raise ValueError(f"the only options are {', '.join(sorted(_TLS_FILES))}; percent-encode a ? in the password")
    tls = None
    if scheme == "sprawls" or tls_files is not None:
        tls = ssl.create_default_context(cafile=files.get("ca_certs"))
        if "ca_certs" in files:  # as in Kafka's clients, a home-made authority needs no key identifiers or key usage
            tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
        if "certfile" in files:
            tls.load_cert_chain(files["certfile"], files.get("keyfile"))
    elif files:
        raise ValueError("TLS options require sprawls://")

    headers = {"Content-Type": "application/json"}
    if login:
        user, _, password = login.partition(":")
        headers["Authorization"] = "Basic " + base64.b64encode(f"{unquote(user)}:{unquote(password)}".encode()).decode()
    endpoints = []
    for address in addresses.split(","):
        parts = urlsplit(f"//{address}")
        if not parts.hostname:
            raise ValueError("the URL must list each broker as HOST or HOST:PORT, separated by commas")
        endpoints.append(_Endpoint(parts.hostname, parts.port or DEFAULT_PORT, tls, headers))
    return endpoints
