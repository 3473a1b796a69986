"""Converts key stores and trust stores from Java's JKS and JCEKS formats to PEM."""

from __future__ import annotations

import ssl
from base64 import encodebytes

import jks
from pyasn1.error import PyAsn1Error

from sprawl.base.security.key_stores import KeyStoreError

_PARSE_ERRORS = (jks.util.KeystoreException, PyAsn1Error, ValueError, IndexError)


def trusted_pem(content: bytes, password: str | None) -> bytes:
    """Converts the certificates of a Java key store to PEM. Raises `KeyStoreError`."""
    store = _load_key_store(content, password)
    certificates = [entry.cert for entry in store.certs.values()]
    certificates += [entry.cert_chain[0][1] for entry in store.private_keys.values() if entry.cert_chain]
    if not certificates:
        raise KeyStoreError("has no certificates")
    return "".join(map(ssl.DER_cert_to_PEM_cert, certificates)).encode()


def key_pem(content: bytes, store_password: str | None, key_password: str | None) -> bytes:
    """Returns the private key, without encryption, and its certificates. Raises `KeyStoreError`."""
    entries = list(_load_key_store(content, store_password).private_keys.values())
    if len(entries) != 1:
        raise KeyStoreError(f"has {len(entries)} private keys instead of one")
    (entry,) = entries
    try:
        entry.decrypt(key_password or store_password or "")
    except _PARSE_ERRORS:
        raise KeyStoreError("its private key cannot be read: ssl.key.password is wrong") from None
    key = b"-----BEGIN PRIVATE KEY-----\n" + encodebytes(entry.pkey_pkcs8) + b"-----END PRIVATE KEY-----\n"
    return key + "".join(ssl.DER_cert_to_PEM_cert(certificate) for _, certificate in entry.cert_chain).encode()


def _load_key_store(content: bytes, password: str | None) -> jks.KeyStore:
    try:
        return jks.KeyStore.loads(content, password, try_decrypt_keys=False)
    except _PARSE_ERRORS:
        raise KeyStoreError("cannot be read as JKS: the password is wrong, or the file is damaged") from None
