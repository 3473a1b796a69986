"""Listeners: what is opened, what clients are told, what is refused."""

from __future__ import annotations

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.listeners import (
    HttpAddress,
    ListenerEndpoint,
    address,
    has_logins,
    http_address,
    is_loopback,
    seeds_of,
)


def endpoints(**given: str) -> tuple[ListenerEndpoint, ...]:
    return BrokerConfig.of({key.replace("_", "."): value for key, value in given.items()}).endpoints


def refusal(**given: str) -> str:
    with pytest.raises(ConfigError) as caught:
        endpoints(**given)
    return str(caught.value)


def test_by_default_a_node_listens_on_loopback() -> None:
    (one,) = BrokerConfig().endpoints
    assert (one.name, one.host, one.port, one.advertised_host) == ("PLAINTEXT", "127.0.0.1", 9092, "127.0.0.1")


def test_several_listeners_with_names_and_advertised_addresses() -> None:
    inside, outside = endpoints(
        listeners="INSIDE://127.0.0.1:9092, OUTSIDE://[::1]:0",
        advertised_listeners="OUTSIDE://broker.example:19092",
        listener_security_protocol_map="INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT",
    )
    assert inside == ListenerEndpoint("INSIDE", "PLAINTEXT", "127.0.0.1", 9092, "127.0.0.1", 9092)
    assert outside == ListenerEndpoint("OUTSIDE", "PLAINTEXT", "::1", 0, "broker.example", 19092)


def with_controller(at: str = "CONTROLLER://localhost:9093", **given: str) -> BrokerConfig:
    given = {"listeners": "PLAINTEXT://localhost:9092", **given}
    given["listeners"] += f",{at}"
    settings = {key.replace("_", "."): value for key, value in given.items()}
    return BrokerConfig.of({"controller.listener.names": "CONTROLLER", **settings})


def test_controller_listener_is_no_listener_for_clients() -> None:
    config = with_controller(advertised_listeners="PLAINTEXT://localhost:9092,CONTROLLER://broker.example:19093")
    assert [one.name for one in config.endpoints] == ["PLAINTEXT"]
    (one,) = config.controller_endpoints
    assert one == ListenerEndpoint("CONTROLLER", "PLAINTEXT", "localhost", 9093, "broker.example", 19093)


@pytest.mark.parametrize(
    ("given", "problem"),
    [
        ({"at": "CONTROLLER://:9093"}, "can be reached from other hosts"),
        ({"listener_security_protocol_map": "A:SSL"}, "no security protocol"),
        (
            {
                "listeners": "SASL_PLAINTEXT://localhost:9092",
                "sasl_enabled_mechanisms": "SCRAM-SHA-256",
                "listener_security_protocol_map": "CONTROLLER:PLAINTEXT",
            },
            "does not require authentication, but the client listeners do",
        ),
        (
            {
                "listeners": "SSL://localhost:9092",
                "ssl_client_auth": "required",
                "listener_security_protocol_map": "CONTROLLER:PLAINTEXT",
            },
            "does not require authentication, but the client listeners do",
        ),
        ({"listener_security_protocol_map": "CONTROLLER:SASL_PLAINTEXT"}, "needs at least one of the mechanisms"),
        ({"listener_name_controller_max_connections": "many"}, "must be"),
    ],
)
def test_invalid_controller_listener_stays_closed_and_the_node_starts(given: dict[str, str], problem: str) -> None:
    config = with_controller(**given)
    assert config.controller_endpoints == () and len(config.endpoints) == 1
    assert problem in str(config.controller_listeners[0])


@pytest.mark.parametrize(
    "listener",
    [
        "PLAINTEXT://:9092",
        "PLAINTEXT://0.0.0.0:9092",
        "PLAINTEXT://[::]:9092",
        "PLAINTEXT://10.1.2.3:9092",
        "PLAINTEXT://example.org:9092",
    ],
)
def test_beyond_loopback_is_refused_unless_insecure(listener: str) -> None:
    assert "--insecure" in refusal(listeners=listener)
    (one,) = endpoints(
        listeners=listener, sprawl_insecure="true", advertised_listeners="PLAINTEXT://broker.example:9092"
    )
    assert one.advertised_host == "broker.example"


def test_wildcard_address_is_refused_as_advertised_listener() -> None:
    assert "advertised.listeners" in refusal(listeners="PLAINTEXT://0.0.0.0:9092", sprawl_insecure="true")


def test_other_machines_reach_only_listeners_that_encrypt_and_know_their_clients() -> None:
    away = "SSL://broker.example:9093"
    assert "without authentication" in refusal(listeners=away)
    assert "without authentication" in refusal(listeners=away, ssl_client_auth="requested")
    assert endpoints(listeners=away, ssl_client_auth="required")[0].encrypted
    own = BrokerConfig.of({"listeners": away, "listener.name.ssl.ssl.client.auth": "required"})
    assert own.endpoints[0].encrypted


def test_a_setting_of_one_listener_wins_there_and_only_there() -> None:
    config = BrokerConfig.of(
        {
            "ssl.keystore.location": "all.pem",
            "listener.name.outside.ssl.keystore.location": "outside.pem",
            "listener.name.outside.ssl.key.password": "secret",
        }
    )
    assert config.ssl_keystore_location == config.for_listener("INSIDE").ssl_keystore_location == "all.pem"
    outside = config.for_listener("OUTSIDE")
    assert (outside.ssl_keystore_location, outside.ssl_key_password) == ("outside.pem", "secret")
    wrong = BrokerConfig.of({"listener.name.outside.ssl.client.auth": "sometimes"})
    with pytest.raises(ConfigError, match=r"listener\.name\.outside\.ssl\.client\.auth"):
        wrong.for_listener("OUTSIDE")


@pytest.mark.parametrize(
    ("given", "words"),
    [
        ({"listeners": "127.0.0.1:9092"}, "NAME://host:port"),
        ({"listeners": "PLAINTEXT://127.0.0.1"}, "NAME://host:port"),
        ({"listeners": "PLAINTEXT://127.0.0.1:65536"}, "NAME://host:port"),
        ({"listeners": "PLAINTEXT://127.0.0.1:-1"}, "NAME://host:port"),
        ({"listeners": "PLAINTEXT://[::1:9092"}, "NAME://host:port"),
        ({"listeners": ""}, "at least one listener"),
        ({"listeners": "ODD://127.0.0.1:1"}, "ODD:PLAINTEXT"),
        ({"listeners": "PLAINTEXT://127.0.0.1:1,PLAINTEXT://127.0.0.1:2"}, "twice"),
        (
            {
                "listeners": "PLAINTEXT://127.0.0.1:1,B://127.0.0.1:1",
                "listener_security_protocol_map": "B:PLAINTEXT",
            },
            "twice",
        ),
        ({"advertised_listeners": "OTHER://a:1"}, "this listener name is not in the `listeners` setting"),
        ({"listener_security_protocol_map": "A:TELNET"}, "NAME:PROTOCOL"),
    ],
)
def test_a_wrong_listener_is_refused_in_plain_words(given: dict[str, str], words: str) -> None:
    assert words in refusal(**given)


@pytest.mark.parametrize(
    ("host", "expected"),
    [
        ("127.0.0.1", True),
        ("127.9.9.9", True),
        ("::1", True),
        ("localhost", True),
        ("", False),
        ("0.0.0.0", False),
        ("::", False),
        ("localhost.example.org", False),
        ("127.0.0.1.example.org", False),
    ],
)
def test_what_counts_as_loopback(host: str, expected: bool) -> None:
    assert is_loopback(host) is expected


def test_the_status_address() -> None:
    assert http_address("") is None
    assert http_address("127.0.0.1:9644") == HttpAddress("127.0.0.1", 9644)
    assert http_address("http://[::1]:0/") == HttpAddress("::1", 0)
    assert http_address(":9644", insecure=True) == HttpAddress("", 9644)
    for wrong in ("9644", "127.0.0.1", "127.0.0.1:99999", "0.0.0.0:9644", ":9644"):
        with pytest.raises(ConfigError):
            http_address(wrong)


def test_addresses_are_written_with_brackets_where_needed() -> None:
    assert address("127.0.0.1", 1) == "127.0.0.1:1"
    assert address("::1", 1) == "[::1]:1"


def test_seeds_are_hosts_and_ports_each_once() -> None:
    texts = ["192.0.2.7:9092", "broker-2.example.org:65535", "[2001:db8::1]:1", "192.0.2.7:9092"]
    found = seeds_of(texts)
    assert [(one.host, one.port) for one in found] == [
        ("192.0.2.7", 9092),
        ("broker-2.example.org", 65535),
        ("2001:db8::1", 1),
    ]
    assert [str(one) for one in found] == texts[:3]


@pytest.mark.parametrize("text", ["host", "host:", ":9092", "host:0", "host:65536", "PLAINTEXT://host:9092", "::1:9"])
def test_invalid_seed_address_is_refused(text: str) -> None:
    with pytest.raises(ConfigError, match="sprawl.seeds"):
        BrokerConfig.of({"sprawl.seeds": text})


def test_nodes_connect_to_the_listener_that_is_named_for_them() -> None:
    given = {
        "listeners": "OUTSIDE://127.0.0.1:1,INSIDE://127.0.0.1:2",
        "listener.security.protocol.map": "OUTSIDE:PLAINTEXT,INSIDE:PLAINTEXT",
    }
    names = [each.name for each in BrokerConfig.of({**given, "inter.broker.listener.name": "INSIDE"}).endpoints]
    assert names == ["INSIDE", "OUTSIDE"]
    assert BrokerConfig.of(given).endpoints[0].name == "OUTSIDE"


def test_listeners_without_protection_are_named() -> None:
    given = {"sprawl.insecure": "true", "advertised.listeners": "SSL://broker.example:9093"}
    own = {"listeners": "SSL://:9093,PLAINTEXT://127.0.0.1:9092", "sprawl.http.listener": ":9644"}
    assert [each.split()[0] for each in BrokerConfig.of({**given, **own}).exposed] == ["SSL", "http"]
    safe = {**own, "ssl.client.auth": "required", "sprawl.http.listener": "127.0.0.1:9644"}
    assert BrokerConfig.of({**given, **safe}).exposed == BrokerConfig().exposed == ()


@pytest.mark.parametrize(
    ("listeners", "client_auth", "expected"),
    [
        ("PLAINTEXT://:1", "required", False),
        ("SSL://:1", "requested", False),
        ("SSL://:1", "required", True),
        ("PLAINTEXT://:1, outside://:2", "none", True),
    ],
)
def test_only_listeners_in_use_count_for_logins(listeners: str, client_auth: str, expected: bool) -> None:
    assert has_logins(listeners, "OUTSIDE:SASL_SSL", client_auth) is expected
