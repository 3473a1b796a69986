"""Reconstructs the client's original request from one that came through a proxy.

Any client can send `X-Forwarded-*` headers, so they are honored only from trusted proxies. A local proxy may always
report that it terminates TLS, because that only makes cookies stricter.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Final
from urllib.parse import urlsplit

from sprawl.base.config.listeners import is_loopback, split_address
from sprawl.base.reporting.http import HttpRequest
from sprawl.base.security.acl import matches_host

_PROTO: Final = "x-forwarded-proto"


@dataclass(frozen=True, slots=True)
class Proxies:
    trusted: tuple[str, ...] = ()
    """Addresses and ranges."""
    prefix: str = ""
    """The path under which browsers reach this broker. Some proxies strip it, and others forward it."""
    public_url: str = ""
    """A URL at which browsers reach this broker. Its scheme applies if a proxy reports none."""

    def own_path(self, path: str) -> str:
        return path.removeprefix(self.prefix) if path.startswith(f"{self.prefix}/") else path

    def as_sent(self, request: HttpRequest) -> HttpRequest:
        """Returns the request with the client's address and host name, and with the path of this node."""
        headers = {name: value for name, value in request.headers.items() if name != _PROTO}
        sent = replace(request, path=self.own_path(request.path), headers=headers)
        is_trusted = self._trusts(request.client_host)
        if is_trusted and (host := _first(headers.get("x-forwarded-host", ""))):
            headers["host"] = host
        if is_trusted or is_loopback(request.client_host):
            headers[_PROTO] = _first(request.headers.get(_PROTO, "")).lower() or self._public_scheme(headers)
        if is_trusted and (hops := headers.get("x-forwarded-for")):
            # A certificate is the proxy's own, and must not log in all of its clients.
            return replace(sent, client_host=self._client(request.client_host, hops), client_certificate=None)
        return sent

    def _trusts(self, host: str) -> bool:
        return any(matches_host(hosts, host) for hosts in self.trusted)

    def _public_scheme(self, headers: Mapping[str, str]) -> str:
        url = urlsplit(self.public_url)
        return url.scheme if url.netloc.lower() == headers.get("host", "").lower() else ""

    def _client(self, peer: str, hops: str) -> str:
        """Returns the last address that is not a trusted proxy. The client may have forged those before it."""
        client = peer
        for hop in reversed(hops.split(",")):
            address = _address_in(hop.strip())
            if address is None or not self._trusts(client):
                break
            client = address
        return client


def proxy_ends_tls(headers: Mapping[str, str]) -> bool:
    """Returns True if a proxy terminated TLS. The headers must have passed through `Proxies.as_sent`."""
    return headers.get(_PROTO) == "https"


def _first(values: str) -> str:
    """Returns the value of the proxy that is nearest to the client."""
    return values.partition(",")[0].strip()


def _address_in(hop: str) -> str | None:
    """Parses an address, to which some proxies add the port. Returns None for text such as `unknown`."""
    has_port = hop.count(":") == 1 or "]:" in hop
    try:
        return str(ipaddress.ip_address(split_address(hop)[0] if has_port else hop.strip("[]")))
    except ValueError:
        return None
