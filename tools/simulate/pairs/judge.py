"""Compares two worlds of one seed. Direct routing says what is right."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from random import Random
from typing import Final

from tools.simulate.pairs.scenes import FAULTS, LOADS, Scene
from tools.simulate.pairs.stage import ClientNotes, PairedStage, services_of
from tools.simulated_runtime import Simulation
from tools.simulated_runtime.simulation import UncaughtError

_SCENE_SECONDS: Final = 60.0


def difference(seed: int, scenes: Sequence[Scene] = ()) -> str:
    """Returns an empty text if both worlds agree. Without `scenes`, the seed chooses two loads and a fault."""
    rng = Random(seed)
    scenes = scenes or [*rng.sample(LOADS, 2), *rng.choices(FAULTS, [3, 3, 1])]
    notes: list[ClientNotes] = []
    for routing in ("direct", "any"):
        with Simulation(seed) as world:
            try:
                notes.append(world.run(_play(PairedStage(world, routing), scenes)))
            except (AssertionError, UncaughtError) as problem:
                return f"seed {seed}: {routing}: {problem}"
    direct, any_node = notes
    for name, fact in direct.facts.items():
        if any_node.facts[name] != fact:
            return f"seed {seed}: {name}: {any_node.facts[name]} through any node, {fact} direct"
    for name, (seconds, slack) in direct.seconds.items():
        if any_node.seconds[name][0] > 2 * seconds + slack:
            return (
                f"seed {seed}: {name} takes {any_node.seconds[name][0]:.2f} s through any node, {seconds:.2f} s direct"
            )
    return ""


async def _play(stage: PairedStage, scenes: Sequence[Scene]) -> ClientNotes:
    await stage.start()
    for scene in scenes:
        try:
            await asyncio.wait_for(scene(stage, Random(f"{stage.world.seed} {scene.__name__}")), _SCENE_SECONDS)
        except TimeoutError:
            raise AssertionError(f"{scene.__name__}: clients stand still") from None
        stage.dismiss_users()
        await asyncio.sleep(2.5)  # sessions outlast their connections
        for member in stage.cluster.members.values():
            assert not member.endings, f"{scene.__name__}: {member.name} has failed: {member.endings}"
            held = services_of(member).listeners.answers.taken if member.up else 0
            assert not held, f"{scene.__name__}: {member.name} holds {held} bytes for clients that have gone"
    stage.cluster.stop()
    return stage.notes
