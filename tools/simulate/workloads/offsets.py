"""Commits offsets for groups without members, and checks that no acknowledged commit is lost."""

from __future__ import annotations

from tools.simulate.consumers import SimulatedCommitter
from tools.simulate.losses import NamedLosses
from tools.simulate.workload import RECORDS, ClientStage, Workload, run_all


class OffsetCommits(Workload):
    name = "offsets"
    share = 0.7
    needs = ("records",)
    is_steady = True

    def __init__(self, stage: ClientStage, prefix: str = "group") -> None:
        super().__init__(stage)
        self.committers = [
            SimulatedCommitter(
                stage.runtime,
                stage.links(),
                f"{prefix}-{number}",
                RECORDS,
                number % stage.partitions,
                stage.pace.commits,
            )
            for number in range(2)
        ]

    @property
    def acknowledged(self) -> int:
        return sum(committer.acknowledged + 1 for committer in self.committers)

    async def run(self) -> None:
        await run_all(committer.run() for committer in self.committers)

    async def check(self, losses: NamedLosses) -> None:
        for committer in self.committers:
            await committer.journal.check(self._links, losses)
