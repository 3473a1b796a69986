"""Distinguishes a stopped broker from one that hangs or is cut off, by probing its port."""

from __future__ import annotations

import asyncio
from typing import Final

from sprawl.base.runtime.interface import Network

_SECONDS: Final = 1.0


async def is_port_closed(network: Network, host: str, port: int) -> bool:
    """Returns True if a connection fails immediately.

    The kernel accepts connections for a process that hangs, and lets them wait once its queue is full.
    """
    try:
        async with asyncio.timeout(_SECONDS):
            transport, _ = await network.connect(asyncio.Protocol, host, port)
    except TimeoutError:
        return False
    except OSError:
        return True
    transport.abort()
    return False
