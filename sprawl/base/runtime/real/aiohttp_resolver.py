"""Lets libraries that are based on aiohttp use the runtime's `HostResolver`."""

from __future__ import annotations

import socket

from aiohttp.abc import AbstractResolver, ResolveResult

from sprawl.base.runtime.resolver import HostResolver


class AiohttpResolver(AbstractResolver):
    """Gives aiohttp a host's last known addresses while DNS is slow or fails."""

    def __init__(self, resolver: HostResolver) -> None:
        self._resolver = resolver

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        return [
            ResolveResult(
                hostname=host,
                host=address,
                port=port,
                family=socket.AF_INET6 if ":" in address else socket.AF_INET,
                proto=socket.IPPROTO_TCP,
                flags=socket.AI_NUMERICHOST | socket.AI_NUMERICSERV,
            )
            for address in await self._resolver.addresses(host)
        ]

    async def close(self) -> None:
        """Does nothing, because the runtime owns the resolver."""
