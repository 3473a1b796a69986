"""Finds the certificates that a listener depends on: the chain in its key store, and the CAs in its trust store."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import datetime
from itertools import pairwise

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.x509 import Certificate


def end_of(certificate: Certificate) -> datetime:
    return certificate.not_valid_after_utc


def whole_chain(shown: Sequence[Certificate], trusted: Sequence[Certificate]) -> list[Certificate]:
    """Returns the chain that a peer with this trust store checks. Like OpenSSL, it prefers the trust store.

    Leaves out a top authority that had expired before the certificate was issued. Issuers add such cross-signatures for
    old clients, and the others know a newer root.
    """
    for length, certificate in enumerate(shown, 1):
        if issuers := [authority for authority in trusted if _has_issued(authority, certificate)]:
            return [*shown[:length], max(issuers, key=end_of)]
    has_outdated_top = len(shown) > 2 and end_of(shown[-1]) <= shown[0].not_valid_before_utc
    return list(shown[:-1] if has_outdated_top else shown)


def authorities_in_force(trusted: Iterable[Certificate], now: datetime) -> list[Certificate]:
    """Returns the newest certificate of each CA. Leaves out expired ones, unless all have expired."""
    newest = list({authority.subject: authority for authority in sorted(trusted, key=end_of)}.values())
    return [authority for authority in newest if end_of(authority) > now] or newest


def broken_link(chain: Sequence[Certificate]) -> str | None:
    """Returns the reason why peers would reject a signature in this chain, or None."""
    for certificate, issuer in pairwise(chain):
        if not _has_issued(issuer, certificate):
            return (
                f"the certificate of {certificate.subject.rfc4514_string()} was signed with a different key than "
                f"that of {issuer.subject.rfc4514_string()} in this file: use the issuer's current certificate"
            )
    return None


def _has_issued(issuer: Certificate, certificate: Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(issuer)
    except InvalidSignature:
        return False
    except ValueError, TypeError, UnsupportedAlgorithm:  # another name, or an algorithm that only OpenSSL knows
        return issuer.subject == certificate.issuer
    return True
