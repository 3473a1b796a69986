"""Certificates made on the fly: an authority, and keys that it signs. Elliptic curves, because they take no time."""

from __future__ import annotations

import ssl
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPrivateKey
from cryptography.hazmat.primitives.asymmetric.rsa import generate_private_key as generate_rsa_key
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
    pkcs12,
)
from cryptography.x509.oid import NameOID

_SIGNS_CERTIFICATES = x509.KeyUsage(
    digital_signature=False,
    content_commitment=False,
    key_encipherment=False,
    data_encipherment=False,
    key_agreement=False,
    key_cert_sign=True,
    crl_sign=False,
    encipher_only=False,
    decipher_only=False,
)


@dataclass(frozen=True)
class Signed:
    key: ec.EllipticCurvePrivateKey | RSAPrivateKey
    certificate: x509.Certificate

    def key_pem(self, password: str = "") -> str:
        encryption = BestAvailableEncryption(password.encode()) if password else NoEncryption()
        return self.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, encryption).decode()

    @property
    def certificate_pem(self) -> str:
        return self.certificate.public_bytes(Encoding.PEM).decode()

    def pem(self, path: Path, password: str = "") -> str:
        """Writes key and certificate to a file, and returns its path."""
        path.write_text(self.key_pem(password) + self.certificate_pem)
        return str(path)

    def p12(self, path: Path, password: str) -> str:
        path.write_bytes(
            pkcs12.serialize_key_and_certificates(
                b"me", self.key, self.certificate, None, BestAvailableEncryption(password.encode())
            )
        )
        return str(path)


class Authority:
    def __init__(
        self, name: str = "Test CA", root: Authority | None = None, *, days: float = 3650, strict: bool = False
    ) -> None:
        """`root` signs the certificate; without it, the authority does so itself.

        With `strict`, its certificates have the extensions that RFC 5280 requires, which many private CAs omit.
        """
        self.strict = strict
        self.key = ec.generate_private_key(ec.SECP256R1())
        self.name = named(CN=name)
        signer = root or self
        self.certificate = _certificate(self.name, signer, self.key, (), ca=True, days=days)

    def sign(
        self,
        subject: x509.Name | str,
        *names: str,
        days: float = 30,
        age: float = 1,
        usage: x509.ExtensionType | None = None,
        rsa: bool = False,
    ) -> Signed:
        """`names` are host names and addresses. `age`: days since the certificate was valid. `usage` limits its
        purposes."""
        key = generate_rsa_key(65537, 2048) if rsa else ec.generate_private_key(ec.SECP256R1())
        whole = named(CN=subject) if isinstance(subject, str) else subject
        return Signed(key, _certificate(whole, self, key, names, ca=False, days=days, age=age, usage=usage))

    @property
    def pem(self) -> str:
        return self.certificate.public_bytes(Encoding.PEM).decode()

    def file(self, path: Path) -> str:
        path.write_text(self.pem)
        return str(path)


def named(**parts: str) -> x509.Name:
    """A subject, the most general part first: `named(C="NL", O="Org", CN="alice")`."""
    known = {
        "C": NameOID.COUNTRY_NAME,
        "O": NameOID.ORGANIZATION_NAME,
        "OU": NameOID.ORGANIZATIONAL_UNIT_NAME,
        "CN": NameOID.COMMON_NAME,
        "EMAIL": NameOID.EMAIL_ADDRESS,
    }
    return x509.Name([x509.NameAttribute(known[key], value) for key, value in parts.items()])


def _certificate(
    subject: x509.Name,
    issuer: Authority,
    key: ec.EllipticCurvePrivateKey | RSAPrivateKey,
    names: tuple[str, ...],
    *,
    ca: bool,
    days: float,
    age: float = 1,
    usage: x509.ExtensionType | None = None,
) -> x509.Certificate:
    now = datetime.now(UTC)
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer.name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - timedelta(days=age))
        .not_valid_after(now + timedelta(days=days))
        .add_extension(x509.BasicConstraints(ca=ca, path_length=None), critical=True)
    )
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(list(map(_general_name, names))), critical=False)
    if usage is not None:
        builder = builder.add_extension(usage, critical=False)
    if issuer.strict:
        issuer_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer.key.public_key())
        builder = builder.add_extension(issuer_id, critical=False)
        builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        if ca:
            builder = builder.add_extension(_SIGNS_CERTIFICATES, critical=True)
    return builder.sign(issuer.key, SHA256())


def _general_name(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(name))
    except ValueError:
        return x509.DNSName(name)


def handshake(server: ssl.SSLContext, client: ssl.SSLContext) -> tuple[ssl.SSLObject, ssl.SSLObject]:
    """Connects both in memory, and returns server and client. Raises `ssl.SSLError`."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = (
        server.wrap_bio(to_server, to_client, server_side=True),
        client.wrap_bio(to_client, to_server, server_hostname="localhost"),
    )
    waiting = [ends[1], ends[0]]
    for _ in range(10):
        for end in list(waiting):
            try:
                end.do_handshake()
                waiting.remove(end)
            except ssl.SSLWantReadError:
                pass
        if not waiting:
            return ends
    raise AssertionError("the handshake does not end")


def trusting(authority: Authority, own: str | None = None) -> ssl.SSLContext:
    """A client that trusts an authority. `own` is a file with its key and certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(cadata=authority.pem)
    if own is not None:
        context.load_cert_chain(own)
    return context
