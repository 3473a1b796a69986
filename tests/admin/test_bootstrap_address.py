"""Addresses of brokers as users type them."""

from __future__ import annotations

import pytest

from sprawl.admin.client_settings import BadSettings, client_settings
from sprawl.admin.target import bootstrap_address


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("broker-1:9092", ("broker-1", 9092)),
        ("[::1]:9092", ("::1", 9092)),
        ("PLAINTEXT://127.0.0.1:9092", ("127.0.0.1", 9092)),
        (" http://127.0.0.1:9092/ ", ("127.0.0.1", 9092)),
    ],
)
def test_an_address_may_have_the_name_of_its_listener(text: str, expected: tuple[str, int]) -> None:
    assert bootstrap_address(text) == expected


@pytest.mark.parametrize("text", ["localhost", "localhost:kafka", ":9092", "localhost:70000", "localhost:٩٠"])
def test_an_address_without_a_port_is_refused_before_it_is_stored(text: str) -> None:
    with pytest.raises(BadSettings, match="a bootstrap address as host:port"):
        client_settings({"bootstrap.servers": f"broker-1:9092, {text}"})
