"""Messages between the controller and leaders, as nodes of version 0.1 send and read them."""

from __future__ import annotations

from uuid import UUID

import msgspec
import pytest

from sprawl.links.homes.messages import (
    ListLowProducers,
    ListWrittenEnds,
    NotReady,
    PreparePartitions,
    ReadyToPromote,
    ReadyToReturn,
    WayBackOpen,
    parse_question,
    parse_readiness,
)
from sprawl_protocol.errors import ApiError

TOPIC_ID = UUID(int=7)
PARTITIONS = {"link_name": "old", "topic_id": str(TOPIC_ID), "partitions": (0, 2)}


@pytest.mark.parametrize(
    ("fields", "question"),
    [
        (
            {**PARTITIONS, "hold": True, "quiet": 60, "force": True},
            PreparePartitions("old", TOPIC_ID, (0, 2), hold=True, quiet=60, force=True),
        ),
        (
            {**PARTITIONS, "hold": False, "returning": True},
            PreparePartitions("old", TOPIC_ID, (0, 2), hold=False, returning=True),
        ),
        ({"question": "producers"}, ListLowProducers()),
        ({"question": "written", "link_name": "old"}, ListWrittenEnds("old")),
    ],
)
def test_questions_have_the_fields_of_version_0_1(fields, question) -> None:
    assert parse_question(fields) == question
    assert msgspec.to_builtins(question).items() >= fields.items()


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
    with pytest.raises(ApiError, match="`end`"):
        parse_readiness({"problem": "", "leader_epoch": 3, "transactional": False}, ReadyToPromote)
