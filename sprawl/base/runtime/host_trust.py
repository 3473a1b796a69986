"""The certificate authorities that TLS clients trust by default."""

from __future__ import annotations

import ssl


def host_trust() -> ssl.SSLContext:
    """Returns a TLS client context that trusts this host's certificate authorities.

    Python's default context also rejects private CAs without a key identifier or key usage, which Java accepts.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    context.load_default_certs()
    return context
