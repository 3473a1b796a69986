"""Settings files as they have grown over the years: each line is judged, and all that is wrong is told at once."""

from __future__ import annotations

import pytest

from sprawl.base.config.loading import check_file


def errors(text: str, name: str = "server.properties", *, insecure: bool = False) -> list[tuple[str, str]]:
    return [(error.key, error.source.rpartition(":")[2]) for error in check_file(name, text, insecure=insecure).errors]


def reasons(text: str) -> dict[str, str]:
    return {notice.key: notice.reason for notice in check_file("server.properties", text).notices}


def test_every_error_is_told_with_its_line() -> None:
    text = """
    num.partitions=many
    log.retention.ms=5
    log.dirs=/a,/b
    broker.rack="eu-1"
    sprawl.host=${HOST}
    default.replication.factor=3 # copies
    group.min.session.timeout.ms=9000000
    advertised.listeners=OTHER://h:1
    listeners=A://127.0.0.1:1,PLAINTEXT://127.0.0.1:2,B://127.0.0.1:3
    """
    assert sorted(errors(text), key=lambda each: int(each[1] or 9)) == [
        ("num.partitions", "2"),
        ("log.dirs", "4"),
        ("broker.rack", "5"),
        ("sprawl.host", "6"),
        ("default.replication.factor", "7"),
        ("group.min.session.timeout.ms", "8"),
        ("advertised.listeners", "9"),
        ("listeners", "10"),
        ("listeners", "10"),
    ]
    found = check_file("server.properties", text)
    assert (found.acting, found.notices) == (1, ())


def test_lines_that_cannot_be_read_do_not_hide_the_others() -> None:
    assert errors("log.dirs=C:\\users\nnode.id=x\n") == [("server.properties", ""), ("node.id", "2")]
    dated = "node.id = 2026-01-01\nnum.partitions = 0"
    assert errors(dated, "a.toml") == [("node.id", "a.toml"), ("num.partitions", "a.toml")]
    assert errors("node.id = ", "a.toml") == [("a.toml", "")]


def test_a_listener_that_is_left_out_makes_no_further_errors() -> None:
    kafkas = """
    listeners=PLAINTEXT://:9092,CONTROLLER://:9093
    advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
    controller.listener.names=CONTROLLER
    """
    assert errors(kafkas) == [("listeners", "2")]
    assert errors(kafkas, insecure=True) == []


def test_a_file_of_a_controller_says_that_there_are_none() -> None:
    for name in ("CONTROLLER", "PLAINTEXT"):
        found = check_file("c", f"listeners={name}://:9093\ncontroller.listener.names={name}\n")
        assert ["no dedicated controllers" in error.problem for error in found.errors] == [True]


@pytest.mark.parametrize(
    ("key", "words"),
    [
        ("zookeeper.connect", "Sprawl needs no ZooKeeper"),
        ("zookeeper.session.timeout.ms", "Sprawl needs no ZooKeeper"),
        ("port", "use listeners="),
        ("host.name", "use listeners="),
        ("advertised.host.name", "use advertised.listeners="),
        ("log.message.timestamp.difference.max.ms", "use log.message.timestamp.before.max.ms"),
        ("confluent.license", "Confluent Server"),
        (
            "listener.name.internal.num.network.threads",
            "only TLS, SASL, connection limits, proxies and sprawl.routing can differ",
        ),
        ("log.retenton.ms", "did you mean log.retention.ms?"),
    ],
)
def test_keys_of_other_kafkas_are_explained(key: str, words: str) -> None:
    assert words in reasons(f"{key}=1")[key]


def test_settings_for_a_listener_that_is_not_there_are_named() -> None:
    found = reasons(
        "listeners=IN://127.0.0.1:1,OUT://127.0.0.1:2\nlistener.security.protocol.map=IN:PLAINTEXT,OUT:PLAINTEXT\n"
        "listener.name.OUT.ssl.client.auth=required\nlistener.name.out.max.connections=9\n"
        "listener.name.out.plain.sasl.jaas.config=x\ninter.broker.listener.name=INSIDE\n"
    )
    assert found == {
        "listener.name.OUT.ssl.client.auth": "no listener has this name; write one of in, out, in lower case",
        "inter.broker.listener.name": "no listener has this name; brokers connect to IN",
    }


def test_a_key_that_is_there_twice_is_named() -> None:
    assert reasons("num.partitions=1\nnode.id=1\nnum.partitions=2\n") == {
        "num.partitions": "server.properties:3 overrides it"
    }


def test_a_default_that_does_not_fit_either_is_no_second_error() -> None:
    """The default of sasl.enabled.mechanisms is GSSAPI."""
    text = "listeners=SASL_PLAINTEXT://127.0.0.1:1\nsasl.enabled.mechanisms=PLAIN\nnum.partitions=many\n"
    assert errors(text) == [("num.partitions", "3"), ("sasl.enabled.mechanisms", "")]
