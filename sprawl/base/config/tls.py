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
        "File with the private key and the certificate chain, or several PEM files, separated by commas. The "
        "broker reads them again when they change.",
    )
    ssl_keystore_password: str | None = setting(PASSWORD, None, "Password of a PKCS12 key store.")
    ssl_key_password: str | None = setting(PASSWORD, None, "Password of an encrypted private key.")
    ssl_keystore_key: str | None = setting(PASSWORD, None, "The private key itself, as PEM, instead of a file.")
    ssl_keystore_certificate_chain: str | None = setting(
        PASSWORD, None, "The certificate chain itself, as PEM, instead of a file."
    )
    ssl_truststore_type: str = setting(
        STRING, "JKS", "Format of the trust store. PEM and PKCS12 files are recognized automatically.", _STORE_TYPES
    )
    ssl_truststore_location: str | None = setting(
        STRING, None, "File with the certificate authorities that sign the certificates of clients."
    )
    ssl_truststore_password: str | None = setting(PASSWORD, None, "Password of a PKCS12 trust store.")
    ssl_truststore_certificates: str | None = setting(
        PASSWORD, None, "The trusted certificates themselves, as PEM, instead of a file."
    )
    ssl_client_auth: str = setting(
        STRING,
        "none",
        "Requires a certificate from clients of SSL listeners, or asks for one. It applies to a SASL_SSL listener only "
        "if it is set for that listener.",
        one_of(REQUIRED, "requested", "none"),
    )
    ssl_enabled_protocols: tuple[str, ...] = setting(
        LIST,
        ("TLSv1.2", "TLSv1.3"),
        "The versions of TLS that clients may use. Older ones than TLSv1.2 are left out.",
        Allowed(
            "a list with TLSv1.2 or TLSv1.3",
            lambda value: set(value) <= {*TLS_VERSIONS, *OUTDATED_TLS} and not (value and set(value) <= OUTDATED_TLS),
        ),
    )
    ssl_cipher_suites: tuple[str, ...] = setting(
        LIST,
        (),
        "Cipher suites, by their IANA names. Empty: OpenSSL's selection of strong ones. A version of TLS is off if the "
        "list has no suite for it.",
    )
    ssl_principal_mapping_rules: str = setting(
        STRING,
        "DEFAULT",
        "Rules that turn the subject of a client's certificate into its user name: "
        "`RULE:pattern/replacement/[LU]` or `DEFAULT`, separated by commas. The first matching rule applies.",
    )
    ssl_allow_dn_changes: bool = setting(
        BOOLEAN, False, "Allows a renewed certificate to have another subject than the one in use."
    )
    ssl_allow_san_changes: bool = setting(
        BOOLEAN, False, "Allows a renewed certificate to lack names that the one in use has."
    )
