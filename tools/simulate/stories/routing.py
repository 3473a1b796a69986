"""Runs one seed with direct routing and with relaying, and compares what clients get. Direct routing is the
reference.
"""

from __future__ import annotations

import asyncio
from random import Random
from typing import Final

from sprawl.base.wire.sasl import Credentials
from tools.simulate.clients import NamesWithLogin
from tools.simulate.cluster import SimulatedMember, services_of
from tools.simulate.links import names_of
from tools.simulate.paces import ClientPace
from tools.simulate.pairs.scenes import FAULTS, LOADS
from tools.simulate.pairs.stage import PairedStage
from tools.simulate.pairs.users import PASSWORD
from tools.simulate.story import Story
from tools.simulate.workload import ClientStage, RunningWorkloads
from tools.simulate.workloads.streams_group import streams_settings

_SCENE_SECONDS: Final = 120.0
_SHARE_FACTOR: Final = 1.5


class RoutingStory(Story):
    """Runs two load scenes and one fault scene, which the seed draws unless the option `scenes` lists them."""

    name = "routing"
    variants = 2

    def build(self) -> ClientStage:
        choices, rng = self.choices, Random(self.simulation.seed)
        known = {scene.__name__: scene for scene in (*LOADS, *FAULTS)}
        drawn = [scene.__name__ for scene in (*rng.sample(LOADS, 2), rng.choice(FAULTS))]
        self._scenes = [known[name] for name in choices.option("scenes", drawn)]
        self._routing = "direct" if self.earlier is None else "any"
        pace = ClientPace.drawn(choices.rng("pace"))
        self.paired = PairedStage(
            self.simulation, self._routing, lambda node_id: choices.start_settings(node_id) | streams_settings(pace)
        )
        self.paired.is_harsh = choices.option("harsh", False)
        names = NamesWithLogin(names_of(self.paired.cluster), Credentials("SCRAM-SHA-256", "sound", PASSWORD))
        return ClientStage(self.paired.cluster, names, pace, choices, partitions=2)

    async def begin(self) -> None:
        await self.paired.start()

    async def play(self, workloads: RunningWorkloads) -> None:
        members = self.stage.cluster.members.values()
        for scene in self._scenes:
            title = f"{self._routing}: {scene.__name__}"
            try:
                rng = Random(f"{self.simulation.seed} {scene.__name__}")
                await asyncio.wait_for(scene(self.paired, rng), _SCENE_SECONDS)
            except TimeoutError:
                raise AssertionError(f"{title}: clients stand still") from None
            self.paired.dismiss_users()
            await asyncio.sleep(2.5)  # sessions outlast their connections
            for member in members:
                assert not member.endings, f"{title}: {member.name} has failed: {member.endings}"
                assert await _frees_response_memory(member), (
                    f"{title}: {member.name} holds answers for clients that have gone"
                )
            self.done[scene.__name__] += 1
        self.simulation.links.heal()
        for member in members:
            if not member.up:
                member.restart()

    async def finish(self) -> None:
        self.simulation.check_errors()
        if self.earlier is None:
            return
        direct, any_node = self.earlier.paired.notes, self.paired.notes
        for name, fact in direct.facts.items():
            assert any_node.facts[name] == fact, f"{name}: {any_node.facts[name]} through any node, {fact} direct"
        for name, counts in direct.shares.items():
            pairs = zip(counts, any_node.shares[name], strict=True)
            assert all(max(pair) <= _SHARE_FACTOR * min(pair) for pair in pairs), (
                f"{name} gets {any_node.shares[name]} through any node, {counts} direct"
            )
        for name, (seconds, slack) in direct.seconds.items():
            relayed = any_node.seconds[name][0]
            assert relayed <= 2 * seconds + slack, (
                f"{name} takes {relayed:.2f} s through any node, {seconds:.2f} s direct"
            )


async def _frees_response_memory(member: SimulatedMember) -> bool:
    """Returns True if the node frees all response memory. Polls repeatedly, because the workloads also use some."""
    for _ in range(50):
        if not member.up or not services_of(member).listeners.answers.taken:
            return True
        await asyncio.sleep(0.1)
    return False
