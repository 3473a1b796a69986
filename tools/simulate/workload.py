"""A workload runs clients of one kind, and checks its own promise. It knows its stage, but not the story."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar, Final
from uuid import UUID

from sprawl.base.runtime.tasks import cancel_all
from sprawl.cluster.metadata.deleted_topics import deleted_topics, find_deleted
from tools.history.ledger import HistoryError
from tools.simulate.clients import ClientLinks, Seen, create
from tools.simulate.cluster import SimulatedCluster
from tools.simulate.invariants import Invariants
from tools.simulate.losses import CLOCKS_DIFFER_MS, NamedLosses
from tools.simulate.paces import ClientPace
from tools.simulate.world import WorldChoices, WorldPlan

RECORDS: Final = "records"
"""The topic of the workload of that name. Groups read it."""
SETTLING: Final = 120.0
"""Seconds after the last fault until all must be well."""


@dataclass
class ClientStage:
    """All that a story tells its workloads."""

    cluster: SimulatedCluster
    names: list[str]
    """The nodes that clients know. The story may change the list."""
    pace: ClientPace
    choices: WorldChoices = field(default_factory=lambda: WorldChoices(WorldPlan("", 0)))
    settings_of: Callable[[str], Mapping[str, str]] = lambda topic: {}
    partitions: int = 1
    """Partitions of `RECORDS`."""
    replicas: int = 3
    min_isr: int = 2
    wrong_ms: int = CLOCKS_DIFFER_MS
    """The difference of clocks that no node notices."""
    grace: float = 4.3
    """Seconds for which a replaced leader may still answer."""
    loses_replicas: bool = False
    """True if a replica may lose records that it had."""
    has_random_disk_faults: bool = False
    """True if a fault may take the logs of a deleted topic from any broker at any time. Scripted faults call
    `record_lost_logs` instead, which excuses less."""
    offsets_expire: bool = False

    def __post_init__(self) -> None:
        self.runtime = self.cluster.world.driver.runtime
        self.invariants = Invariants(self.cluster)
        self.topics: dict[str, int] = {}
        """The number of partitions of each topic that stays until the end."""
        self._diskless: set[str] = set()
        self._lost_logs: defaultdict[UUID, set[int]] = defaultdict(set)
        """By topic, the brokers whose logs the story has destroyed."""
        self.seen = [Seen() for _ in range(self.partitions)]
        """Journals of the producers of `RECORDS`."""

    def links(self) -> ClientLinks:
        return ClientLinks(self.runtime, self.names)

    async def create(self, topic: str, partitions: int = 1, settings: Mapping[str, str] | None = None) -> None:
        """Creates a topic that stays. `settings` replace those of the story."""
        settings = self.settings_of(topic) if settings is None else settings
        await create(
            self.links(),
            topic=topic,
            partitions=partitions,
            replicas=self.replicas,
            min_isr=self.min_isr,
            settings=settings,
        )
        self.topics[topic] = partitions
        if "diskless.enable" in settings:
            self._diskless.add(topic)

    def is_diskless(self, topic: str) -> bool:
        return topic in self._diskless

    def record_lost_logs(self, broker: int, *, only_deleted: bool = False) -> None:
        """Records that the story destroys this broker's logs of the topics that exist now, or are deleted but kept."""
        image = self.invariants.newest_known_image()
        for topic in (*deleted_topics(image), *(() if only_deleted else image.topics.values())):
            self._lost_logs[topic.id].add(broker)

    def may_have_lost(self, topic_id: UUID) -> bool:
        """Returns True if the story has destroyed all complete replicas of one of a deleted topic's partitions."""
        if self.has_random_disk_faults:
            return True
        deleted = find_deleted(self.invariants.newest_known_image(), topic_id)
        brokers = self._lost_logs[topic_id]
        if deleted is None or not brokers:
            return False
        return any(brokers.issuperset(partition.complete) for partition in deleted.partitions())


class Workload(ABC):
    """`run` and `check` raise `AssertionError` for a broken promise."""

    name: ClassVar[str]
    share: ClassVar[float] = 0.3
    """Share of the worlds."""
    needs: ClassVar[tuple[str, ...]] = ()
    """Names of other workloads, which need none themselves. They are checked first."""
    is_steady: ClassVar[bool] = False
    """True if the clients go on while a cluster becomes whole again."""

    def __init__(self, stage: ClientStage) -> None:
        self._stage = stage
        self._runtime = stage.runtime
        self._links = stage.links()

    @property
    @abstractmethod
    def acknowledged(self) -> int:
        """Successes of the clients. A check without any does not count."""

    async def begin(self) -> None:
        """Creates topics, before the first fault."""
        return

    @abstractmethod
    async def run(self) -> None:
        """Runs until it is cancelled."""

    @abstractmethod
    async def check(self, losses: NamedLosses) -> None:
        """Checks that all is there but the `losses`, and that clients can go on."""

    async def _run_until(self, goal: str, holds: Callable[[], object]) -> None:
        """Lets the clients run again."""
        async with asyncio.TaskGroup() as tasks:
            running = tasks.create_task(self.run())
            for _ in range(int(4 * SETTLING)):
                await asyncio.sleep(0.25)
                if holds():
                    running.cancel()
                    return
            raise HistoryError(f"not within {SETTLING:g} s, though all is well: {goal}")


class RunningWorkloads:
    """A story can stop workloads and name losses. It cannot leave out a check."""

    def __init__(
        self,
        workloads: Sequence[Workload],
        spawn: Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]],
        losses: NamedLosses,
    ) -> None:
        self.losses = losses
        self._running = {workload: spawn(workload.run()) for workload in workloads}

    async def calm_down(self) -> None:
        """Stops all workloads but the steady ones."""
        await cancel_all([task for workload, task in self._running.items() if not workload.is_steady])

    async def stop(self) -> None:
        await cancel_all(self._running.values())


async def run_all(work: Iterable[Coroutine[Any, Any, None]]) -> None:
    async with asyncio.TaskGroup() as tasks:
        for coroutine in work:
            tasks.create_task(coroutine)
