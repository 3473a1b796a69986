"""Samples a node's stacks with `perf`, and sorts its CPU time by kind and by the nearest compiled function.

The kinds are compiled code with `librt`, generic calls into Python's objects and C libraries, the interpreter with the
generic calls that it makes, and the kernel.
"""

from __future__ import annotations

import re
import subprocess
import tempfile
from collections import Counter
from collections.abc import Callable, Sequence
from enum import StrEnum
from pathlib import Path
from typing import Final

NO_FUNCTION: Final = "(no compiled caller)"
_FRAME: Final = re.compile(r"^\s*[0-9a-f]+ (.*) \((.*)\)$", re.MULTILINE)
_COMPILED_PREFIX: Final = "CPyDef_"
_RECORD: Final = ("perf", "record", "--event=cpu-clock", "--freq=1999", "--call-graph=dwarf,8192", "--no-buildid")
_LEAST_PERCENT: Final = 0.3


class TimeKind(StrEnum):
    COMPILED = "compiled"
    GENERIC = "generic"
    """Calls into C: Python's objects, its libraries, and the event loop."""
    INTERPRETER = "interpreter"
    """Bytecode, with the generic calls that it makes."""
    KERNEL = "kernel"


KindSamples = Counter[tuple[str, TimeKind]]


def classify(stack: Sequence[tuple[str, str]]) -> tuple[str, TimeKind]:
    """Returns a sample's nearest compiled function and its kind. `stack` has symbols and files, innermost first."""
    function = NO_FUNCTION
    interpreted = False
    for symbol, _ in stack:
        if symbol.startswith(_COMPILED_PREFIX):
            function = symbol.removeprefix(_COMPILED_PREFIX).replace("___", ".")
            break
        if symbol == "uv_run":
            break  # the bytecode that has started the loop lies below every stack
        interpreted |= symbol == "_PyEval_EvalFrameDefault"
    _, innermost_file = stack[0]
    if innermost_file.startswith("[kernel"):
        return function, TimeKind.KERNEL
    if "__mypyc" in innermost_file or "/librt/" in innermost_file:
        return function, TimeKind.COMPILED
    return function, TimeKind.INTERPRETER if interpreted else TimeKind.GENERIC


def sample(pid: int, work: Callable[[], None]) -> KindSamples:
    """Samples all threads of a process during `work`."""
    with tempfile.TemporaryDirectory() as scratch:
        profile = Path(scratch, "perf.data")
        # perf records while its child runs: from the child's first line until its input ends.
        command = [*_RECORD, f"--output={profile}", f"--pid={pid}", "--", "sh", "-c", "echo; cat"]
        pipe = subprocess.PIPE
        with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True) as perf:
            assert perf.stdout is not None
            if perf.stdout.readline():
                work()
            _, complaint = perf.communicate()
        if perf.returncode:
            raise SystemExit(f"perf could not record:\n{complaint}")
        command = ["perf", "script", f"--input={profile}", "--fields=ip,sym,dso", "--no-inline"]
        stacks = subprocess.run(command, capture_output=True, text=True, check=True).stdout.split("\n\n")
    return Counter(classify(frames) for stack in stacks if (frames := _FRAME.findall(stack)))


def print_kinds(build: str, samples: KindSamples) -> None:
    total = samples.total()
    percents: dict[str, Counter[TimeKind]] = {}
    for (function, kind), count in samples.items():
        for row in ("(total)", function):
            percents.setdefault(row, Counter())[kind] += 100 * count / total
    print(f"\n{'total':>6}{''.join(f'{kind:>12}' for kind in TimeKind)}  % of {total:,} samples from {build}")
    for row, kinds in sorted(percents.items(), key=lambda pair: -pair[1].total()):
        if kinds.total() >= _LEAST_PERCENT:
            print(f"{kinds.total():6.1f}{''.join(f'{kinds[kind]:12.1f}' for kind in TimeKind)}  {row}")
    if not any(kind is TimeKind.KERNEL for _, kind in samples):
        print("Kernel time was not sampled: run as root, or set kernel.perf_event_paranoid to 1.")
