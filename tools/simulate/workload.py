"""A workload runs clients of one kind and checks their guarantees. It depends on the stage, but not on the story."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, ClassVar, Final
from uuid import UUID

from sprawl.base.runtime.tasks import cancel_all
from sprawl.cluster.metadata.deleted_topics import deleted_topics, find_deleted
from tools.history.ledger import HistoryError
from tools.simulate.clients import ClientLinks, ProducerHistory, create
from tools.simulate.cluster import SimulatedCluster
from tools.simulate.invariants import Invariants
from tools.simulate.losses import CLOCKS_DIFFER_MS, NamedLosses
from tools.simulate.paces import ClientPace
from tools.simulate.world import WorldChoices, WorldPlan

RECORDS: Final = "records"
"""The topic of the `records` workload, which the group workloads consume."""
SETTLING: Final = 120.0
"""Seconds after the last fault within which the cluster must recover."""


@dataclass
class ClientStage:
    """The cluster and the parameters that a story provides to its workloads."""

    cluster: SimulatedCluster
    names: list[str]
    """The clients' bootstrap servers. The story may change the list."""
    pace: ClientPace
    choices: WorldChoices = field(default_factory=lambda: WorldChoices(WorldPlan("", 0)))
    settings_of: Callable[[str], Mapping[str, str]] = lambda topic: {}
    partitions: int = 1
    """Partitions of `RECORDS`."""
    replicas: int = 3
    min_isr: int | None = 2
    wrong_ms: int = CLOCKS_DIFFER_MS
    """The largest clock skew that the nodes do not detect."""
    grace: float = 4.3
    """Seconds for which a deposed leader may still respond."""
    loses_replicas: bool = False
    """True if a replica may lose records that it had."""
    offsets_expire: bool = False

    def __post_init__(self) -> None:
        self.runtime = self.cluster.world.driver.runtime
        self.invariants = Invariants(self.cluster)
        self.topics: dict[str, int] = {}
        """The number of partitions of each topic that stays until the end."""
        self._diskless: set[str] = set()
        self._lost_logs: defaultdict[UUID, set[int]] = defaultdict(set)
        """By topic, the brokers whose logs the story has destroyed."""
        self._failing_disks: list[int] = []
        self.seen = [ProducerHistory() for _ in range(self.partitions)]
        """The histories of the producers of `RECORDS`."""

    def links(self) -> ClientLinks:
        return ClientLinks(self.runtime, self.names)

    async def create(self, topic: str, partitions: int = 1, settings: Mapping[str, str] | None = None) -> None:
        """Creates a topic that exists until the end. `settings` replace those of the story."""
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

    def record_lost_logs(self, broker: int, *, only_deleted: bool = False, directory: str = "") -> None:
        """Records that the story destroys this broker's logs of the topics that exist now, or are deleted but kept.

        If `directory` names a partition's directory, only its topic is affected.
        """
        image = self.invariants.newest_known_image()
        for topic in (*deleted_topics(image), *(() if only_deleted else image.topics.values())):
            if not directory or directory.startswith(f"{topic.name}-"):
                self._lost_logs[topic.id].add(broker)

    @contextmanager
    def losing_logs(self, broker: int, directory: str = "") -> Iterator[None]:
        """Like `record_lost_logs`, for a fault that lasts, and therefore also affects the topics created meanwhile."""
        self._failing_disks.append(broker)
        try:
            yield
        finally:
            self._failing_disks.remove(broker)
            self.record_lost_logs(broker, directory=directory)

    def may_have_lost(self, topic_id: UUID) -> bool:
        """Returns True if the story has destroyed all complete replicas of one of a deleted topic's partitions."""
        deleted = find_deleted(self.invariants.newest_known_image(), topic_id)
        brokers = self._lost_logs[topic_id].union(self._failing_disks)
        if deleted is None or not brokers:
            return False
        return any(brokers.issuperset(partition.complete) for partition in deleted.partitions())


class Workload(ABC):
    """The base class of workloads. `run` and `check` raise `AssertionError` if a guarantee is violated."""

    name: ClassVar[str]
    share: ClassVar[float] = 0.3
    """The fraction of worlds that run this workload."""
    needs: ClassVar[tuple[str, ...]] = ()
    """The workloads that this one depends on. They are checked first, and have no dependencies themselves."""
    is_steady: ClassVar[bool] = False
    """True if the clients keep running while the cluster recovers."""

    def __init__(self, stage: ClientStage) -> None:
        self._stage = stage
        self._runtime = stage.runtime
        self._links = stage.links()

    @property
    @abstractmethod
    def acknowledged(self) -> int:
        """The number of acknowledged operations. A check without any does not count as coverage."""

    async def begin(self) -> None:
        """Creates topics, before the first fault."""
        return

    @abstractmethod
    async def run(self) -> None:
        """Runs until it is cancelled."""

    @abstractmethod
    async def check(self, losses: NamedLosses) -> None:
        """Checks that nothing but the `losses` is missing, and that clients can make progress."""

    async def _run_until(self, goal: str, holds: Callable[[], object]) -> None:
        """Runs the clients again until `holds` returns true. Raises `HistoryError` on timeout."""
        async with asyncio.TaskGroup() as tasks:
            running = tasks.create_task(self.run())
            for _ in range(int(4 * SETTLING)):
                await asyncio.sleep(0.25)
                if holds():
                    running.cancel()
                    return
            raise HistoryError(f"not within {SETTLING:g} s, though all is well: {goal}")


class RunningWorkloads:
    """A story's handle on its workloads. It can stop them and declare losses, but cannot skip their checks."""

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
