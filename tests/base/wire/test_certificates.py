"""TLS of a listener, and certificates that are renewed while the node runs. Handshakes happen in memory."""

from __future__ import annotations

import ssl
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.x509.oid import ExtendedKeyUsageOID

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.runtime.real import RealRuntime
from sprawl.base.security.access import ANONYMOUS, Principal
from sprawl.base.security.key_stores import client_context, read_key_store
from sprawl.base.security.listener_tls import ListenerTls, TlsStores
from sprawl.base.wire.certificates import Certificates
from tools.harness.certificates import Authority, Signed, handshake, named, trusting

CA = Authority()
ISSUING = Authority("Issuing CA", CA)
SUITE = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"
TLS_1_3 = "TLS_AES_128_GCM_SHA256,TLS_AES_256_GCM_SHA384,TLS_CHACHA20_POLY1305_SHA256"


class Node:
    """The certificates of a node with one TLS listener."""

    def __init__(self, directory: Path, **settings: str) -> None:
        self.file = directory / "broker.pem"
        self.replace(CA.sign("broker", "localhost", "127.0.0.1"))
        given = {"ssl.keystore.location": str(self.file), "ssl.truststore.location": CA.file(directory / "ca.pem")}
        given |= {key.replace("_", "."): value for key, value in settings.items()}
        config = BrokerConfig.of(given)
        self.runtime = RealRuntime()
        self.certificates = Certificates(config, self.runtime)
        self.listener: ListenerTls = self.certificates.of_listener("SSL", config.ssl_client_auth)

    def replace(self, signed: Signed) -> None:
        signed.pem(self.file)

    async def refusal(self) -> str:
        await self.certificates.renew()
        return self.certificates.refused.get("SSL", "")

    def shown(self) -> x509.Certificate:
        """Returns the certificate that a new client sees."""
        _, client = handshake(self.listener.context, trusting(CA))
        return x509.load_der_x509_certificate(client.getpeercert(binary_form=True) or b"")


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    return tmp_path


async def test_a_new_certificate_is_used_without_a_restart(directory: Path, caplog: pytest.LogCaptureFixture) -> None:
    node = Node(directory)
    first = node.shown()
    await node.certificates.renew()
    assert node.shown() == first
    renewed = CA.sign("broker", "localhost", "127.0.0.1", "another.name", days=60)
    node.replace(renewed)
    await node.certificates.renew()
    assert node.shown() == renewed.certificate
    assert 59 < node.certificates.seconds_left()["SSL"] / 86_400 < 60

    node.file.write_text("half a fi")
    await node.certificates.renew()
    assert node.shown() == renewed.certificate and "still using the current one" in caplog.text
    node.runtime.close()


@pytest.mark.parametrize(
    ("other", "setting"),
    [
        (CA.sign("another", "localhost", "127.0.0.1"), "ssl.allow.dn.changes"),
        (CA.sign("broker", "localhost"), "ssl.allow.san.changes"),
    ],
)
async def test_changed_subject_or_removed_san_requires_an_opt_in_setting(
    directory: Path, other: Signed, setting: str
) -> None:
    node = Node(directory)
    node.replace(other)
    assert setting in await node.refusal()
    assert node.shown() != other.certificate
    permissive = Node(directory, **{setting: "true"})
    permissive.replace(other)
    assert not await permissive.refusal() and permissive.shown() == other.certificate


@pytest.mark.parametrize(
    ("content", "words"),
    [
        (lambda: CA.sign("broker", "localhost", "127.0.0.1", days=-0.5), "expired"),
        (lambda: CA.sign("broker", "localhost", "127.0.0.1", age=-1), "is not valid before"),
        (lambda: CA.sign("broker").key_pem() + CA.sign("broker").certificate_pem, "no certificate for its private key"),
        (lambda: ISSUING.sign("broker", "localhost", "127.0.0.1"), "lacks the certificate of its issuer CN=Issuing CA"),
        (lambda: "", "neither PEM nor PKCS12"),
        (lambda: whole_chain()[:-200], "ends in the middle"),
    ],
    ids=["expired", "not yet valid", "another key", "without its issuer", "empty", "half written"],
)
async def test_invalid_renewal_keeps_the_current_certificate(
    content: Callable[[], Signed | str], words: str, directory: Path, caplog: pytest.LogCaptureFixture
) -> None:
    node = Node(directory)
    node.file.write_text(whole_chain())
    await node.certificates.renew()
    assert not list(node.certificates.faults())
    present, new = node.shown(), content()
    node.file.write_text(new if isinstance(new, str) else new.key_pem() + new.certificate_pem)
    for _ in range(2):
        await node.certificates.renew()
    assert node.shown() == present
    (fault,) = node.certificates.faults()
    assert words in fault
    assert words in node.certificates.refused["SSL"]
    assert caplog.text.count("still using the current one") == 1
    node.file.write_text(whole_chain())
    await node.certificates.renew()
    assert node.shown() != present
    assert not list(node.certificates.faults())
    node.runtime.close()


async def test_expired_certificate_can_be_replaced_by_another_expired_one(directory: Path) -> None:
    node = Node(directory)
    expired = CA.sign("broker", "localhost", "127.0.0.1", days=-0.5)
    node.listener._stores = TlsStores(read_key_store((expired.key_pem() + expired.certificate_pem).encode()), ())
    assert "has expired" in next(iter(node.certificates.faults()))
    node.replace(CA.sign("broker", "localhost", "127.0.0.1", days=-0.1))
    await node.certificates.renew()
    assert not node.certificates.refused
    node.runtime.close()


async def test_keystore_location_can_change_only_within_its_directory(
    directory: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    node = Node(directory)
    static, first = node.certificates.present(), node.shown()
    renewed = CA.sign("broker", "localhost", "127.0.0.1")
    for place, used in ((tmp_path_factory.mktemp("elsewhere"), False), (directory, True)):
        changes = {"listener.name.ssl.ssl.keystore.location": renewed.pem(place / "new.pem")}
        node.certificates.present = partial(static.with_dynamic, changes)
        await node.certificates.renew()
        assert node.shown() == (renewed.certificate if used else first)
        assert ("is not in the directory" in node.certificates.refused.get("SSL", "")) == (not used)
    node.runtime.close()


def whole_chain() -> str:
    signed = ISSUING.sign("broker", "localhost", "127.0.0.1")
    return signed.key_pem() + signed.certificate_pem + ISSUING.pem


def test_client_certificates_are_required_requested_or_ignored(directory: Path) -> None:
    ann = CA.sign(named(O="Org", CN="Ann")).pem(directory / "ann.pem")
    stranger = Authority("Other CA").sign("ann").pem(directory / "stranger.pem")

    def principal(node: Node, own: str | None) -> Principal:
        server, client = handshake(node.listener.context, trusting(CA, own))
        client.write(b"x")
        with suppress(ssl.SSLWantReadError):
            server.read()  # TLS 1.3 clients are done before the server has seen their certificate
        return node.listener.principal_of(server.getpeercert(binary_form=True))

    rules = "RULE:^CN=(.*?),.*$/$1/L"
    required = Node(directory, ssl_client_auth="required", ssl_principal_mapping_rules=rules)
    requested = Node(directory, ssl_client_auth="requested")
    assert principal(required, ann) == Principal("User", "ann")
    assert principal(requested, ann) == Principal("User", "CN=Ann,O=Org")
    assert principal(requested, None) == principal(Node(directory), ann) == ANONYMOUS
    for node, own in ((required, None), (required, stranger), (requested, stranger)):
        with pytest.raises(ssl.SSLError):
            principal(node, own)


async def test_client_accepts_a_ca_of_the_host_that_has_no_key_identifier(directory: Path, monkeypatch) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", CA.file(directory / "host.pem"))
    node = Node(directory)
    node.replace(CA.sign("broker", "localhost", "127.0.0.1"))
    assert not await node.refusal()
    _, client = handshake(node.listener.context, client_context({}))
    assert client.getpeercert()["subject"] == ((("commonName", "broker"),),)

    monkeypatch.setenv("SSL_CERT_FILE", Authority("Other CA").file(directory / "host.pem"))
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(node.listener.context, client_context({}))


async def test_truststore_accepts_an_intermediate_ca_without_its_root(directory: Path) -> None:
    issuing = Authority("Issuing CA", CA)
    ann = issuing.sign("ann").pem(directory / "ann.pem")
    trusted = issuing.file(directory / "issuing.pem")
    node = Node(directory, ssl_client_auth="required", ssl_truststore_location=trusted)
    node.replace(issuing.sign("broker", "localhost", "127.0.0.1"))
    assert not await node.refusal()
    client = client_context({"ssl.truststore.location": trusted, "ssl.keystore.location": ann})
    server, _ = handshake(node.listener.context, client)
    assert node.listener.principal_of(server.getpeercert(binary_form=True)) == Principal("User", "CN=ann")


@pytest.mark.parametrize(
    ("settings", "words"),
    [
        ({"ssl.keystore.location": "/nowhere.pem"}, "No such file"),
        ({"ssl.keystore.location": ""}, "must specify a file"),
        ({"ssl.truststore.location": "", "ssl.client.auth": "required"}, "must specify the CAs"),
        ({"ssl.principal.mapping.rules": "RULE:x"}, "is not a rule"),
        ({"ssl.cipher.suites": "TLS_NO_WITH_SUCH_CIPHER"}, "ssl.cipher.suites"),
        ({"ssl.cipher.suites": f"{SUITE},TLS_NO_SUCH_CIPHER"}, "ssl.cipher.suites"),
        ({"ssl.cipher.suites": SUITE, "ssl.enabled.protocols": "TLSv1.3"}, "has no suite for a version"),
        ({"ssl.enabled.protocols": "TLSv1.1,TLSv1"}, "a list with TLSv1.2 or TLSv1.3"),
        ({"ssl.keystore.key": "-----BEGIN SECRET-----"}, "remove one"),
    ],
)
def test_invalid_tls_settings_fail_at_startup(directory: Path, settings: dict[str, str], words: str) -> None:
    with pytest.raises(ConfigError, match=words) as caught:
        Node(directory, **settings)
    assert "BEGIN SECRET" not in str(caught.value)


def test_handshake_uses_only_enabled_protocols_and_cipher_suites(directory: Path) -> None:
    node = Node(directory, ssl_enabled_protocols="TLSv1.2,TLSv1.1,TLSv1", ssl_cipher_suites=SUITE)
    server, _ = handshake(node.listener.context, trusting(CA))
    assert (server.version(), (server.cipher() or ("",))[0]) == ("TLSv1.2", "ECDHE-ECDSA-AES256-GCM-SHA384")
    modern = trusting(CA)
    modern.minimum_version = ssl.TLSVersion.TLSv1_3
    with pytest.raises(ssl.SSLError):
        handshake(node.listener.context, modern)


@pytest.mark.parametrize(("suites", "version"), [(SUITE, "TLSv1.2"), (f"{SUITE},{TLS_1_3}", "TLSv1.3")])
def test_tls_version_without_a_configured_cipher_suite_is_disabled(directory: Path, suites: str, version: str) -> None:
    server, _ = handshake(Node(directory, ssl_cipher_suites=suites).listener.context, trusting(CA))
    assert server.version() == version


async def test_expired_ca_above_the_issuer_raises_no_alert(directory: Path) -> None:
    expired = Authority("Old root")
    expired.certificate = _expired(expired)
    issuing = Authority("Issuing CA", expired)
    signed = issuing.sign("broker", "localhost", "127.0.0.1")
    node = Node(directory)
    node.file.write_text(signed.key_pem() + signed.certificate_pem + issuing.pem + expired.pem)
    assert not await node.refusal()
    assert node.certificates.seconds_left()["SSL"] > 0
    node.runtime.close()


def _expired(authority: Authority) -> x509.Certificate:
    now = datetime.now(UTC)
    builder = x509.CertificateBuilder(authority.name, authority.name, authority.key.public_key(), 1)
    builder = builder.not_valid_before(now - timedelta(days=9)).not_valid_after(now - timedelta(days=1))
    return builder.sign(authority.key, SHA256())


FOR_CLIENTS = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH])
FOR_SERVERS = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH])
FOR_REVOCATIONS = x509.KeyUsage(False, False, False, False, False, False, True, False, False)


@pytest.mark.parametrize(
    ("usage", "client_auth", "words"),
    [
        (FOR_CLIENTS, "none", "lacks serverAuth"),
        (FOR_REVOCATIONS, "none", "lacks digitalSignature"),
        (FOR_SERVERS, "requested", "brokers also present it to each other as clients"),
        (FOR_SERVERS, "none", ""),
    ],
)
async def test_renewal_with_the_wrong_key_usage_is_rejected(
    usage: x509.ExtensionType, client_auth: str, words: str, directory: Path
) -> None:
    node = Node(directory, listeners="SSL://127.0.0.1:9093", ssl_client_auth=client_auth)
    present, new = node.shown(), CA.sign("broker", "localhost", "127.0.0.1", usage=usage)
    node.replace(new)
    await node.certificates.renew()
    assert node.shown() == (present if words else new.certificate)
    assert words in node.certificates.refused.get("SSL", "")


@pytest.mark.parametrize("place", ["trusted root", "second intermediate", "authority of clients"])
async def test_earliest_expiry_in_the_certificate_chain_is_monitored(place: str, directory: Path) -> None:
    node = Node(directory, ssl_client_auth="required" if place == "authority of clients" else "none")
    ending = Authority("Ending", CA if place == "second intermediate" else None, days=5)
    issuing = Authority("Issuing CA", CA if place == "authority of clients" else ending)
    signed = issuing.sign("broker", "localhost", "127.0.0.1")
    node.file.write_text(signed.key_pem() + signed.certificate_pem + issuing.pem)
    with (node.file if place == "second intermediate" else directory / "ca.pem").open("a") as file:
        file.write(ending.pem)
    assert not await node.refusal()
    assert round(node.certificates.seconds_left()["SSL"] / 86_400) == 5
    assert node.certificates.earliest_expiring_cas() == {"SSL": "CN=Ending"}


async def test_renewal_that_would_break_inter_broker_tls_is_rejected(directory: Path) -> None:
    node = Node(directory, listeners="SSL://127.0.0.1:9093", ssl_client_auth="required")
    namesake = Authority()
    namesake.file(directory / "ca.pem")
    assert "brokers would reject each other" in await node.refusal()
    CA.file(directory / "ca.pem")
    node.replace(namesake.sign("broker", "localhost", "127.0.0.1"))
    assert "brokers would reject each other" in await node.refusal()
    namesake.file(directory / "ca.pem")
    assert not await node.refusal()


async def test_chain_with_a_mismatched_issuer_key_is_rejected(directory: Path) -> None:
    node, signed = Node(directory), Authority("Issuing CA", CA).sign("broker", "localhost", "127.0.0.1")
    node.file.write_text(signed.key_pem() + signed.certificate_pem + ISSUING.pem)
    assert "signed with a different key" in await node.refusal()


@pytest.mark.parametrize(
    ("limits", "words"),
    [
        ({"days": -0.5}, "expired"),
        ({"age": -1}, "is not valid before"),
        ({"usage": x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.CLIENT_AUTH])}, "not for servers"),
    ],
)
def test_a_broker_does_not_start_with_a_certificate_that_clients_reject(
    directory: Path, limits: dict, words: str
) -> None:
    file = CA.sign("broker", "localhost", **limits).pem(directory / "invalid.pem")
    with pytest.raises(ConfigError, match=words):
        Node(directory, ssl_keystore_location=str(file))
