"""The authorizer's rules, and its index beside a plain evaluation of all entries."""

from __future__ import annotations

import random
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from uuid import UUID

import pytest

from sprawl.base.security import authorizer as module
from sprawl.base.security.access import (
    CLUSTER,
    NODE,
    NOWHERE,
    UNKNOWN_GROUPS,
    Operation,
    Principal,
    Requester,
    Resource,
    ResourceType,
    topic,
)
from sprawl.base.security.acl import AccessQuestion, AclEffect, AclEntry, Pattern, Permission, effect_of
from sprawl.base.security.authorizer import AclAuthorizer
from sprawl.operations.access.acl_reasons import Settings, answered

READ, WRITE, DESCRIBE = Operation.READ, Operation.WRITE, Operation.DESCRIBE


ANN = Principal("User", "ann")


@dataclass
class Asking:
    principal: Principal = ANN
    client_host: str = "10.0.0.1"
    listener: str = "PLAINTEXT"


@dataclass
class World:
    """An authorizer with entries that can change."""

    entries: dict[UUID, AclEntry] = field(default_factory=dict)
    loaded: bool = True
    open_by_default: bool = False
    denials: list[tuple[str, Operation, Resource]] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.authorizer = AclAuthorizer(
            lambda: self.entries,
            lambda: self.loaded,
            frozenset({"User:root", "User:CN=ops,O=Example"}),
            lambda who, operation, resource: self.denials.append((str(who.principal), operation, resource)),
            open_by_default=self.open_by_default,
        )

    def change(self, entries: Iterable[AclEntry]) -> None:
        """Changes entries as the metadata image does: a new map, in which remaining entries keep their ids."""
        known = {entry: id_ for id_, entry in self.entries.items()}
        fresh = (UUID(int=number) for number in range(max((id_.int for id_ in self.entries), default=0) + 1, 1 << 60))
        self.entries = {known.get(each) or next(fresh): each for each in entries}

    def may(self, operation: Operation, resource: Resource, who: Requester | None = None) -> bool:
        return self.authorizer.authorize(who or Asking(), operation, resource)

    def may_any(self, operation: Operation, who: Requester | None = None) -> bool:
        return self.authorizer.authorize_any(who or Asking(), operation, ResourceType.TOPIC)


def entry(text: str) -> AclEntry:
    """`allow ann read orders*`: the principal, the operation and the topic, perhaps a host."""
    permission, principal, operation, name, host = f"{text} *".split()[:5]
    pattern = Pattern.PREFIXED if name.endswith("*") and name != "*" else Pattern.LITERAL
    return AclEntry(
        ResourceType.TOPIC,
        name if pattern is Pattern.LITERAL else name[:-1],
        pattern,
        f"User:{principal}",
        host,
        Operation[operation.upper()],
        Permission[permission.upper()],
    )


def world(*texts: str, open_by_default: bool = False) -> World:
    found = World(open_by_default=open_by_default)
    found.change(map(entry, texts))
    return found


@pytest.mark.parametrize(
    "forbidding", ["deny ann read orders", "deny ann read ord*", "deny ann read *", "deny * all *"]
)
def test_an_entry_that_forbids_wins_over_all_that_allow(forbidding: str) -> None:
    allowing = ["allow ann read orders", "allow ann read ord*", "allow ann all *"]
    assert world(*allowing).may(READ, topic("orders"))
    assert not world(*allowing, forbidding).may(READ, topic("orders"))


def test_super_users_bypass_deny_acls() -> None:
    acls = world("deny * all *")
    for name in ("root", "CN=ops,O=Example"):
        assert acls.may(WRITE, topic("orders"), Asking(Principal("User", name)))
        assert acls.may_any(WRITE, Asking(Principal("User", name)))
    assert not acls.may(WRITE, topic("orders"), Asking(Principal("Group", "root")))
    assert acls.may(Operation.CLUSTER_ACTION, CLUSTER, Asking(Principal(NODE, "2")))


def test_the_default_decides_only_where_no_entry_is_about_the_resource() -> None:
    acls = world("allow bob read orders", "allow bob read team-*", open_by_default=True)
    assert acls.may(READ, topic("others"))
    assert not acls.may(READ, topic("orders")), "there is an entry, though for somebody else"
    assert not acls.may(READ, topic("team-a"))
    assert not world("allow bob read orders").may(READ, topic("others"))


def test_hosts_that_a_dual_stack_socket_shows_as_ipv6_match_entries_for_ipv4() -> None:
    acls = world("allow ann read orders 10.0.0.1", "allow ann write orders 10.0.0.0/8")
    mapped = Asking(client_host="::ffff:10.0.0.1")
    assert acls.may(READ, topic("orders"), mapped)
    assert acls.may(WRITE, topic("orders"), mapped)
    assert not acls.may(READ, topic("orders"), Asking(client_host="::ffff:10.0.0.2"))
    assert not acls.may(WRITE, topic("orders"), Asking(client_host="::1"))


@pytest.mark.parametrize(
    ("texts", "expected"),
    [
        ([], False),
        (["allow ann write orders"], True),
        (["allow ann read orders"], False),
        (["allow bob write orders"], False),
        (["allow ann write orders 10.0.0.2"], False),
        (["allow ann write orders", "deny ann write orders"], False),
        (["allow ann write orders", "deny ann write ord*"], False),
        (["allow ann write orders", "deny * all *"], False),
        (["allow ann write orders", "deny ann write others"], True),
        (["allow ann write ord*", "deny ann write orders"], True),
        (["allow ann write ord*", "deny ann write orders*"], True),
        (["allow ann write ord*", "deny * write o*"], False),
        (["allow ann write *", "deny ann write ord*"], True),
    ],
)
def test_authorize_by_resource_type_respects_covering_deny_acls(texts: list[str], expected: bool) -> None:
    assert world(*texts).may_any(WRITE) is expected


def test_until_the_entries_are_loaded_only_super_users_may() -> None:
    acls = world("allow ann read orders")
    acls.loaded = False
    assert not acls.may(READ, topic("orders"))
    assert not acls.may_any(READ)
    assert acls.may(READ, topic("orders"), Asking(Principal("User", "root")))
    acls.loaded = True
    assert acls.may(READ, topic("orders")), "the denial was not kept"


def test_authorizer_reports_denials_of_explicit_requests_but_not_of_filters() -> None:
    acls = world("allow ann read orders")
    ann = Asking()
    for _ in range(2):
        assert acls.authorizer.authorize(ann, READ, topic("orders"))
        assert not acls.authorizer.authorize(ann, WRITE, topic("orders"), quiet=True)
        assert not acls.authorizer.authorize(ann, WRITE, topic("orders"))
    assert acls.denials == [("User:ann", WRITE, topic("orders"))] * 2


def test_a_change_counts_at_once() -> None:
    acls = world("allow ann read orders")
    assert acls.may(READ, topic("orders"))
    acls.change([entry("allow ann read orders"), entry("deny ann read *")])
    assert not acls.may(READ, topic("orders"))
    acls.change([entry("allow ann read orders")])
    assert acls.may(READ, topic("orders"))
    acls.change([])
    assert not acls.may(READ, topic("orders"))


def test_ten_thousand_entries_cost_nothing_when_a_question_returns(monkeypatch: pytest.MonkeyPatch) -> None:
    evaluated: list[AclEntry] = []

    def counting(entry: AclEntry, question: AccessQuestion) -> AclEffect:
        evaluated.append(entry)
        return effect_of(entry, question)

    monkeypatch.setattr("sprawl.base.security.authorizer.effect_of", counting)
    acls = World()
    acls.change(entry(f"allow {user} write topic-{number}") for user in ("ann", "bob") for number in range(5000))
    assert acls.may(WRITE, topic("topic-7"))
    assert len(evaluated) == 1, "the index finds the entry"
    assert acls.may(WRITE, topic("topic-7"))
    assert len(evaluated) == 1, "the decision was kept"


def test_decisions_are_kept_within_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "MAX_DECISIONS", 10)
    acls = world("allow ann read orders")
    for number in range(100):
        assert not acls.may(READ, topic(str(number)))
        assert len(acls.authorizer._decisions) <= 10
    assert acls.may(READ, topic("orders"))


def test_scopes_are_kept_within_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "MAX_SCOPES", 10)
    acls = world("allow ann read orders")
    for number in range(100):
        assert "orders" in acls.authorizer.scope(Asking(client_host=f"10.0.0.{number}"), READ, ResourceType.TOPIC)
        assert len(acls.authorizer._scopes) <= 10


# -- at random --------------------------------------------------------------------------------------------------------

NAMES = ["a", "ab", "abc", "abd", "b", "*"]
USERS = ["User:ann", "User:bob", "User:*"]
HOSTS = ["*", "10.0.0.1", "10.0.0.0/8", "10.0.0.2", "::1"]


def some_entry(rng: random.Random) -> AclEntry:
    return AclEntry(
        rng.choice([ResourceType.TOPIC, ResourceType.GROUP]),
        rng.choice(NAMES),
        rng.choice([Pattern.LITERAL, Pattern.PREFIXED]),
        rng.choice(USERS),
        rng.choice(HOSTS),
        rng.choice([READ, WRITE, Operation.ALL, DESCRIBE, Operation.ALTER_CONFIGS]),
        rng.choice([Permission.ALLOW, Permission.ALLOW, Permission.DENY]),
    )


def naively(entries: Iterable[AclEntry], question: AccessQuestion, *, open_by_default: bool) -> bool:
    """All entries, one after the other."""
    effects = [effect_of(each, question) for each in entries]
    if AclEffect.FORBIDS in effects:
        return False
    if AclEffect.ALLOWS in effects:
        return True
    return open_by_default and all(each is AclEffect.OTHER_RESOURCE for each in effects)


@pytest.mark.parametrize("seed", range(4))
def test_the_index_a_plain_evaluation_and_acl_explain_agree(seed: int) -> None:
    rng = random.Random(seed)
    open_by_default = bool(seed % 2)
    acls, entries = World(open_by_default=open_by_default), list[AclEntry]()
    settings = Settings(super_users=frozenset({"User:root"}), everyone=open_by_default)
    answers = set()
    for _ in range(150):
        kept = rng.sample(entries, rng.randint(0, len(entries)))
        entries = list(dict.fromkeys(kept + [some_entry(rng) for _ in range(rng.randint(0, 4))]))
        acls.change(entries)
        for _ in range(8):
            name, host = rng.choice(["ann", "bob", "eve", "root"]), rng.choice(["10.0.0.1", "10.9.9.9", "::1"])
            operation = rng.choice([READ, WRITE, DESCRIBE, Operation.DESCRIBE_CONFIGS])
            resource = Resource(
                rng.choice([ResourceType.TOPIC, ResourceType.GROUP]), rng.choice(["a", "abc", "abx", "c"])
            )
            who = Asking(Principal("User", name), host)
            question = AccessQuestion(str(who.principal), operation, resource, host)
            found = acls.may(operation, resource, who)
            assert answered(question, entries, settings).allowed is found, question
            assert found is (name == "root" or naively(entries, question, open_by_default=open_by_default)), question
            answers.add(found)
            scope = acls.authorizer.scope(who, operation, resource.type)
            assert (scope is None) is (open_by_default and name != "root")
            assert scope is None or (resource.name in scope) is found, (question, entries)
            somewhere = any(
                naively(
                    entries,
                    AccessQuestion(question.principal, operation, Resource(resource.type, candidate), host),
                    open_by_default=open_by_default,
                )
                for each in NAMES
                for candidate in (each, f"{each}~", "~")
            )
            found_any = acls.authorizer.authorize_any(who, operation, resource.type)
            assert found_any is (name == "root" or somewhere), (question, entries)
    assert answers == {True, False}


def test_entries_for_a_group_count_for_its_members() -> None:
    world = World()
    of_groups = [entry("allow staff read orders*"), entry("deny guests read orders-secret")]
    world.change(replace(acl, principal=acl.principal.replace("User:", "Group:")) for acl in of_groups)
    staff = Asking(replace(ANN, groups=frozenset({"Group:staff"})))
    guest = Asking(replace(ANN, groups=frozenset({"Group:staff", "Group:guests"})))
    callers = [staff, guest, Asking(ANN), Asking(Principal("User", "staff"))]
    secret = Resource(ResourceType.TOPIC, "orders-secret")
    assert [world.may(Operation.READ, secret, caller) for caller in callers] == [True, False, False, False]
    assert [world.may_any(Operation.READ, caller) for caller in callers] == [True, True, False, False]
    scopes = [world.authorizer.scope(caller, Operation.READ, ResourceType.TOPIC) for caller in callers]
    assert [scope is not None and secret.name in scope for scope in scopes] == [True, False, False, False]


def test_a_user_with_unknown_groups_has_the_denials_of_all_groups_and_the_rights_of_none() -> None:
    rules = [
        ("User:ann", "bills", Permission.ALLOW),
        ("User:ann", "notes", Permission.ALLOW),
        ("User:bob", "notes", Permission.DENY),
        ("Group:contractors", "bills", Permission.DENY),
        ("Group:staff", "pay", Permission.ALLOW),
    ]
    acls = {
        UUID(int=number): AclEntry(ResourceType.TOPIC, name, Pattern.LITERAL, principal, "*", READ, permission)
        for number, (principal, name, permission) in enumerate(rules)
    }
    authorizer = AclAuthorizer(lambda: acls, lambda: True, frozenset(), lambda *_: None)
    unknown = Asking(replace(ANN, groups=frozenset({UNKNOWN_GROUPS})))
    assert [name for name in ("bills", "notes", "pay") if authorizer.authorize(unknown, READ, topic(name))] == ["notes"]
    assert authorizer.authorize(Asking(), READ, topic("bills"))
    assert authorizer.scope(unknown, READ, ResourceType.TOPIC) != authorizer.scope(Asking(), READ, ResourceType.TOPIC)


@pytest.mark.parametrize("open_by_default", [False, True])
def test_scope_is_empty_until_the_acls_are_loaded(open_by_default: bool) -> None:
    acls = World(loaded=False, open_by_default=open_by_default)
    acls.change([entry("allow ann read orders")])
    assert acls.authorizer.scope(Asking(), READ, ResourceType.TOPIC) == NOWHERE
    acls.loaded = True
    assert acls.authorizer.scope(Asking(), READ, ResourceType.TOPIC) != NOWHERE


@pytest.mark.parametrize(
    "may_read",
    [
        lambda acls: acls.may(READ, topic("orders")),
        lambda acls: acls.may_any(READ),
        lambda acls: "orders" in acls.authorizer.scope(Asking(), READ, ResourceType.TOPIC),
    ],
    ids=["authorize", "authorize_any", "scope"],
)
def test_each_kind_of_check_sees_an_acl_change_immediately(may_read):
    acls = World()
    for entries in ([], [entry("allow ann read orders")], []):
        acls.change(entries)
        assert may_read(acls) == bool(entries)
