"""Thousands of quotas, users and tokens are described in steps, so that other requests are answered meanwhile."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any, cast

import pytest

from sprawl.base.security.access import AllowAll, Principal
from sprawl.base.security.scram import DelegationToken, ScramCredential, ScramMechanism, TokenPasswords
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.handlers.credentials import ScramUserHandlers, TokenHandlers
from sprawl.broker.handlers.quotas import QuotaHandlers
from sprawl_protocol.messages import (
    DescribeClientQuotasRequest,
    DescribeDelegationTokenRequest,
    DescribeUserScramCredentialsRequest,
)

MANY = range(1000)
NONE = cast(Any, None)
IMAGE = cast(
    Any,
    SimpleNamespace(
        security=SimpleNamespace(
            quotas={frozenset([("user", str(each))]): {"producer_byte_rate": 1.0} for each in MANY},
            scram={(str(each), ScramMechanism.SCRAM_SHA_256): ScramCredential(b"", b"", b"", 4096) for each in MANY},
            tokens={str(each): DelegationToken(str(each), "User:a", "User:a", (), 1, 2, 3) for each in MANY},
        )
    ),
)


@pytest.mark.parametrize(
    ("handlers", "request_", "field"),
    [
        (QuotaHandlers(NONE, lambda: IMAGE, AllowAll()), DescribeClientQuotasRequest(), "entries"),
        (
            ScramUserHandlers(NONE, lambda: IMAGE, AllowAll()),
            DescribeUserScramCredentialsRequest(users=None),
            "results",
        ),
        (
            TokenHandlers(NONE, lambda: IMAGE, TokenPasswords("key"), NONE, AllowAll(), NONE, NONE),
            DescribeDelegationTokenRequest(owners=None),
            "tokens",
        ),
    ],
    ids=["quotas", "users", "tokens"],
)
async def test_other_tasks_run_while_a_long_list_is_described(handlers: Any, request_: Any, field: str) -> None:
    turns = 0

    async def tick() -> None:
        nonlocal turns
        while True:
            turns += 1
            await asyncio.sleep(0)

    ticking = asyncio.create_task(tick())
    found = await handlers.describe(RequestContext(1, "", "", Principal("User", "a"), "", 1), request_)
    ticking.cancel()
    assert len(getattr(found, field)) == len(MANY)
    assert turns >= 3
