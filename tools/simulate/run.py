"""Composes a world from one story and some workloads, and runs it. The plan's seed determines the whole run."""

from __future__ import annotations

import asyncio
import gc
import logging
import warnings
from collections import Counter
from contextlib import nullcontext
from dataclasses import dataclass, field
from time import process_time
from typing import Final

from tools.simulate.cluster import COPY_REFUSED
from tools.simulate.flow.broker_state import tracked_relays
from tools.simulate.flow.cpu_cost import saturated_scheduler
from tools.simulate.flow.progress import ProgressCheck
from tools.simulate.losses import NamedLosses
from tools.simulate.operators.buckets import BucketStory
from tools.simulate.operators.churn import ChurnStory
from tools.simulate.operators.maintenance import MaintenanceStory
from tools.simulate.operators.mistakes import MistakeStory
from tools.simulate.operators.pauses import PauseStory
from tools.simulate.operators.repairs import RepairStory
from tools.simulate.stories.after_move import AfterMoveStory
from tools.simulate.stories.damage import DamageStory
from tools.simulate.stories.faults import DisklessStory, FaultsStory, FirewallsStory, LimpingStory, MachinesStory
from tools.simulate.stories.flow import FlowStory
from tools.simulate.stories.handovers import HandoverStory
from tools.simulate.stories.links import LinkStory, MoveStory
from tools.simulate.stories.lost_disk import LostDiskStory
from tools.simulate.stories.network import NetworkStory
from tools.simulate.stories.restore import RestoreStory
from tools.simulate.stories.rotations import AddressesStory, SecretStory
from tools.simulate.stories.routing import RoutingStory
from tools.simulate.stories.scaling import ScalingStory
from tools.simulate.stories.year import YearStory
from tools.simulate.story import Story
from tools.simulate.workload import SETTLING, RunningWorkloads, Workload, run_all
from tools.simulate.workloads.compacted import CompactedTopic
from tools.simulate.workloads.delays import SimulatedDelays
from tools.simulate.workloads.deletions import Deletions
from tools.simulate.workloads.erasures import ErasedKeys
from tools.simulate.workloads.fleeting import FleetingTopic
from tools.simulate.workloads.group import SimulatedGroup
from tools.simulate.workloads.leader_acks import LeaderAcks
from tools.simulate.workloads.offsets import OffsetCommits
from tools.simulate.workloads.records import OrderedRecords
from tools.simulate.workloads.schemas import SchemaClients
from tools.simulate.workloads.sharers import SimulatedShareGroup
from tools.simulate.workloads.stale_answers import StaleAnswers
from tools.simulate.workloads.streams_group import SimulatedStreams
from tools.simulate.workloads.tombstones import ExpiringTombstones
from tools.simulate.workloads.transfers import Transfers
from tools.simulate.workloads.undeletions import UndoneTopic
from tools.simulate.world import WorldChoices, WorldPlan
from tools.simulated_runtime import Simulation

log = logging.getLogger(__name__)

STORIES: Final[dict[str, type[Story]]] = {
    story.name: story
    for story in (
        FaultsStory,
        DisklessStory,
        MachinesStory,
        LimpingStory,
        FirewallsStory,
        RestoreStory,
        RepairStory,
        MaintenanceStory,
        PauseStory,
        MistakeStory,
        BucketStory,
        ChurnStory,
        RoutingStory,
        LinkStory,
        MoveStory,
        YearStory,
        SecretStory,
        AddressesStory,
        ScalingStory,
        FlowStory,
        HandoverStory,
        AfterMoveStory,
        DamageStory,
        LostDiskStory,
        NetworkStory,
    )
}
WORKLOADS: Final[dict[str, type[Workload]]] = {
    workload.name: workload
    for workload in (
        OrderedRecords,
        OffsetCommits,
        StaleAnswers,
        SimulatedGroup,
        SimulatedStreams,
        SimulatedShareGroup,
        Transfers,
        LeaderAcks,
        CompactedTopic,
        ExpiringTombstones,
        ErasedKeys,
        Deletions,
        FleetingTopic,
        UndoneTopic,
        SchemaClients,
        SimulatedDelays,
    )
}
_CHECK_SECONDS: Final = 2 * SETTLING
_SATURATED: Final = "saturated"


@dataclass(slots=True)
class WorldOutcome:
    plan: WorldPlan
    problems: list[str] = field(default_factory=list)
    checked: Counter[str] = field(default_factory=Counter)
    """The number of acknowledgments that each workload had when its check began."""
    done: Counter[str] = field(default_factory=Counter)
    """Counts of the story's faults and steps."""
    virtual_seconds: float = 0.0
    cpu_seconds: float = 0.0
    events: int = 0
    digest: str = ""

    @property
    def problem(self) -> str:
        return "; ".join(self.problems)


def simulate(plan: WorldPlan) -> WorldOutcome:
    """Runs a world, and returns its outcome with any violations. Raises `ValueError` for an unknown option."""
    outcome = WorldOutcome(plan)
    began = process_time()
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", RuntimeWarning)  # of coroutines that the end of the world left unawaited
        story = None
        for _ in range(STORIES[plan.story].variants):
            if not outcome.problems:
                story = _simulate_variant(outcome, story)
        del story
        gc.collect()  # a world is full of cycles, and the next one would not free them
    outcome.cpu_seconds = process_time() - began
    return outcome


def compose(simulation: Simulation, plan: WorldPlan, earlier: Story | None = None) -> tuple[Story, list[Workload]]:
    """Builds the story and the workloads of a plan. Raises `ValueError` for an unknown option."""
    choices = WorldChoices(plan)
    choices.unused_options.discard(_SATURATED)
    story = STORIES[plan.story](simulation, choices, earlier)
    names = plan.workloads
    if names is None:
        drawn = [name for name, kind in WORKLOADS.items() if choices.rng(f"workload {name}").random() < kind.share]
        names = story.workloads(drawn)
    needed = {other for name in names for other in (name, *WORKLOADS[name].needs)}
    workloads = [kind(story.stage) for name, kind in WORKLOADS.items() if name in needed]
    if choices.unused_options:
        raise ValueError(f"this world has no option {', '.join(sorted(choices.unused_options))}")
    return story, workloads


def _simulate_variant(outcome: WorldOutcome, earlier: Story | None) -> Story:
    with Simulation(outcome.plan.seed, strict=False) as simulation:
        story, workloads = compose(simulation, outcome.plan, earlier)
        log.info("workloads: %s", ", ".join(workload.name for workload in workloads))
        saturation = saturated_scheduler(simulation) if outcome.plan.options.get(_SATURATED) else nullcontext()
        try:
            with tracked_relays(), saturation, story.patched():
                simulation.run(_run(story, workloads, outcome), limit=story.limit_seconds)
        except Exception as problem:
            log.exception("the world has failed")
            outcome.problems.append(_described(problem))
        for member in (member for cluster in story.clusters() for member in cluster.members.values()):
            outcome.problems += [f"{member.name} is no copy: {text}" for text in member.endings if COPY_REFUSED in text]
        outcome.done += story.done
        outcome.virtual_seconds += simulation.now - story.slept_seconds
        outcome.events += simulation.trace.count
        outcome.digest += simulation.trace.digest()
    return story


async def _run(story: Story, workloads: list[Workload], outcome: WorldOutcome) -> None:
    progress = ProgressCheck(story.simulation, story.clusters)
    async with story.background():
        await story.begin()
        await run_all(workload.begin() for workload in workloads)
        running = RunningWorkloads(workloads, story.spawn, NamedLosses(story.simulation))
        await story.play(running)
        progress.start()
        await running.stop()
        await run_all(_check(workload, running.losses, outcome) for workload in workloads if not workload.needs)
        await run_all(_check(workload, running.losses, outcome) for workload in workloads if workload.needs)
        await story.finish()

    await progress.finish()
    story.stage.cluster.stop()


async def _check(workload: Workload, losses: NamedLosses, outcome: WorldOutcome) -> None:
    outcome.checked[workload.name] += workload.acknowledged
    try:
        async with asyncio.timeout(_CHECK_SECONDS):
            await workload.check(losses)
    except Exception as problem:
        log.exception("the check of %s has failed", workload.name)
        outcome.problems.append(f"{workload.name}: {_described(problem)}")


def _described(problem: BaseException) -> str:
    while isinstance(problem, BaseExceptionGroup):
        problem = problem.exceptions[0]
    return f"{type(problem).__name__}: {problem}"
