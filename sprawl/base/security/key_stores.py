"""Reads private keys, certificate chains and trusted certificates from PEM and PKCS12 stores.

The format is detected from the content. The message of a `KeyStoreError` never contains a secret.
"""

from __future__ import annotations

import re
import ssl
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final

from cryptography import x509
from cryptography.exceptions import InternalError, UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_pem_private_key,
    pkcs12,
)

from sprawl.base.config.named_files import read_file
from sprawl.base.runtime.host_trust import host_trust
from sprawl.base.runtime.real.files import readable_path

_JAVA: Final = (b"\xfe\xed\xfe\xed", b"\xce\xce\xce\xce")
"""The first bytes of Java's own formats, JKS and JCEKS."""
_SEQUENCE: Final = b"\x30"
_BLOCK: Final = re.compile(r"-----BEGIN ([A-Z0-9 ]+)-----(.*?)-----END \1-----", re.DOTALL)
_CONVERT: Final = (
    "is in Java's own format (JKS), which the broker cannot read. Convert it: keytool -importkeystore "
    "-srckeystore OLD -destkeystore NEW.p12 -deststoretype PKCS12"
)


UNREADABLE: Final = (TypeError, ValueError, x509.InvalidVersion, UnsupportedAlgorithm, InternalError)
"""Exceptions that `cryptography` raises for damaged or unusual keys and certificates."""


class KeyStoreError(ValueError):
    """A store cannot be used."""


@dataclass(frozen=True, slots=True)
class KeyStore:
    key: bytes = field(repr=False)
    """The private key, as PEM without encryption."""
    chain: tuple[x509.Certificate, ...]
    """The certificate of the key comes first."""

    @property
    def certificate(self) -> x509.Certificate:
        return self.chain[0]

    def pem(self) -> bytes:
        return self.key + pem_of(self.chain)


def pem_of(certificates: tuple[x509.Certificate, ...]) -> bytes:
    return b"".join(certificate.public_bytes(Encoding.PEM) for certificate in certificates)


def trust(context: ssl.SSLContext, certificates: tuple[x509.Certificate, ...]) -> None:
    """Trusts all certificates of a trust store, as Java does. By default, OpenSSL trusts an authority only if it also
    knows the root above it. Raises `ssl.SSLError`."""
    context.load_verify_locations(cadata=pem_of(certificates).decode())
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN


def read_key_store(store: bytes, password: str | None = None, *, kind: str = "") -> KeyStore:
    """Reads a private key and its certificate chain. `kind` is the configured format. Raises `KeyStoreError`."""
    if _is_binary(store, kind):
        found = _pkcs12(store, password)
        if found.key is None or found.cert is None:
            raise KeyStoreError("has no private key with a certificate")
        key = found.key
        chain = (found.cert.certificate, *(cert.certificate for cert in found.additional_certs))
    else:
        blocks = _pem_blocks(store)
        keys = [block for label, block in blocks if label.endswith("PRIVATE KEY")]
        if len(keys) != 1:
            raise KeyStoreError(f"has {len(keys)} private keys instead of one")
        key, chain = _private_key(keys[0], password), _certificates(blocks)
    public = key.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    own = next((each for each in chain if _public_key(each) == public), None)
    if own is None:
        raise KeyStoreError("has no certificate for its private key")
    pem = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return KeyStore(pem, tuple(_path(own, chain)))


def _path(certificate: x509.Certificate, others: Iterable[x509.Certificate]) -> Iterator[x509.Certificate]:
    """Yields a certificate, its issuer's and so on. Clients must not get other certificates of a key store."""
    left = [other for other in others if other != certificate]
    while True:
        yield certificate
        issuer = next((each for each in left if each.subject == certificate.issuer), None)
        if issuer is None:
            return
        left.remove(issuer)
        certificate = issuer


def _public_key(certificate: x509.Certificate) -> bytes:
    """Returns the public key as DER. It also parses the names, by which a renewed certificate is compared."""
    try:
        _ = certificate.subject, certificate.extensions
        return certificate.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    except UNREADABLE as problem:
        raise KeyStoreError(f"has a certificate that cannot be read: {problem}") from None


def read_trust_store(store: bytes, password: str | None = None, *, kind: str = "") -> tuple[x509.Certificate, ...]:
    """Reads the trusted certificates. `kind` is the configured format. Raises `KeyStoreError`."""
    if not _is_binary(store, kind):
        return _certificates(_pem_blocks(store))
    found = _pkcs12(store, password)
    own = () if found.cert is None else (found.cert.certificate,)
    certificates = (*own, *(cert.certificate for cert in found.additional_certs))
    if not certificates:
        raise KeyStoreError("has no certificates")
    return certificates


def _is_binary(store: bytes, kind: str) -> bool:
    """Detects a binary store by its content, because Java also accepts PKCS12 files where JKS is configured."""
    if store.startswith(_JAVA):
        raise KeyStoreError(_CONVERT)
    binary = store.startswith(_SEQUENCE)
    if binary and kind.upper() == "PEM":
        raise KeyStoreError("is PKCS12, but its type is set to PEM")
    return binary


def _pkcs12(store: bytes, password: str | None) -> pkcs12.PKCS12KeyAndCertificates:
    try:
        return pkcs12.load_pkcs12(store, None if password is None else password.encode())
    except UNREADABLE:
        raise KeyStoreError("cannot be read as PKCS12: the password is wrong, or the file is damaged") from None


def _pem_blocks(store: bytes) -> list[tuple[str, bytes]]:
    """Returns label and text of each block. A value of a settings file may have blanks instead of line ends."""
    found, text = [], store.decode("latin-1")
    for label, body in _BLOCK.findall(text):
        lines = body.strip() if ":" in body else "\n".join(re.findall(".{1,64}", "".join(body.split())))
        found.append((label, f"-----BEGIN {label}-----\n{lines}\n-----END {label}-----\n".encode("latin-1")))
    if not found:
        raise KeyStoreError("is neither PEM nor PKCS12")
    if text.count("-----BEGIN ") > len(found):
        raise KeyStoreError("ends in the middle of a key or certificate")
    return found


def _certificates(blocks: list[tuple[str, bytes]]) -> tuple[x509.Certificate, ...]:
    text = b"".join(block for label, block in blocks if label == "CERTIFICATE")
    if not text:
        raise KeyStoreError("has no certificates")
    try:
        return tuple(x509.load_pem_x509_certificates(text))
    except UNREADABLE as problem:
        raise KeyStoreError(f"has a certificate that cannot be read: {problem}") from None


def _private_key(block: bytes, password: str | None) -> pkcs12.PKCS12PrivateKeyTypes:
    encrypted = b"ENCRYPTED" in block
    if encrypted and not password:
        raise KeyStoreError("its private key is encrypted, and ssl.key.password is not set")
    try:
        return load_pem_private_key(block, password.encode() if encrypted and password else None)  # type: ignore[return-value]
    except UNREADABLE:
        raise KeyStoreError(
            "its private key cannot be read: " + ("ssl.key.password is wrong" if encrypted else "it is damaged")
        ) from None


def client_context(given: Mapping[str, str]) -> ssl.SSLContext:
    """Returns a client context that trusts the trust store, or else the system's CAs.

    Raises `OSError`, `ValueError`.
    """
    if store := _store(given, "truststore", "ssl.truststore.certificates"):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        trust(context, read_trust_store(store, given.get("ssl.truststore.password")))
    else:
        context = host_trust()
    if store := _store(given, "keystore", "ssl.keystore.key", "ssl.keystore.certificate.chain"):
        password = given.get("ssl.key.password") or given.get("ssl.keystore.password")
        with readable_path(read_key_store(store, password).pem()) as path:
            context.load_cert_chain(path)
    if given.get("ssl.endpoint.identification.algorithm", "https") == "":
        context.check_hostname = False
    return context


def _store(given: Mapping[str, str], name: str, *texts: str) -> bytes:
    """Returns the content of a store, given as PEM or as a file; empty if there is none. Raises `OSError`."""
    inline = "\n".join(given[text] for text in texts if given.get(text))
    if inline:
        return inline.encode()
    location = given.get(f"ssl.{name}.location", "")
    return b"\n".join(read_file(path.strip()) for path in location.split(",")) if location else b""
