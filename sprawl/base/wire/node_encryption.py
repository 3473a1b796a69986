"""Encrypts inter-broker connections with TLS.

Certificates are not verified here. Authentication is the peer handshake inside TLS, whose proofs cover the hash of the
server's certificate (`tls-server-end-point`, RFC 5929). A man in the middle would have to present a different
certificate, so the proofs would fail. On a plaintext listener, a broker upgrades to TLS on request, with an ephemeral
key.

Connections within one host are not encrypted, because they never leave its kernel.
"""

from __future__ import annotations

import ssl
from collections.abc import Callable
from datetime import UTC, datetime
from functools import cached_property
from typing import TYPE_CHECKING

from sprawl.base.config.listeners import is_loopback

if TYPE_CHECKING:
    from sprawl.base.security.listener_tls import ListenerTls, ServerContext


class NodeEncryption:
    def __init__(
        self,
        own: Callable[[], ListenerTls | None] = lambda: None,
        expected: Callable[[str, int], bool] = lambda *_: False,
        is_local: Callable[[str], bool] = is_loopback,
    ) -> None:
        """Creates a broker's encryption policy.

        `own` returns the TLS context of this broker's inter-broker listener, or None for plaintext.

        `expected` returns whether the listener at an address is assumed to use TLS, and `is_local` whether a host is
        local.
        """
        self._listener_tls = own
        self._expected = expected
        self._detected_tls: dict[tuple[str, int], bool] = {}
        self.is_local = is_local

    def speaks_tls(self, host: str, port: int) -> bool:
        """Returns True if a connection to this listener starts with TLS."""
        detected = self._detected_tls.get((host, port))
        return self._expected(host, port) if detected is None else detected

    def mark_protocol_mismatch(self, host: str, port: int, *, with_tls: bool) -> None:
        """Switches between TLS and plaintext for the next attempt, after the listener closed without responding.

        Listeners change when a cluster enables TLS, which a broker that was offline has missed.
        """
        self._detected_tls[host, port] = not with_tls

    def mark_not_listening(self, host: str, port: int) -> None:
        """Records a refused connection, which suggests that earlier closes were due to a crash rather than to TLS."""
        self._detected_tls.pop((host, port), None)

    @cached_property
    def server_context(self) -> ServerContext:
        """Returns the TLS context for inter-broker connections to a plaintext listener."""
        from cryptography import x509
        from cryptography.hazmat.primitives.asymmetric import ec
        from cryptography.hazmat.primitives.hashes import SHA256
        from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

        from sprawl.base.security.key_stores import KeyStore
        from sprawl.base.security.listener_tls import server_context

        key = ec.generate_private_key(ec.SECP256R1())
        name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "sprawl node")])
        certificate = (
            x509.CertificateBuilder()
            .subject_name(name)
            .issuer_name(name)
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(datetime(2000, 1, 1, tzinfo=UTC))
            .not_valid_after(datetime(9999, 12, 31, tzinfo=UTC))
            .sign(key, SHA256())
        )
        pem = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        return server_context(KeyStore(pem, (certificate,)))

    def client_context(self) -> ssl.SSLContext:
        """Returns a context with this broker's listener certificate, in case the peer requires mTLS."""
        own = self._listener_tls()
        return self._anonymous if own is None else own.client_context

    @cached_property
    def _anonymous(self) -> ssl.SSLContext:
        from sprawl.base.security.listener_tls import unverifying_context

        return unverifying_context()
