"""The requests, responses and limits of the status server, and its health check pages."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Final, Protocol

from sprawl.base.reporting.service_manager import HealthStatus

MAX_CONNECTIONS: Final = 64
"""Limit of connections that wait for a request or for the rest of one."""
MAX_ANSWERS: Final = 64
"""Limit of ordinary requests that the service handles concurrently. As many long requests may await their admission."""
MAX_HEADER_BYTES: Final = 32 * 1024
"""The same limit as nginx's. Browsers also send the cookies of other services on the host, often over 8 KiB."""
MAX_BODY_BYTES: Final = 2 * 1024 * 1024
REQUEST_SECONDS: Final = 10.0
"""Timeout for receiving a request's headers, for each gap in its body, for idling, and for sending a response."""


@dataclass(frozen=True, slots=True)
class HttpRequest:
    method: str
    path: str
    """Still percent-encoded."""
    query: str = ""
    headers: Mapping[str, str] = field(default_factory=dict)
    """Keyed by lower-case name."""
    body: bytes = b""
    client_host: str = ""
    client_certificate: bytes | None = field(default=None, repr=False)
    """In DER; None if the client has shown none."""
    on_admitted: Callable[[], None] = field(default=lambda: None, repr=False, compare=False)
    """Called when the budget for long requests has admitted this one. From then on, it does not count against
    `MAX_ANSWERS`, and is cancelled as soon as the client disconnects."""


class Service(Protocol):
    """Handles the requests whose path is not a page."""

    def serves(self, path: str) -> bool: ...

    async def answer(self, request: HttpRequest) -> HttpPage:
        """Handles a request. Errors are returned as pages, not raised."""


@dataclass(frozen=True, slots=True)
class HttpPage:
    status: int
    content_type: str
    body: bytes
    headers: tuple[tuple[str, str], ...] = ()


def text_page(status: int, text: str, *headers: tuple[str, str]) -> HttpPage:
    return HttpPage(status, "text/plain; charset=utf-8", f"{text}\n".encode(), headers)


Probe = Callable[[], HealthStatus]
Pages = Mapping[str, Callable[[], HttpPage | Awaitable[HttpPage]]]


def status_pages(*, live: Probe, started: Probe, ready: Probe) -> Pages:
    """Returns the health check pages of a node.

    `/livez`: the process need not be restarted. `/startupz`: the node has started. `/readyz`: clients may connect.
    """
    return {
        "/livez": lambda: _text(live()),
        "/startupz": lambda: _text(started()),
        "/readyz": lambda: _text(ready()),
        "/v1/status/ready": lambda: _json(ready()),
    }


def _text(verdict: HealthStatus) -> HttpPage:
    words = "ok" if verdict.ok else verdict.reason or "not ready"
    if verdict.warning:
        words = f"{words}; {verdict.warning}"
    return text_page(200 if verdict.ok else 503, words)


def _json(verdict: HealthStatus) -> HttpPage:
    body = {"status": "ready"} if verdict.ok else {"status": "not ready", "reason": verdict.reason}
    if verdict.warning:
        body["warning"] = verdict.warning
    return HttpPage(200 if verdict.ok else 503, "application/json", json.dumps(body).encode() + b"\n")
