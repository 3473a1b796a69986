# ruff: noqa: TID251, T201
"""Finds the chart's `defaults` of a cluster whose values name none. The first line that applies decides:

    the volume has a choice                      that choice
    the volume has data of an earlier chart      what that chart chose
    another pod runs                             its choice
    all pods have empty volumes                  those of a new cluster

Otherwise the pod waits, because a wrong guess would open the cluster, or lock its clients out. Pods ask each other at
their HTTP port. A waiting pod answers there itself, and a running node answers with `POD_DEFAULTS`.
"""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import closing, contextmanager
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer

from sprawl.base.config.identity import COPY_FILE, STATE_FILE
from sprawl.base.contract.nodes import CHART_DEFAULTS_PAGE
from sprawl.base.runtime.real import RealRuntime
from sprawl.server.health_check import ask_page

CHOICES = ("0.3", "0.4")
FILE = "chart.defaults"
HTTP_PORT = 9644
EMPTY = "empty"
ANSWER_SECONDS = 3


def stored_choice(volume: Path, former: str) -> str | None:
    """Returns None for an empty volume. Also looks one level down, where `--nodes` moves the files."""
    directories = [volume, *sorted(volume.glob("node-*"))]
    for file in (directory / FILE for directory in directories):
        if file.exists():
            if (choice := file.read_text().strip()) not in CHOICES:
                sys.exit(f"cannot start: {file} must contain {' or '.join(CHOICES)}. Set the chart's `defaults`")
            return choice
    has_data = any((directory / name).exists() for directory in directories for name in (STATE_FILE, COPY_FILE))
    return former if has_data else None


def store_choice(volume: Path, choice: str) -> None:
    volume.mkdir(parents=True, exist_ok=True)
    try:
        with closing(RealRuntime()) as runtime:
            runtime.files.write_atomic(str(volume / FILE), choice.encode())
    except OSError as problem:
        if not any(volume.glob("node*")):
            raise
        print(f"{volume / FILE} is not written until a later start: {problem}", file=sys.stderr)  # a full volume


def agreed_choice(others: Collection[str], ask: Callable[[str], str | None], empty: set[str], pause: float = 1) -> str:
    """`ask` returns a pod's choice, `EMPTY`, or None without an answer. `empty` also gets the pods that ask."""
    reported: list[str] = []
    while True:
        for pod in others:
            answer = ask(pod)
            if answer == EMPTY:
                empty.add(pod)
            elif answer is not None:
                return answer
        silent = [pod for pod in others if pod not in empty]
        if not silent:
            return CHOICES[-1]
        if silent != reported:
            reported = silent
            print(
                f"this volume is empty: waiting for {', '.join(silent)} on port {HTTP_PORT} to report the cluster's "
                "defaults. If they are unavailable, set the chart's `defaults`",
                file=sys.stderr,
            )
        time.sleep(pause)


def ask_pod(host: str, port: int, asker: str, former: str) -> str | None:
    try:
        status, text = ask_page(host, port, f"{CHART_DEFAULTS_PAGE}?{asker}", ANSWER_SECONDS, encrypted=False)
    except OSError:
        return None
    if status == HTTPStatus.NOT_FOUND:  # a pod of an earlier chart
        return former
    return text if text in (*CHOICES, EMPTY) else None


@contextmanager
def answering_empty(address: tuple[str, int]) -> Iterator[set[str]]:
    """Yields the pods that have asked. They are empty too, and may stop answering before this pod asks them."""
    askers: set[str] = set()

    class EmptyVolumePage(BaseHTTPRequestHandler):
        timeout = ANSWER_SECONDS

        def do_GET(self) -> None:
            askers.add(self.path.partition("?")[2])
            self.send_response(HTTPStatus.SERVICE_UNAVAILABLE)  # the startup probe asks here, too
            self.end_headers()
            self.wfile.write(EMPTY.encode())

        def log_message(self, *_: object) -> None: ...

    class EmptyVolumeServer(ThreadingTCPServer):
        allow_reuse_address = True

    with EmptyVolumeServer(address, EmptyVolumePage) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield askers
        finally:
            server.shutdown()


def choice_of_others(own_host: str, hosts: Collection[str], former: str) -> str:
    others = [host for host in hosts if host != own_host]
    with answering_empty(("", HTTP_PORT)) as askers:
        return agreed_choice(others, lambda host: ask_pod(host, HTTP_PORT, own_host, former), askers)
