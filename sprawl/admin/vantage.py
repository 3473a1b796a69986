"""Finds out, on connections of its own, what a client at this command's location can reach."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from typing import Final

from sprawl.base.wire.client import ClientError, KafkaClient
from sprawl.operations.cluster.quorum import quorum_request
from sprawl.operations.errors import ClusterRefusedError
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import DescribeQuorumResponse, MetadataRequest, MetadataResponse

Address = tuple[str, int]
Connect = Callable[[str, int], Awaitable[KafkaClient]]
"""Connects and authenticates. Raises `ClientError`, `ClusterRefusedError`."""

_ANSWER_SECONDS: Final = 3.0
_MAX_CANDIDATES: Final = 16
_NO_CONTROLLER: Final = (ErrorCode.REQUEST_TIMED_OUT, ErrorCode.NOT_CONTROLLER, ErrorCode.NOT_LEADER_OR_FOLLOWER)


async def first_with_controller(connect: Connect, current: Address, others: Sequence[Address]) -> Address | None:
    """Returns the address of a broker that reaches a controller, preferably `current`; None if none does."""

    async def has_controller(address: Address) -> bool:
        response = await _ask(connect, address, quorum_request(), DescribeQuorumResponse)
        if response is None:
            return False
        codes = (response.error_code, *(state.error_code for topic in response.topics for state in topic.partitions))
        return not any(code in _NO_CONTROLLER for code in codes)

    if not others or await has_controller(current):
        return current
    candidates = others[:_MAX_CANDIDATES]
    answers = await asyncio.gather(*map(has_controller, candidates))
    return next((address for address, answer in zip(candidates, answers, strict=True) if answer), None)


async def addresses_for_clients(connect: Connect, address: Address) -> Collection[Address] | None:
    """Returns the addresses that the broker at `address` gives to clients; None if it does not respond."""
    request = MetadataRequest(topics=[], allow_auto_topic_creation=False)
    response = await _ask(connect, address, request, MetadataResponse)
    return None if response is None else {(broker.host, broker.port) for broker in response.brokers}


async def serving_brokers(connect: Connect, addresses: Mapping[int, Address]) -> set[int]:
    """Returns the brokers that answer a client's Metadata request at these addresses."""
    answers = await asyncio.gather(*(addresses_for_clients(connect, address) for address in addresses.values()))
    return {broker for broker, answer in zip(addresses, answers, strict=True) if answer is not None}


async def _ask[R: Response](connect: Connect, address: Address, request: Request, expect: type[R]) -> R | None:
    """Returns None if there is no response, which is a finding for the caller."""
    with suppress(ClientError, ClusterRefusedError, TimeoutError):
        async with asyncio.timeout(_ANSWER_SECONDS):
            client = await connect(*address)
            try:
                return await client.request(request, expect=expect)
            finally:
                client.abort()
    return None
