"""A change of the cluster's secret: its file, the rules of a node, what is signed, and the doctor's steps."""

import base64

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import ConfigError
from sprawl.base.config.identity import secrets_in
from sprawl.base.contract.secret_rotation import NodeSecrets, SecretRotation
from sprawl.base.security.cluster_secrets import ClusterSecrets, fingerprint
from sprawl.base.security.peers import PeerSession
from sprawl.broker.share.receipts import Receipt, ReceiptSigner
from sprawl.operations.doctor.secret import check_secret
from sprawl.server.api.http_logins import HttpSessions
from sprawl.server.data_directory import prepare
from sprawl_protocol.primitives import NO_ID

OLD, NEW = b"o" * 66, b"n" * 32
OLD_TEXT, NEW_TEXT = base64.encodebytes(OLD), base64.encodebytes(NEW)
BOTH = OLD, NEW


def node(in_file, signing, kept=(), links=()):
    def named(secrets):
        return list(map(fingerprint, secrets))

    return NodeSecrets(1, "file", named(in_file), named((*kept, *in_file)), fingerprint(signing), named(links))


def test_a_file_has_a_further_secret_only_after_its_mark():
    assert OLD_TEXT.count(b"\n") == 2
    assert secrets_in(OLD_TEXT + b"next: " + NEW_TEXT, "") == BOTH
    assert secrets_in(b"next: " + NEW_TEXT, "") == (NEW,)
    for wrong in (OLD_TEXT + b"next: ", NEW_TEXT + NEW_TEXT):
        with pytest.raises(ConfigError, match="next:"):
            secrets_in(wrong, "")


def test_a_container_takes_each_step_but_no_foreign_secret(tmp_path):
    config = BrokerConfig.of({"log.dirs": str(tmp_path)})
    for text in (OLD_TEXT, OLD_TEXT + b"next: " + NEW_TEXT, NEW_TEXT):
        prepare(config, secret=text)
        assert (tmp_path / "cluster.secret").read_bytes() == text
    with pytest.raises(ConfigError, match="differs"):
        prepare(config, secret=OLD_TEXT)


def test_a_node_that_is_down_holds_up_the_change_until_the_old_secret_is_removed():
    secrets = ClusterSecrets(*BOTH)
    for in_file, signing in ((BOTH, OLD), ((NEW,), NEW)):
        secrets.take_file(in_file)
        secrets.choose_signing([node(BOTH, OLD)], all_answered=False, active_answered=True)
        assert secrets.signing == signing


def test_a_restarted_node_follows_one_that_has_dropped_the_old_secret():
    secrets = ClusterSecrets(*BOTH)
    secrets.choose_signing([node([NEW], NEW)], all_answered=False, active_answered=False)
    assert secrets.signing == NEW


def test_tokens_and_receipts_count_as_long_as_their_secret():
    secrets, receipt = ClusterSecrets(OLD), Receipt(NO_ID, 0, 0, bytes(12))
    sessions = HttpSessions(secrets, str.encode)
    token, signed = sessions.token_of("ann"), ReceiptSigner(secrets, "group").sign(receipt)
    secrets.take_file((NEW,))
    secrets.choose_signing([], all_answered=True, active_answered=True)
    later_token = sessions.token_of("ann")
    assert (sessions.user_of(token), ReceiptSigner(secrets, "group").read(signed)) == ("ann", receipt)
    secrets.forget_unused(())
    assert (sessions.user_of(token), ReceiptSigner(secrets, "group").read(signed)) == (None, None)
    assert sessions.user_of(later_token) == "ann"


@pytest.mark.parametrize(
    ("nodes", "silent", "kinds"),
    [
        ([node([OLD], OLD), node(BOTH, OLD)], [], ["secret-to-add"]),
        ([node([OLD], OLD), node([NEW], OLD, kept=[OLD])], [], ["secret-to-add"]),
        ([node(BOTH, OLD), node(BOTH, NEW)], [], ["secret-waiting"]),
        ([node(BOTH, NEW, links=[OLD])], [], ["secret-waiting"]),
        ([node(BOTH, NEW)], [2], ["secret-waiting"]),
        ([node([NEW], NEW), node(BOTH, NEW)], [], ["secret-to-remove"]),
        ([node([NEW], NEW, kept=[OLD])], [], ["secret-waiting"]),
        ([node([NEW], NEW)], [2], []),
        ([node([NEW], NEW)], [], ["secret-changed"]),
    ],
)
def test_the_doctor_names_the_next_step(nodes, silent, kinds):
    assert [finding.kind for finding in check_secret(SecretRotation(nodes, silent, is_recent=True))] == kinds


def test_only_the_other_end_of_a_connection_can_renew_it():
    server, client = (PeerSession(None, OLD, b"handshake", is_client=role) for role in (False, True))
    another = PeerSession(None, OLD, b"another handshake", is_client=True)
    server.renew(NEW, {server.voucher(NEW), client.voucher(OLD), another.voucher(NEW)})
    assert server.secret == OLD
    server.renew(NEW, {client.voucher(NEW)})
    assert server.secret == NEW
