"""Forwarded requests include the principal's groups."""

from __future__ import annotations

from sprawl.base.contract.calls import NoQuery
from sprawl.base.contract.loads import LOAD
from sprawl.base.security.access import Principal
from sprawl.cluster.calls.envelopes import call_envelope, opened_principal
from sprawl_protocol.messages import DefaultPrincipalData


def test_forwarded_principal_includes_groups_and_stays_backward_compatible() -> None:
    ann = Principal("User", "ann", groups=frozenset({"Group:staff", "Group:cn=ops,dc=org"}))
    packed = bytes(call_envelope(LOAD, NoQuery(), ann, "127.0.0.1").request_principal or b"")
    assert (opened_principal(packed), opened_principal(packed).groups) == (ann, ann.groups)
    assert DefaultPrincipalData.parse(packed[2:], 0).name == "ann"
