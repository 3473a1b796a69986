"""Pages of other sites are told from proxies, programs and the own console."""

from __future__ import annotations

from sprawl.server.api.front import foreign_site, misdirected_host

BROWSER = {"connection": "keep-alive"}


def test_http_request_with_foreign_host_header_is_detected() -> None:
    assert misdirected_host({"host": "evil.example:9644", **BROWSER}) == "evil.example"
    assert misdirected_host({"host": "localhost:9644", **BROWSER}) == ""
    assert misdirected_host({"host": "[::1]:9644", **BROWSER}) == ""


def test_a_proxy_passes_on_the_name_that_its_clients_use() -> None:
    """nginx with `proxy_set_header Host $host`, with and without TLS for its clients."""
    assert misdirected_host({"host": "kafka.example", "connection": "close"}) == ""
    assert misdirected_host({"host": "kafka.example"}) == ""
    assert misdirected_host({"host": "kafka.example", "sec-fetch-site": "same-origin", **BROWSER}) == ""
    assert misdirected_host({"host": "kafka.example", "connection": "Keep-Alive"}) == "", "Apache's mod_proxy"
    assert misdirected_host({"host": "kafka.example", "via": "1.1 front", **BROWSER}) == ""


def test_a_proxy_may_keep_connections_alive_under_a_known_name() -> None:
    names = {"kafka.example"}
    forwarded = {"x-forwarded-for": "192.0.2.1", **BROWSER}
    assert misdirected_host({"host": "kafka.example:8080", **forwarded}, names) == ""
    assert misdirected_host({"host": "evil.example", **forwarded}, names) == "evil.example", "pages can send it, too"
    renamed = {"host": "127.0.0.1:9644", "origin": "http://kafka.example:8080"}
    assert foreign_site(renamed, names) == ""
    assert foreign_site(renamed) == "http://kafka.example:8080"


def test_a_change_comes_from_the_page_of_its_own_site() -> None:
    assert foreign_site({"host": "kafka.example", "origin": "https://evil.example"}) == "https://evil.example"
    assert foreign_site({"host": "kafka.example", "sec-fetch-site": "cross-site"}) == "cross-site"
    assert foreign_site({"host": "kafka.example", "origin": "https://kafka.example"}) == ""
    assert foreign_site({"host": "kafka.example"}) == ""
