"""AlterClientQuotas: Kafka's rules for entities and values."""

import pytest

from sprawl.cluster.controller.security_changes import QuotaChange, alter_quotas
from sprawl.cluster.metadata.delta import apply
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.errors import ErrorCode
from tests.api_errors import raises_code

EMPTY = MetadataImage("cluster")
ALICE = [("user", "alice")]


def after(image, change):
    return apply(image, alter_quotas(image, change), offset=image.offset + 1)


def test_quotas_are_set_changed_and_removed():
    image = after(EMPTY, QuotaChange(ALICE, [("producer_byte_rate", 1024.0), ("request_percentage", 12.5)]))
    assert image.security.quotas == {frozenset(ALICE): {"producer_byte_rate": 1024.0, "request_percentage": 12.5}}
    assert alter_quotas(image, QuotaChange(ALICE, [("producer_byte_rate", 1024.0), ("consumer_byte_rate", None)])) == []
    image = after(image, QuotaChange(ALICE, [("producer_byte_rate", None), ("request_percentage", None)]))
    assert image.security.quotas == {}


def test_long_max_value_is_a_valid_quota():
    image = after(EMPTY, QuotaChange(ALICE, [("consumer_byte_rate", float(2**63 - 1))]))
    assert image.security.quotas[frozenset(ALICE)] == {"consumer_byte_rate": 2.0**63}


@pytest.mark.parametrize(
    ("entity", "values", "facts"),
    [
        ([], [], ["needs", "user", "client-id"]),
        ([("users", "a")], [], ["'users'", "client-id"]),
        ([("user", "a"), ("user", "b")], [], ["user", "twice"]),
        ([("user", "")], [], ["user", "empty"]),
        ([("ip", "1.2.3.4"), ("user", "a")], [], ["ip", "user", "combined"]),
        ([("ip", "nowhere")], [], ["'nowhere'", "IP address"]),
        (ALICE, [("producer_byte_rate", 0.0)], ["producer_byte_rate", "than 0"]),
        (ALICE, [("producer_byte_rate", float("nan"))], ["producer_byte_rate", "than 0"]),
        (ALICE, [("producer_byte_rate", 1.5)], ["producer_byte_rate", "1.5", "whole"]),
        (ALICE, [("producer_byte_rate", 1e300)], ["producer_byte_rate", str(2**63)]),
        (ALICE, [("producer_byte_rate", 1.0), ("producer_byte_rate", 2.0)], ["producer_byte_rate", "twice"]),
        (ALICE, [("connection_creation_rate", 1.0)], ["'connection_creation_rate'", "producer_byte_rate"]),
        ([("ip", None)], [("producer_byte_rate", 1.0)], ["'producer_byte_rate'", "connection_creation_rate"]),
    ],
)
def test_invalid_quota_returns_invalid_request(entity, values, facts):
    with raises_code(ErrorCode.INVALID_REQUEST, *facts):
        alter_quotas(EMPTY, QuotaChange(entity, values))
