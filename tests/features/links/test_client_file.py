"""Settings of Kafka clients, as a link takes them."""

from __future__ import annotations

import ssl
from pathlib import Path

import jks
import pytest
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_pem_private_key

from sprawl.base.config.named_files import read_file
from sprawl.cluster.metadata.link_settings import LinkSettings
from sprawl.features.links.client_file import link_settings_of
from sprawl.features.links.login import AwsIdentity, TokenGrant, check_security, parse_login
from tests.base.security.sample_certificates import CA, MINE


def test_a_link_takes_the_file_of_a_client_with_librdkafka() -> None:
    file = b"bootstrap.servers=h:1 \nsecurity.protocol=sasl_ssl\nsasl.mechanisms=PLAIN\n"
    file += b"sasl.username=KEY\nsasl.password=S\n"
    found = link_settings_of(file, lambda _: b"")
    assert found["bootstrap.servers"] == "h:1"
    assert (found["security.protocol"], found["sasl.mechanism"]) == ("SASL_SSL", "PLAIN")
    assert found["sasl.jaas.config"] == 'username="KEY" password="S"'


def taken(text: str) -> LinkSettings:
    settings = LinkSettings.of(link_settings_of(f"bootstrap.servers=127.0.0.1:1\n{text}\n".encode(), read_file))
    check_security(settings)
    return settings


def test_values_may_be_in_any_case() -> None:
    settings = taken("security.protocol=ssl\nssl.endpoint.identification.algorithm=HTTPS")
    assert (settings.security_protocol, settings.ssl_endpoint_identification_algorithm) == ("SSL", "https")
    assert not taken("ssl.endpoint.identification.algorithm=NONE").ssl_endpoint_identification_algorithm


def test_a_list_of_brokers_may_have_spaces_and_a_last_comma() -> None:
    addresses = taken("bootstrap.servers=SSL://127.0.0.1:1 127.0.0.1:2, 127.0.0.1:3,").addresses
    assert addresses == [("127.0.0.1", port) for port in (1, 2, 3)]


@pytest.mark.parametrize(
    "login",
    [
        "sasl.oauthbearer.token.endpoint.url=https://127.0.0.1/token\nsasl.oauthbearer.client.id=a\n"
        "sasl.oauthbearer.client.secret=b\nsasl.oauthbearer.extensions=logicalCluster=lkc-1, identityPoolId=pool-1",
        'sasl.jaas.config=x required oauth.client.id="a" oauth.client.secret="b" extension_logicalCluster="lkc-1" '
        'oauth.token.endpoint.uri="https://127.0.0.1/token" extension_identityPoolId="pool-1";',
    ],
    ids=["librdkafka", "Strimzi"],
)
def test_a_login_by_token_keeps_its_extensions(login: str) -> None:
    settings = taken(f"security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\n{login}")
    extensions = {"logicalCluster": "lkc-1", "identityPoolId": "pool-1"}
    assert parse_login(settings.for_client()) == TokenGrant("https://127.0.0.1/token", "a", "b", "", extensions)


@pytest.mark.parametrize("handler", ["sasl.login.callback.handler.class", "sasl.client.callback.handler.class"])
def test_amazons_file_for_oauthbearer_logs_in_by_iam(handler: str) -> None:
    settings = taken(
        "security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\n"
        'sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required awsRegion="x";\n'
        f"{handler}=software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler"
    )
    assert parse_login(settings.for_client()) == AwsIdentity({"awsRegion": "x"})


def test_authorities_may_be_in_a_folder(tmp_path: Path) -> None:
    for name, text in (("ca.pem", CA.pem), ("1a2b3c4d.0", CA.pem), ("README", "text")):
        (tmp_path / name).write_text(text)
    assert taken(f"security.protocol=SSL\nssl.ca.location={tmp_path}").ssl_truststore_certificates == CA.pem.strip()


def java_stores(folder: Path) -> str:
    """Writes a trust store and a key store, whose key has a password of its own. Returns their settings."""
    key = load_pem_private_key(MINE.key_pem().encode(), None).private_bytes(
        Encoding.DER, PrivateFormat.PKCS8, NoEncryption()
    )
    entry = jks.PrivateKeyEntry.new("mine", [MINE.certificate.public_bytes(Encoding.DER)], key)
    entry.encrypt("key word")
    authority = jks.TrustedCertEntry.new("ca", ssl.PEM_cert_to_DER_cert(CA.pem))
    for name, content in (("key", entry), ("trust", authority)):
        (folder / name).write_bytes(jks.KeyStore.new("jks", [content]).saves("store word"))
    return f"security.protocol=SSL\nssl.truststore.location={folder}/trust\nssl.keystore.location={folder}/key\n"


def test_stores_in_the_format_of_java_become_pem(tmp_path: Path) -> None:
    settings = taken(f"{java_stores(tmp_path)}ssl.keystore.password=store word\nssl.key.password=key word")
    assert settings.ssl_truststore_certificates == CA.pem.strip()
    assert MINE.certificate.public_bytes(Encoding.PEM).decode().strip() in settings.ssl_keystore_key


@pytest.mark.parametrize(
    ("passwords", "reason"),
    [
        ("ssl.keystore.password=store word", "the key store: its private key cannot be read"),
        ("ssl.truststore.password=other", "the trust store: cannot be read as JKS"),
    ],
)
def test_a_wrong_password_is_named_with_its_store(tmp_path: Path, passwords: str, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        taken(java_stores(tmp_path) + passwords)


def test_a_store_that_is_cut_anywhere_is_refused(tmp_path: Path) -> None:
    settings = f"{java_stores(tmp_path)}ssl.truststore.password=store word"
    whole = (tmp_path / "trust").read_bytes()
    for size in range(4, len(whole), 7):
        (tmp_path / "trust").write_bytes(whole[:size])
        with pytest.raises(ValueError, match="the trust store"):
            taken(settings)
