"""The runtime of a node in production: the machine's clock, sockets, disk, RocksDB and SQLite, on uvloop.

In: `run(main)` and `RealRuntime()`. Out: every part of `sprawl.base.runtime.interface`, backed by the operating system.
Never: a decision. What goes wrong outside comes back as `OSError`; what to do about it is the caller's business.
"""

from sprawl.base.runtime.real.runtime import RealRuntime, loop_factory, run

__all__ = ["RealRuntime", "loop_factory", "run"]
