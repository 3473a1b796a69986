"""A deterministic `Runtime` with virtual time, and with a network and disks that can fail. One seed decides everything.

Read `simulation.py` first. A simulation has one scheduler (`scheduler.py`) and one network (`fabric.py`). Each host
(`node.py`) has a disk (`disk.py`) and runs one process at a time, with its own event loop (`loop.py`) and `Runtime`
(`runtime.py`). The broker's code runs on it unchanged.
"""

from tools.simulated_runtime.disk import SimulatedDisk
from tools.simulated_runtime.fabric import Link, Links
from tools.simulated_runtime.node import NodeDownError, SimulatedNode
from tools.simulated_runtime.runtime import SimulatedRuntime
from tools.simulated_runtime.scheduler import DeadlockError, TimeLimitError
from tools.simulated_runtime.simulation import Simulation, UncaughtError

__all__ = [
    "DeadlockError",
    "Link",
    "Links",
    "NodeDownError",
    "SimulatedDisk",
    "SimulatedNode",
    "SimulatedRuntime",
    "Simulation",
    "TimeLimitError",
    "UncaughtError",
]
