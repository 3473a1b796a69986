"""`sprawl prepare-stop`, against a server that gives prepared answers."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from click.testing import CliRunner

from sprawl.base.contract.nodes import LEAVE_FILE
from sprawl.base.reporting.http import HttpPage, Pages
from sprawl.base.reporting.status_server import StatusServer
from sprawl.base.runtime.real import RealRuntime
from sprawl.server import health_check
from sprawl.server.commands import app


@pytest.fixture(autouse=True)
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(health_check, "_AGAIN_SECONDS", 0)
    monkeypatch.setattr(health_check, "_ANSWER_SECONDS", 60)


async def prepare_stop(pages: Pages, *flags: str) -> tuple[int, str]:
    server = StatusServer(RealRuntime(), pages)
    port = await server.start("127.0.0.1", 0)
    try:
        done = await asyncio.to_thread(CliRunner().invoke, app, ["prepare-stop", f"--http=127.0.0.1:{port}", *flags])
    finally:
        await server.stop()
    return done.exit_code, done.output


@pytest.mark.parametrize(
    ("statuses", "wait", "code", "words"),
    [
        ([503, 503, 200], 900, 0, "waiting: reason"),
        ([503], 0, 7, "must not stop yet: reason"),
        ([503, 409], 900, 7, "cannot determine"),
        ([404], 900, 7, "returned status 404"),
    ],
)
async def test_the_hook_waits_while_that_helps(statuses: list[int], wait: int, code: int, words: str) -> None:
    answers = (HttpPage(status, "text/plain", b"reason") for status in statuses)
    exit_code, output = await prepare_stop({"/grantz": lambda: next(answers)}, f"--wait={wait}")
    assert (exit_code, output.count(words)) == (code, 1)


async def test_the_hook_asks_for_a_grant_where_the_node_has_them() -> None:
    pages = {"/stopz": lambda: HttpPage(200, "text/plain", b"ok"), "/grantz": lambda: HttpPage(503, "text/plain", b"")}
    assert (await prepare_stop(pages, "--wait=0"))[0] == 7


async def test_leaving_asks_each_node_by_a_file_that_does_not_stay(tmp_path: Path) -> None:
    def count_files() -> HttpPage:
        return HttpPage(200, "text/plain", b"ok; %d" % len(list(tmp_path.glob(f"*/{LEAVE_FILE}"))))

    pages = {"/leavez": count_files}
    assert (await prepare_stop(pages, "--leave"))[0] == 2
    assert (await prepare_stop(pages, "--leave", f"--data-dir={tmp_path}"))[0] == 1
    for node in (3, 1003):
        command = ["format", f"--data-dir={tmp_path}/node-{node}", f"--node-id={node}"]
        assert (await asyncio.to_thread(CliRunner().invoke, app, command)).exit_code == 0
    assert "may stop; 2" in (await prepare_stop(pages, "--leave", f"--data-dir={tmp_path}"))[1]
    assert count_files().body == b"ok; 0"
