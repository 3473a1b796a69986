"""Encrypts the connections between nodes by TLS.

Certificates prove nothing here, and no node verifies them. The peer handshake follows inside TLS. Its proofs cover the
hash of the server's certificate (`tls-server-end-point`, RFC 5929). Someone between two nodes would have to show
another certificate, so the proofs would fail. Where the listener speaks plain text, TLS begins when a node asks for it,
with a key that the other node has made for its present run.

Connections within one machine are not encrypted, because they do not leave its kernel.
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
        stays_here: Callable[[str], bool] = is_loopback,
    ) -> None:
        """`own` returns the TLS of this node's listener for nodes; None if it speaks plain text.

        `expected` tells if the listener at an address is thought to speak TLS. `stays_here` tells if connections to a
        host stay within this machine.
        """
        self._own = own
        self._expected = expected
        self._found: dict[tuple[str, int], bool] = {}
        self.stays_here = stays_here

    def speaks_tls(self, host: str, port: int) -> bool:
        """Returns True if a connection to this listener begins with TLS."""
        found = self._found.get((host, port))
        return self._expected(host, port) if found is None else found

    def note_misunderstood(self, host: str, port: int, *, with_tls: bool) -> None:
        """The listener closed the connection without an answer, so the next attempt begins in the other way. Listeners
        change when a cluster gets TLS, and a node that was down does not know of that."""
        self._found[host, port] = not with_tls

    def note_gone(self, host: str, port: int) -> None:
        """No process listens there. It may have closed its last connections because it died, not because of TLS."""
        self._found.pop((host, port), None)

    @cached_property
    def server_context(self) -> ServerContext:
        """Returns the TLS settings for connections from other nodes to a listener without TLS."""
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
        """Shows the certificate of this node's own listener, because the other listener may ask for one."""
        own = self._own()
        return self._anonymous if own is None else own.client_context

    @cached_property
    def _anonymous(self) -> ssl.SSLContext:
        from sprawl.base.security.listener_tls import unverifying_context

        return unverifying_context()
