"""The entry point of a worker process, which serves requests under a memory limit.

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

from sprawl.base.runtime import collector
from sprawl.base.runtime.real.worker import LENGTH_BYTES

_STDIN = 0
_STDOUT = 1
_STDERR = 2


def main() -> None:
    """Serves requests until standard input is closed."""
    function, memory = sys.argv[1:]
    _, maximum = resource.getrlimit(resource.RLIMIT_DATA)
    limit = int(memory) if maximum == resource.RLIM_INFINITY else min(int(memory), maximum)
    resource.setrlimit(resource.RLIMIT_DATA, (limit, maximum))

    responses = os.fdopen(os.dup(_STDOUT), "wb")
    os.dup2(_STDERR, _STDOUT)  # keeps the output of libraries out of the responses
    requests: SimpleQueue[bytes] = SimpleQueue()
    Thread(target=_read_requests, args=(requests,), daemon=True).start()

    module, _, name = function.partition(":")
    collector.defer_collection()
    handler: Callable[[bytes], bytes] = getattr(import_module(module), name)()
    collector.freeze_and_tune()
    while True:
        response = handler(requests.get())
        try:
            responses.writelines([len(response).to_bytes(LENGTH_BYTES, "big"), response])
            responses.flush()
        except BrokenPipeError:
            os._exit(0)  # the parent is gone, but standard input has not ended yet
        collector.collect_recent()


def _read_requests(requests: SimpleQueue[bytes]) -> None:
    with os.fdopen(_STDIN, "rb", closefd=False) as source:
        while len(prefix := source.read(LENGTH_BYTES)) == LENGTH_BYTES:
            requests.put(source.read(int.from_bytes(prefix, "big")))
    os._exit(0)


if __name__ == "__main__":
    main()
