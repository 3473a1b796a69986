"""A process of one's own to talk with: messages of any size, both ways at once, and no life of its own."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from typing import Any

import pytest

from sprawl.base.runtime.real import run
from sprawl.base.runtime.real.child_process import ChildProcess, connect_to_parent
from tests.base.runtime.processes import ends_with_its_asker

MODULE = "tests.base.runtime.test_companion"
SIZES = (0, 1, 100_000, 5_000_000, 3)


pytestmark = pytest.mark.usefixtures("findable")


async def echo() -> None:
    def answer(head: Any, body: bytearray) -> None:
        exchange.send({"heard": head}, body)

    exchange = await connect_to_parent(answer)
    exchange.send(sys.argv[1:])
    await asyncio.Event().wait()


class Heard:
    def __init__(self) -> None:
        self.messages: asyncio.Queue[tuple[Any, bytearray]] = asyncio.Queue()
        self.lost = asyncio.Event()

    async def start(self) -> ChildProcess:
        companion = await ChildProcess.start(
            MODULE, ["a", ""], lambda *message: self.messages.put_nowait(message), self.lost.set
        )
        assert await self.messages.get() == (["a", ""], b"")
        return companion


def test_messages_arrive_whole_and_in_order() -> None:
    async def story() -> None:
        heard = Heard()
        companion = await heard.start()
        sent = [([number, "é"], os.urandom(size)) for number, size in enumerate(SIZES)]
        for head, body in sent:
            companion.exchange.send(head, body)
        for head, body in sent:
            assert await heard.messages.get() == ({"heard": head}, body)
        await companion.stop()
        assert not companion.exchange.open
        companion.exchange.send("to nobody")

    run(story())


def test_node_notices_death_of_companion_process() -> None:
    async def story() -> None:
        heard = Heard()
        companion = await heard.start()
        os.kill(companion.pid, signal.SIGKILL)
        await heard.lost.wait()
        assert not companion.exchange.open
        await companion.stop()

    run(story())


def test_companion_process_ignores_sigterm_and_sigint() -> None:
    """A service manager sends SIGTERM to all processes of a node, which still has work for them."""

    async def story() -> None:
        heard = Heard()
        companion = await heard.start()
        os.kill(companion.pid, signal.SIGTERM)
        os.kill(companion.pid, signal.SIGINT)
        companion.exchange.send("still there?")
        assert (await heard.messages.get())[0] == {"heard": "still there?"}
        await companion.stop()

    run(story())


def test_it_ends_with_the_process_that_started_it_however_that_ends() -> None:
    code = f"""
import asyncio
from sprawl.base.runtime.real import run
from {MODULE} import Heard
async def story():
    print((await Heard().start()).pid, flush=True)
    await asyncio.Event().wait()
run(story())
"""

    ends_with_its_asker(code)


if __name__ == "__main__":
    run(echo())
