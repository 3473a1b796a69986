"""The real key-value store while syncs hang. A child process writes, because a wait would stop all its threads."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

LIMPING_DISK = Path(__file__).parents[3] / "tools/limping_disk.c"
WRITER = """
import contextlib, os, pathlib, sys
from sprawl.base.runtime.real.keyvalue import RocksStore, StoreMemory

store, order = RocksStore(sys.argv[1], StoreMemory()), pathlib.Path(os.environ["SLOW_DISK"])
order.write_text(f"900000 {sys.argv[1]}")
behind = []
try:
    while len(behind) < 1000:
        store.write([(b"%04d" % len(behind), bytes(100_000))])
        behind.append(store.is_behind)
except OSError:
    print("refused")
print(behind[0], behind[len(behind) // 2], len(behind) > 300, store.get(b"0000") == bytes(100_000))
with contextlib.suppress(OSError):
    store.delete_range(b"0", b"9")
order.unlink()
store.flush()
store.write([(b"later", b"")])
print(store.is_behind)
store.close()
"""


@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
@pytest.mark.needs("cc")
def test_writes_never_wait_for_hanging_syncs_and_take_limited_memory(tmp_path: Path) -> None:
    library = tmp_path / "limping_disk.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, LIMPING_DISK, "-ldl"], check=True)
    environment = os.environ | {"LD_PRELOAD": str(library), "SLOW_DISK": str(tmp_path / "order")}
    command = [sys.executable, "-c", WRITER, tmp_path / "index"]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=50, check=True)
    assert done.stdout.splitlines() == ["refused", "False True True True", "False"]
