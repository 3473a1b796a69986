"""Process metrics: CPU, memory, open files, and event loop lag and busy time.

Gauges are read on demand, and a timer measures event loop lag. `counts` supplies the load that is gossiped to other
brokers.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections import deque
from functools import cache, partial
from pathlib import Path
from typing import Final

from sprawl import __version__
from sprawl.base.reporting.fullness import usual_delay
from sprawl.base.reporting.metrics import Registry
from sprawl.base.reporting.node_load import BUSY_SECONDS, LoopUse
from sprawl.base.runtime.real.loop_time import LoopClock, LoopTimes
from sprawl.node.collectors.cpu_limit import cpu_limit
from sprawl.node.load import ProcessCounts

LAG_SECONDS: Final = 1.0
"""Time between measurements of the event loop's lag."""
_OF_LATE: Final = 10
_PROBES: Final = 10
_PROBED_BUSY: Final = 0.3
"""A busier loop measures its lag `_PROBES` times as often, for a steady mean. An idle node is not woken for that."""
_PAGE: Final = os.sysconf("SC_PAGE_SIZE")


class ProcessMetrics:
    """The process's gauges, which exist from construction. `start` and `stop` control the lag timer."""

    def __init__(self, registry: Registry) -> None:
        registry.gauges("sprawl_build_info", "Always 1, with the version as a label.", "version").of(
            __version__
        ).value = 1
        registry.counter("process_cpu_seconds_total", "CPU time used, user and system.", cpu_seconds)
        if Path("/proc/self/statm").exists():
            registry.gauge("process_resident_memory_bytes", "Resident memory of the process.", _resident_bytes)
            registry.gauge("process_open_fds", "Open files and sockets.", _open_files)
        for what in ("read", "write"):
            if _disk_bytes(what) is not None:
                name, text = f"kafka_server_kafkaserver_linux_disk_{what}_bytes", f"Disk bytes of this process: {what}."
                registry.counter(name, text, partial(_disk_bytes, what))
        self._lag = registry.histogram("sprawl_loop_lag_seconds", "Delay of timers on the event loop.")
        self._timer: asyncio.TimerHandle | None = None
        self._worst_lag: float | None = None
        self._lags: deque[float] = deque(maxlen=_OF_LATE)
        self._probes: list[asyncio.TimerHandle] = []
        self._probed_lags: deque[float] = deque(maxlen=_OF_LATE * _PROBES)
        self._loop_clock: LoopClock | None = None
        self._has_started = False
        self._loop_times: deque[LoopTimes] = deque()
        """One for each run of the timer, back to the last one that is `BUSY_SECONDS` old."""

    def start(self) -> None:
        self._loop_clock = LoopClock()
        self._loop_times.append(self._loop_clock.read())
        self._expect(asyncio.get_running_loop())

    def forget_start(self) -> None:
        """Restarts the window of `loop_use`, because startup work does not count as load."""
        assert self._loop_clock is not None, "`start` comes first"
        self._has_started = True
        self._loop_times = deque([self._loop_clock.read()])
        self._lags.clear()
        self._probed_lags.clear()
        self.stop()  # timers that the start has delayed would report its lag at once
        self._expect(asyncio.get_running_loop())

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        for probe in self._probes:
            probe.cancel()

    def counts(self) -> ProcessCounts:
        """Returns the totals of the process so far. The lag is the longest since the last call."""
        lag, self._worst_lag = self._worst_lag, None
        received, sent = _net_bytes()
        return ProcessCounts(capacity_seconds(), received, sent, _disk_bytes("write"), lag)

    def loop_use(self) -> LoopUse:
        """Returns how the event loop has spent the last seconds. Call it on the loop.

        The usual lag is unknown until a second after `forget_start`."""
        if self._loop_clock is None:
            return LoopUse()
        now = self._loop_clock.read()
        earlier = self._loop_times[0]
        return LoopUse(
            now.busy_since(earlier),
            now.cores_since(earlier),
            longest_lag=max(self._lags, default=None),
            usual_lag=usual_delay(self._probed_lags or self._lags) if self._has_started else None,
            allowed_cores=min(1.0, cpu_limit()),
        )

    def _expect(self, loop: asyncio.AbstractEventLoop) -> None:
        due = loop.time() + LAG_SECONDS
        self._timer = loop.call_at(due, self._observe, loop, due)

    def _observe(self, loop: asyncio.AbstractEventLoop, due: float) -> None:
        late = max(0.0, loop.time() - due)
        self._lag.observe(late)
        self._worst_lag = max(late, self._worst_lag or 0.0)
        self._lags.append(late)
        assert self._loop_clock is not None, "`start` sets the timer"
        now = self._loop_clock.read()
        self._loop_times.append(now)
        while now.wall - self._loop_times[1].wall >= BUSY_SECONDS:
            self._loop_times.popleft()
        if now.busy_since(self._loop_times[0]) >= _PROBED_BUSY:
            times = [loop.time() + LAG_SECONDS * step / _PROBES for step in range(1, _PROBES + 1)]
            self._probes = [loop.call_at(at, self._probe, loop, at) for at in times]
        else:
            self._probed_lags.clear()
        self._expect(loop)

    def _probe(self, loop: asyncio.AbstractEventLoop, due: float) -> None:
        self._probed_lags.append(max(0.0, loop.time() - due))


def seconds_since_start() -> float | None:
    """Returns the time since the process started, imports included; None if the system does not report it."""
    try:
        ticks = int(_proc("stat").rpartition(")")[2].split()[19])
        return time.clock_gettime(time.CLOCK_BOOTTIME) - ticks / os.sysconf("SC_CLK_TCK")
    except OSError, AttributeError, ValueError, IndexError:
        return None


def cpu_seconds() -> float:
    """Returns the CPU time used by this process, user and system."""
    times = os.times()
    return times.user + times.system


def capacity_seconds() -> float:
    """Returns the CPU time relative to what the node can use: one core, or less if its cgroup has less."""
    return cpu_seconds() / _cores()


@cache
def _cores() -> float:
    return min(1.0, cpu_limit())


def _resident_bytes() -> float:
    return int(_proc("statm").split()[1]) * _PAGE


def _open_files() -> float:
    if count := Path("/proc/self/fd").stat().st_size:  # from Linux 6.2 on. Listing 3,000 files takes 10 ms
        return count
    return len(os.listdir("/proc/self/fd")) - 1  # noqa: PTH208 - a Path for each of 10,000 files holds up the loop


def _net_bytes() -> tuple[float | None, float | None]:
    """Returns the bytes received and sent by this machine or container, without its loopback."""
    received = sent = 0
    try:
        for line in _proc("net/dev").splitlines()[2:]:
            name, _, columns = line.partition(":")
            if name.strip() != "lo":
                counted = columns.split()
                received += int(counted[0])
                sent += int(counted[8])
    except OSError, ValueError, IndexError:
        return None, None
    return received, sent


def _disk_bytes(what: str) -> float | None:
    """Returns the bytes that this process read from or wrote to disks; None if they are not accessible."""
    try:
        counters = dict(line.split(": ") for line in _proc("io").splitlines())
        return int(counters[f"{what}_bytes"])
    except OSError, ValueError, KeyError:
        return None


def _proc(name: str) -> str:
    return Path("/proc/self", name).read_text("ascii")
