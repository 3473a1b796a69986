"""Entries of access control lists: which of them count for a question, and what they say together."""

from __future__ import annotations

from dataclasses import replace

import pytest

from sprawl.base.security.access import CLUSTER, Operation, Resource, ResourceType, topic
from sprawl.base.security.acl import AccessQuestion, AclEffect, AclEntry, Pattern, Permission, allowed, effect_of

ASKED = AccessQuestion("User:alice", Operation.READ, topic("orders"), "10.1.2.3")
ENTRY = AclEntry(ResourceType.TOPIC, "orders", Pattern.LITERAL, "User:alice", "*", Operation.READ, Permission.ALLOW)


@pytest.mark.parametrize(
    ("entry", "expected"),
    [
        (ENTRY, AclEffect.ALLOWS),
        (replace(ENTRY, permission=Permission.DENY), AclEffect.FORBIDS),
        (replace(ENTRY, name="*"), AclEffect.ALLOWS),
        (replace(ENTRY, name="ord"), AclEffect.OTHER_RESOURCE),
        (replace(ENTRY, name="ord", pattern=Pattern.PREFIXED), AclEffect.ALLOWS),
        (replace(ENTRY, name="orders-2", pattern=Pattern.PREFIXED), AclEffect.OTHER_RESOURCE),
        (replace(ENTRY, name="*", pattern=Pattern.PREFIXED), AclEffect.OTHER_RESOURCE),
        (replace(ENTRY, type=ResourceType.GROUP), AclEffect.OTHER_RESOURCE),
        (replace(ENTRY, principal="User:*"), AclEffect.ALLOWS),
        (replace(ENTRY, principal="User:bob"), AclEffect.OTHER_PRINCIPAL),
        (replace(ENTRY, operation=Operation.ALL), AclEffect.ALLOWS),
        (replace(ENTRY, operation=Operation.WRITE), AclEffect.OTHER_OPERATION),
        (replace(ENTRY, host="10.1.2.3"), AclEffect.ALLOWS),
        (replace(ENTRY, host="10.1.2.4"), AclEffect.OTHER_HOST),
        (replace(ENTRY, host="10.1.0.0/16"), AclEffect.ALLOWS),
        (replace(ENTRY, host="10.2.0.0/16"), AclEffect.OTHER_HOST),
        (replace(ENTRY, host="2001:db8::/32"), AclEffect.OTHER_HOST),
        (replace(ENTRY, host="half/way"), AclEffect.OTHER_HOST),
    ],
)
def test_acl_applies_only_if_all_fields_match(entry: AclEntry, expected: AclEffect) -> None:
    assert effect_of(entry, ASKED) is expected


@pytest.mark.parametrize(
    ("operation", "implied"),
    [
        (Operation.READ, Operation.DESCRIBE),
        (Operation.WRITE, Operation.DESCRIBE),
        (Operation.DELETE, Operation.DESCRIBE),
        (Operation.ALTER, Operation.DESCRIBE),
        (Operation.ALTER_CONFIGS, Operation.DESCRIBE_CONFIGS),
    ],
)
def test_acl_allows_but_does_not_deny_implied_operations(operation: Operation, implied: Operation) -> None:
    asked = replace(ASKED, operation=implied)
    entry = replace(ENTRY, operation=operation)
    assert effect_of(entry, asked) is AclEffect.ALLOWS
    assert effect_of(replace(entry, permission=Permission.DENY), asked) is AclEffect.OTHER_OPERATION


def test_to_describe_the_cluster_is_not_implied_by_creating_in_it() -> None:
    entry = replace(ENTRY, type=ResourceType.CLUSTER, name=CLUSTER.name, operation=Operation.CREATE)
    assert effect_of(entry, replace(ASKED, operation=Operation.DESCRIBE, resource=CLUSTER)) is AclEffect.OTHER_OPERATION


def test_from_an_address_that_is_not_named_only_entries_for_all_count() -> None:
    asked = replace(ASKED, host=None)
    assert effect_of(ENTRY, asked) is AclEffect.ALLOWS
    assert effect_of(replace(ENTRY, host="0.0.0.0/0"), asked) is AclEffect.OTHER_HOST


def test_deny_acl_overrides_allow_and_no_match_is_undecided() -> None:
    assert allowed([AclEffect.ALLOWS, AclEffect.FORBIDS, AclEffect.ALLOWS]) is False
    assert allowed([AclEffect.OTHER_HOST, AclEffect.ALLOWS]) is True
    assert allowed([AclEffect.OTHER_HOST]) is None
    assert allowed([]) is None


def test_a_group_of_the_same_name_is_another_resource() -> None:
    assert effect_of(ENTRY, replace(ASKED, resource=Resource(ResourceType.GROUP, "orders"))) is AclEffect.OTHER_RESOURCE
