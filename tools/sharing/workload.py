"""Kafka's `VerifiableShareConsumer` in three instances, which accept, release, reject and renew records."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final

from sprawl.admin.session import Target, connected
from sprawl.base.contract.groups import GroupDescription
from sprawl.base.wire.client import ClientError
from sprawl.operations.errors import ClusterRefusedError
from sprawl.operations.groups.groups import describe_group
from tools.exactly_once.applications import Application, java_command
from tools.exactly_once.feeder import Feeder
from tools.exactly_once.workload import ExactlyOnceWorkload, WorkloadPlace
from tools.sharing.consumer_output import AcknowledgementKind, ConsumerOutput
from tools.sharing.judge import ShareJudge

_TOPIC: Final = "work"
_GROUP: Final = "workers"
_PARTITIONS: Final = 4
_MODES: Final = {"worker-1": "sync", "worker-2": "async", "worker-3": "sync"}
"""Acknowledgement mode of each consumer."""
_PATTERN: Final = (
    AcknowledgementKind.ACCEPT,
    AcknowledgementKind.RELEASE,
    AcknowledgementKind.REJECT,
    AcknowledgementKind.RENEW,
)
_DELIVERY_LIMIT: Final = 5
_RECORDS_PER_SECOND: Final = 60
"""A released record comes back four times, in the end alone, so few records keep the consumers busy."""
_SHARE_OF_FEEDING: Final = 0.9
"""Share of the time with faults in which records are written."""
_ASK_SECONDS: Final = 20.0


class Sharing(ExactlyOnceWorkload):
    def __init__(self, place: WorkloadPlace) -> None:
        super().__init__(place)
        self._feeder = Feeder(
            place.bootstrap,
            _TOPIC,
            _PARTITIONS,
            per_second=_RECORDS_PER_SECOND,
            seconds=place.seconds * _SHARE_OF_FEEDING,
        )
        self._applications = [self._application(name, mode) for name, mode in _MODES.items()]
        self._figures: Counter[str] = Counter()

    def begin(self) -> Sequence[Application]:
        self.place.observer.create(_TOPIC, _PARTITIONS, 3, {"min.insync.replicas": "2"})
        self._feeder.start()
        return self._applications

    def unfinished(self) -> list[str]:
        if self._feeder.is_alive():
            return ["records are still being written"]
        return unfinished_records(self.place.bootstrap, _GROUP, _PARTITIONS)

    def verdict(self) -> list[str]:
        judge, errors = ShareJudge(_DELIVERY_LIMIT), Counter[str]()
        for each in self._applications:
            output = ConsumerOutput(_PATTERN, judge)
            with each.log_path.open(errors="replace") as lines:
                output.read(lines)
            errors.update(output.errors)
        written = self._feeder.written
        self._figures.update(
            {
                "records": written,
                "deliveries": judge.deliveries.total(),
                "most deliveries of a record": max(judge.deliveries.values(), default=0),
                "accepted or rejected": judge.finished.total(),
                **{f"failed acknowledgements ({message})": count for message, count in errors.most_common()},
            }
        )
        ends = {partition: len(range(partition, written, _PARTITIONS)) for partition in range(_PARTITIONS)}
        return [*self._feeder.errors[:5], *judge.problems(ends)]

    def figures(self) -> Mapping[str, int]:
        return self._figures

    def _application(self, name: str, mode: str) -> Application:
        command = java_command(
            "org.apache.kafka.tools.VerifiableShareConsumer",
            *("--bootstrap-server", self.place.bootstrap, "--topic", _TOPIC, "--group-id", _GROUP),
            *("--offset-reset-strategy", "earliest", "--acknowledgement-mode", mode),
            *("--ack-pattern", ",".join(_PATTERN)),
        )
        return Application(name, command, self.place.directory)


def unfinished_records(bootstrap: str, group: str, partitions: int) -> list[str]:
    """Returns what a share group has not finished yet. It reads one topic."""
    try:
        found = asyncio.run(_describe(bootstrap, group))
    except (ClientError, ClusterRefusedError) as problem:
        return [f"share group {group} cannot be described: {problem}"]
    if len(found.partitions) < partitions:
        return [f"only {len(found.partitions)} partitions have a start offset"]
    return [f"{each.id}: {each.lag} unfinished records" for each in found.partitions if each.lag != 0]


async def _describe(bootstrap: str, group: str) -> GroupDescription:
    session = await connected(Target(tuple(bootstrap.split(",")), _ASK_SECONDS))
    try:
        return await describe_group(session, group, share=True)
    finally:
        await session.close()
