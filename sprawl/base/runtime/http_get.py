"""Fetches a document by HTTP, or sends one. Redirects are not followed, because they could lead to any address."""

from __future__ import annotations

import ssl
from base64 import b64encode
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final
from urllib.parse import SplitResult

from sprawl import __version__
from sprawl.base.runtime.host_trust import host_trust
from sprawl.base.runtime.interface import Runtime
from sprawl.base.runtime.late_imports import import_in_thread

USER_AGENT: Final = f"sprawl/{__version__}"
"""The User-Agent header, because firewalls reject requests without one."""


@dataclass(frozen=True, slots=True)
class HttpResult:
    status: int
    body: bytes


def basic_authorization(user: str, password: str) -> str:
    """Returns the value of the Authorization header for Basic authentication."""
    return f"Basic {b64encode(f'{user}:{password}'.encode()).decode()}"


async def http_request(
    runtime: Runtime,
    method: str,
    url: SplitResult,
    body: bytes = b"",
    *,
    max_bytes: int,
    headers: Iterable[tuple[str, str]] = (),
    tls: ssl.SSLContext | None = None,
    content_type: str = "application/json",
) -> HttpResult:
    """Sends one HTTP request, and returns the response. The caller must set a timeout.

    Without `tls`, it trusts this host's certificate authorities. With `max_bytes=0`, it waits only for the status.
    Raises `OSError`, or `ValueError` if the response is invalid or its body exceeds `max_bytes`.
    """
    await import_in_thread(runtime.in_thread, "sprawl.base.runtime.http_exchange")
    from sprawl.base.runtime.http_exchange import exchange

    tls = (tls or await runtime.in_thread(host_trust)) if url.scheme == "https" else None
    all_headers = [("Host", url.netloc.rpartition("@")[2]), ("User-Agent", USER_AGENT), ("Accept", "application/json")]
    if method != "GET":
        all_headers.append(("Content-Type", content_type))
    return HttpResult(*await exchange(runtime.network, method, url, tls, [*all_headers, *headers], body, max_bytes))
