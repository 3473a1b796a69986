"""Settings of TLS, by Kafka's names. `listener.name.NAME.KEY` sets any of them for one listener.

`sprawl.base.security.key_stores` reads the stores, `sprawl.base.security.listener_tls` puts the settings into effect.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from sprawl.base.config.definitions import BOOLEAN, LIST, PASSWORD, STRING, Allowed, one_of, setting

REQUIRED: Final = "required"
TLS_VERSIONS: Final = ("TLSv1.2", "TLSv1.3")
OUTDATED_TLS: Final = frozenset({"SSLv2Hello", "SSLv3", "TLSv1", "TLSv1.1"})
"""Versions that Java knows and old settings name. Browsers and operating systems do not speak them any more."""
_STORE_TYPES: Final = Allowed("JKS, PKCS12 or PEM", lambda value: value.upper() in ("JKS", "PKCS12", "PEM"))
"""Types of key stores. Upper and lower case are equal, as in Java."""


@dataclass(frozen=True, kw_only=True)
class TlsConfig:
    ssl_keystore_type: str = setting(
        STRING, "JKS", "Format of the key store. PEM and PKCS12 files are recognized automatically.", _STORE_TYPES
    )
    ssl_keystore_location: str | None = setting(
        STRING,
        None,
        "File with the private key and the certificate chain, or several PEM files separated by commas. The broker "
        "reloads them when they change.",
    )
    ssl_keystore_password: str | None = setting(PASSWORD, None, "Password of a PKCS12 key store.")
    ssl_key_password: str | None = setting(PASSWORD, None, "Password of an encrypted private key.")
    ssl_keystore_key: str | None = setting(
        PASSWORD, None, "Private key in PEM format, given inline instead of in a file."
    )
    ssl_keystore_certificate_chain: str | None = setting(
        PASSWORD, None, "Certificate chain in PEM format, given inline instead of in a file."
    )
    ssl_truststore_type: str = setting(
        STRING, "JKS", "Format of the trust store. PEM and PKCS12 files are recognized automatically.", _STORE_TYPES
    )
    ssl_truststore_location: str | None = setting(
        STRING, None, "File with the CA certificates that are trusted to sign client certificates."
    )
    ssl_truststore_password: str | None = setting(PASSWORD, None, "Password of a PKCS12 trust store.")
    ssl_truststore_certificates: str | None = setting(
        PASSWORD, None, "Trusted CA certificates in PEM format, given inline instead of in a file."
    )
    ssl_client_auth: str = setting(
        STRING,
        "none",
        "Whether client certificates (mTLS) on SSL listeners are mandatory (`required`), optional (`requested`) or "
        "unused (`none`). Applies to a SASL_SSL listener only if it is set for that listener.",
        one_of(REQUIRED, "requested", "none"),
    )
    ssl_enabled_protocols: tuple[str, ...] = setting(
        LIST,
        ("TLSv1.2", "TLSv1.3"),
        "TLS versions that clients may use. Versions older than TLSv1.2 are ignored.",
        Allowed(
            "a list with TLSv1.2 or TLSv1.3",
            lambda value: set(value) <= {*TLS_VERSIONS, *OUTDATED_TLS} and not (value and set(value) <= OUTDATED_TLS),
        ),
    )
    ssl_cipher_suites: tuple[str, ...] = setting(
        LIST,
        (),
        "Allowed cipher suites, by IANA name. Defaults to OpenSSL's selection of strong suites. A TLS version is "
        "disabled if the list has no suite for it.",
    )
    ssl_principal_mapping_rules: str = setting(
        STRING,
        "DEFAULT",
        "Rules that map the subject of a client certificate to a user name: `RULE:pattern/replacement/[LU]` or "
        "`DEFAULT`, separated by commas. The first matching rule applies.",
    )
    ssl_allow_dn_changes: bool = setting(
        BOOLEAN, False, "Allows a renewed certificate to have a different subject (DN) from the current one."
    )
    ssl_allow_san_changes: bool = setting(
        BOOLEAN, False, "Allows a renewed certificate to omit subject alternative names (SANs) of the current one."
    )
