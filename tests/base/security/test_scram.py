"""SCRAM's server side, against the client side of sprawl-admin and against the example of RFC 7677."""

from __future__ import annotations

import base64
import hashlib
import hmac
from contextlib import nullcontext

import pytest

from sprawl.base.security.logins import LoginRefused
from sprawl.base.security.scram import (
    ScramMechanism,
    ScramServer,
    ScramUser,
    credential_of,
    salted_password,
    unknown_user,
)
from sprawl.base.wire.sasl import Credentials, SaslError, Scram

SALT = bytes(range(24))
SHA_256, SHA_512 = ScramMechanism


def credential(mechanism: ScramMechanism, password: str = "secret", salt: bytes = SALT):
    return credential_of(mechanism, salted_password(mechanism, password, salt, 4096), salt, 4096)


def client(mechanism: ScramMechanism, name: str = "alice", password: str = "secret") -> Scram:
    return Scram(Credentials(mechanism.sasl_name, name, password), "client-nonce")


@pytest.mark.parametrize("mechanism", ScramMechanism)
def test_client_and_server_prove_to_each_other_that_they_know_the_password(mechanism: ScramMechanism) -> None:
    server, alice = ScramServer(mechanism, "server-nonce"), client(mechanism, "al=i,ce")
    assert server.begin(alice.first()) == ScramUser("al=i,ce", by_token=False)
    alice.check(server.finish(alice.final(server.challenge(credential(mechanism)))))


def test_the_example_of_the_rfc() -> None:
    server = ScramServer(SHA_256, "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0")
    assert server.begin(b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO").name == "user"
    salt = base64.b64decode("W22ZaJ0SNY7soEsUEjb6gQ==")
    server.challenge(credential(SHA_256, "pencil", salt))
    last = server.finish(
        b"c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
    )
    assert last == b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="


def test_a_wrong_password_and_an_unknown_user_get_the_same_refusal() -> None:
    def refusal(known: bool) -> tuple[str, int]:
        server, mallory = ScramServer(SHA_512, "server-nonce"), client(SHA_512, password="guess")
        server.begin(mallory.first())
        challenge = server.challenge(credential(SHA_512) if known else unknown_user(SHA_512, "alice", b"key"))
        with pytest.raises(LoginRefused) as caught:
            server.finish(mallory.final(challenge))
        return str(caught.value), len(challenge)

    assert refusal(known=True) == refusal(known=False)
    assert unknown_user(SHA_512, "alice", b"key") == unknown_user(SHA_512, "alice", b"key")
    assert unknown_user(SHA_512, "alice", b"key").salt != unknown_user(SHA_512, "bob", b"key").salt


@pytest.mark.parametrize(
    "nonce", ["client-nonce", "client-nonceserver-nonc", "server-nonce", "other-nonceserver-nonce"]
)
def test_a_proof_under_another_nonce_is_refused(nonce: str) -> None:
    """CVE-2024-56128: a recorded proof must not be accepted for a new login."""
    server, alice = ScramServer(SHA_256, "server-nonce"), client(SHA_256)
    server.begin(alice.first())
    final = alice.final(server.challenge(credential(SHA_256)))
    with pytest.raises(LoginRefused):
        server.finish(final.replace(b"r=client-nonceserver-nonce", b"r=" + nonce.encode()))


@pytest.mark.parametrize(("password", "words"), [("secret", None), ("guess", "wrong user name or password")])
def test_librdkafka_before_2_6_1_may_repeat_its_nonce(password: str, words: str | None) -> None:
    server = ScramServer(SHA_256, "server")
    server.begin(b"n,,n=alice,r=client")
    signed = b"c=biws,r=clientclientserver"
    transcript = b"n=alice,r=client," + server.challenge(credential(SHA_256)) + b"," + signed
    key = hmac.digest(salted_password(SHA_256, password, SALT, 4096), b"Client Key", "sha256")
    signature = hmac.digest(hashlib.sha256(key).digest(), transcript, "sha256")
    final = signed + b",p=" + base64.b64encode(bytes(a ^ b for a, b in zip(key, signature, strict=True)))
    with pytest.raises(LoginRefused, match=words) if words else nullcontext():
        assert server.finish(final).startswith(b"v=")


def test_a_recorded_login_cannot_be_repeated() -> None:
    first, alice = ScramServer(SHA_256, "server-nonce"), client(SHA_256)
    first.begin(alice.first())
    final = alice.final(first.challenge(credential(SHA_256)))
    first.finish(final)
    second = ScramServer(SHA_256, "another-nonce")
    second.begin(alice.first())
    second.challenge(credential(SHA_256))
    with pytest.raises(LoginRefused):
        second.finish(final)


def test_scram_client_cannot_log_in_as_another_user() -> None:
    """CVE-2017-12610: the authorization id is the user's own, or none."""
    with pytest.raises(LoginRefused, match="the authorization ID must match"):
        ScramServer(SHA_256, "nonce").begin(b"n,a=admin,n=alice,r=abc")
    assert ScramServer(SHA_256, "nonce").begin(b"n,a=alice,n=alice,r=abc").name == "alice"


@pytest.mark.parametrize(
    "message",
    [
        b"",
        b"n,,",
        b"n,,n=alice",
        b"p=tls-unique,,n=alice,r=abc",
        b"n,,m=must-know,n=alice,r=abc",
        b"n,,n=al=ice,r=abc",
        b"n,,n=alice,r=a\nb",
        b"\xff",
    ],
)
def test_an_invalid_first_message_is_refused(message: bytes) -> None:
    with pytest.raises(LoginRefused):
        ScramServer(SHA_256, "nonce").begin(message)


@pytest.mark.parametrize(
    "message", [b"", b"c=biws,r=abcnonce", b"c=eSws,r=abcnonce,p=AA==", b"c=biws,r=abcnonce,p=AA=="]
)
def test_an_invalid_proof_is_refused(message: bytes) -> None:
    server = ScramServer(SHA_256, "nonce")
    server.begin(b"n,,n=alice,r=abc")
    server.challenge(credential(SHA_256))
    with pytest.raises(LoginRefused):
        server.finish(message)


def test_a_client_may_say_that_it_logs_in_by_a_token() -> None:
    assert ScramServer(SHA_256, "nonce").begin(b"n,,n=id,r=abc,tokenauth=true").by_token
    assert not ScramServer(SHA_256, "nonce").begin(b"n,,n=id,r=abc,tokenauth=false").by_token


def test_a_server_without_the_password_is_found_out() -> None:
    server, alice = ScramServer(SHA_256, "server-nonce"), client(SHA_256)
    server.begin(alice.first())
    alice.final(server.challenge(credential(SHA_256)))
    with pytest.raises(SaslError):
        alice.check(b"v=" + base64.b64encode(bytes(32)))
