"""The client side of SASL PLAIN (RFC 4616), SCRAM (RFC 5802, RFC 7677) and OAUTHBEARER (RFC 7628).

`Scram` computes the client's messages without I/O, and `prove` exchanges them over a connection. Exceptions contain no
secrets. SCRAM also authenticates the broker, and rejects one that does not have the credential.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from sprawl.base.config.jaas import jaas_options
from sprawl_protocol.messages import (
    SaslAuthenticateRequest,
    SaslAuthenticateResponse,
    SaslHandshakeRequest,
    SaslHandshakeResponse,
)

if TYPE_CHECKING:
    from sprawl.base.wire.client import KafkaClient

SCRAM: Final = {"SCRAM-SHA-256": "sha256", "SCRAM-SHA-512": "sha512"}
MECHANISMS: Final = ("PLAIN", *SCRAM)
OAUTHBEARER: Final = "OAUTHBEARER"
AWS_MSK_IAM: Final = "AWS_MSK_IAM"
_NONCE_BYTES: Final = 24
_MAX_ITERATIONS: Final = 1_000_000
_VERSION: Final = 1
_DEFAULT_MECHANISM: Final = "GSSAPI"


class SaslError(Exception):
    """Authentication failed, either of the client or of the broker."""


@dataclass(frozen=True, slots=True)
class Credentials:
    mechanism: str
    username: str
    password: str = field(repr=False)
    """The password, or OAUTHBEARER's key-value pairs with the token (RFC 7628), or AWS_MSK_IAM's signed message."""


def credentials_in(settings: Mapping[str, str]) -> Credentials:
    """Returns the credentials in a client's settings. Raises `ValueError`."""
    mechanism = settings.get("sasl.mechanism", _DEFAULT_MECHANISM).upper()
    if mechanism not in MECHANISMS:
        raise ValueError(f"sasl.mechanism={mechanism}: Sprawl's clients support {', '.join(MECHANISMS)}")

    options = jaas_options(settings)
    username = options.get("username", settings.get("sasl.username"))
    password = options.get("password", settings.get("sasl.password"))
    if username is None or password is None:
        raise ValueError(
            'credentials are missing: set username="..." and password="..." in sasl.jaas.config, or '
            "sasl.username and sasl.password"
        )
    return Credentials(mechanism, username, password)


class Scram:
    """A SCRAM client. Call `first`, then `final` with the server's challenge, then `check` with its final message."""

    def __init__(self, credentials: Credentials, nonce: str) -> None:
        self._hash = SCRAM[credentials.mechanism]
        self._password = credentials.password.encode()
        self._nonce = nonce
        name = credentials.username.replace("=", "=3D").replace(",", "=2C")
        self._client_first_bare = f"n={name},r={nonce}"
        self._server_proof = b""

    def first(self) -> bytes:
        return f"n,,{self._client_first_bare}".encode()

    def final(self, challenge: bytes) -> bytes:
        """Returns the client's final message, which contains its proof. Raises `SaslError`."""
        attributes = _attributes(challenge)
        try:
            nonce = attributes["r"]
            salt = base64.b64decode(attributes["s"], validate=True)
            iterations = int(attributes["i"])
        except KeyError, ValueError:
            raise SaslError("the broker's SCRAM challenge cannot be read") from None
        if not nonce.startswith(self._nonce) or len(nonce) == len(self._nonce):
            raise SaslError("the broker's SCRAM challenge has the wrong nonce")
        if not 0 < iterations <= _MAX_ITERATIONS:
            raise SaslError(f"the broker asks for {iterations} SCRAM iterations")

        salted = hashlib.pbkdf2_hmac(self._hash, self._password, salt, iterations)
        ending = f"c=biws,r={nonce}"
        signed = ",".join((self._client_first_bare, challenge.decode(), ending)).encode()
        key = self._mac(salted, b"Client Key")
        signature = self._mac(hashlib.new(self._hash, key).digest(), signed)
        proof = bytes(one ^ other for one, other in zip(key, signature, strict=True))

        self._server_proof = self._mac(self._mac(salted, b"Server Key"), signed)
        return f"{ending},p={base64.b64encode(proof).decode()}".encode()

    def check(self, last: bytes) -> None:
        """Verifies the signature in the server's final message. Raises `SaslError`."""
        attributes = _attributes(last)
        if "e" in attributes:
            raise SaslError(f"the broker rejected the credentials: {attributes['e']}")
        expected = base64.b64encode(self._server_proof).decode()
        if not hmac.compare_digest(attributes.get("v", "").encode(), expected.encode()):
            raise SaslError("the broker could not prove that it knows the password: do not trust it")

    def _mac(self, key: bytes, message: bytes) -> bytes:
        return hmac.digest(key, message, self._hash)


async def prove(client: KafkaClient, credentials: Credentials, random_bytes: bytes) -> int:
    """Authenticates, and returns the session lifetime in ms, or 0 if unlimited. Raises `SaslError`, `ClientError`."""
    request = SaslHandshakeRequest(mechanism=credentials.mechanism)
    hello = await client.request(request, _VERSION, expect=SaslHandshakeResponse)
    if hello.error_code:
        offered = ", ".join(hello.mechanisms) or "none"
        raise SaslError(f"the broker does not accept {credentials.mechanism}; it accepts {offered}")

    if credentials.mechanism == "PLAIN":
        last = await _send_token(client, f"\0{credentials.username}\0{credentials.password}".encode())
    elif credentials.mechanism == AWS_MSK_IAM:
        last = await _send_token(client, credentials.password.encode())
    elif credentials.mechanism == OAUTHBEARER:
        last = await _send_token(client, f"n,,\1{credentials.password}\1".encode())
        if last.auth_bytes:
            await _send_token(client, b"\1")  # the broker sends its error only after this
            raise SaslError("the broker rejects the token")
    else:
        scram = Scram(credentials, base64.b64encode(random_bytes[:_NONCE_BYTES]).decode())
        challenge = await _send_token(client, scram.first())
        last = await _send_token(client, scram.final(bytes(challenge.auth_bytes)))
        scram.check(bytes(last.auth_bytes))
    return last.session_lifetime_ms


async def _send_token(client: KafkaClient, token: bytes) -> SaslAuthenticateResponse:
    answer = await client.request(SaslAuthenticateRequest(auth_bytes=token), _VERSION, expect=SaslAuthenticateResponse)
    if answer.error_code:
        raise SaslError(f"authentication failed: {answer.error_message or f'error {answer.error_code}'}")
    return answer


def _attributes(message: bytes) -> dict[str, str]:
    try:
        return {name: value for name, _, value in (part.partition("=") for part in message.decode().split(","))}
    except UnicodeDecodeError:
        raise SaslError("the broker's SCRAM message cannot be read") from None
