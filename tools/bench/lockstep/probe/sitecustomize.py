"""Counts the bytecode instructions and calls of a node's main thread. Python imports this file from `PYTHONPATH`.

SIGUSR2 starts the counting, and the next SIGUSR2 ends it. The probe answers both with a file `$LOCKSTEP_COUNTS/PID`.
The file has a row for each function and each callback of the event loop that led to the function.

Counting makes a node twenty times slower. So `time.monotonic` stands still during a callback, because the node would
otherwise use up its time budgets, and take other ways than at full speed.
"""

import json
import os
import signal
import sys
import time
from functools import partial
from pathlib import Path
from types import CodeType, FrameType


class FunctionCount:
    __slots__ = ("callback", "calls", "events", "module", "trace")

    def __init__(self, callback: CodeType, module: str) -> None:
        self.callback = callback
        self.module = module
        self.calls = 0
        self.events = 0
        self.trace = self._count

    def _count(self, frame: FrameType, event: str, argument: object) -> object:
        self.events += 1
        return self.trace


counts: dict[tuple[int, int], tuple[CodeType, FunctionCount]] = {}
real_time = time.monotonic
time.monotonic = node_time = partial(real_time)  # a `partial` can be pointed elsewhere, and adds no instructions


def enter(frame: FrameType, event: str, argument: object) -> object:
    code = frame.f_code
    caller = frame.f_back and frame.f_back.f_trace
    callback = caller.__self__.callback if caller else code
    if not caller:
        node_time.__setstate__((float, (real_time(),), None, None))
    key = id(callback), id(code)
    if key not in counts:
        counts[key] = code, FunctionCount(callback, frame.f_globals.get("__name__") or code.co_filename)
    count = counts[key][1]
    count.calls += 1
    frame.f_trace = count.trace
    frame.f_trace_lines = False
    frame.f_trace_opcodes = True
    return count.trace


def toggle(number: int, frame: FrameType | None) -> None:
    starts = sys.gettrace() is None
    sys.settrace(None)
    node_time.__setstate__((real_time, (), None, None))
    rows = [
        # Each call ends with an event that is no instruction.
        (count.module, code.co_qualname, count.events - count.calls, count.calls, counts[key[0], key[0]][1].calls)
        for key, (code, count) in counts.items()
        if (key[0], key[0]) in counts
    ]
    counts.clear()
    answer = Path(os.environ["LOCKSTEP_COUNTS"], str(os.getpid()))
    answer.with_suffix(".new").write_text(json.dumps(rows))
    answer.with_suffix(".new").rename(answer)
    if starts:
        sys.settrace(enter)


signal.signal(signal.SIGUSR2, toggle)
