"""Calls a function in a worker process. `worker_process.py` is the worker's side.

A call returns the worker's result, or raises `OSError` if the worker has exited. The worker exits when its standard
input closes, so it never outlives this process. Each message has a four-byte length prefix. A thread sends and receives
the messages, because a pipe holds only 64 KB, and the event loop would need many iterations per message.
"""

from __future__ import annotations

import os
import re
import select
import sys
from contextlib import suppress
from pathlib import Path
from subprocess import PIPE, Popen
from typing import Final

from sprawl.base.runtime.interface import Buffer
from sprawl.base.runtime.real.threads import WorkThreads

LENGTH_BYTES: Final = 4
DEFAULT_NICE: Final = 10
"""A worker's nice increment, which gives it a tenth of the broker's CPU time if both are busy.

At 19, a busy broker would starve it. Linux wakes the broker within 0.1 ms while a worker computes. That would take 1 ms
if the worker had its own session, because sessions first share the CPU equally (autogroups).
"""
_MAX_NICE: Final = 19
_OOM_SCORE_ADJ: Final = "1000"
"""Makes Linux kill a worker, and not its node, when their container has no memory left."""
_POLL_MS: Final = 5
_LIBRARY_ENVIRONMENT: Final = {
    "OMP_NUM_THREADS": "1",
    "OPENBLAS_NUM_THREADS": "1",
    "MKL_NUM_THREADS": "1",
    "ARROW_DEFAULT_MEMORY_POOL": "system",  # Arrow's own pool reserves memory that counts against the limit
}
_INHERITED_VARIABLES: Final = re.compile(
    r"PATH|HOME|TMPDIR|TZ|TZDIR|LANG|LC_\w+|PYTHON\w+|(DY)?LD_LIBRARY_PATH|COVERAGE_\w+"
)
"""The variables that Python and its libraries need. Workers read users' data, and get no keys or passwords."""


class WorkerProcess:
    def __init__(self, process: Popen[bytes], thread: WorkThreads, function: str, resident_bytes: int | None) -> None:
        self._process = process
        self._thread = thread
        self._function = function
        self._resident_bytes = resident_bytes

    @classmethod
    async def start(
        cls, function: str, memory_bytes: int, nice: int = DEFAULT_NICE, resident_bytes: int | None = None
    ) -> WorkerProcess:
        """Starts a worker. See `Runtime.start_worker`. Raises `OSError`."""
        command = [sys.executable, "-P", "-m", "sprawl.base.runtime.real.worker_process", function, str(memory_bytes)]
        thread = WorkThreads(1, "worker")
        started: list[Popen[bytes]] = []

        def spawn() -> Popen[bytes]:
            """Starts the process in its own process group, so that Ctrl-C reaches only the broker."""
            inherited = {name: value for name, value in os.environ.items() if _INHERITED_VARIABLES.fullmatch(name)}
            environment = {**inherited, **_LIBRARY_ENVIRONMENT}
            process = Popen(command, stdin=PIPE, stdout=PIPE, env=environment, process_group=0)  # noqa: S603
            started.append(process)

            priority = min(os.getpriority(os.PRIO_PROCESS, 0) + nice, _MAX_NICE)
            with suppress(ProcessLookupError):  # the first request reports that the process has exited
                os.setpriority(os.PRIO_PROCESS, process.pid, priority)
            with suppress(OSError):  # other systems have no such file
                Path(f"/proc/{process.pid}/oom_score_adj").write_text(_OOM_SCORE_ADJ, "ascii")
            return process

        try:
            return cls(await thread.run(spawn), thread, function, resident_bytes)
        except BaseException:
            thread.close()  # waits for `spawn`, which goes on when its caller is cancelled
            for process in started:
                _kill(process)
            raise

    @property
    def pid(self) -> int:
        return self._process.pid

    async def ask(self, *message: Buffer) -> bytes:
        self.check()
        return await self._thread.run(lambda: self._round_trip(message))

    def _round_trip(self, message: tuple[Buffer, ...]) -> bytes:
        requests = self._process.stdin
        responses = self._process.stdout
        assert requests is not None and responses is not None, "both are pipes"

        with suppress(BrokenPipeError):  # then there is no answer
            requests.writelines([sum(map(len, message)).to_bytes(LENGTH_BYTES, "big"), *message])
            requests.flush()

        if self._resident_bytes is not None:
            self._watch_memory(responses.fileno(), self._resident_bytes)
        prefix = responses.read(LENGTH_BYTES)
        length = int.from_bytes(prefix, "big")
        response = responses.read(length)
        if len(prefix) < LENGTH_BYTES or len(response) < length:
            self._process.wait()
            self.check()
        return response

    def _watch_memory(self, responses: int, max_bytes: int) -> None:
        """Waits for a response, and kills the worker if its memory exceeds `max_bytes`.

        A thread in the worker could not do that, because one call, such as `json.loads`, may allocate 400 MB while it
        holds the GIL.
        """
        poll = select.poll()
        poll.register(responses, select.POLLIN)
        while not poll.poll(_POLL_MS):
            try:
                _, resident, file_backed, *_ = map(int, Path(f"/proc/{self.pid}/statm").read_bytes().split())
            except OSError:
                return  # other systems have no such file
            if (resident - file_backed) * os.sysconf("SC_PAGE_SIZE") > max_bytes:
                self._process.kill()
                return

    def check(self) -> None:
        code = self._process.poll()
        if code is not None:
            outcome = f"was killed by signal {-code}" if code < 0 else f"exited with code {code}"
            raise OSError(f"the process of {self._function} {outcome}")

    async def stop(self) -> None:
        """Ends the process, its pipes and its thread, even if the caller is cancelled."""
        self._process.kill()
        try:
            await self._thread.run(self._process.wait)
        finally:
            self._thread.close()
            _kill(self._process)


def _kill(process: Popen[bytes]) -> None:
    with suppress(BrokenPipeError), process:  # closes the pipes, and waits
        process.kill()
