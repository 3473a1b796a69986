"""A serving node never waits for a sync on its event loop."""

import asyncio
import traceback
from collections import Counter

import pytest

from sprawl.cluster.metadata.voters import load_quorum_state
from sprawl.cluster.raft.raft import Raft
from sprawl.node.node import BrokerNode
from sprawl.storage.manager import LogManager
from tests.simulated_cluster import run_cluster
from tools.simulate import write_ahead
from tools.simulate.run import simulate
from tools.simulate.world import WorldPlan
from tools.simulated_runtime.files import SimulatedFileSystem
from tools.simulated_runtime.keyvalue import SimulatedState, SimulatedStore
from tools.simulated_runtime.runtime import SimulatedRuntime

BLOCKING = [
    (SimulatedFileSystem, "sync_dir"),
    (SimulatedFileSystem, "write_atomic"),
    (SimulatedStore, "flush"),
    (SimulatedState, "__setitem__"),
]


class SyncWatch:
    """Counts the blocking syncs of processes in which a `starting` object has started, by their callers."""

    def __init__(self, monkeypatch, starting):
        self.on_loop = Counter()
        self.in_threads = Counter()
        self._started = set()
        self._is_in_thread = False
        start, in_thread = starting.start, SimulatedRuntime.in_thread

        async def saved_start(node):
            await start(node)
            self._started.add(node._runtime._process)

        monkeypatch.setattr(starting, "start", saved_start)
        monkeypatch.setattr(SimulatedRuntime, "in_thread", lambda runtime, work: in_thread(runtime, self._marked(work)))
        for owner, name in BLOCKING:
            monkeypatch.setattr(owner, name, self._counted(getattr(owner, name)))

    def _marked(self, work):
        def marked():
            self._is_in_thread = True
            try:
                return work()
            finally:
                self._is_in_thread = False

        return marked

    def _counted(self, sync):
        def counted(target, *arguments):
            if target._process in self._started:
                if self._is_in_thread:
                    self.in_threads[sync.__name__] += 1
                else:
                    self.on_loop[" > ".join(frame.name for frame in traceback.extract_stack(limit=6))] += 1
            return sync(target, *arguments)

        return counted


@pytest.mark.long
def test_logs_sync_only_in_threads_whatever_is_done_to_them(monkeypatch):
    watch = SyncWatch(monkeypatch, LogManager)
    counts = write_ahead.simulate(1)
    assert counts["compactions"] and counts["truncations"] and counts["deletions"]
    assert not watch.on_loop
    assert {"sync_dir", "write_atomic", "flush"} <= watch.in_threads.keys()


@pytest.mark.long
def test_nodes_with_faults_sync_only_in_threads(monkeypatch):
    watch = SyncWatch(monkeypatch, BrokerNode)
    outcome = simulate(
        WorldPlan("faults", 1, 5, ["offsets", "compacted", "recreated", "transactions"], {"pace": "dense"})
    )
    assert not outcome.problem
    assert not watch.on_loop
    assert {"sync_dir", "write_atomic", "__setitem__"} <= watch.in_threads.keys()


def test_votes_are_on_both_disks_before_they_count(monkeypatch):
    stored_epochs, on_vote_response = [], Raft.on_vote_response
    in_disk_thread = SimulatedRuntime.in_disk_thread

    async def late(runtime, work):
        await asyncio.sleep(0.02 * int(runtime._process.node.name[1:]) ** 2)
        return await in_disk_thread(runtime, work)

    async def resign(replica):
        if replica.leading:
            replica.decide(lambda raft, now: raft.resign("for a test", now))

    async def scenario(cluster):
        def counted(raft, voter, asked, answer, now):
            if answer.granted and not asked.pre_vote:
                for node_id in (raft.me.node_id, voter.node_id):
                    on_disk = cluster.members[node_id].node.services.quorum._state._state
                    stored_epochs.append(load_quorum_state(on_disk).epoch - answer.epoch)
            on_vote_response(raft, voter, asked, answer, now)

        monkeypatch.setattr(Raft, "on_vote_response", counted)
        cluster.start()
        await asyncio.sleep(5)
        monkeypatch.setattr(SimulatedRuntime, "in_disk_thread", late)
        for _ in range(3):
            for member in cluster.members.values():
                await member.machine.run(resign(member.node.services.quorum._replica))
            await asyncio.sleep(3)

    run_cluster(scenario, 3, seed=3, limit=60, start=False)
    assert stored_epochs
    assert min(stored_epochs) >= 0
