"""Makes brokers append their long event loop iterations to `$STALLS_FILE`. Python imports it from `PYTHONPATH`."""

import dataclasses
import gc
import json
import os
import time
from pathlib import Path

from sprawl.base.runtime.real import stalls

THRESHOLD_SECONDS = float(os.environ.get("STALLS_SECONDS", "0.016"))
collections: list[tuple[float, float]] = []
"""The end and the CPU time of each garbage collection since the last stall."""


def time_collection(phase: str, _: object) -> None:
    if phase == "start":
        collections.append((0.0, time.thread_time()))
    else:
        collections[-1] = (time.monotonic(), time.thread_time() - collections[-1][1])


def watch_stalls() -> stalls.StallWatch:
    def record(stall: stalls.LoopStall) -> None:
        now = time.monotonic()
        gc_seconds = sum(seconds for end, seconds in collections if end > now - stall.elapsed_seconds)
        del collections[:-1]
        print(json.dumps(dataclasses.asdict(stall) | {"ended": now, "gc_seconds": gc_seconds}), file=file)

    file = Path(os.environ["STALLS_FILE"]).open("a", buffering=1)  # noqa: SIM115 - until the process ends
    gc.callbacks.append(time_collection)
    return stalls.StallWatch(THRESHOLD_SECONDS, record)


stalls.log_stalls = watch_stalls
