"""The server side of SCRAM (RFC 5802, RFC 7677), and the credentials that it verifies.

`ScramServer` handles one authentication without I/O, and raises `LoginRefused` if it fails:

    client                                         server
    n,,n=USER,r=NONCE[,EXTENSIONS]       ------>   begin: returns the user
                                         <------   challenge: r=NONCE+MORE,s=SALT,i=ITERATIONS
    c=HEADER,r=NONCE+MORE,p=PROOF        ------>   finish
                                         <------   v=SIGNATURE

The server stores no password (see `ScramCredential`). As in Kafka, channel binding is not supported.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import hmac
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Final

from sprawl.base.security.logins import LoginRefused

MIN_ITERATIONS: Final = 4096
MAX_ITERATIONS: Final = 16_384
SALT_BYTES: Final = 24
NONCE_BYTES: Final = 24
_NAME: Final = r"(?:[^=,\0]|=2C|=3D)+"
_FIRST: Final = re.compile(
    rf"(?P<header>[ny],(?:a=(?P<authorization_id>{_NAME}))?,)"
    rf"(?P<bare>n=(?P<name>{_NAME}),r=(?P<nonce>[!-+\--~]+)(?P<extensions>(?:,[A-Za-z]+=[^,\0]+)*))"
)
_FINAL: Final = re.compile(
    "(?P<signed>c=(?P<header>[A-Za-z0-9+/=]+),r=(?P<nonce>[!-+\\--~]+)(?:,[A-Za-z]+=[^,\\0]+)*),p=(?P<proof>[A-Za-z0-9+/=]+)"
)
_INVALID: Final = "Authentication failed: the SCRAM message is invalid."


class ScramMechanism(IntEnum):
    """The numbers are Kafka's."""

    SCRAM_SHA_256 = 1
    SCRAM_SHA_512 = 2

    @property
    def sasl_name(self) -> str:
        return self.name.replace("_", "-")


@dataclass(frozen=True, slots=True)
class ScramCredential:
    """Credentials that the cluster keeps in its metadata log: SCRAM credentials and delegation tokens.

    Neither holds a password. A SCRAM credential has the two keys that the server side needs (RFC 5802); the password of
    a delegation token is derived from its id and the secret `delegation.token.secret.key` (KIP-48).
    """

    salt: bytes = field(repr=False)
    stored_key: bytes = field(repr=False)
    """The hash of the client's key: verifies a client's proof."""
    server_key: bytes = field(repr=False)
    """Signs the server's last message, so that the client can verify the server."""
    iterations: int


@dataclass(frozen=True, slots=True)
class DelegationToken:
    id: str
    owner: str
    """A principal such as `User:alice`. Clients that log in with the token act as this principal."""
    requester: str
    renewers: tuple[str, ...]
    issued_ms: int
    max_ms: int
    """No renewal extends the token beyond this time."""
    expires_ms: int


_HASHES: Final = {ScramMechanism.SCRAM_SHA_256: "sha256", ScramMechanism.SCRAM_SHA_512: "sha512"}


@dataclass(frozen=True, slots=True)
class ScramUser:
    name: str
    by_token: bool
    """The name is the id of a delegation token (KIP-48)."""


class ScramServer:
    def __init__(self, mechanism: ScramMechanism, nonce: str) -> None:
        """Starts a SCRAM exchange. `nonce` must be random, and new for each exchange."""
        self._hash = _HASHES[mechanism]
        self._wrong = f"Authentication failed: wrong user name or password ({mechanism.sasl_name})."
        self._nonce = nonce
        self._client_nonce = ""
        self._header = ""
        self._client_first = ""
        self._server_first = ""
        self._credential: ScramCredential | None = None

    def begin(self, message: bytes) -> ScramUser:
        """Parses the client-first message, and returns its user. Raises `LoginRefused`."""
        found = _FIRST.fullmatch(_text(message))
        if found is None:
            raise LoginRefused(_INVALID)
        name = _unescaped(found["name"])
        if found["authorization_id"] is not None and _unescaped(found["authorization_id"]) != name:
            raise LoginRefused("Authentication failed: the authorization ID must match the user name.")
        self._header, self._client_first = found["header"], found["bare"]
        self._client_nonce = found["nonce"]
        self._nonce = self._client_nonce + self._nonce
        return ScramUser(name, "tokenauth=true" in found["extensions"].lower().split(","))

    def challenge(self, credential: ScramCredential) -> bytes:
        """Returns the server-first message.

        For an unknown user, pass `unknown_user`, so that it looks like a real one.
        """
        self._credential = credential
        salt = base64.b64encode(credential.salt).decode()
        self._server_first = f"r={self._nonce},s={salt},i={credential.iterations}"
        return self._server_first.encode()

    def finish(self, message: bytes) -> bytes:
        """Checks the proof and the whole nonce, of client and server (CVE-2024-56128). Raises `LoginRefused`.

        librdkafka before 2.6.1 puts its own nonce in front of the whole one. That is as safe, because the proof still
        covers the server's part."""
        credential = self._credential
        assert credential is not None, "challenge() comes first"
        found = _FINAL.fullmatch(_text(message))
        if found is None or _decoded(found["header"]) != self._header.encode():
            raise LoginRefused(_INVALID)
        if found["nonce"] not in (self._nonce, self._client_nonce + self._nonce):
            raise LoginRefused(
                "Authentication failed: the client did not repeat the server's SCRAM nonce. Upgrade the client."
            )
        signed = f"{self._client_first},{self._server_first},{found['signed']}".encode()
        signature = self._mac(credential.stored_key, signed)
        proof = _decoded(found["proof"])
        if len(proof) != len(signature):
            raise LoginRefused(self._wrong)
        client_key = bytes(one ^ other for one, other in zip(proof, signature, strict=True))
        if not hmac.compare_digest(hashlib.new(self._hash, client_key).digest(), credential.stored_key):
            raise LoginRefused(self._wrong)
        return b"v=" + base64.b64encode(self._mac(credential.server_key, signed))

    def _mac(self, key: bytes, message: bytes) -> bytes:
        return hmac.digest(key, message, self._hash)


def salted_password(mechanism: ScramMechanism, password: str, salt: bytes, iterations: int) -> bytes:
    """Derives the salted password, which takes about a millisecond for 4096 iterations."""
    return hashlib.pbkdf2_hmac(_HASHES[mechanism], password.encode(), salt, iterations)


def credential_of(mechanism: ScramMechanism, salted: bytes, salt: bytes, iterations: int) -> ScramCredential:
    """Returns what the server keeps of a salted password."""
    name = _HASHES[mechanism]
    client_key = hmac.digest(salted, b"Client Key", name)
    return ScramCredential(
        salt=salt,
        stored_key=hashlib.new(name, client_key).digest(),
        server_key=hmac.digest(salted, b"Server Key", name),
        iterations=iterations,
    )


def hash_bytes(mechanism: ScramMechanism) -> int:
    return hashlib.new(_HASHES[mechanism]).digest_size


def unknown_user(mechanism: ScramMechanism, name: str, key: bytes) -> ScramCredential:
    """Returns a credential that no password fits. It is the same at each attempt, as that of a real user would be."""
    seed = hmac.digest(key, f"{mechanism.sasl_name}\0{name}".encode(), hashlib.sha512)
    return ScramCredential(
        salt=seed[:SALT_BYTES],
        stored_key=seed[-hash_bytes(mechanism) :],
        server_key=seed[: hash_bytes(mechanism)],
        iterations=MIN_ITERATIONS,
    )


def _text(message: bytes) -> str:
    """Decodes UTF-8. Raises `LoginRefused`."""
    try:
        return message.decode()
    except UnicodeDecodeError:
        raise LoginRefused(_INVALID) from None


def _decoded(text: str) -> bytes:
    """Decodes base64. Raises `LoginRefused`."""
    try:
        return base64.b64decode(text, validate=True)
    except binascii.Error:
        raise LoginRefused(_INVALID) from None


def _unescaped(name: str) -> str:
    return name.replace("=2C", ",").replace("=3D", "=")


class TokenPasswords:
    """Passwords of delegation tokens, derived from their ids and `delegation.token.secret.key` (KIP-48).

    Clients log in by SCRAM, with the id as the name, the password, and the extension `tokenauth=true`. All nodes need
    the same key.
    """

    def __init__(self, secret_key: str | None) -> None:
        """Without a key, there are no delegation tokens."""
        self._key = (secret_key or "").encode()
        self._known: dict[str, bytes] = {}
        """The HMACs of all tokens at the last search."""

    @property
    def enabled(self) -> bool:
        return bool(self._key)

    def hmac_of(self, token_id: str) -> bytes:
        """Returns a token's HMAC, which clients send in base64 as their password."""
        return hmac.digest(self._key, token_id.encode(), hashlib.sha512)

    def find(self, tokens: Mapping[str, DelegationToken], sought: bytes) -> DelegationToken | None:
        """Returns the token with this HMAC, by which requests name it."""
        self._known = {token: self._known.get(token) or self.hmac_of(token) for token in tokens}
        found = next((each for each, known in self._known.items() if hmac.compare_digest(known, sought)), None)
        return None if found is None else tokens[found]

    def credential(self, mechanism: ScramMechanism, token_id: str) -> ScramCredential:
        """Derives a token's SCRAM credential, which takes a few milliseconds."""
        password = base64.b64encode(self.hmac_of(token_id)).decode()
        salt = hmac.digest(self._key, f"salt\0{mechanism.sasl_name}\0{token_id}".encode(), hashlib.sha512)[:SALT_BYTES]
        return credential_of(
            mechanism, salted_password(mechanism, password, salt, MIN_ITERATIONS), salt, MIN_ITERATIONS
        )
