"""Settings of logins: mechanisms, users in JAAS entries, and what holds for one listener."""

from __future__ import annotations

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.ignored_settings import custom_definition
from sprawl.base.config.jaas import JaasError, jaas_options, parse_jaas
from sprawl.base.config.loading import load

PLAIN = {"sasl.enabled.mechanisms": "PLAIN", "sprawl.insecure": "true"}
SCRAM = {"sasl.enabled.mechanisms": "SCRAM-SHA-512"}
PLAIN_MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule"


def config(**given: str) -> BrokerConfig:
    return BrokerConfig.of({"listeners": "SASL_PLAINTEXT://127.0.0.1:9092"} | given)


@pytest.mark.parametrize(
    "text",
    [
        f'{PLAIN_MODULE} required username="admin" password="a" user_admin="a" user_alice="alice-secret";',
        f"{PLAIN_MODULE} required\n  user_admin='a'\n  user_alice=alice-secret ;",
        f'// users\n{PLAIN_MODULE} REQUIRED user_admin = "a" /* more */ user_alice = "alice-secret";',
    ],
)
def test_users_stand_in_settings_as_tutorials_write_them(text: str) -> None:
    (entry,) = parse_jaas(text)
    assert entry.module == PLAIN_MODULE
    assert (entry.options["user_admin"], entry.options["user_alice"]) == ("a", "alice-secret")
    assert "alice-secret" not in repr(entry)


@pytest.mark.parametrize(
    "text",
    [
        'Module required username=me password="1/a+b=" /* password="retired" */;',
        'username="me", password=\'1/a+b=\' // password="retired"',
        "Module required username=me password=1/a+b=;",
        'Module required username=me; password="1/a+b="',
    ],
)
def test_a_client_skips_comments_and_accepts_the_forms_of_earlier_releases(text: str) -> None:
    assert jaas_options({"sasl.jaas.config": text}) == {"username": "me", "password": "1/a+b="}


def test_a_quoted_value_may_hold_anything() -> None:
    (entry,) = parse_jaas(r'Module required a="x;y=\"z\" \\ #" b="";')
    assert entry.options == {"a": r'x;y="z" \ #', "b": ""}


@pytest.mark.parametrize(
    "text",
    [
        "Module",
        "Module maybe;",
        "Module required",
        'Module required a="secret"',
        'Module required a="secret;',
        "Module required a;",
    ],
)
def test_an_invalid_entry_is_refused_without_showing_it(text: str) -> None:
    with pytest.raises(JaasError) as caught:
        parse_jaas(text)
    assert "secret" not in str(caught.value)


def test_settings_of_a_mechanism_on_a_listener_beat_general_ones() -> None:
    found = config(
        **{
            "sprawl.insecure": "true",
            "listeners": "INSIDE://127.0.0.1:9092,OUTSIDE://127.0.0.1:9093",
            "listener.security.protocol.map": "INSIDE:SASL_PLAINTEXT,OUTSIDE:SASL_PLAINTEXT",
            "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-512",
            "connections.max.reauth.ms": "1000",
            "sasl.jaas.config": 'PlainLoginModule required user_general="g";',
            "listener.name.outside.plain.sasl.jaas.config": 'PlainLoginModule required user_alice="a";',
            "listener.name.outside.connections.max.reauth.ms": "2000",
            "listener.name.outside.plain.connections.max.reauth.ms": "3000",
        }
    ).logins
    assert (found["INSIDE"].users, found["OUTSIDE"].users) == ({"general": "g"}, {"alice": "a"})
    assert found["INSIDE"].max_reauth_ms == {"PLAIN": 1000, "SCRAM-SHA-512": 1000}
    assert found["OUTSIDE"].max_reauth_ms == {"PLAIN": 3000, "SCRAM-SHA-512": 2000}


def test_plain_without_encryption_needs_insecure() -> None:
    given = {
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config": 'PlainLoginModule required user_alice="hush";',
    }
    with pytest.raises(ConfigError, match="--insecure"):
        config(**given)
    found = config(**given, **{"sprawl.insecure": "true"})
    assert found.logins["SASL_PLAINTEXT"].users == {"alice": "hush"}
    assert "hush" not in repr(found)


@pytest.mark.parametrize(
    ("given", "words"),
    [
        ({}, "SCRAM-SHA-512"),
        ({"sasl.enabled.mechanisms": "SCRAM-SHA-512,GSSAPI"}, "GSSAPI"),
        ({"sasl.enabled.mechanisms": ""}, "needs at least one of the mechanisms"),
        (
            {"sasl.enabled.mechanisms": "PLAIN", "sprawl.insecure": "true"},
            "listener.name.sasl_plaintext.plain.sasl.jaas.config",
        ),
        (
            {
                "sasl.enabled.mechanisms": "PLAIN",
                "sprawl.insecure": "true",
                "sasl.jaas.config": "PlainLoginModule secret",
            },
            "(hidden)",
        ),
        (
            {"listeners": "SASL_PLAINTEXT://0.0.0.0:9092", "sasl.enabled.mechanisms": "SCRAM-SHA-512"},
            "does not encrypt",
        ),
    ],
)
def test_wrong_settings_of_logins_are_refused_in_plain_words(given: dict[str, str], words: str) -> None:
    with pytest.raises(ConfigError) as caught:
        config(**given)
    assert words in str(caught.value)
    assert "secret" not in str(caught.value)


def test_kerberos_is_refused_at_start_with_the_mechanisms_there_are() -> None:
    with pytest.raises(ConfigError, match="SCRAM-SHA-512"):
        config(**{"sasl.enabled.mechanisms": "GSSAPI"})


def test_logins_of_a_listener_cannot_be_changed_while_the_broker_runs() -> None:
    """A script must not believe that it has changed a password."""
    definition = custom_definition("listener.name.outside.plain.sasl.jaas.config")
    assert definition is not None
    assert not definition.dynamic


def test_mechanisms_do_not_matter_without_a_sasl_listener() -> None:
    assert BrokerConfig.of({"sasl.enabled.mechanisms": "GSSAPI"}).logins == {}


def test_users_can_come_from_the_environment_in_kafkas_spelling() -> None:
    variables = {
        "KAFKA_LISTENERS": "SASL_PLAINTEXT://127.0.0.1:9092",
        "KAFKA_SASL_ENABLED_MECHANISMS": "PLAIN",
        "KAFKA_LISTENER_NAME_SASL__PLAINTEXT_PLAIN_SASL_JAAS_CONFIG": 'PlainLoginModule required user_alice="a";',
        "SPRAWL_INSECURE": "true",
    }
    assert load(environment=variables).config.logins["SASL_PLAINTEXT"].users == {"alice": "a"}
