"""Injects faults on three concurrent tracks, each with one fault at a time: brokers, the network and the object store.

A fault that destroys data, such as a wiped disk or a flipped bit, needs another intact replica. It therefore waits
until the network is healthy, all replicas are in sync, and no other broker has an unrepaired bit.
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
from tools.chaos.links import LinkConditions, between, bridge, towards
from tools.chaos.network import OUTSIDE
from tools.chaos.nodes import ChaosNode, NodeError
from tools.chaos.replicas import Flip
from tools.chaos.store import ChaosStore
from tools.chaos.timeline import FaultTimeline
from tools.harness.cluster import SPRAWL_ADMIN

_REDUNDANCY_SECONDS: Final = 60.0
"""Longest wait for a healthy cluster before a destructive fault."""
_TRACKS: Final = {"process": OF_PROCESS, "network": OF_NETWORK, "store": OF_STORE}


@dataclass
class FaultTrack:
    name: str
    faults: Iterator[ChaosFault]
    now: str = ""
    """A description of the current fault, or an empty string."""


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
        """`whole` returns True if all replicas are in sync. `problem` is called if a broker misbehaves."""
        self.fired: Counter[ChaosKind] = Counter()
        self.skipped: Counter[ChaosKind] = Counter()
        self.flips: list[Flip] = []
        self._cluster = cluster
        self._timeline = timeline
        self._whole = whole
        self._topic = topic
        self._problem = problem
        self._store = store
        self._stopping = threading.Event()
        self._network_lock = threading.Lock()
        """Held during a network fault or a destructive fault, so that the two never overlap."""
        self._threads: list[threading.Thread] = []
        numbers = [node.number for node in cluster.nodes]
        self.tracks = []
        for name, track_kinds in _TRACKS.items():
            chosen = [kind for kind in kinds if kind in track_kinds]
            if chosen:
                rng = random.Random(f"{name} {seed}")
                targets = [NOWHERE] if name == "store" else numbers
                self.tracks.append(FaultTrack(name, draw(rng, targets, chosen, pause=pause)))

    def start(self) -> None:
        """Starts injecting faults."""
        self._stopping.clear()
        self._threads = [
            threading.Thread(target=self._run_track, args=(track,), name=track.name) for track in self.tracks
        ]
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        """Ends all faults, and waits until they are undone."""
        self._stopping.set()
        for thread in self._threads:
            thread.join()

    def _run_track(self, track: FaultTrack) -> None:
        for fault in track.faults:
            if self._stopping.wait(fault.pause):
                return
            track.now = " ".join(
                [fault.kind.value, *(f"{name} {number}" for name, number in _location_of(fault).items())]
            )
            try:
                if fault.kind in OF_NETWORK:
                    with self._network_lock:
                        self._break_network(fault)
                elif fault.kind in OF_STORE:
                    self._break_store(fault)
                elif fault.kind in DAMAGING:
                    self._damage(fault)
                else:
                    self._break_process(fault)
            except (NodeError, OSError, subprocess.SubprocessError) as error:
                self._timeline.observe("problem", node=fault.node, fault=fault.kind.value, error=str(error))
                self._problem(f"{fault.kind.value}: {error}")
            finally:
                track.now = ""

    # -- the network ------------------------------------------------------------------------------------------

    def _break_network(self, fault: ChaosFault) -> None:
        numbers = [node.number for node in self._cluster.nodes]
        others = [each for each in numbers if each != fault.node]
        conditions = LinkConditions(blocked=True)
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
                conditions = LinkConditions(delay=delay, jitter=delay / 5)
            case _:
                links = between([fault.node], [*others, OUTSIDE])
                conditions = LinkConditions(loss=0.02 + 0.25 * fault.chance**2)
        self._begin(fault, **_fault_details(conditions))
        self._cluster.network.set(links, conditions)
        try:
            self._stopping.wait(fault.seconds)
        finally:
            self._cluster.network.clear()
            self._end(fault)

    # -- the object store -------------------------------------------------------------------------------------

    def _break_store(self, fault: ChaosFault) -> None:
        store = self._store
        assert store is not None, "no store, no such faults"
        self._begin(fault)
        inject, undo = (store.kill, store.start) if fault.kind is ChaosKind.STORE_GONE else (store.freeze, store.thaw)
        inject()
        try:
            self._stopping.wait(fault.seconds)
        finally:
            undo()
        self._end(fault)

    # -- processes and disks ----------------------------------------------------------------------------------

    def _break_process(self, fault: ChaosFault) -> None:
        node = self._cluster.node(fault.node)
        self._begin(fault)
        match fault.kind:
            case ChaosKind.KILL:
                with self._cluster.down(node):
                    node.kill()
                    self._stopping.wait(fault.seconds)
                    node.start()
            case ChaosKind.RESTART:
                with self._cluster.down(node):
                    began = time.monotonic()
                    try:
                        node.stop()
                    finally:
                        self._timeline.observe("stopped", node=node.number, seconds=round(time.monotonic() - began, 2))
                        self._stopping.wait(fault.seconds)
                        node.start()
            case ChaosKind.PAUSE:
                node.freeze()
                try:
                    self._stopping.wait(fault.seconds)
                finally:
                    node.thaw()
            case ChaosKind.FULL:
                self._timeline.observe("filled", node=node.number, bytes=node.fill())
                try:
                    self._stopping.wait(fault.seconds)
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
            self._stopping.wait(fault.seconds)
            for node in self._cluster.nodes:
                node.start()

    def _drain(self, node: ChaosNode, fault: ChaosFault) -> None:
        self._run_broker_command("drain", node.number, "--no-wait")
        try:
            self._stopping.wait(fault.seconds / 2)
            if fault.chance < 0.3:
                with self._cluster.down(node):
                    self._timeline.observe("killed while it drains", node=node.number)
                    node.kill()
                    node.start()
            self._stopping.wait(fault.seconds / 2)
        finally:
            for _ in range(30):
                if self._run_broker_command("resume", node.number):
                    break
                time.sleep(1.0)
            else:
                self._problem(f"drain: node {node.number} could not be resumed within 30 tries")

    def _run_broker_command(self, subcommand: str, number: int, *options: str) -> bool:
        command = [str(SPRAWL_ADMIN), "broker", subcommand, str(number), *options, "-b", self._cluster.bootstrap]
        try:
            done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=30)
        except subprocess.TimeoutExpired:
            self._timeline.observe(f"{subcommand} was not answered", node=number)
            return False
        output = " ".join((done.stdout + done.stderr).split())[-160:]
        self._timeline.observe(f"{subcommand} ended", node=number, exit=done.returncode, said=output)
        return done.returncode == 0

    def _damage(self, fault: ChaosFault) -> None:
        node = self._cluster.node(fault.node)
        with self._network_lock:
            if not self._until_redundant(node):
                self.skipped[fault.kind] += 1
                self._timeline.observe("skipped", node=fault.node, fault=fault.kind.value, why="not all in sync")
                return
            self._begin(fault)
            with self._cluster.down(node):
                node.kill()
                if fault.kind is ChaosKind.WIPE:
                    node.wipe()
                    self._stopping.wait(fault.seconds)
                    node.format(self._cluster.cluster_id, self._cluster.secret)
                else:
                    self._flip(node, fault)
                    self._stopping.wait(fault.seconds)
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

    def _until_redundant(self, victim: ChaosNode) -> bool:
        """Waits until the cluster can survive the loss of this broker's data. Returns False on a timeout."""
        end = time.monotonic() + _REDUNDANCY_SECONDS
        while time.monotonic() < end and not self._stopping.is_set():
            latent = any(
                flip.is_unrepaired for flip in self.flips if not flip.segment.is_relative_to(victim.data_directory)
            )
            if not latent and self._whole():
                return True
            self._stopping.wait(1.0)
        return False

    def _begin(self, fault: ChaosFault, **details: object) -> None:
        self.fired[fault.kind] += 1
        self._timeline.observe(
            f"fault {fault.kind.value}", **_location_of(fault), seconds=round(fault.seconds, 1), **details
        )

    def _end(self, fault: ChaosFault) -> None:
        self._timeline.observe(f"healed {fault.kind.value}", **_location_of(fault))


def _location_of(fault: ChaosFault) -> dict[str, int]:
    return {} if fault.node == NOWHERE else {"node": fault.node}


def _fault_details(conditions: LinkConditions) -> dict[str, object]:
    if conditions.blocked:
        return {}
    return {name: round(value, 3) for name, value in (("delay", conditions.delay), ("loss", conditions.loss)) if value}
