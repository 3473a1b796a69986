"""Screens of what no node here serves yet, from the answers that Kafka's protocol has for them."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

import pytest

from sprawl.admin.tui.names import NAMES, offered, view_of
from sprawl.admin.tui.view import ClusterAccess
from sprawl_protocol.api import ApiKey
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import (
    AclDescription,
    CredentialInfo,
    DescribeAclsResource,
    DescribeAclsResponse,
    DescribeClientQuotasResponse,
    DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult,
    EntityData,
    EntryData,
    ListedGroup,
    ListGroupsResponse,
    ListTransactionsResponse,
    TransactionState,
    ValueData,
)


class Broker:
    """A session with a broker that has one answer to each question."""

    def __init__(self, answer: Response) -> None:
        self.answer = answer

    async def brokers(self) -> list[int]:
        return [1]

    async def ask(self, message: Request, answer: type[Response], broker: int | None = None) -> Response:
        assert isinstance(self.answer, answer)
        return self.answer

    def must_offer(self, request: type[Request]) -> None: ...


RULE = AclDescription(principal="User:alice", host="*", operation=3, permission_type=3)
ANSWERS: dict[str, tuple[Response, tuple[Any, ...]]] = {
    "transactions": (
        ListTransactionsResponse(
            transaction_states=[TransactionState(transactional_id="pay", producer_id=7, transaction_state="Ongoing")]
        ),
        ("pay", "Ongoing", "7", "1"),
    ),
    "shares": (
        ListGroupsResponse(groups=[ListedGroup(group_id="mails", group_state="Stable")]),
        ("mails", "Stable", "1"),
    ),
    "acls": (
        DescribeAclsResponse(
            resources=[DescribeAclsResource(resource_type=2, resource_name="orders", pattern_type=3, acls=[RULE])]
        ),
        ("User:alice", "allow", "read", "topic", "orders", "literal", "*"),
    ),
    "users": (
        DescribeUserScramCredentialsResponse(
            results=[
                DescribeUserScramCredentialsResult(
                    user="alice", credential_infos=[CredentialInfo(mechanism=1, iterations=4096)]
                )
            ]
        ),
        ("alice", "SCRAM-SHA-256", "4096"),
    ),
    "quotas": (
        DescribeClientQuotasResponse(
            entries=[
                EntryData(
                    entity=[EntityData(entity_type="user", entity_name="alice")],
                    values=[ValueData(key="producer_byte_rate", value=1024.0)],
                )
            ]
        ),
        ("user=alice", 1024.0, None, None, None, None),
    ),
}


@pytest.mark.parametrize("name", ANSWERS)
async def test_views_list_fields_of_kafka_responses(name: str) -> None:
    answer, cells = ANSWERS[name]
    access = cast("ClusterAccess", SimpleNamespace(session=Broker(answer)))
    view = view_of(name)
    found = await view.fetch(access)
    assert [row.cells for row in found.rows] == [cells]
    assert len(cells) == len(view.columns)


@pytest.mark.parametrize("name", ANSWERS)
def test_view_is_hidden_if_broker_does_not_support_its_api(name: str) -> None:
    asked = NAMES[name].requires
    assert isinstance(asked, ApiKey)
    assert name not in offered(lambda _: False)
    assert name in offered(lambda requirement: requirement == asked)
