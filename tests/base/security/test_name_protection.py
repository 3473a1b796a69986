"""A new topic name must protect records at least as well as the old one."""

import pytest

from sprawl.base.security.access import Operation, ResourceType
from sprawl.base.security.acl import AclEntry, Pattern, Permission
from sprawl.base.security.name_protection import NameProtection, explain_losses

OLD, NEW = "pay", "pay-undeleted"


def acl(text):
    permission, principal, operation, name, *host = text.split()
    pattern = Pattern.PREFIXED if len(name) > 1 and name.endswith("*") else Pattern.LITERAL
    name = name.rstrip("*") or "*"
    operation, permission = Operation[operation.upper()], Permission[permission.upper()]
    return AclEntry(ResourceType.TOPIC, name, pattern, principal, host[0] if host else "*", operation, permission)


def losses(masks=(), acls=(), *, is_open=False):
    return NameProtection(masks, list(map(acl, acls)), is_open).losses(OLD, NEW)


@pytest.mark.parametrize(
    ("masks", "is_lost"),
    [
        (["pay:value.card"], True),
        (["pay*:value.card"], False),
        (["other:value.card"], False),
        (["pay:value.card.number", f"{NEW}:value.card"], False),
        (["pay:value.card", f"{NEW}:value.card.number"], True),
        (["pay:key", f"{NEW}:value"], True),
        (["pay:headers.a.b", f"{NEW}:headers.a"], True),
        (["pay:headers.a.b", f"{NEW}:headers"], False),
    ],
)
def test_mask_is_lost_unless_the_new_name_hides_at_least_as_much(masks, is_lost):
    assert bool(losses(masks)) is is_lost


@pytest.mark.parametrize(
    ("acls", "count"),
    [
        (["allow User:* read *", "deny User:bob read pay"], 1),
        (["deny Group:interns all pay"], 1),
        (["deny User:bob read pay*"], 0),
        (["deny User:bob write pay"], 0),
        (["deny User:bob read pay 10.0.0.0/8", f"deny User:bob read {NEW} 10.0.0.1"], 1),
        (["deny User:bob read pay 10.0.0.1", f"deny User:* all {NEW}"], 0),
        (["allow User:ann read pay"], 0),
        (["allow User:bob read pay-*"], 1),
        (["allow User:bob read pay-*", f"deny User:bob read {NEW}"], 0),
        (["allow User:* read pay", "allow User:bob read pay-*"], 0),
        (["allow User:bob alter pay-*"], 0),
    ],
)
def test_acls_may_not_give_the_new_name_more_readers(acls, count):
    assert len(losses(acls=acls)) == count


def test_alter_on_the_new_name_lifts_a_mask():
    (loss,) = losses(["pay*:value.card"], ["allow User:bob alter pay-*"])
    assert loss.commands == (f"sprawl-admin acl create User:bob alter --topic {NEW} --deny",)


@pytest.mark.parametrize(
    ("acls", "count"),
    [([], 0), (["allow User:ann read pay"], 1), (["allow User:* read pay"], 0), (["allow User:ann read pay-*"], 0)],
)
def test_name_without_acls_may_be_open_to_everyone(acls, count):
    assert len(losses(acls=acls, is_open=True)) == count


def test_wording_lists_each_loss_with_its_command():
    assert explain_losses(OLD, NEW, losses(["pay:value.card"], ["deny User:bob read pay 10.0.0.0/8"])).splitlines() == [
        "The records of pay would lose protection under the name pay-undeleted, so nothing was changed:",
        "- the mask of value.card would no longer apply",
        "    sprawl-admin config alter broker '' --append sprawl.masked.fields=pay:value.card,pay-undeleted:value.card",
        '- the ACL "deny User:bob read on topic pay from 10.0.0.0/8" would no longer apply',
        "    sprawl-admin acl create User:bob read --topic pay-undeleted --host 10.0.0.0/8 --deny",
        "Run these commands first, choose a name that has the same protection, or add --drop-protection.",
    ]
