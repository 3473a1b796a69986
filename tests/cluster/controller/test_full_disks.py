"""A leader that asks for an in-sync set without itself, because its disk is full."""

from __future__ import annotations

import pytest

from sprawl.cluster.controller.elections import elect_preferred_leaders
from sprawl.cluster.controller.isr_changes import alter_partition
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.cluster.controller.placed import at, first, isr_change, placed, rules, then


def asked(image: MetadataImage, *isr: int) -> MetadataImage:
    return then(image, alter_partition(image, first(image).leader, isr_change(image, isr), lambda _: rules(2)))


def test_leader_leaving_the_isr_hands_over_in_a_new_epoch() -> None:
    now = first(asked(placed(at((1, 2, 3), 1, (1, 2, 3))), 2, 3))
    assert (now.leader, now.leader_epoch, now.isr, now.eligible_leader_replicas) == (2, 5, (2, 3), ())


def test_the_preferred_leader_does_not_return_before_it_is_in_sync() -> None:
    image = asked(placed(at((1, 2, 3), 1, (1, 2, 3))), 2, 3)
    assert elect_preferred_leaders(image, lambda _: rules(2)) == []
    image = asked(image, 2, 3, 1)
    assert first(then(image, elect_preferred_leaders(image, lambda _: rules(2)))).leader == 1


@pytest.mark.parametrize("isr", [(), (3,), (2, 3)], ids=["nobody", "not in sync", "one of them not in sync"])
def test_only_replicas_in_sync_take_over(isr: tuple[int, ...]) -> None:
    with pytest.raises(ApiError) as refused:
        asked(placed(at((1, 2, 3), 1, (1, 2))), *isr)
    assert refused.value.code is ErrorCode.INVALID_REQUEST
