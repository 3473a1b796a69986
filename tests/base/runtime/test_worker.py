"""A worker process answers, and ends with the process that started it."""

from __future__ import annotations

import asyncio
import errno
import gc
import json
import os
import resource
import signal
import subprocess
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from subprocess import PIPE

import pytest

from sprawl.base.runtime.real import RealRuntime, run
from sprawl.base.runtime.real.worker import WorkerProcess
from tests.base.runtime.processes import ends_with_its_asker
from tools.simulated_runtime import Simulation

ECHO = "tests.base.runtime.test_worker:echo"
MIB = 1024 * 1024


pytestmark = pytest.mark.usefixtures("findable")


def echo() -> Callable[[bytes], bytes]:
    def answer(message: bytes) -> bytes:
        match message:
            case b"who":
                return f"{os.getpid()} {os.nice(0)} {resource.getrlimit(resource.RLIMIT_DATA)[0]}".encode()
            case b"environment":
                return " ".join(os.environ).encode()
            case b"print":
                print("this is not an answer")
            case b"too much":
                bytearray(2**40)
            case b"many objects":
                json.loads(b"[" + b"{}," * 10_000_000 + b"{}]")  # one call, during which no other thread runs
            case b"collector":
                return json.dumps([gc.get_threshold()[0], gc.get_freeze_count()]).encode()
            case b"cycle":
                cycle: list[object] = [bytearray(100 * MIB)]
                cycle.append(cycle)
            case b"never":
                signal.pause()
        return message[::-1]

    return answer


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
async def test_it_is_killed_beyond_its_resident_memory_and_before_its_node() -> None:
    worker = await WorkerProcess.start(ECHO, 2048 * MIB, resident_bytes=200 * MIB)
    try:
        assert await worker.ask(b"ab") == b"ba"
        assert await asyncio.to_thread(Path(f"/proc/{worker.pid}/oom_score_adj").read_text) == "1000\n"
        with pytest.raises(OSError, match="killed by signal 9"):
            await worker.ask(b"many objects")
    finally:
        await worker.stop()


async def test_it_collects_garbage_seldom_but_after_each_request() -> None:
    worker = await WorkerProcess.start(ECHO, 400 * MIB)
    try:
        assert min(json.loads(await worker.ask(b"collector"))) > 10_000
        for _ in range(5):
            assert await worker.ask(b"cycle") == b"elcyc"
    finally:
        await worker.stop()


def test_it_answers_at_its_priority_and_within_its_memory() -> None:
    async def story() -> None:
        worker = await WorkerProcess.start(ECHO, 256 * MIB, nice=1)
        assert (await worker.ask(b"who")).split() == [b"%d" % each for each in (worker.pid, os.nice(0) + 1, 256 * MIB)]
        big = bytes(range(256)) * 20_000
        assert await worker.ask(big) == big[::-1]
        assert await worker.ask(b"print") == b"tnirp"
        with pytest.raises(OSError, match="exited with code 1"):
            await worker.ask(b"too much")
        await worker.stop()

    run(story())


@pytest.mark.parametrize("step", ["start", "stop"])
async def test_a_cancelled_step_leaves_no_process_and_no_pipe(step, monkeypatch):
    processes, is_running = [], threading.Event()

    def popen(*arguments, **options):
        processes.append(subprocess.Popen(*arguments, **options))
        is_running.set()
        return processes[0]

    monkeypatch.setattr("sprawl.base.runtime.real.worker.Popen", popen)
    starting = WorkerProcess.start(ECHO, 256 * MIB)
    task = asyncio.create_task(starting if step == "start" else (await starting).stop())
    await asyncio.sleep(0)
    task.cancel()
    is_running.wait()
    await asyncio.wait([task])
    [process] = processes
    assert task.cancelled()
    assert (process.returncode, process.stdin.closed, process.stdout.closed) == (-signal.SIGKILL, True, True)


def test_it_gets_no_keys_of_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("AWS_SECRET_ACCESS_KEY", "KAFKA_SSL_KEY_PASSWORD"):
        monkeypatch.setenv(name, "invented")

    async def story() -> None:
        worker = await WorkerProcess.start(ECHO, 256 * MIB)
        names = set((await worker.ask(b"environment")).split())
        await worker.stop()
        assert names & {b"PATH", b"AWS_SECRET_ACCESS_KEY", b"KAFKA_SSL_KEY_PASSWORD"} == {b"PATH"}

    run(story())


def test_it_shares_the_cpu_time_of_its_session_but_not_its_ctrl_c() -> None:
    async def story() -> None:
        worker = await WorkerProcess.start(ECHO, 256 * MIB, nice=1)
        assert os.getsid(worker.pid) == os.getsid(0)
        assert os.getpgid(worker.pid) == worker.pid
        await worker.stop()

    run(story())


def test_killed_worker_process_fails_pending_and_later_requests() -> None:
    async def story() -> None:
        worker = await WorkerProcess.start(ECHO, 256 * MIB, nice=1)
        await worker.ask(b"")
        waiting = asyncio.create_task(worker.ask(b"never"))
        await asyncio.sleep(0)
        os.kill(worker.pid, signal.SIGKILL)
        with pytest.raises(OSError, match="killed by signal 9"):
            await waiting
        with pytest.raises(OSError, match="killed by signal 9"):
            await worker.ask(b"who asks later")
        await worker.stop()

    run(story())


def test_process_that_does_not_start_leaves_no_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    def reject(*command: object, **options: object) -> None:
        raise OSError(errno.EMFILE, "Too many open files")

    monkeypatch.setattr("sprawl.base.runtime.real.worker.Popen", reject)
    before = threading.enumerate()
    with pytest.raises(OSError, match="Too many open files"):
        run(WorkerProcess.start(ECHO, 256 * MIB))
    assert threading.enumerate() == before


def test_it_ends_with_the_process_that_asks_however_that_ends() -> None:
    """Also while it answers."""
    code = f"""
import asyncio, sys
from sprawl.base.runtime.real import run
from sprawl.base.runtime.real.worker import WorkerProcess
async def story():
    worker = await WorkerProcess.start({ECHO!r}, {256 * MIB}, nice=0)
    await worker.ask(b"")
    print(worker.pid, flush=True)
    await worker.ask(b"never")
run(story())
"""

    ends_with_its_asker(code)


def test_simulated_worker_process_answers_like_real_one() -> None:
    async def story() -> bytes:
        worker = await world.driver.runtime.start_worker(ECHO, 0)
        answer = await worker.ask(b"abc")
        await worker.stop()
        with pytest.raises(OSError, match="stopped"):
            await worker.ask(b"abc")
        return answer

    with Simulation(1) as world:
        assert world.run(story(), limit=10) == b"cba"


def test_the_real_runtime_starts_it() -> None:
    async def story() -> None:
        runtime = RealRuntime()
        worker = await runtime.start_worker(ECHO, 256 * MIB)
        assert await worker.ask(b"ab") == b"ba"
        await worker.stop()
        runtime.close()

    run(story())


def test_worker_process_exits_quietly_if_its_output_is_closed() -> None:
    command = [sys.executable, "-m", "sprawl.base.runtime.real.worker_process", ECHO, str(256 * MIB)]
    with subprocess.Popen(command, stdin=PIPE, stdout=PIPE, stderr=PIPE) as process:
        assert process.stdin is not None and process.stdout is not None and process.stderr is not None
        process.stdout.close()
        process.stdin.write(b"\0\0\0\3who")
        process.stdin.flush()
        assert process.stderr.read() == b""
        assert process.wait(30) == 0
