"""Headers of proxies count only from the addresses of proxies."""

from __future__ import annotations

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.reporting.http import HttpRequest
from sprawl.server.api.proxies import Proxies, proxy_ends_tls

PROXIES = Proxies(("10.0.0.0/8",), "/kafka", "https://kafka.example.com/kafka/v1/session/openid/callback")
FORWARDED = {"host": "node", "x-forwarded-for": "192.0.2.7", "x-forwarded-proto": "https", "x-forwarded-host": "a.org"}


def as_sent(peer: str, headers: dict[str, str]) -> HttpRequest:
    return PROXIES.as_sent(HttpRequest("GET", "/v1/x", "", headers, b"", peer, b"certificate"))


@pytest.mark.parametrize(
    ("peer", "client", "host", "encrypted", "certificate"),
    [
        ("10.1.2.3", "192.0.2.7", "a.org", True, None),
        ("::ffff:10.1.2.3", "192.0.2.7", "a.org", True, None),
        ("198.51.100.1", "198.51.100.1", "node", False, b"certificate"),
        ("127.0.0.1", "127.0.0.1", "node", True, b"certificate"),
    ],
)
def test_only_trusted_proxies_speak_for_clients(
    peer: str, client: str, host: str, encrypted: bool, certificate: bytes | None
) -> None:
    request = as_sent(peer, FORWARDED)
    assert (request.client_host, request.headers["host"], request.client_certificate) == (client, host, certificate)
    assert proxy_ends_tls(request.headers) is encrypted


@pytest.mark.parametrize(
    ("hops", "client"),
    [
        ("127.0.0.1, 192.0.2.7", "192.0.2.7"),
        ("10.9.9.9, 192.0.2.7, 10.0.0.2", "192.0.2.7"),
        ("192.0.2.7:50123", "192.0.2.7"),
        ("[2001:db8::7]:50123", "2001:db8::7"),
        ("2001:db8::7", "2001:db8::7"),
        ("127.0.0.1, unknown", "10.0.0.1"),
    ],
)
def test_the_client_is_the_last_address_that_is_no_proxy(hops: str, client: str) -> None:
    assert as_sent("10.0.0.1", {"x-forwarded-for": hops}).client_host == client


def test_the_redirect_url_tells_scheme_and_prefix_if_nothing_else_does() -> None:
    assert proxy_ends_tls(as_sent("127.0.0.1", {"host": "kafka.example.com"}).headers)
    assert not proxy_ends_tls(as_sent("127.0.0.1", {"host": "127.0.0.1:9644"}).headers)
    assert not proxy_ends_tls(as_sent("192.0.2.7", {"host": "kafka.example.com"}).headers)
    settings = {"sprawl.openid.issuer": "https://id.example.com", "sprawl.openid.redirect.url": PROXIES.public_url}
    assert BrokerConfig.of({"authorizer.class.name": "StandardAuthorizer", **settings}).http_path_prefix == "/kafka"


def test_paths_work_with_and_without_the_prefix() -> None:
    paths = ["/kafka/v1/topics", "/v1/topics", "/kafkaesque/v1"]
    assert list(map(PROXIES.own_path, paths)) == ["/v1/topics", "/v1/topics", "/kafkaesque/v1"]
