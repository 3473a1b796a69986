"""Cost of the object store at start, and several processes on one directory."""

from __future__ import annotations

import asyncio
import subprocess
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import pytest

from sprawl.base.runtime.real import RealRuntime, run
from sprawl.tiers.objects.directory import Directory
from sprawl.tiers.objects.errors import PreconditionFailed
from sprawl.tiers.objects.marker import read_marker
from sprawl.tiers.objects.store import ObjectStore

pytestmark = pytest.mark.long

ROUNDS = 150


@pytest.mark.parametrize("url", ["file:///tmp/nowhere", "s3://bucket/prefix"])
def test_a_node_does_not_load_the_client_of_s3(url: str) -> None:
    program = (
        "import sys, asyncio\n"
        "from sprawl.tiers.objects.opening import open_store\n"
        "from sprawl.base.runtime.real import RealRuntime\n"
        "async def use():\n"
        f"    await (await open_store({url!r}, RealRuntime())).close()\n"
        "asyncio.run(use())\n"
        "print(sorted(name for name in ('aiobotocore', 'botocore', 'aiohttp', 'boto3') if name in sys.modules))\n"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=True)
    assert done.stdout.strip() == "[]"


def _race(root: str, name: str, rounds: int, begin: float) -> list[int]:
    """The rounds that this process won; all processes begin at the same time."""

    async def play() -> list[int]:
        runtime = RealRuntime()
        store = ObjectStore(Directory(root, runtime), runtime)
        won = []
        await asyncio.sleep(max(0.0, begin - time.time()))
        for number in range(rounds):
            try:
                await store.put(f"round/{number}", f"{name} {number}".encode(), if_absent=True)
                won.append(number)
            except PreconditionFailed:
                continue
        runtime.close()
        return won

    return run(play())


def test_conditions_hold_among_processes_on_one_directory(tmp_path: Path) -> None:
    root = str(tmp_path / "bucket")
    with ProcessPoolExecutor(3) as pool:
        results = list(pool.map(_race, [root] * 3, "abc", [ROUNDS] * 3, [time.time() + 1.0] * 3))
    assert sorted(number for won in results for number in won) == list(range(ROUNDS))

    async def judge() -> None:
        runtime = RealRuntime()
        store = ObjectStore(Directory(root, runtime), runtime)
        for name, won in zip("abc", results, strict=True):
            for number in won:
                assert await store.get(f"round/{number}") == f"{name} {number}".encode()
        assert list(await store.uploads()) == []
        runtime.close()

    asyncio.run(judge())


def test_only_a_write_creates_the_directory(tmp_path: Path) -> None:
    root = tmp_path / "bucket"

    async def use() -> None:
        runtime = RealRuntime()
        store = ObjectStore(Directory(str(root), runtime), runtime)
        assert (await store.list(limit=1)).objects == ()
        assert await read_marker(store) is None
        assert not root.exists()
        await store.put("key", b"value")
        assert await store.get("key") == b"value"
        runtime.close()

    asyncio.run(use())
