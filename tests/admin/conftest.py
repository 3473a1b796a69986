"""Set-up of all tests of `sprawl-admin`: addresses without a broker."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, closing
from socket import socket

import pytest


@pytest.fixture
def refused_addresses() -> Iterator[list[str]]:
    """Yields addresses that belong to the test, and refuse connections."""
    with ExitStack() as stack:
        bound = [stack.enter_context(closing(socket())) for _ in range(2)]
        for each in bound:
            each.bind(("127.0.0.1", 0))
        yield [f"127.0.0.1:{each.getsockname()[1]}" for each in bound]


@pytest.fixture
def refused_address(refused_addresses: list[str]) -> str:
    return refused_addresses[0]
