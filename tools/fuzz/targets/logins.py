"""Logins: SASL messages, bearer tokens and the keys that sign them, proofs of other nodes, key stores.

No input may log in as anybody but alice, who is the only user.
"""

from __future__ import annotations

import base64
import json
from datetime import UTC, datetime, timedelta
from random import Random
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import NameOID
from joserfc.jwk import KeySet, OKPKey

from sprawl.base.config.access import BearerRules
from sprawl.base.security.bearer_tokens import InvalidToken, keys_in, token_in, verify
from sprawl.base.security.certificate_principals import PrincipalRefused, subject_of
from sprawl.base.security.cluster_secrets import ClusterSecrets
from sprawl.base.security.key_stores import KeyStoreError, read_key_store, read_trust_store
from sprawl.base.security.logins import LoginRefused, PlainExchange
from sprawl.base.security.peers import PeerClientHandshake, PeerIdentity, PeerRefused, PeerServerHandshake
from sprawl.base.security.scram import ScramMechanism, ScramServer, credential_of, salted_password, unknown_user
from sprawl.base.wire.sasl import Credentials, Scram
from tools.fuzz.targets.batches import NOW_MS, run
from tools.fuzz.verdicts import FuzzTarget

_ALICE: Final = "alice"
_PASSWORD: Final = "secret"
_SALT: Final = b"salt"
_MECHANISM: Final = ScramMechanism.SCRAM_SHA_256
_CREDENTIAL: Final = credential_of(_MECHANISM, salted_password(_MECHANISM, _PASSWORD, _SALT, 1), _SALT, 1)
_BETWEEN: Final = b"\xff"
"""Separates the messages of a login. No text has this byte."""


def _read_scram(data: bytes) -> None:
    first, _, final = data.partition(_BETWEEN)
    server = ScramServer(_MECHANISM, "server")
    user = server.begin(first)
    server.challenge(_CREDENTIAL if user.name == _ALICE else unknown_user(_MECHANISM, user.name, b"key"))
    server.finish(final)
    assert user.name == _ALICE


def _sample_scram(rng: Random) -> bytes:
    client = Scram(Credentials(_MECHANISM.sasl_name, _ALICE, _PASSWORD), f"nonce{rng.randrange(1000)}")
    server = ScramServer(_MECHANISM, "server")
    first = client.first()
    server.begin(first)
    return first + _BETWEEN + client.final(server.challenge(_CREDENTIAL))


def _read_plain(data: bytes) -> None:
    reply = run(PlainExchange({_ALICE: _PASSWORD}, b"key").reply(data))
    assert reply.client is not None
    assert reply.client.principal.name == _ALICE


def _sample_plain(rng: Random) -> bytes:
    return f"{rng.choice(('', _ALICE))}\0{_ALICE}\0{_PASSWORD}".encode()


# -- bearer tokens -----------------------------------------------------------------------------------------------

_SEED: Final = bytes(32)
_SIGNER: Final = Ed25519PrivateKey.from_private_bytes(_SEED)
_PRIVATE_KEY: Final = _SIGNER.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
_KEYS: Final = KeySet([OKPKey.import_key(_PRIVATE_KEY, {"kid": "one"})])
_RULES: Final = BearerRules("", frozenset({"kafka"}), "issuer", 30_000, "sub", 60.0, 1.0, 10.0)


def _read_oauthbearer(data: bytes) -> None:
    """Reads the message of a client. A change of its token breaks the signature."""
    _, token = token_in(data)
    assert verify(token, _KEYS, _RULES, NOW_MS).name == _ALICE


def _sample_oauthbearer(rng: Random) -> bytes:
    return b"n,,\x01auth=Bearer " + _signed(_sample_claims(rng)) + b"\x01\x01"


def _read_claims(data: bytes) -> None:
    """Signs header and claims, the two lines of the input, as an issuer would."""
    verify(_signed(data).decode(), _KEYS, _RULES, NOW_MS)


def _signed(lines: bytes) -> bytes:
    header, _, claims = lines.partition(b"\n")
    content = _in_base64(header) + b"." + _in_base64(claims)
    return content + b"." + _in_base64(_SIGNER.sign(content))


def _in_base64(data: bytes) -> bytes:
    return base64.urlsafe_b64encode(data).rstrip(b"=")


def _sample_claims(rng: Random) -> bytes:
    issued = NOW_MS // 1000 - rng.randrange(100)
    audience = rng.choice(("kafka", ["kafka"]))
    claims = {"sub": _ALICE, "iss": "issuer", "aud": audience, "iat": issued, "exp": issued + 300}
    if rng.random() < 0.3:
        claims["nbf"] = issued
    return json.dumps({"alg": "EdDSA", "kid": "one"}).encode() + b"\n" + json.dumps(claims).encode()


def _sample_signing_keys(rng: Random) -> bytes:
    return json.dumps(_KEYS.as_dict(private=rng.random() < 0.2)).encode()


# -- other nodes -------------------------------------------------------------------------------------------------

_CLIENT: Final = PeerIdentity(1, "directory-1", "cluster")
_SERVER: Final = PeerIdentity(2, "directory-2", "cluster")
_NONCE: Final = bytes(32)


def _read_hello(data: bytes) -> None:
    PeerServerHandshake(_SERVER, ClusterSecrets(b"secret"), _NONCE).challenge(data)


def _read_challenge(data: bytes) -> None:
    client = PeerClientHandshake(_CLIENT, ClusterSecrets(b"secret"), _NONCE)
    client.answer(data)
    assert client.server() == _SERVER


def _sample_hello(rng: Random) -> bytes:
    return PeerClientHandshake(_CLIENT, ClusterSecrets(b"secret"), rng.randbytes(32)).hello()


def _sample_challenge(rng: Random) -> bytes:
    hello = PeerClientHandshake(_CLIENT, ClusterSecrets(b"secret"), _NONCE).hello()
    return PeerServerHandshake(_SERVER, ClusterSecrets(b"secret"), rng.randbytes(32)).challenge(hello)


# -- key stores --------------------------------------------------------------------------------------------------

_NAME: Final = x509.Name(
    [x509.NameAttribute(NameOID.ORGANIZATION_NAME, "Org, Inc."), x509.NameAttribute(NameOID.COMMON_NAME, _ALICE)]
)
_BEGIN: Final = datetime(2026, 1, 1, tzinfo=UTC)
_CERTIFICATE: Final = (
    x509.CertificateBuilder(_NAME, _NAME, _SIGNER.public_key(), 1, _BEGIN, _BEGIN + timedelta(days=1))
    .add_extension(x509.SubjectAlternativeName([x509.DNSName("localhost")]), critical=False)
    .sign(_SIGNER, None)
)
_STORE: Final = _PRIVATE_KEY + _CERTIFICATE.public_bytes(Encoding.PEM)


def _read_key_store(data: bytes) -> None:
    """PEM only: a changed PKCS12 file may ask for billions of rounds of key derivation."""
    if data.startswith(b"0"):
        raise KeyStoreError("not PEM")
    read_key_store(data)
    read_trust_store(data)


TARGETS: Final = (
    FuzzTarget("scram", _read_scram, (LoginRefused,), _sample_scram),
    FuzzTarget("plain", _read_plain, (LoginRefused,), _sample_plain),
    FuzzTarget("oauthbearer", _read_oauthbearer, (LoginRefused, InvalidToken), _sample_oauthbearer),
    FuzzTarget("bearer-claims", _read_claims, (InvalidToken,), _sample_claims),
    FuzzTarget("signing-keys", keys_in, (ValueError,), _sample_signing_keys),
    FuzzTarget("peer-hello", _read_hello, (PeerRefused,), _sample_hello),
    FuzzTarget("peer-challenge", _read_challenge, (PeerRefused,), _sample_challenge),
    FuzzTarget("certificates", subject_of, (PrincipalRefused,), lambda _: _CERTIFICATE.public_bytes(Encoding.DER)),
    FuzzTarget("key-stores", _read_key_store, (KeyStoreError,), lambda _: _STORE),
)
