"""Converts a Kafka client's properties file to link settings.

Brokers on other hosts cannot read the key stores that the file refers to, so their paths are replaced by their contents
in PEM format.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from sprawl.base.config.jaas import format_options, jaas_options
from sprawl.base.config.librdkafka_settings import java_settings
from sprawl.base.config.properties import parse_properties
from sprawl.base.config.text_files import decode_text
from sprawl.base.security.key_stores import KeyStoreError, pem_of, read_key_store, read_trust_store
from sprawl.base.wire.sasl import AWS_MSK_IAM, OAUTHBEARER
from sprawl.cluster.metadata.link_settings import LINK_DEFINITIONS, with_normalized_case
from sprawl.features.links.login import EXTENSION

_JAAS: Final = "sasl.jaas.config"
_HANDLERS: Final = ("sasl.login.callback.handler.class", "sasl.client.callback.handler.class")
_AMAZON_HANDLER: Final = ".IAMOAuthBearerLoginCallbackHandler"
_JAVA_FORMATS: Final = (b"\xfe\xed\xfe\xed", b"\xce\xce\xce\xce")
"""The first bytes of JKS and JCEKS."""
_STRIMZI_OPTIONS: Final = {
    "oauth.token.endpoint.uri": "sasl.oauthbearer.token.endpoint.url",
    "oauth.client.id": "sasl.oauthbearer.client.credentials.client.id",
    "oauth.client.secret": "sasl.oauthbearer.client.credentials.client.secret",
    "oauth.scope": "sasl.oauthbearer.scope",
}

ReadFile = Callable[[str], bytes]


def link_settings_of(file: bytes, read: ReadFile) -> dict[str, str]:
    """Converts a Kafka client's properties file to link settings.

    `read` returns the content of a file that the settings name. Raises `OSError`, `ValueError`.
    """
    entries = parse_properties(decode_text(file, properties=True))
    client = java_settings({entry.key: entry.value.strip() for entry in entries})
    settings = {name: value for name, value in client.items() if name in LINK_DEFINITIONS}
    if store := _store(client, read, "truststore", "ssl.truststore.certificates"):
        with _prefixed_errors("the trust store"):
            settings["ssl.truststore.certificates"] = _trust_store_pem(store, client)
    if store := _store(client, read, "keystore", "ssl.keystore.key", "ssl.keystore.certificate.chain"):
        with _prefixed_errors("the key store"):
            settings["ssl.keystore.key"] = _key(store, client)
    return with_normalized_case(settings | _login(client))


def _login(client: Mapping[str, str]) -> dict[str, str]:
    """Returns the link's settings for logins that other clients spell differently. Raises `ValueError`."""
    jaas = client.get(_JAAS, "")
    options = jaas_options(client)
    settings = {name: options[option] for option, name in _STRIMZI_OPTIONS.items() if option in options}
    if client.get("sasl.mechanism", "").upper() == OAUTHBEARER and any(
        client.get(handler, "").endswith(_AMAZON_HANDLER) for handler in _HANDLERS
    ):
        settings["sasl.mechanism"] = AWS_MSK_IAM  # Amazon's brokers take both mechanisms on one port
    added: dict[str, str] = {}
    if not jaas and "sasl.username" in client and "sasl.password" in client:
        added = {"username": client["sasl.username"], "password": client["sasl.password"]}
    for pair in filter(None, client.get("sasl.oauthbearer.extensions", "").split(",")):
        name, separator, value = pair.strip().partition("=")
        if not separator or not name.isalpha():
            raise ValueError(f"sasl.oauthbearer.extensions: {pair!r} is not NAME=VALUE")
        added[EXTENSION + name] = value
    if added:
        settings[_JAAS] = format_options(options | added)
    return settings


def _trust_store_pem(store: bytes, client: Mapping[str, str]) -> str:
    password = client.get("ssl.truststore.password")
    if store.startswith(_JAVA_FORMATS):
        from sprawl.features.links.java_stores import trusted_pem  # its libraries take long to load

        store = trusted_pem(store, password or None)
    return pem_of(read_trust_store(store, password)).decode()


def _key(store: bytes, client: Mapping[str, str]) -> str:
    store_password = client.get("ssl.keystore.password")
    key_password = client.get("ssl.key.password")
    if store.startswith(_JAVA_FORMATS):
        from sprawl.features.links.java_stores import key_pem  # its libraries take long to load

        store = key_pem(store, store_password or None, key_password)
    return read_key_store(store, key_password or store_password).pem().decode()


@contextmanager
def _prefixed_errors(subject: str) -> Iterator[None]:
    try:
        yield
    except KeyStoreError as problem:
        raise KeyStoreError(f"{subject}: {problem}") from None


def _store(client: Mapping[str, str], read: ReadFile, name: str, *texts: str) -> bytes:
    inline = "\n".join(client[text] for text in texts if client.get(text))
    location = client.get(f"ssl.{name}.location", "")
    if inline or not location:
        return inline.encode()
    return b"\n".join(_content(path.strip(), read) for path in location.split(","))


def _content(path: str, read: ReadFile) -> bytes:
    """Reads a file, or a directory of certificates, which librdkafka also accepts."""
    try:
        return read(path)
    except IsADirectoryError:
        contents = [read(str(file)) for file in sorted(Path(path).iterdir()) if file.is_file()]
    certificates = [content for content in dict.fromkeys(contents) if b"-----BEGIN CERTIFICATE-----" in content]
    if not certificates:
        raise KeyStoreError(f"the directory {path} contains no PEM certificates")
    return b"\n".join(certificates)
