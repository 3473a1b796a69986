"""Does what pages say, as their reader would: `python -m tests.docs.reader PAGE...`.

In: pages, and a directory that looks like a fresh clone. Out: what was done and what was not, line by line, with what
those steps said that failed; exit code 1 if any did. A node that was started runs until another one needs its port.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from tests.docs import programs
from tests.docs.exceptions import BEFORE, allowed, why_not
from tests.docs.servers import Server, ready_sign
from tests.docs.steps import Kind, Step, steps

TOP = Path(__file__).parents[2]
WAIT_LIMIT_SECONDS = 240.0
"""Seconds for one step, on a machine that has other things to do."""


class Reader:
    def __init__(self, pages: list[str]) -> None:
        self._pages = pages
        self._in_turn = len(pages) > 1
        self._servers: list[Server] = []

    def follow(self) -> bool:
        # Goes on after a failure, so that one run shows all of them.
        done = [self._told(page, step) for page in self._pages for step in self._steps(page)]
        return all(done)

    def _steps(self, page: str) -> Iterator[Step]:
        set_up = {} if self._in_turn else BEFORE
        granted = {begin: commands for (name, begin), commands in set_up.items() if name == page}
        for step in steps((TOP / page).read_text("utf-8")):
            for begin in [each for each in granted if step.text.startswith(each)]:
                yield from (Step(0, Kind.SHELL, command) for command in granted.pop(begin))
            yield step

    def _told(self, page: str, step: Step) -> bool:
        shown = f"{page}:{step.line}: {step.text.splitlines()[0]}"
        reason = why_not(page, step) if step.line else None
        if reason is not None:
            print(f"not run  {shown}  ({reason})", flush=True)
            return True
        problem = self._python(step) if step.kind is Kind.PYTHON else self._shell(step.text)
        print(f"{'FAILED ' if problem else 'done   '}  {shown}", flush=True)
        if problem:
            print(problem, *("--- a server said\n" + "".join(server.said) for server in self._servers), sep="\n")
        return not problem

    def _python(self, step: Step) -> str:
        """Returns the error, or an empty text. So do the methods below."""
        tests = "def test_" in step.text
        piece = Path(f"{'test_' if tests else ''}line_{step.line}.py")
        piece.write_text(step.text)
        return self._run([sys.executable, *(["-m", "pytest", "-q"] if tests else []), str(piece)], {0})

    def _shell(self, command: str) -> str:
        sign = ready_sign(command)
        if command.startswith("export "):
            said = subprocess.run(["bash", "-c", f"{command}\nenv -0"], capture_output=True, text=True, check=True)
            os.environ.update(each.split("=", 1) for each in said.stdout.split("\0") if each)
            return ""
        if sign is not None:
            return self._serve(command, sign)
        codes = allowed(command, self._in_turn)
        called = programs.call(command, WAIT_LIMIT_SECONDS)
        if called is None:
            return self._run(["bash", "-c", f"set -e -o pipefail\n{command}"], codes)
        code, said = called
        return "" if code in codes else f"exit code {code}\n{said}"

    def _serve(self, command: str, sign: str) -> str:
        if "--seeds" not in command and ":9192" not in command:
            self._stop(sign)
        self._servers.append(Server(command, sign))
        return "" if self._servers[-1].comes_up(WAIT_LIMIT_SECONDS) else "it did not come up"

    def _stop(self, sign: str) -> None:
        """Stops the servers with this sign."""
        for server in [each for each in reversed(self._servers) if sign in each.sign]:
            server.stop(WAIT_LIMIT_SECONDS)
            self._servers.remove(server)

    def _run(self, command: list[str], codes: set[int]) -> str:
        done = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=WAIT_LIMIT_SECONDS,
        )
        return "" if done.returncode in codes else f"exit code {done.returncode}\n{done.stdout}"


def _settle() -> None:
    """A machine of its own, as far as pages speak of it: addresses, and where services keep their data."""
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    for machine in (1, 2, 3):
        subprocess.run(["ip", "address", "add", f"192.0.2.{machine}/32", "dev", "lo"], check=True)
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/var/lib"], check=True)
    Path("/var/lib/sprawl").mkdir()


if __name__ == "__main__":
    _settle()
    sys.exit(0 if Reader(sys.argv[1:]).follow() else 1)
