"""`acl explain`: the entry that decides, what decides where there is none, and the command that would allow it."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace
from typing import Any, cast

import pytest

from sprawl.admin.tui.listing import Row
from sprawl.admin.tui.names import view_of
from sprawl.admin.tui.view import ClusterAccess
from sprawl.base.security.access import CLUSTER, Operation, ResourceType, topic
from sprawl.base.security.acl import AccessQuestion, AclEntry, Pattern, Permission
from sprawl.operations.access.acl_reasons import Settings, answered, questions
from sprawl.operations.access.acls import THE_CLUSTER, Rule, What
from sprawl.operations.errors import USAGE, ClusterRefusedError
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import (
    AclDescription,
    DescribeAclsResource,
    DescribeAclsResponse,
    DescribeConfigsResourceResult,
    DescribeConfigsResponse,
    DescribeConfigsResult,
    MetadataResponse,
)

ASKED = AccessQuestion("User:alice", Operation.WRITE, topic("orders"))
DENY = AclEntry(ResourceType.TOPIC, "ord", Pattern.PREFIXED, "User:*", "*", Operation.ALL, Permission.DENY)
ALLOW = AclEntry(ResourceType.TOPIC, "orders", Pattern.LITERAL, "User:alice", "*", Operation.WRITE, Permission.ALLOW)
CREATE = "acl create User:alice write --topic orders"


def test_acl_explain_names_deny_entry_and_command_to_delete_it() -> None:
    answer = answered(ASKED, [ALLOW, DENY], Settings())
    assert (answer.allowed, answer.why) == (False, "deny User:* all on topic ord*")
    delete = "acl delete --deny --principal 'User:*' --operation all --topic ord --prefixed --host '*'"
    assert answer.commands == (delete,)
    assert answered(ASKED, [DENY], Settings()).commands == (delete, CREATE)


def test_acl_explain_names_allow_entry() -> None:
    answer = answered(ASKED, [ALLOW], Settings())
    assert (answer.allowed, answer.why, answer.commands) == (True, "allow User:alice write on topic orders", ())


def test_acl_explain_without_a_host_mentions_denied_hosts() -> None:
    acls = [ALLOW, replace(ALLOW, host="10.0.0.0/8", permission=Permission.DENY)]
    assert answered(ASKED, acls, Settings()).why.endswith("; but deny User:alice write on topic orders from 10.0.0.0/8")
    assert "deny" not in answered(replace(ASKED, host="192.0.2.1"), acls, Settings()).why


@pytest.mark.parametrize("host", ["localhost", "10.0.0.0/16"])
def test_acl_explain_refuses_a_host_that_is_no_address(host: str) -> None:
    with pytest.raises(ClusterRefusedError, match="IP address"):
        questions([Rule(THE_CLUSTER, "User:alice", Operation.ALTER, Permission.ANY, host)])


def test_acl_explain_mentions_entry_for_another_host() -> None:
    answer = answered(replace(ASKED, host="10.0.0.2"), [replace(ALLOW, host="10.0.0.1")], Settings())
    assert answer.why == "no ACL allows it from here, but allow User:alice write on topic orders from 10.0.0.1"
    assert answer.commands == (f"{CREATE} --host 10.0.0.2",)


@pytest.mark.parametrize(
    ("settings", "allowed", "why"),
    [
        (Settings(), False, "no.acl.found is false"),
        (Settings(everyone=True), True, "no.acl.found is true"),
        (Settings(everyone=None), None, "brokers do not report"),
        (Settings(super_users=None), False, "super users are still allowed"),
        (Settings(super_users=frozenset({"User:alice"})), True, "listed in super.users"),
    ],
)
def test_acl_explain_names_authorizer_setting_if_no_entry_matches(
    settings: Settings, allowed: bool | None, why: str
) -> None:
    answer = answered(ASKED, [], settings)
    assert answer.allowed is allowed
    assert why in answer.why
    assert answer.commands == (() if allowed else (CREATE,))


def test_acl_for_one_user_denies_topic_to_other_users() -> None:
    assert answered(ASKED, [replace(ALLOW, principal="User:bob")], Settings(everyone=True)).allowed is False


def test_cluster_create_acl_allows_creating_any_topic() -> None:
    entry = replace(ALLOW, type=ResourceType.CLUSTER, name=CLUSTER.name, operation=Operation.CREATE)
    answer = answered(replace(ASKED, operation=Operation.CREATE), [entry], Settings())
    assert (answer.allowed, answer.why) == (True, "allow User:alice create on cluster")
    assert answered(replace(ASKED, operation=Operation.DELETE), [entry], Settings()).allowed is False


def test_acl_explain_refuses_operation_that_resource_type_lacks() -> None:
    with pytest.raises(
        ClusterRefusedError, match="does not apply to a cluster; valid operations: create, alter"
    ) as refusal:
        questions([Rule(THE_CLUSTER, "User:alice", Operation.READ)])
    assert refusal.value.exit_code == USAGE
    of_all = questions([Rule(What(ResourceType.TRANSACTIONAL_ID, "pay"), "User:alice")])
    assert [each.operation for each in of_all] == [Operation.DESCRIBE, Operation.WRITE, Operation.TWO_PHASE_COMMIT]


class Broker:
    """A session with a broker that has these settings, and one entry: ann may read `news`."""

    def __init__(self, settings: dict[str, str | None]) -> None:
        configs = [DescribeConfigsResourceResult(name=name, value=value) for name, value in settings.items()]
        entry = AclDescription(principal="User:ann", host="*", operation=3, permission_type=3)
        news = DescribeAclsResource(resource_type=2, resource_name="news", pattern_type=3, acls=[entry])
        self._answers: list[Response] = [
            DescribeConfigsResponse(results=[DescribeConfigsResult(configs=configs)]),
            DescribeAclsResponse(resources=[news]),
        ]

    async def brokers(self) -> list[int]:
        return [1]

    async def ask(self, message: Request, answer: type[Response], broker: int | None = None) -> Response:
        return next(each for each in (*self._answers, MetadataResponse()) if isinstance(each, answer))

    def must_offer(self, request: type[Request]) -> None: ...


def access(**settings: str | None) -> ClusterAccess:
    return cast("ClusterAccess", SimpleNamespace(session=Broker({k.replace("_", "."): v for k, v in settings.items()})))


async def rows(view: Any, broker: ClusterAccess) -> dict[str, Any]:
    return {row.key: (row.cells[1].text[2:], row.cells[2]) for row in (await view.fetch(broker)).rows}


async def test_the_screen_shows_each_operation_and_why() -> None:
    view = view_of("security User:ann topic news 10.0.0.1")
    found = await rows(view, access(authorizer_class_name="some", super_users=""))
    assert found["read"] == found["describe"] == ("yes", "allow User:ann read on topic news")
    assert found["write"] == ("no", "no ACL allows it")
    assert view.command == "acl explain User:ann --topic news --host 10.0.0.1"


async def test_without_an_authorizer_everybody_may_do_everything() -> None:
    found = await rows(view_of("security User:bob cluster"), access(authorizer_class_name=""))
    assert {allowed for allowed, _ in found.values()} == {"yes"}


async def test_security_view_plans_acl_creation() -> None:
    view = view_of("security User:ann topic news")
    broker = access(authorizer_class_name="some")
    found = await view.fetch(broker)
    (change,) = view.changes()
    by_key = {row.key: row for row in found.rows}
    assert (await change.plan(broker, by_key["write"], "")).command == "acl create User:ann write --topic news"
    with pytest.raises(ClusterRefusedError, match="Already allowed"):
        await change.plan(broker, by_key["read"], "")


def test_a_name_with_blanks_stands_in_quotes() -> None:
    view = view_of("security 'User:CN=ann, O=us' group 'my readers'")
    assert view.command == "acl explain 'User:CN=ann, O=us' --group 'my readers'"


def test_acl_row_opens_acl_explain_for_its_principal() -> None:
    row = Row("", ("User:CN=ann, O=us", "allow", "read", "topic", "news", "literal", "10.0.0.1"))
    further = view_of("acls").open(row)
    assert further is not None
    assert further.command == "acl explain 'User:CN=ann, O=us' --topic news --host 10.0.0.1"


@pytest.mark.parametrize("text", ["User:alice", "alice topic orders", "User:alice orders", "User:alice topic a b c"])
def test_security_view_explains_wrong_arguments(text: str) -> None:
    with pytest.raises(ValueError, match="Specify a principal and a resource"):
        view_of(f"security {text}")


def test_acl_explain_knows_groups() -> None:
    of_group = replace(ALLOW, principal="Group:billing")
    assert answered(replace(ASKED, groups=frozenset({"Group:billing"})), [of_group], Settings()).allowed
    answer = answered(ASKED, [of_group], Settings())
    assert not answer.allowed
    assert "for members of Group:billing there is also: allow" in answer.why
    assert "there is also: deny" in answered(ASKED, [ALLOW, replace(DENY, principal="Group:x")], Settings()).why
