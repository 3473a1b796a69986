"""Messages between the controller and leaders, as nodes of version 0.1 send and read them."""

from __future__ import annotations

from uuid import UUID

import msgspec
import pytest

from sprawl.base.contract.calls import NoQuery
from sprawl.base.contract.link_calls import (
    LOW_PRODUCERS,
    PREPARE,
    WRITTEN_ENDS,
    LinkQuery,
    NotReady,
    PreparePartitions,
    ReadyToPromote,
    ReadyToReturn,
    WayBackOpen,
    parse_readiness,
)

TOPIC_ID = UUID(int=7)
PARTITIONS = {"link_name": "old", "topic_id": str(TOPIC_ID), "partitions": (0, 2)}


@pytest.mark.parametrize(
    ("fields", "call", "question"),
    [
        (
            {**PARTITIONS, "hold": True, "quiet": 60, "force": True},
            PREPARE,
            PreparePartitions("old", TOPIC_ID, (0, 2), hold=True, quiet=60, force=True),
        ),
        (
            {**PARTITIONS, "hold": False, "returning": True},
            PREPARE,
            PreparePartitions("old", TOPIC_ID, (0, 2), hold=False, returning=True),
        ),
        ({"question": "producers"}, LOW_PRODUCERS, NoQuery()),
        ({"question": "written", "link_name": "old"}, WRITTEN_ENDS, LinkQuery("old")),
    ],
)
def test_questions_have_the_fields_of_version_0_1(fields, call, question) -> None:
    assert call.parse_query(fields) == question
    assert msgspec.to_builtins(call.query_json(question)).items() >= fields.items()


@pytest.mark.parametrize(
    ("fields", "ready", "answer"),
    [
        (
            {"problem": "", "end": 9, "leader_epoch": 3, "transactional": False},
            ReadyToPromote,
            ReadyToPromote(3, 9, False),
        ),
        ({"problem": "", "leader_epoch": 3, "source_epoch": 1}, ReadyToReturn, ReadyToReturn(3, 1)),
        ({"problem": "", "leader_epoch": 3}, WayBackOpen, WayBackOpen(3)),
        ({"problem": "open", "transactions": (5,)}, ReadyToPromote, NotReady("open", (5,))),
    ],
)
def test_answers_have_the_fields_of_version_0_1(fields, ready, answer) -> None:
    assert parse_readiness(fields, ready) == answer
    assert msgspec.to_builtins(answer) == fields


def test_an_answer_without_its_end_is_refused() -> None:
    with pytest.raises(msgspec.ValidationError, match="`end`"):
        parse_readiness({"problem": "", "leader_epoch": 3, "transactional": False}, ReadyToPromote)
