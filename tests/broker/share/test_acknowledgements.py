from __future__ import annotations

import pytest

from sprawl.broker.share.record_states import Acknowledgement, AcknowledgeType, read_acknowledgements
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages.share_groups import AcknowledgementBatch


def batch(first: int, last: int, *types: int) -> AcknowledgementBatch:
    return AcknowledgementBatch(first_offset=first, last_offset=last, acknowledge_types=list(types))


def test_one_type_is_for_the_whole_range_and_several_are_for_one_offset_each() -> None:
    found = read_acknowledgements([batch(0, 3, 1), batch(4, 8, 1, 1, 2, 0, 3)], may_renew=False)

    assert found == [
        Acknowledgement(0, 4, AcknowledgeType.ACCEPT),
        Acknowledgement(4, 6, AcknowledgeType.ACCEPT),
        Acknowledgement(6, 7, AcknowledgeType.RELEASE),
        Acknowledgement(7, 8, AcknowledgeType.GAP),
        Acknowledgement(8, 9, AcknowledgeType.REJECT),
    ]


@pytest.mark.parametrize(
    "batches",
    [
        [batch(3, 2, 1)],
        [batch(-1, 2, 1)],
        [batch(0, 4, 1), batch(4, 5, 1)],
        [batch(4, 5, 1), batch(0, 3, 1)],
        [batch(0, 3)],
        [batch(0, 3, 1, 1)],
        [batch(0, 3, 5)],
        [batch(0, 3, 4)],
        [batch(0, 3, -1)],
    ],
)
def test_batches_that_make_no_sense_are_refused(batches: list[AcknowledgementBatch]) -> None:
    with pytest.raises(ApiError) as refusal:
        read_acknowledgements(batches, may_renew=False)
    assert refusal.value.code is ErrorCode.INVALID_REQUEST


def test_a_request_that_renews_says_so() -> None:
    assert read_acknowledgements([batch(0, 3, 4)], may_renew=True) == [Acknowledgement(0, 4, AcknowledgeType.RENEW)]
