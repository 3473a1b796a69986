"""Request checks shared by all services of an HTTP listener, such as the API and the schema registry.

Two checks protect against cross-site requests: a change must not originate from another site's page, and a broker that
listens only on loopback must be addressed by a local host name. A third rejects URLs that are not UTF-8, so that no
service has to guess their meaning.
"""

from __future__ import annotations

import logging
from collections.abc import Collection, Mapping
from typing import Final, Protocol, runtime_checkable
from urllib.parse import unquote

from sprawl.base.config.listeners import split_address
from sprawl.base.reporting.http import HttpPage, HttpRequest
from sprawl.operations.http.problems import Problem
from sprawl.server.api.proxies import Proxies
from sprawl_protocol.text import is_unicode

log = logging.getLogger(__name__)

SAFE: Final = ("GET", "HEAD")
_QUOTED_CHARACTERS: Final = 100


class HttpService(Protocol):
    changes: str
    """What the service's requests change, for the error on cross-site requests; empty if it is read-only."""

    def serves(self, path: str) -> bool: ...

    async def respond(self, request: HttpRequest) -> HttpPage:
        """Handles a request. Raises `Problem`."""
        ...

    def refusal(self, problem: Problem, path: str) -> HttpPage:
        """Returns the error as the clients of this service expect it."""
        ...


@runtime_checkable
class ServiceWithLongRequests(Protocol):
    def is_long(self, method: str, path: str) -> bool: ...


class HttpFront:
    def __init__(
        self, *services: HttpService, local: bool, names: Collection[str] = (), proxies: Proxies | None = None
    ) -> None:
        """Combines services; the first one that has a path handles its requests.

        `local` means that only this host can reach the address. `names` are the host names of a proxy.
        """
        self._services = services
        self._with_long_requests = [service for service in services if isinstance(service, ServiceWithLongRequests)]
        self._local = local
        self._names = names
        self._proxies = proxies or Proxies()

    def serves(self, path: str) -> bool:
        return any(service.serves(self._proxies.own_path(path)) for service in self._services)

    def is_long(self, method: str, path: str) -> bool:
        own_path = self._proxies.own_path(path)
        service = next(service for service in self._services if service.serves(own_path))
        return any(same is service and same.is_long(method, own_path) for same in self._with_long_requests)

    async def answer(self, received: HttpRequest) -> HttpPage:
        request = self._proxies.as_sent(received)
        service = next(service for service in self._services if service.serves(request.path))
        try:
            if self._local and (name := misdirected_host(received.headers, self._names)):
                raise Problem(421, _why_misdirected(name))
            if service.changes and request.method not in SAFE and (site := foreign_site(request.headers, self._names)):
                raise Problem(
                    403,
                    f"cross-site request from {site} rejected: other sites are not allowed to change {service.changes}",
                )
            _check_url(request)
            return await service.respond(request)
        except Problem as problem:
            return service.refusal(problem, request.path)
        except Exception:
            log.exception("HTTP: %s %s failed, responded with status 500", request.method, request.path)
            return service.refusal(Problem(500, "internal error: check the broker's log"), request.path)


def _check_url(request: HttpRequest) -> None:
    """Checks the URL's encoding.

    Raises a `Problem` that names the path segment or the query parameter that is not UTF-8.
    """
    if _is_utf8(f"{request.path}?{request.query}"):
        return
    fields = [(f"the path segment {segment[:_QUOTED_CHARACTERS]!r}", segment) for segment in request.path.split("/")]
    fields += [
        (f"the parameter {parameter.partition('=')[0][:_QUOTED_CHARACTERS]}", parameter)
        for parameter in request.query.split("&")
    ]
    field = next(name for name, encoded in fields if not _is_utf8(encoded))
    raise Problem(400, f"{field} is not UTF-8: percent-encode the UTF-8 bytes of its characters, ü as %C3%BC")


def _is_utf8(percent_encoded: str) -> bool:
    return is_unicode(unquote(percent_encoded, errors="surrogateescape"))


LOOPBACK: Final = frozenset({"localhost", "127.0.0.1", "::1"})


def foreign_site(headers: Mapping[str, str], names: Collection[str] = ()) -> str:
    """Returns the other site whose page sends a change; empty if there is none. `names` are those of a proxy."""
    site, origin = headers.get("sec-fetch-site"), headers.get("origin")
    if site is None:
        of_page = (origin or "").partition("://")[2].lower()
        own = origin is None or of_page == headers.get("host", "").lower() or _name_in(of_page) in names
    else:
        own = site in ("same-origin", "none")
    return "" if own else origin or site or ""


def misdirected_host(headers: Mapping[str, str], names: Collection[str] = ()) -> str:
    """Detects DNS rebinding. Returns a browser's host name if it is neither local nor in `names`, and otherwise "".

    A site can point its name at 127.0.0.1 to read what this host serves only locally. Its page then sends requests with
    that name, over a connection that the browser keeps alive. A proxy such as nginx may also forward a foreign name,
    but is recognized by what no page can send: `Via`, the `Sec-Fetch-Site` of its HTTPS clients, or anything other than
    the browsers' exact `Connection: keep-alive`. Pages can send `X-Forwarded-For`.
    """
    name = _name_in(headers.get("host", "localhost"))  # health checkers that speak HTTP/1.0 may leave it out
    direct = "keep-alive" in headers.get("connection", "") and not headers.keys() & {"sec-fetch-site", "via"}
    return name if direct and name not in LOOPBACK and name not in names else ""


def _why_misdirected(name: str) -> str:
    reason = f"the broker only accepts requests for localhost, but this request is for {name!r}"
    return f"{reason}: if the request comes through a proxy, add this host name to sprawl.http.names"


def _name_in(host: str) -> str:
    return split_address(host)[0].lower()
