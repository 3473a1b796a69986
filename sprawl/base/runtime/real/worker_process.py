"""Runs a function from bytes to bytes as a process with a memory limit.

    python -m sprawl.base.runtime.real.worker_process module:name MEMORY

Requests arrive on standard input and results go to standard output, each with a length prefix. The process exits when
its standard input closes, which means that its parent has exited.
"""

from __future__ import annotations

import os
import resource
import sys
from collections.abc import Callable
from importlib import import_module
from queue import SimpleQueue
from threading import Thread

from sprawl.base.runtime.real.worker import LENGTH_BYTES

_STDIN, _STDOUT, _STDERR = 0, 1, 2


def main() -> None:
    """Answers questions until standard input ends."""
    function, memory = sys.argv[1:]
    _, maximum = resource.getrlimit(resource.RLIMIT_DATA)
    limit = int(memory) if maximum == resource.RLIM_INFINITY else min(int(memory), maximum)
    resource.setrlimit(resource.RLIMIT_DATA, (limit, maximum))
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


def _listen(questions: SimpleQueue[bytes]) -> None:
    with os.fdopen(_STDIN, "rb", closefd=False) as source:
        while len(head := source.read(LENGTH_BYTES)) == LENGTH_BYTES:
            questions.put(source.read(int.from_bytes(head, "big")))
    os._exit(0)


if __name__ == "__main__":
    main()
