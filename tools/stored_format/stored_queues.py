"""Writes and checks a job queue: a finished job, a stored lock, and the progress of a redrive.

The archives of three nodes include it from format 14 (version 0.11.0) on.
"""

from __future__ import annotations

import json
from typing import Any, Final

from tools.harness.server import call
from tools.harness.sprawl_server import SprawlServer
from tools.harness.waiting import until
from tools.stored_format.stored_safeguards import admin

FIRST_QUEUE_FORMAT: Final = 14
_QUEUE: Final = "jobs"
_DEAD_LETTERS: Final = f"dlq.{_QUEUE}"


def write_queue(server: SprawlServer) -> str:
    """Returns the receipt of the job that stays locked."""
    admin(server, "queue", "create", _QUEUE)
    receipts = {}
    for value in ("accepted", "locked", "rejected"):
        admin(server, "topic", "produce", _QUEUE, "--value", value)
        (job,) = until(f"the job {value!r} is delivered", lambda: _receive(server), 60)
        receipts[value] = job["receipt"]
    _post(server, "acknowledge", {"accept": [receipts["accepted"]], "reject": [receipts["rejected"]]})

    until("the dead letter is written", lambda: _dead_letters(server), 60)
    admin(server, "topic", "redrive", _DEAD_LETTERS, "--yes")
    return str(receipts["locked"])


def check_queue(server: SprawlServer, receipt: str) -> None:
    """Checks that the lock's owner can still acknowledge, and that only the redriven job runs again, once."""
    _post(server, "acknowledge", {"accept": [receipt]})
    admin(server, "topic", "redrive", _DEAD_LETTERS, "--yes")

    jobs = until("a job is delivered", lambda: _receive(server), 60)
    assert [job["value"] for job in jobs + _receive(server)] == ["rejected"]


def _receive(server: SprawlServer) -> Any:
    return _post(server, "receive", {"topics": [_QUEUE], "wait_ms": 1000})["records"]


def _dead_letters(server: SprawlServer) -> Any:
    return json.loads(admin(server, "topic", "letters", _DEAD_LETTERS, "-o", "json"))


def _post(server: SprawlServer, action: str, body: dict[str, Any]) -> Any:
    return call(server.http_port, "POST", f"/v1/groups/{_QUEUE}/{action}", body)
