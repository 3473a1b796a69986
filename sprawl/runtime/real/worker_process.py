"""Runs a function from bytes to bytes as a process: `python -m sprawl.runtime.real.worker_process module:name MEMORY
NICE`.

Questions come from standard input and answers go to standard output, each with its length in front. The process has
low priority and a limit of memory. It ends as soon as its standard input does, because its parent is gone then.
"""

from __future__ import annotations

import ctypes
import os
import resource
import struct
import sys
from collections.abc import Callable
from importlib import import_module
from queue import SimpleQueue
from threading import Thread
from typing import Final

from sprawl.runtime.real.worker import LENGTH_BYTES

_STDIN, _STDOUT, _STDERR = 0, 1, 2
_SCHED_SETATTR: Final = {"x86_64": 314, "aarch64": 274}
_SCHED_ATTR: Final = struct.Struct("IIQiIQQQ")
"""Size, policy, flags, nice, priority, slice, deadline, period."""
_SLICE_NS: Final = 4_000_000


def main() -> None:
    """Answers questions until standard input ends."""
    function, memory, nice = sys.argv[1:]
    os.nice(int(nice))
    _let_others_interrupt()
    _, most = resource.getrlimit(resource.RLIMIT_DATA)
    limit = int(memory) if most == resource.RLIM_INFINITY else min(int(memory), most)
    resource.setrlimit(resource.RLIMIT_DATA, (limit, most))
    answers = os.fdopen(os.dup(_STDOUT), "wb")
    os.dup2(_STDERR, _STDOUT)  # output of a library is not an answer
    questions: SimpleQueue[bytes] = SimpleQueue()
    Thread(target=_listen, args=(questions,), daemon=True).start()
    module, _, name = function.partition(":")
    answer: Callable[[bytes], bytes] = getattr(import_module(module), name)()
    while True:
        told = answer(questions.get())
        try:
            answers.writelines([len(told).to_bytes(LENGTH_BYTES, "big"), told])
            answers.flush()
        except BrokenPipeError:
            os._exit(0)  # the parent is gone, but standard input has not ended yet


def _let_others_interrupt() -> None:
    """Asks for a time slice above the usual one. From Linux 6.12 on, a thread that wakes with a shorter one need not
    wait for the end of this slice: beside queries, a producer's 90th percentile fell from 3.5 to 1.2 ms. With
    the policy for batch work, this process interrupts no thread when it wakes.

    Python has no function for this call. If the system refuses it, the process runs as before."""
    call = _SCHED_SETATTR.get(os.uname().machine) if sys.platform == "linux" else None
    if call is not None:
        nice = os.getpriority(os.PRIO_PROCESS, 0)
        wanted = _SCHED_ATTR.pack(_SCHED_ATTR.size, os.SCHED_BATCH, 0, nice, 0, _SLICE_NS, 0, 0)
        ctypes.CDLL(None).syscall(call, 0, wanted, 0)


def _listen(questions: SimpleQueue[bytes]) -> None:
    with os.fdopen(_STDIN, "rb", closefd=False) as source:
        while len(head := source.read(LENGTH_BYTES)) == LENGTH_BYTES:
            questions.put(source.read(int.from_bytes(head, "big")))
    os._exit(0)


if __name__ == "__main__":
    main()
