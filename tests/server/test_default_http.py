"""`sprawl start` serves HTTP without `--http`, and goes on without it if the port is taken."""

from __future__ import annotations

import socket
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from sprawl.admin import http_api
from sprawl.base.config.members import members_of
from sprawl.server.options import load_start
from sprawl.server.supervisor import ports_in_use
from tools.harness.ports import lease
from tools.harness.sprawl_server import SprawlServer

ABOVE = 552


@contextmanager
def taken_port() -> Iterator[int]:
    """Yields a port in use, with a free one `ABOVE` below it."""
    port = lease([0, ABOVE]) + ABOVE
    with socket.create_server(("127.0.0.1", port)):
        yield port


class WithoutHttpOption(SprawlServer):
    def address_options(self) -> list[str]:
        return ["--listeners", f"PLAINTEXT://{self.bootstrap}"]

    def ready(self) -> bool:
        return "ready in" in self.said()


@pytest.mark.long
def test_a_node_serves_the_console_by_default_and_needs_no_free_port_for_it(tmp_path: Path) -> None:
    with taken_port() as http_port, WithoutHttpOption(tmp_path / "taken", port=http_port - ABOVE) as node:
        assert (
            f"the console, schema registry, SQL and metrics are unavailable: 127.0.0.1:{http_port} is not available"
            in node.said()
        )
        ask = [str(Path(sys.executable).with_name("sprawl-admin")), "alert", "list"]
        done = subprocess.run(
            [*ask, "-b", f"127.0.0.1:{http_port - ABOVE}"], capture_output=True, text=True, check=False
        )
        assert "no broker has an HTTP listener" in done.stderr, "commands must not ask the other program"
    with WithoutHttpOption(tmp_path / "free", port=http_port - ABOVE):
        for path in ("/console/", "/subjects", "/v1/topics"):
            with urllib.request.urlopen(f"http://127.0.0.1:{http_port}{path}") as answer:
                assert answer.status == 200


def test_several_nodes_start_without_their_default_ports() -> None:
    def members(listeners: str) -> Any:
        return members_of(load_start(None, [], {"listeners": listeners}).config, 2, "host")

    with taken_port() as port:
        nodes = members(f"PLAINTEXT://127.0.0.1:{port - ABOVE}")
        assert [(node.http.port, node.http_is_optional) for node in nodes] == [(port, True), (port + 1, True)]
        assert ports_in_use(nodes[:1]) == ""
    assert [node.http for node in members("PLAINTEXT://127.0.0.1:9092,SSL://127.0.0.1:9645")] == [None, None]


@pytest.mark.parametrize(("broker", "expected"), [("127.0.0.1", "127.0.0.1:9644"), ("192.0.2.7", None)])
async def test_commands_do_not_take_this_machine_for_that_of_a_broker(
    broker: str, expected: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def setting_of(*_: object) -> str:
        return "127.0.0.1:9644"

    async def address(_: int) -> tuple[str, int]:
        return broker, 9092

    async def host_of(_: int) -> str:
        return broker

    monkeypatch.setattr(http_api, "setting_of", setting_of)
    session: Any = SimpleNamespace(address=address, host_of=host_of)
    assert await http_api.address_at(session, 1) == expected
