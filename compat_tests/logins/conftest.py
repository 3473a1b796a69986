"""One broker for the logins of all clients: users alice (PLAIN) and admin (SCRAM), on a listener that needs a login."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest
from joserfc.jwk import ECKey, KeySet

from compat_tests import brokers
from tools.harness.ports import leased_port
from tools.harness.sprawl_server import SprawlServer

ISSUER_KEY = ECKey.generate_key("P-256", {"kid": "one"})
PLAIN_MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule"
PASSWORDS = {"alice": "alice-secret", "admin": "admin-secret"}


@pytest.fixture(scope="package")
def logins(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The address of the listener."""
    if brokers.is_kafka():
        pytest.skip("Kafka sets up its users in another way")
    directory, port = tmp_path_factory.mktemp("logins"), leased_port()
    users = directory / "users"
    users.write_text(f"admin:{PASSWORDS['admin']}\n")
    keys = directory / "keys.json"
    keys.write_text(json.dumps(KeySet([ISSUER_KEY]).as_dict(private=False)))
    settings = {
        **brokers.SETTINGS,
        "listeners": f"SASL_PLAINTEXT://127.0.0.1:{port}",
        "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config": f"{PLAIN_MODULE} required "
        f'username="admin" password="x" user_alice="{PASSWORDS["alice"]}";',
        "connection.failed.authentication.delay.ms": "0",
        "sasl.oauthbearer.jwks.endpoint.url": keys.as_uri(),
        "sasl.oauthbearer.expected.audience": "kafka",
        "sasl.oauthbearer.expected.issuer": "the-issuer",
        "delegation.token.secret.key": "token-secret",
        "sprawl.initial.users.file": str(users),
        "sprawl.insecure": "true",
        "auto.create.topics.enable": "true",
    }
    with SprawlServer(directory, port=port, settings=settings) as broker:
        yield broker.bootstrap
