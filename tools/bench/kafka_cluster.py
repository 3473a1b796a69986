"""Several nodes of Apache Kafka on one machine."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from tools.bench.kafka_dist import KafkaDist, KafkaServer

_VOTERS: Final = 3


class KafkaCluster(KafkaServer):
    """The first of some nodes, which starts and stops the others with it. One node is a cluster, too."""

    def __init__(self, dist: KafkaDist, directory: Path, nodes: int) -> None:
        super().__init__(dist, directory / "node-1")
        self._others = [KafkaServer(dist, directory / f"node-{number}") for number in range(2, nodes + 1)]
        voters = self.members[: _VOTERS if nodes >= _VOTERS else 1]
        for number, each in enumerate(self.members, 1):
            each.settings["node.id"] = str(number)
            each.settings["controller.quorum.voters"] = ",".join(
                f"{voter}@127.0.0.1:{other.controller_port}" for voter, other in enumerate(voters, 1)
            )
            if each not in voters:
                each.settings["process.roles"] = "broker"
                each.settings["listeners"] = f"PLAINTEXT://{each.bootstrap}"

    @property
    def members(self) -> list[KafkaServer]:
        return [self, *self._others]

    @property
    def pids(self) -> list[int]:
        return [self.pid, *(each.pid for each in self._others)]

    def start(self, *, wait: bool = True) -> None:
        for each in self._others:
            each.start(wait=False)
        super().start(wait=wait)

    def stop(self) -> None:
        """The first voter goes last, because the others hand over their partitions by the quorum."""
        for each in reversed(self._others):
            each.stop()
        super().stop()

    def kill(self) -> None:
        for each in self._others:
            each.kill()
        super().kill()
