"""The production `Runtime`: the host's clock, sockets and disk, with RocksDB and SQLite, on uvloop.

`RealRuntime` implements `sprawl.base.runtime.interface`, and `run(main)` starts the event loop. This package makes no
decisions. It reports failures as `OSError`, and leaves their handling to the caller.
"""

from sprawl.base.runtime.real.runtime import RealRuntime, loop_factory, run

__all__ = ["RealRuntime", "loop_factory", "run"]
