"""Secrets leave no trace in what a debug bundle holds, and other words stay."""

from __future__ import annotations

from typing import Any

import pytest

from sprawl.base.reporting.logs import HIDDEN, redacted, without_secrets

SECRET = "hunter2-Geheim"


@pytest.mark.parametrize(
    "text",
    [
        f"cannot reach https://alice:{SECRET}@hooks.example/x",
        f"cannot reach https://{SECRET}@hooks.example/x",
        f"ssl.key.password={SECRET}",
        f'sasl.jaas.config=org.x.PlainLoginModule required username="a" password="{SECRET}";',
        f"PlainLoginModule required user_alice=\"{SECRET}\" user_bob='{SECRET}';",
        f"Authorization: Basic {SECRET}",
        f"sent with bearer {SECRET}",
        f"https://s3.example/bucket?X-Amz-Signature={SECRET}&x=1",
        f"aws_secret_access_key = {SECRET}",
        f'{{"client_secret": "{SECRET}", "scope": "x"}}',
        f"-----BEGIN PRIVATE KEY-----\n{SECRET}\n-----END PRIVATE KEY-----",
        f"-----BEGIN EC PRIVATE KEY-----\n{SECRET}",
        f"password: 'half {SECRET}",
    ],
)
def test_a_secret_in_a_text_is_hidden(text: str) -> None:
    assert SECRET not in redacted(text)
    assert HIDDEN in redacted(text)


@pytest.mark.parametrize(
    "text",
    [
        "alert SprawlDiskFull firing: the disk is full\n",
        'kafka_topic_partitions{topic="orders"} 6\n',
        "client 7 logged in with SCRAM-SHA-512 at http://127.0.0.1:9644/v1\n",
        "delegation.token.max.lifetime.ms=604800000",
        "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----",
    ],
)
def test_other_texts_stay(text: str) -> None:
    assert redacted(text) == text


@pytest.mark.parametrize(
    "value",
    [
        {"name": "ssl.keystore.key", "value": SECRET, "default": None},
        {"name": "listener.name.x.plain.sasl.jaas.config", "value": SECRET},
        {"settings": {"some.api.key": SECRET}},
        [{"reason": f"password={SECRET}"}],
    ],
)
def test_a_secret_setting_is_hidden(value: Any) -> None:
    assert SECRET not in str(without_secrets(value))


def test_other_settings_and_numbers_stay() -> None:
    value = {"name": "retention.ms", "value": "60000", "partitions": [1, None, True], "token": 5}
    assert without_secrets(value) == value
