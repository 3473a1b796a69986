"""Crashes a simulated host before a chosen disk change: its k-th write, fsync, rename or removal.

`Tripwire.runtime` wraps a runtime. Every method of its files and stores counts as a change unless it is listed as
read-only, so that new methods are covered automatically.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, cast

from sprawl.base.runtime import Runtime

_READS: Final = frozenset(
    {"absolute", "exists", "free_bytes", "identity", "list", "has_spare_descriptors", "modified_ms", "read_bytes"}
    | {"total_bytes", "close", "part", "read", "read_now", "get", "scan", "scan_back"}
)
_SYNCS: Final = ("sync", "flush")
"""Name prefixes of the methods that only make earlier changes durable."""


class Tripwire:
    def __init__(self, at: int, trip: Callable[[], None], *, power: bool = True) -> None:
        """Calls `trip` before change number `at`, counted from 0 once `armed` is set.

        With `power=False` only the process dies, so fsyncs do not count, because they do not change what it finds
        afterward.
        """
        self.armed = False
        self.passed = 0
        self.tripped_by = ""
        """The change before which the wire tripped, such as `rename /data/orders-0`; empty until then."""
        self._at = at
        self._trip = trip
        self._power = power

    @property
    def tripped(self) -> bool:
        return bool(self.tripped_by)

    def touch(self, method: str, path: str) -> None:
        if not self.armed or self.tripped or (method.startswith(_SYNCS) and not self._power):
            return
        if self.passed == self._at:
            self.tripped_by = f"{method} {path}"
            self._trip()
        self.passed += 1

    def runtime(self, runtime: Runtime) -> Runtime:
        return cast(Runtime, _WiredRuntime(runtime, self))


class _WiredRuntime:
    def __init__(self, runtime: Runtime, wire: Tripwire) -> None:
        self._runtime = runtime
        self._wire = wire
        self.files = _Wired(runtime.files, wire, "")

    def __getattr__(self, name: str) -> Any:
        return getattr(self._runtime, name)

    def open_kv(self, path: str) -> Any:
        return _Wired(self._runtime.open_kv(path), self._wire, path)


class _Wired:
    """A proxy for a file system, a file or a key-value store, which counts its changes."""

    def __init__(self, target: Any, wire: Tripwire, path: str) -> None:
        """Wraps `target`. `path` is empty for a file system, whose methods take a path as their first argument."""
        self._target = target
        self._wire = wire
        self._path = path

    def __getattr__(self, name: str) -> Any:
        attribute = getattr(self._target, name)
        if name in _READS or not callable(attribute):
            return attribute

        def change(*arguments: Any, **options: Any) -> Any:
            self._wire.touch(name, self._path or str(arguments[0]))
            return attribute(*arguments, **options)

        return change

    def open(self, path: str, *, create: bool = False) -> Any:
        if create:
            self._wire.touch("create", path)
        return _Wired(self._target.open(path, create=create), self._wire, path)
