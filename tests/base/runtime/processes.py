"""Child processes must not outlive the process that started them."""

from __future__ import annotations

import asyncio
import contextlib
import sys

import psutil

from sprawl.base.runtime.real import run
from tools.harness.waiting import eventually


def ends_with_its_asker(code: str) -> None:
    """`code` starts a process and prints its id; then it is killed. Returns once that process has ended, too."""

    async def story() -> None:
        asker = await asyncio.create_subprocess_exec(sys.executable, "-c", code, stdout=asyncio.subprocess.PIPE)
        assert asker.stdout is not None
        child = psutil.Process(int(await asker.stdout.readline()))
        asker.kill()
        await asker.wait()
        with contextlib.suppress(psutil.NoSuchProcess):
            await eventually(lambda: child.status() == psutil.STATUS_ZOMBIE, 60)

    run(story())
