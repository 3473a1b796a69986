"""A schema registry in a simulated world, with the schemas of a test."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Coroutine
from typing import Any

from tools.simulated_runtime import SimulatedRuntime, Simulation

ADDRESS = "http://localhost:8081"


class SimulatedRegistry:
    def __init__(self, answers: dict[str, Any]) -> None:
        self.answers = answers
        """By path; a number is an HTTP status, and a tuple a status with its body."""
        self.asked: list[str] = []
        """The head of each request."""
        self.answering = True

    def respond(self, head: str) -> bytes:
        self.asked.append(head)
        answer = self.answers.get(head.split()[1].partition("?")[0], 404)
        if isinstance(answer, int):
            answer = answer, json.dumps({"error_code": answer * 100 + 3})
        status, text = answer if isinstance(answer, tuple) else (200, json.dumps(answer))
        body = text.encode()
        return f"HTTP/1.1 {status} X\r\nLocation: /\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body


class _Connection(asyncio.Protocol):
    def __init__(self, registry: SimulatedRegistry) -> None:
        self._registry = registry
        self._transport: Any = None
        self._head = ""

    def connection_made(self, transport: Any) -> None:
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        self._head += data.decode()
        if self._registry.answering and self._head.endswith("\r\n\r\n"):
            self._transport.write(self._registry.respond(self._head))


def play(registry: SimulatedRegistry, story: Callable[[SimulatedRuntime], Coroutine[Any, Any, None]]) -> None:
    async def main() -> None:
        listener = await node.runtime.network.listen(lambda: _Connection(registry), "0.0.0.0", 8081)
        await story(node.runtime)
        listener.close()

    with Simulation(3) as world:
        node = world.node("localhost")
        world.run(main(), on=node)
