"""A table is refused where the node cannot write it, and the message says what to do."""

from __future__ import annotations

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.tables import column_types
from sprawl.base.config.topics import TopicConfig
from sprawl.cluster.controller.topic_rules import tables
from sprawl_protocol.errors import ErrorCode
from tests.api_errors import raises_code
from tests.cluster.controller.judged import judge

WANTED = {"sprawl.table.mode": "auto"}


def test_a_table_without_the_extra_is_refused_by_its_name(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tables, "can_write_tables", lambda: False)
    with raises_code(ErrorCode.INVALID_CONFIG, "sprawl.table.mode", "./sprawl[tables]"):
        judge(WANTED, BrokerConfig.of({}))
    judge(WANTED, BrokerConfig.of({}), before=WANTED)  # other settings can still be changed


def test_several_nodes_need_a_common_place() -> None:
    several = {"sprawl.seeds": "127.0.0.1:9093"}
    with raises_code(ErrorCode.INVALID_CONFIG, "sprawl.table.url"):
        judge(WANTED, BrokerConfig.of(several))
    tiered = BrokerConfig.of({**several, "sprawl.tier.url": "s3://lake/prod?profile=west"})
    judge(WANTED, tiered)
    assert tiered.table_url == "s3://lake/prod/tables?profile=west"


def test_types_of_columns_have_their_names_in_sql() -> None:
    assert column_types("amount DOUBLE PRECISION, unit price numeric(9, 2), a decimal(10),customer.id varchar") == {
        "amount": "double",
        "unit price": "decimal(9,2)",
        "a": "decimal(10,0)",
        "customer.id": "string",
    }
    assert column_types("made timestamp with time zone, b BIGINT") == {"made": "timestamptz", "b": "long"}


@pytest.mark.parametrize(
    ("wrong", "fact"),
    [
        ("amount number", "boolean, int"),
        ("amount", "`amount`"),
        ("amount: double", "remove the :"),
        ('"amount" double', 'remove the "'),
        ("amount double; made date", "remove the ;"),
        ("amount double made date", "commas"),
        ("amount decimal(2,3)", "scale"),
        ("amount decimal(99,3)", "decimal(PRECISION,SCALE)"),
        ("amount double, amount string", "two types"),
    ],
)
def test_near_misses_of_column_types_are_refused_when_they_are_set(wrong: str, fact: str) -> None:
    with raises_code(ErrorCode.INVALID_CONFIG, "sprawl.table.columns", fact):
        TopicConfig.of({"sprawl.table.columns": wrong})


def test_settings_of_other_products_name_the_one_here() -> None:
    with raises_code(ErrorCode.INVALID_CONFIG, "redpanda.iceberg.mode", "sprawl.table.mode"):
        TopicConfig.of({"redpanda.iceberg.mode": "key_value"})
