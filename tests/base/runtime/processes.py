"""Child processes must not outlive the process that started them."""

from __future__ import annotations

import asyncio
import os
import sys

from sprawl.base.runtime.real import run


def ends_with_its_asker(code: str) -> None:
    """`code` starts a process and prints its id; then it is killed. Returns once that process has ended, too."""

    async def story() -> None:
        asker = await asyncio.create_subprocess_exec(sys.executable, "-c", code, stdout=asyncio.subprocess.PIPE)
        assert asker.stdout is not None
        gone = os.pidfd_open(int(await asker.stdout.readline()))
        asker.kill()
        await asker.wait()
        ended = asyncio.Event()
        asyncio.get_running_loop().add_reader(gone, ended.set)
        async with asyncio.timeout(60):
            await ended.wait()
        asyncio.get_running_loop().remove_reader(gone)
        os.close(gone)

    run(story())
