"""Principals from client certificates."""

from __future__ import annotations

import pytest
from cryptography.hazmat.primitives.serialization import Encoding

from sprawl.base.security.certificate_principals import PrincipalMapping, PrincipalRefused, subject_of
from tools.harness.certificates import Authority, named

RULES = ", ".join(
    (
        "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/L",
        "RULE:^CN=(.*?),OU=(.*?),O=(.*?),L=(.*?),ST=(.*?),C=(.*?)$/$1@$2/L",
        "RULE:^cn=(?<user>.*?),ou=(.*?),dc=(.*?)$/${user}@$2/U",
        "RULE:^UID=([a-z]+)$/$12$9\\$/",
    )
)


@pytest.mark.parametrize(
    ("subject", "name"),
    [
        ("CN=Duke,OU=ServiceUsers,O=Org,C=US", "duke"),
        ("CN=Duke,OU=SME,O=mycp,L=Fulton,ST=MD,C=US", "duke@sme"),
        ("cn=duke,ou=sme,dc=mycp", "DUKE@SME"),
        ("UID=ann", "ann2$9$"),
    ],
)
def test_the_first_rule_that_matches_the_whole_subject_names_the_user(subject: str, name: str) -> None:
    assert PrincipalMapping(RULES).name_of(subject) == name


def test_a_subject_that_no_rule_fits_is_refused() -> None:
    with pytest.raises(PrincipalRefused, match="OU=Other"):
        PrincipalMapping(RULES).name_of("OU=Other")
    assert PrincipalMapping(f"{RULES},,DEFAULT").name_of("OU=Other") == "OU=Other"
    assert PrincipalMapping("RULE:^CN=((\\\\, *|\\w)+)(,.*|$)/$1/,DEFAULT").name_of("CN=T\\, A,OU=I") == "T\\, A"


@pytest.mark.parametrize(
    "rules",
    ["default", "DEFAULT/L", "RULE:a/$1", "rule:a/$1/", "RULE:a/b/L/U", "RULE:a/b/LU", "RULE:(/x/", "RULE:a/${b}/"],
)
def test_invalid_rules_are_refused_at_start(rules: str) -> None:
    with pytest.raises(ValueError):
        PrincipalMapping(rules)


def test_subjects_are_written_as_java_writes_them() -> None:
    subject = named(C="NL", O="Smith, Sons+Co", EMAIL="a@b.c", CN=" ann#1")
    certificate = Authority().sign(subject).certificate.public_bytes(Encoding.DER)
    assert (
        subject_of(certificate) == "CN=\\ ann\\#1,1.2.840.113549.1.9.1=#1605614062" + "2e63,O=Smith\\, Sons\\+Co,C=NL"
    )


def test_a_name_that_cannot_be_forwarded_is_rejected() -> None:
    with pytest.raises(PrincipalRefused, match="the user name of the certificate is too long"):
        PrincipalMapping("DEFAULT").name_of("OU=" + "x" * 32_760)
