"""The TLS state of one listener: its certificate, the CAs that it trusts, and the mapping to principals.

`context` is the same object for the listener's lifetime, because a server cannot change it. `use` replaces the stores
for new connections, while open connections keep their own.
"""

from __future__ import annotations

import hashlib
import logging
import posixpath
import ssl
from collections.abc import Callable, Sequence, Set
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from functools import cached_property
from typing import Any, Final

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import ExtendedKeyUsageOID

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.runtime import FileSystem
from sprawl.base.runtime.real.files import readable_path
from sprawl.base.security.access import ANONYMOUS, Principal
from sprawl.base.security.certificate_chains import authorities_in_force, broken_link, end_of, whole_chain
from sprawl.base.security.certificate_principals import PrincipalMapping, subject_of
from sprawl.base.security.key_stores import KeyStore, KeyStoreError, read_key_store, read_trust_store, trust

log = logging.getLogger(__name__)


_LOCATIONS: Final = ("ssl.keystore.location", "ssl.truststore.location")
_ROUND_TRIPS: Final = 3
_VERIFY: Final = {"none": ssl.CERT_NONE, "requested": ssl.CERT_OPTIONAL, "required": ssl.CERT_REQUIRED}
_VERSIONS: Final = {"TLSv1.2": ssl.TLSVersion.TLSv1_2, "TLSv1.3": ssl.TLSVersion.TLSv1_3}
_TLS_1_3_SUITES: Final = frozenset({"TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"})
"""The suites of TLS 1.3 that OpenSSL offers by default."""


class _ListenerContext(ssl.SSLContext):
    """Hands each new connection to the current context."""

    present: ssl.SSLContext

    def wrap_bio(self, *given: Any, **named: Any) -> ssl.SSLObject:
        return self.present.wrap_bio(*given, **named)


class _TlsHandshake(ssl.SSLObject):
    """Reports failed handshakes, which event loops otherwise swallow."""

    def do_handshake(self) -> None:
        try:
            super().do_handshake()
        except ssl.SSLWantReadError, ssl.SSLWantWriteError:
            raise
        except ssl.SSLError as problem:
            context = self.context
            assert isinstance(context, ServerContext), "only server contexts make these"
            context.failed(_reason(problem))
            raise


class ServerContext(ssl.SSLContext):
    failed: Callable[[str], None]
    """Gets the reason of each failed handshake."""
    certificate_hash: bytes


@dataclass(frozen=True)
class TlsStores:
    key_store: KeyStore
    trusted: tuple[x509.Certificate, ...]

    @cached_property
    def chain(self) -> list[x509.Certificate]:
        return whole_chain(self.key_store.chain, self.trusted)

    def verifying_context(self) -> ssl.SSLContext:
        """Returns a context for a client that presents this certificate, and trusts only these CAs."""
        context = unverifying_context(self.key_store)
        context.verify_mode = ssl.CERT_REQUIRED
        trust(context, self.trusted)
        return context

    def refusal_by_clients(self, now: datetime) -> str | None:
        """Returns the reason why every client would reject this certificate, or None."""
        return _invalid(self.chain, now) or _not_for_servers(self.key_store.chain) or broken_link(self.chain)

    def refusal_by_peer(self) -> str | None:
        """Returns the reason why a broker with the same stores would reject this one as a client, or an
        empty string."""
        context = server_context(self.key_store)
        context.verify_mode = ssl.CERT_REQUIRED
        trust(context, self.trusted)
        to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
        server = context.wrap_bio(to_server, to_client, server_side=True)
        client = unverifying_context(self.key_store).wrap_bio(to_client, to_server)
        try:
            for end in (client, server) * _ROUND_TRIPS:
                with suppress(ssl.SSLWantReadError):
                    end.do_handshake()
        except ssl.SSLError as problem:
            return _reason(problem)
        return None


class ListenerTls:
    def __init__(
        self, name: str, config: BrokerConfig, client_auth: str, files: FileSystem, failed: Callable[[str], None]
    ) -> None:
        """Loads the listener's key store and trust store.

        `config` holds the settings of this listener. `failed` gets the reason of each failed handshake.

        Raises `ConfigError`.
        """
        self.name = name
        self._config = config
        self._client_auth = client_auth
        self._files = files
        self._failed = failed
        try:
            self._mapping = PrincipalMapping(config.ssl_principal_mapping_rules)
        except ValueError as problem:
            raise self._error("ssl.principal.mapping.rules", f"{problem}.") from None
        locations = [path for key in _LOCATIONS for path in (config.value_of(key) or "").split(",") if path]
        self._directories = frozenset(map(self._directory_of, locations))
        self._stores = self.read()
        self._client: ssl.SSLContext | None = None
        self.context = _ListenerContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.present = self._context_of(self._stores)

    def check_at_start(self, now: datetime) -> None:
        """Rejects a certificate that no client accepts, so that a rolling restart stops at the first broker.

        Raises `ConfigError`.
        """
        if problem := self._stores.refusal_by_clients(now):
            raise self._error("ssl.keystore.location", f"{problem}. Replace the certificate.")
        log.info("listener %s: certificate valid until %s", self.name, end_of(self.first_to_expire(now)).date())

    @property
    def client_context(self) -> ssl.SSLContext:
        """The client context that presents this listener's certificate to other brokers."""
        if self._client is None:
            self._client = unverifying_context(self._stores.key_store)
        return self._client

    @property
    def stores(self) -> TlsStores:
        return self._stores

    def first_to_expire(self, since: datetime) -> x509.Certificate:
        """Returns the certificate in the chain, or the client CA, that expires first.

        Client CAs that expired before `since` are leftovers, and are ignored.
        """
        of_clients = () if self._client_auth == "none" else authorities_in_force(self._stores.trusted, since)
        return min((*self._stores.chain, *of_clients), key=end_of)

    @property
    def checks_nodes(self) -> bool:
        """True if nodes connect to this listener, and need its trust store to accept their certificates."""
        return self._client_auth != "none" and self.name == self._config.endpoints[0].name

    def principal_of(self, certificate: bytes | None) -> Principal:
        """Returns the principal of a client by its DER certificate. Raises `PrincipalRefused`."""
        if certificate is None or self._client_auth == "none":
            return ANONYMOUS
        return Principal("User", self._mapping.name_of(subject_of(certificate)))

    def configure(self, config: BrokerConfig) -> None:
        """Applies changed listener settings to later calls of `read`.

        Clients can change these settings, but must not make the broker open arbitrary files, so each file must be in a
        directory that was configured at startup. Raises `ConfigError`.
        """
        for key in _LOCATIONS:
            for path in (config.value_of(key) or "").split(","):
                if path and self._directory_of(path) not in self._directories:
                    raise self._error(
                        key, f"{path.strip()} is not in the directory of a current key store or trust store."
                    )
        self._config = config

    def _directory_of(self, path: str) -> str:
        return posixpath.dirname(self._files.absolute(path.strip()))

    def read(self) -> TlsStores:
        """Reads the stores; may block. Raises `ConfigError`."""
        return TlsStores(self._key_store(), self._trusted())

    def use(self, stores: TlsStores, context: ssl.SSLContext) -> None:
        """Lets new connections use these stores."""
        self.context.present = context
        self._stores, self._client = stores, None

    def checked_context(self, stores: TlsStores, now: datetime) -> ssl.SSLContext:
        """Returns the context for `use`; may block.

        Raises `ConfigError` if the stores must not replace the current ones.
        """
        self._reject_unusable(stores, now)
        present, new = self._stores.key_store.certificate, stores.key_store.certificate
        if not self._config.ssl_allow_dn_changes and new.subject != present.subject:
            raise self._error(
                "ssl.keystore.location",
                f"the new certificate is for {new.subject.rfc4514_string()}, the current one for "
                f"{present.subject.rfc4514_string()}. If this is intended, set ssl.allow.dn.changes=true.",
            )
        missing = _names(present) - _names(new)
        if missing and not self._config.ssl_allow_san_changes:
            raise self._error(
                "ssl.keystore.location",
                f"the new certificate lacks {', '.join(sorted(missing))}, which the current one has among its subject "
                "alternative names. If this is intended, set ssl.allow.san.changes=true.",
            )
        context = self._context_of(stores)
        if self.checks_nodes and (refusal := stores.refusal_by_peer()) and not self._stores.refusal_by_peer():
            raise self._error(
                "ssl.truststore.location",
                f"brokers would reject each other's certificates ({refusal}). Each broker's trust store needs the CA "
                f"that issued this certificate, {stores.key_store.chain[-1].issuer.rfc4514_string()}.",
            )
        return context

    def _reject_unusable(self, stores: TlsStores, now: datetime) -> None:
        """Rejects stores that would break clients that work with the current ones. Raises `ConfigError`."""
        present, new = self._stores.key_store.chain, stores.key_store.chain
        lacks_issuer = len(new) == 1 and not any(root.subject == root.issuer for root in stores.chain[1:])
        problem = stores.refusal_by_clients(now)
        if self._stores.refusal_by_clients(now):
            problem = None  # nothing gets worse
        elif not problem and self._nodes_log_in_with(present[0]) and not self._nodes_log_in_with(new[0]):
            problem = (
                "the certificate is only valid for servers, but brokers also present it to each other as clients: "
                "add the extended key usage clientAuth. If the cluster has only one broker, restart that broker"
            )
        elif not problem and lacks_issuer and any(each.subject != each.issuer for each in present[1:]):
            problem = (
                f"lacks the certificate of its issuer {new[0].issuer.rfc4514_string()}, which clients may not trust: "
                "add the issuer's certificate to the file. If clients already trust this issuer, restart the broker"
            )
        if problem:
            raise self._error("ssl.keystore.location", f"{problem}.")
        present, new = self._stores.trusted, stores.trusted
        if new and all(_invalid([each], now) for each in new) and not all(_invalid([each], now) for each in present):
            raise self._error("ssl.truststore.location", "has no valid certificate.")

    def _nodes_log_in_with(self, certificate: x509.Certificate) -> bool:
        return self.checks_nodes and _is_for(certificate, ExtendedKeyUsageOID.CLIENT_AUTH)

    def _key_store(self) -> KeyStore:
        config = self._config
        if config.ssl_keystore_key or config.ssl_keystore_certificate_chain:
            if config.ssl_keystore_location:
                raise self._error(
                    "ssl.keystore.location",
                    "both a key store file and inline PEM (ssl.keystore.key or ssl.keystore.certificate.chain) are "
                    "set: remove one.",
                )
            text = f"{config.ssl_keystore_key or ''}\n{config.ssl_keystore_certificate_chain or ''}"
            return self._used("ssl.keystore.key", lambda: read_key_store(text.encode(), config.ssl_key_password))
        if not config.ssl_keystore_location:
            raise self._error(
                "ssl.keystore.location", "must specify a file with the listener's private key and certificate chain."
            )
        content = self._content("ssl.keystore.location", config.ssl_keystore_location)
        password = config.ssl_keystore_password or config.ssl_key_password
        if content.startswith(b"-----"):
            password = config.ssl_key_password or config.ssl_keystore_password
        return self._used(
            "ssl.keystore.location",
            lambda: read_key_store(content, password, kind=config.ssl_keystore_type),
        )

    def _trusted(self) -> tuple[x509.Certificate, ...]:
        config = self._config
        if config.ssl_truststore_certificates:
            text = config.ssl_truststore_certificates.encode()
            return self._used("ssl.truststore.certificates", lambda: read_trust_store(text))
        if config.ssl_truststore_location:
            content = self._content("ssl.truststore.location", config.ssl_truststore_location)
            return self._used(
                "ssl.truststore.location",
                lambda: read_trust_store(content, config.ssl_truststore_password, kind=config.ssl_truststore_type),
            )
        if self._client_auth != "none":
            raise self._error(
                "ssl.truststore.location",
                "must specify the CAs that sign client certificates, because ssl.client.auth is enabled.",
            )
        return ()

    def _content(self, key: str, location: str) -> bytes:
        try:
            return b"\n".join(self._files.read_bytes(path.strip()) for path in location.split(","))
        except OSError as problem:
            raise self._error(key, f"cannot be read: {problem.strerror}.") from None

    def _used[R](self, key: str, read: Callable[[], R]) -> R:
        try:
            return read()
        except KeyStoreError as problem:
            raise self._error(key, f"{problem}.") from None

    def _context_of(self, stores: TlsStores) -> ssl.SSLContext:
        try:
            context = server_context(stores.key_store, self._failed)
            if stores.trusted:
                trust(context, stores.trusted)
        except ssl.SSLError as problem:
            raise self._error("ssl.keystore.location", f"OpenSSL rejects it: {_reason(problem)}.") from None
        versions = {protocol for protocol in self._config.ssl_enabled_protocols or _VERSIONS if protocol in _VERSIONS}
        if self._config.ssl_cipher_suites:
            versions &= self._choose_suites(context, self._config.ssl_cipher_suites)
            if not versions:
                raise self._error("ssl.cipher.suites", "has no suite for a version in ssl.enabled.protocols.")
        enabled = sorted(_VERSIONS[version] for version in versions)
        context.minimum_version, context.maximum_version = enabled[0], enabled[-1]
        context.verify_mode = _VERIFY[self._client_auth]
        return context

    def _choose_suites(self, context: ssl.SSLContext, names: Sequence[str]) -> set[str]:
        """Returns the versions of TLS that have a suite. Raises `ConfigError`."""
        new = [name for name in names if name.startswith("TLS_") and "_WITH_" not in name]
        old = [_openssl_name(name) for name in names if name not in new]
        try:
            if old:
                context.set_ciphers(":".join(old))
            if new and hasattr(context, "set_ciphersuites"):  # from Python 3.15 on
                context.set_ciphersuites(":".join(new))
            elif new and set(new) != _TLS_1_3_SUITES:
                raise self._error(
                    "ssl.cipher.suites",
                    "this version of Python cannot choose among the suites of TLS 1.3. List all of "
                    f"{', '.join(sorted(_TLS_1_3_SUITES))}, or none, which turns TLS 1.3 off.",
                )
        except ssl.SSLError:
            raise self._error("ssl.cipher.suites", "OpenSSL supports none of these cipher suites.") from None
        return {*(["TLSv1.2"] if old else ()), *(["TLSv1.3"] if new else ())}

    def _error(self, key: str, problem: str) -> ConfigError:
        """Builds an error for the setting that is in effect for this listener. It never contains a secret."""
        value = self._config.given.get(key)
        shown = value if key.endswith((".location", ".rules", ".suites")) else None
        return ConfigError(key, shown, f"listener {self.name}: {problem}", self._config.sources.get(key, ""))


def server_context(key_store: KeyStore, failed: Callable[[str], None] = lambda _: None) -> ServerContext:
    """Builds a server TLS context from a key store. Raises `ssl.SSLError`."""
    context = ServerContext(ssl.PROTOCOL_TLS_SERVER)
    context.failed = failed
    context.certificate_hash = certificate_hash(key_store.certificate.public_bytes(Encoding.DER))
    context.sslobject_class = _TlsHandshake
    with readable_path(key_store.pem()) as path:
        context.load_cert_chain(path)
    return context


def unverifying_context(key_store: KeyStore | None = None) -> ssl.SSLContext:
    """Returns a context for clients that prove the server's identity in another way. Raises `ssl.SSLError`."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    if key_store is not None:
        with readable_path(key_store.pem()) as path:
            context.load_cert_chain(path)
    return context


def certificate_hash(certificate: bytes) -> bytes:
    """Returns the hash of a DER certificate by which a proof is bound to a TLS connection."""
    return hashlib.sha256(certificate).digest()


def _invalid(certificates: Sequence[x509.Certificate], now: datetime) -> str | None:
    """Returns the reason why clients would now reject one of these certificates, or None."""
    for certificate in certificates:
        subject = certificate.subject.rfc4514_string()
        if certificate.not_valid_after_utc <= now:
            return f"the certificate of {subject} expired at {certificate.not_valid_after_utc}"
        if certificate.not_valid_before_utc > now:
            return f"the certificate of {subject} is not valid before {certificate.not_valid_before_utc}"
    return None


def _not_for_servers(chain: Sequence[x509.Certificate]) -> str | None:
    """Returns the reason why clients would reject this chain's key usage, or None."""
    for certificate in chain[:2]:
        if not _is_for(certificate, ExtendedKeyUsageOID.SERVER_AUTH):
            subject = certificate.subject.rfc4514_string()
            return f"the certificate of {subject} is not for servers: its extended key usage lacks serverAuth"
    try:
        usage = chain[0].extensions.get_extension_for_class(x509.KeyUsage).value
    except x509.ExtensionNotFound:
        return None
    is_for_tls = usage.digital_signature or usage.key_encipherment or usage.key_agreement
    return None if is_for_tls else "the certificate is not for TLS: its key usage lacks digitalSignature"


def _is_for(certificate: x509.Certificate, purpose: x509.ObjectIdentifier) -> bool:
    """Checks the extended key usage. Its absence allows every purpose, but in OpenSSL anyExtendedKeyUsage does not."""
    try:
        return purpose in certificate.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    except x509.ExtensionNotFound:
        return True


def _names(certificate: x509.Certificate) -> Set[str]:
    """Returns the subject alternative names."""
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return frozenset()
    return {str(getattr(name, "value", name)) for name in names}


def _openssl_name(suite: str) -> str:
    """Returns OpenSSL's name for an IANA name such as TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384."""
    exchange, _, cipher = suite.removeprefix("TLS_").partition("_WITH_")
    if not cipher:
        return suite
    cipher = cipher.replace("AES_", "AES").replace("_CBC", "").replace("POLY1305_SHA256", "POLY1305")
    return f"{'' if exchange == 'RSA' else exchange + '-'}{cipher}".replace("_", "-")


def _reason(problem: ssl.SSLError) -> str:
    if isinstance(problem, ssl.SSLCertVerificationError):
        return f"certificate not accepted: {problem.verify_message}"
    return (getattr(problem, "reason", None) or str(problem)).replace("_", " ").lower()
