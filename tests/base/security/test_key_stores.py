"""Key stores and trust stores in every format that is read."""

from __future__ import annotations

from pathlib import Path

import pytest

from sprawl.base.security.key_stores import KeyStoreError, read_key_store, read_trust_store
from tests.base.security.sample_certificates import CA, MINE
from tools.harness.certificates import Authority


def test_a_key_store_is_recognised_by_its_content(tmp_path: Path) -> None:
    plain = Path(MINE.pem(tmp_path / "plain.pem")).read_bytes()
    sealed = Path(MINE.pem(tmp_path / "sealed.pem", "word")).read_bytes()
    packed = Path(MINE.p12(tmp_path / "store.p12", "word")).read_bytes()
    on_one_line = plain.replace(b"\n", b" ")
    found = [read_key_store(plain), read_key_store(sealed, "word"), read_key_store(packed, "word")]
    assert all(each == found[0] for each in [*found, read_key_store(on_one_line), read_key_store(plain, "unused")])
    assert found[0].certificate == MINE.certificate
    assert "PRIVATE" not in repr(found[0])
    assert read_trust_store(CA.pem.encode() * 2) == (CA.certificate,) * 2


def test_a_store_that_cannot_be_used_is_refused_with_the_reason(tmp_path: Path) -> None:
    def refusal(store: bytes, password: str | None = None) -> str:
        with pytest.raises(KeyStoreError) as caught:
            read_key_store(store, password)
        return str(caught.value)

    sealed = Path(MINE.pem(tmp_path / "sealed.pem", "word")).read_bytes()
    packed = Path(MINE.p12(tmp_path / "store.p12", "word")).read_bytes()
    assert "keytool -importkeystore" in refusal(b"\xfe\xed\xfe\xed\0\0")
    assert "ssl.key.password is not set" in refusal(sealed)
    assert "ssl.key.password is wrong" in refusal(sealed, "other")
    assert "password is wrong" in refusal(packed, "other")
    assert "neither PEM nor PKCS12" in refusal(b"hello")
    assert "no certificates" in refusal(MINE.key_pem().encode())
    assert "0 private keys" in refusal(CA.pem.encode())
    assert "no certificate for its private key" in refusal((MINE.key_pem() + CA.pem).encode())


def test_clients_get_the_certificate_of_the_key_and_its_issuers_only() -> None:
    """Java's key stores hold several keys, and PEM files old certificates, which may have expired."""
    issuing = Authority("Issuing CA", CA)
    mine, other = issuing.sign("broker"), CA.sign("another", days=-1)
    parts = (other.certificate_pem, CA.pem, mine.key_pem(), issuing.pem, mine.certificate_pem)
    found = read_key_store("".join(parts).encode())
    assert found.chain == (mine.certificate, issuing.certificate, CA.certificate)
