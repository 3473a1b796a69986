"""The parts of `sprawl demo` that need no minutes of waiting."""

from __future__ import annotations

import asyncio
import re
import signal
import socket
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from uuid import UUID

import pytest

from sprawl.base.contract.hotspots import HotspotReason
from sprawl.base.runtime.tasks import cancel_all
from sprawl.intelligence.forecast import messages
from sprawl.operations.layout import Placed
from sprawl.server.demo import invented_past
from sprawl.server.demo.nodes import HOST, HTTP_ABOVE, NEWCOMER
from sprawl.server.demo.running import run_demo, started
from sprawl.server.demo.story import DemoError
from tests.intelligence.forecasting import BEGIN, begun, predict
from tools.harness.ports import lease
from tools.harness.terminal import TmuxTerminal
from tools.harness.waiting import until


def demo_port() -> int:
    return lease([*range(NEWCOMER), *range(HTTP_ABOVE, HTTP_ABOVE + NEWCOMER)])


@pytest.mark.long
def test_invented_past_makes_the_forecaster_expect_the_sale_at_its_time() -> None:
    topic = UUID(int=7)
    placed = [Placed("clicks", topic, index, 1, 0, (1, 2, 3), (1, 2, 3)) for index in range(5)]
    forecaster = begun()
    reports = invented_past.reports_of(1, placed, [("clicks", 3)], now=BEGIN + 2, sale=BEGIN + 5)
    forecaster(messages.pack(messages.Take((BEGIN + 2) * 60_000, reports)))
    expected = predict(forecaster, BEGIN + 2)
    assert expected is not None and expected.findings is not None
    (warned,) = expected.findings.hotspots
    assert warned.rise is not None
    assert (warned.key, warned.rise.at, warned.rise.reason) == (
        (topic, 3),
        (BEGIN + 5) * 60_000,
        HotspotReason.YESTERDAY,
    )


def test_demo_names_a_missing_library_before_it_starts_a_node(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "lightgbm", None)
    with pytest.raises(DemoError, match=r"libgomp.*libomp"):
        run_demo(demo_port(), pytest.fail)


def test_demo_leaves_another_broker_on_its_port_alone() -> None:
    port = demo_port()
    with socket.create_server((HOST, port + 1)), pytest.raises(DemoError, match=f":{port + 1} is in use"):
        run_demo(port, print)


@pytest.mark.long
async def test_shop_loses_nothing_while_a_node_joins_and_one_is_killed(tmp_path: Path) -> None:
    lines: list[str] = []
    async with started(tmp_path, demo_port(), lines.append) as (story, shop):
        await story.form()
        await story.create_topics()
        selling = asyncio.create_task(shop.run())
        try:
            await story.join()
            await story.kill()
        finally:
            await cancel_all([selling])
        count = await shop.count()
    assert count.intact == count.acknowledged > 0
    assert (shop.unacknowledged, count.others) == (0, 0)
    assert re.search(r"Gossip: broker 4 joined.*Gossip: broker [23] (suspected|died)", "\n".join(lines), re.DOTALL)


@pytest.mark.long
def test_ctrl_c_leaves_no_node_and_no_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    port = demo_port()
    command = [sys.executable, "-m", "sprawl.server.cli", "demo", "--port", str(port)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as demo:
        assert demo.stdout is not None
        assert any("INVENTED" in line for line in demo.stdout)
        assert list(tmp_path.iterdir())
        demo.send_signal(signal.SIGINT)
        demo.communicate()
    assert demo.returncode == 130
    assert list(tmp_path.iterdir()) == []
    for number in range(NEWCOMER):
        socket.create_server((HOST, port + number)).close()


@pytest.mark.long
@pytest.mark.needs("tmux")
def test_enter_opens_the_tui_and_q_returns_to_the_narration(tmp_path: Path) -> None:
    with closing(TmuxTerminal()) as terminal:
        demo = sys.executable, "-m", "sprawl.server.cli", "demo", "--port", str(demo_port())
        terminal.run(f"TMPDIR={tmp_path}", "sh", "-c", '"$@"; read -r _', "sh", *demo)
        terminal.shows("PRESS ENTER")
        terminal.press("Enter")
        terminal.shows("1 Overview", "3/3 brokers", "Throughput")
        terminal.press("q")
        terminal.shows("PRESS ENTER", "INVENTED")
        terminal.press("C-c")
        until("the demo has cleaned up", lambda: not list(tmp_path.glob("sprawl-demo-*")))
