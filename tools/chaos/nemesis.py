"""Injects faults in three channels: nodes and their disks, the network, and the object store, one fault at a time each.

Faults that destroy data (a wiped disk, a flipped bit) wait until nothing else is wrong, all replicas are in sync,
and no other node has an unrepaired bit, because another replica must still have the data. `rest` ends all faults and
returns once they are undone.
"""

from __future__ import annotations

import random
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Final

from tools.chaos.cluster import ChaosCluster
from tools.chaos.faults import DAMAGING, NOWHERE, OF_NETWORK, OF_PROCESS, OF_STORE, ChaosFault, ChaosKind, draw
from tools.chaos.links import Weather, between, bridge, towards
from tools.chaos.network import OUTSIDE
from tools.chaos.nodes import ADMIN, ChaosNode, NodeError
from tools.chaos.replicas import Flip
from tools.chaos.store import ChaosStore
from tools.chaos.timeline import FaultTimeline

_WHOLE_SECONDS: Final = 60.0
"""Longest wait for a healthy cluster before a destructive fault."""
_CHANNELS: Final = {"process": OF_PROCESS, "network": OF_NETWORK, "store": OF_STORE}


@dataclass
class Lane:
    name: str
    faults: Iterator[ChaosFault]
    now: str = ""
    """The fault that is on."""


class ChaosNemesis:
    def __init__(
        self,
        cluster: ChaosCluster,
        timeline: FaultTimeline,
        *,
        seed: int,
        kinds: Sequence[ChaosKind],
        pause: float,
        whole: Callable[[], bool],
        topic: str,
        problem: Callable[[str], None],
        store: ChaosStore | None = None,
    ) -> None:
        """`whole`: whether all replicas are in sync. `problem` is told what a node must not do."""
        self.fired: Counter[ChaosKind] = Counter()
        self.skipped: Counter[ChaosKind] = Counter()
        self.flips: list[Flip] = []
        self._cluster = cluster
        self._timeline = timeline
        self._whole = whole
        self._topic = topic
        self._problem = problem
        self._store = store
        self._resting = threading.Event()
        self._network = threading.Lock()
        """Held while the network is harmed; and by damage, so that it is not."""
        self._threads: list[threading.Thread] = []
        numbers = [node.number for node in cluster.nodes]
        self.channels = []
        for name, of_lane in _CHANNELS.items():
            chosen = [kind for kind in kinds if kind in of_lane]
            if chosen:
                rng = random.Random(f"{name} {seed}")
                struck = [NOWHERE] if name == "store" else numbers
                self.channels.append(Lane(name, draw(rng, struck, chosen, pause=pause)))

    def act(self) -> None:
        """Begins to do harm."""
        self._resting.clear()
        self._threads = [
            threading.Thread(target=self._walk, args=(channel,), name=channel.name) for channel in self.channels
        ]
        for thread in self._threads:
            thread.start()

    def rest(self) -> None:
        self._resting.set()
        for thread in self._threads:
            thread.join()

    def _walk(self, channel: Lane) -> None:
        for fault in channel.faults:
            if self._resting.wait(fault.pause):
                return
            channel.now = " ".join([fault.kind.value, *(f"{name} {number}" for name, number in _at(fault).items())])
            try:
                if fault.kind in OF_NETWORK:
                    with self._network:
                        self._break_network(fault)
                elif fault.kind in OF_STORE:
                    self._harm_store(fault)
                elif fault.kind in DAMAGING:
                    self._damage(fault)
                else:
                    self._harm(fault)
            except (NodeError, OSError, subprocess.SubprocessError) as error:
                self._timeline.observe("problem", node=fault.node, fault=fault.kind.value, error=str(error))
                self._problem(f"{fault.kind.value}: {error}")
            finally:
                channel.now = ""

    # -- the network ------------------------------------------------------------------------------------------

    def _break_network(self, fault: ChaosFault) -> None:
        numbers = [node.number for node in self._cluster.nodes]
        others = [each for each in numbers if each != fault.node]
        weather = Weather(blocked=True)
        match fault.kind:
            case ChaosKind.ISOLATE:
                links = between([fault.node], [*others, OUTSIDE])
            case ChaosKind.SPLIT:
                links = between([fault.node], others)
            case ChaosKind.DEAF:
                links = towards(others, [fault.node])
            case ChaosKind.MUTE:
                links = towards([fault.node], others)
            case ChaosKind.BRIDGE:
                links = bridge(numbers, fault.node)
            case ChaosKind.SLOW:
                links = between([fault.node], [*others, OUTSIDE])
                delay = 0.01 + 0.3 * fault.chance**2
                weather = Weather(delay=delay, jitter=delay / 5)
            case _:
                links = between([fault.node], [*others, OUTSIDE])
                weather = Weather(loss=0.02 + 0.25 * fault.chance**2)
        self._begin(fault, **_spoken(weather))
        self._cluster.network.set(links, weather)
        try:
            self._resting.wait(fault.seconds)
        finally:
            self._cluster.network.clear()
            self._end(fault)

    # -- the object store -------------------------------------------------------------------------------------

    def _harm_store(self, fault: ChaosFault) -> None:
        store = self._store
        assert store is not None, "no store, no such faults"
        self._begin(fault)
        harm, undo = (store.kill, store.start) if fault.kind is ChaosKind.STORE_GONE else (store.freeze, store.thaw)
        harm()
        try:
            self._resting.wait(fault.seconds)
        finally:
            undo()
        self._end(fault)

    # -- processes and disks ----------------------------------------------------------------------------------

    def _harm(self, fault: ChaosFault) -> None:
        node = self._cluster.node(fault.node)
        self._begin(fault)
        match fault.kind:
            case ChaosKind.KILL:
                with self._cluster.down(node):
                    node.kill()
                    self._resting.wait(fault.seconds)
                    node.start()
            case ChaosKind.RESTART:
                with self._cluster.down(node):
                    began = time.monotonic()
                    try:
                        node.stop()
                    finally:
                        self._timeline.observe("stopped", node=node.number, seconds=round(time.monotonic() - began, 2))
                        self._resting.wait(fault.seconds)
                        node.start()
            case ChaosKind.PAUSE:
                node.freeze()
                try:
                    self._resting.wait(fault.seconds)
                finally:
                    node.thaw()
            case ChaosKind.FULL:
                self._timeline.observe("filled", node=node.number, bytes=node.fill())
                try:
                    self._resting.wait(fault.seconds)
                finally:
                    node.make_room()
            case ChaosKind.CACHES:
                self._lose_caches(fault)
            case _:
                self._drain(node, fault)
        self._end(fault)

    def _lose_caches(self, fault: ChaosFault) -> None:
        with ExitStack() as stack:
            for node in self._cluster.nodes:
                stack.enter_context(self._cluster.down(node))
                node.kill()
            lost = [node.lose_partitions() for node in self._cluster.nodes]
            self._timeline.observe("lost", directories=sum(lost))
            self._resting.wait(fault.seconds)
            for node in self._cluster.nodes:
                node.start()

    def _drain(self, node: ChaosNode, fault: ChaosFault) -> None:
        self._broker("drain", node.number, "--no-wait")
        try:
            self._resting.wait(fault.seconds / 2)
            if fault.chance < 0.3:
                with self._cluster.down(node):
                    self._timeline.observe("killed while it drains", node=node.number)
                    node.kill()
                    node.start()
            self._resting.wait(fault.seconds / 2)
        finally:
            for _ in range(30):
                if self._broker("resume", node.number):
                    break
                time.sleep(1.0)
            else:
                self._problem(f"drain: node {node.number} could not be resumed within 30 tries")

    def _broker(self, act: str, number: int, *options: str) -> bool:
        command = [str(ADMIN), "broker", act, str(number), *options, "-b", self._cluster.bootstrap]
        try:
            done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=30)
        except subprocess.TimeoutExpired:
            self._timeline.observe(f"{act} was not answered", node=number)
            return False
        said = " ".join((done.stdout + done.stderr).split())[-160:]
        self._timeline.observe(f"{act} told", node=number, exit=done.returncode, said=said)
        return done.returncode == 0

    def _damage(self, fault: ChaosFault) -> None:
        node = self._cluster.node(fault.node)
        with self._network:
            if not self._wait_whole(node):
                self.skipped[fault.kind] += 1
                self._timeline.observe("skipped", node=fault.node, fault=fault.kind.value, why="not all in sync")
                return
            self._begin(fault)
            with self._cluster.down(node):
                node.kill()
                if fault.kind is ChaosKind.WIPE:
                    node.wipe()
                    self._resting.wait(fault.seconds)
                    node.format(self._cluster.cluster_id, self._cluster.secret)
                else:
                    self._flip(node, fault)
                    self._resting.wait(fault.seconds)
                node.start()
            self._end(fault)

    def _flip(self, node: ChaosNode, fault: ChaosFault) -> None:
        flip = node.flip(random.Random(fault.chance), self._topic)
        if flip is None:
            self._timeline.observe("nothing to flip", node=node.number)
            return
        self.flips.append(flip)
        where = flip.segment.relative_to(node.data_directory)
        self._timeline.observe("flipped", node=node.number, segment=where, at=flip.at, bit=flip.bit)

    def _wait_whole(self, struck: ChaosNode) -> bool:
        """Returns True if the cluster can bear the loss of this node's data."""
        end = time.monotonic() + _WHOLE_SECONDS
        while time.monotonic() < end and not self._resting.is_set():
            latent = any(flip.there for flip in self.flips if not flip.segment.is_relative_to(struck.data_directory))
            if not latent and self._whole():
                return True
            self._resting.wait(1.0)
        return False

    def _begin(self, fault: ChaosFault, **details: object) -> None:
        self.fired[fault.kind] += 1
        self._timeline.observe(f"fault {fault.kind.value}", **_at(fault), seconds=round(fault.seconds, 1), **details)

    def _end(self, fault: ChaosFault) -> None:
        self._timeline.observe(f"healed {fault.kind.value}", **_at(fault))


def _at(fault: ChaosFault) -> dict[str, int]:
    return {} if fault.node == NOWHERE else {"node": fault.node}


def _spoken(weather: Weather) -> dict[str, object]:
    if weather.blocked:
        return {}
    return {name: round(value, 3) for name, value in (("delay", weather.delay), ("loss", weather.loss)) if value}
