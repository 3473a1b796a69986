"""The limit of the bytes that a link copies."""

from __future__ import annotations

import pytest

from sprawl.features.links.rate import LinkRate


@pytest.mark.parametrize("share", [1.0, 0.25])
def test_a_link_copies_no_more_than_its_limit(share: float) -> None:
    rate, now, copied = LinkRate(1_000_000), 0.0, 0
    rate.share = share
    while now < 60:
        size = rate.max_bytes(16_000_000)
        now += 0.01 + rate.spend(size, now)
        copied += size
    assert copied / now == pytest.approx(1_000_000 * share, rel=0.1)


def test_a_link_without_a_limit_does_not_pause() -> None:
    rate = LinkRate(-1)
    assert rate.max_bytes(16_000_000) == 16_000_000
    assert rate.spend(1 << 40, 0.0) == 0
