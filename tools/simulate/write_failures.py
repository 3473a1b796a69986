"""Makes writes of replicated state fail for reasons other than the disk: an unencodable record, or a bug."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final
from uuid import UUID

from sprawl.cluster.metadata.image import ConfigKind
from sprawl.cluster.metadata.records import ConfigRecord, TopicRecord
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl.node.services import Services
from sprawl_protocol.errors import ApiError
from tools.simulate.cluster import SimulatedCluster, SimulatedMember
from tools.simulate.invariants import InvariantError
from tools.simulated_runtime import NodeDownError

_UNENCODABLE: Final = ("team \ud83d", "x" * 40_000)
_TOPIC: Final = "unencodable"


class InjectedWriteError(Exception):
    """Simulates an unknown bug on a write path."""


class WriteFailures:
    def __init__(self, cluster: SimulatedCluster) -> None:
        self._cluster = cluster

    async def propose_unencodable(self, rng: random.Random, _length: float) -> bool:
        """Checks that an unencodable record, which validation could overlook, leaves the controller's image
        unchanged.
        """
        for member, services in self._running():
            if services.quorum.is_active_controller:
                with suppress(NodeDownError):
                    await member.machine.run(_propose(services.quorum, rng.choice(_UNENCODABLE)))
                    return True
        return False

    async def fail_write(self, rng: random.Random, length: float) -> bool:
        """Makes the next append raise an exception, before or after it takes effect.

        It targets the controller, or one kind of coordinator on every broker.
        """
        log_of, method = rng.choice(_LOGS)
        is_appended = rng.random() < 0.5
        logs = [log_of(services) for _, services in self._running()]
        failures: list[InjectedWriteError] = []
        for log in logs:
            _fail_once(log, method, failures, is_appended=is_appended)
        await asyncio.sleep(length)
        for log in logs:
            vars(log).pop(method, None)
        return bool(failures)

    def _running(self) -> list[tuple[SimulatedMember, Services]]:
        return [(member, member.node.services) for member in self._cluster.up if member.ready]


async def _propose(quorum: MetadataQuorum, value: str) -> None:
    before = quorum.proposed
    setting = ConfigRecord(resource_type=ConfigKind.TOPIC, resource_name=_TOPIC, name="setting", value=value)
    with suppress(ApiError):
        quorum.propose([TopicRecord(name=_TOPIC, topic_id=UUID(int=99)), setting]).cancel()
    if quorum.proposed is not before:
        raise InvariantError("an unencodable proposal has changed the controller's image")


def _fail_once(log: Any, method: str, failures: list[InjectedWriteError], *, is_appended: bool) -> None:
    def failing(*args: Any, **kwargs: Any) -> None:
        del vars(log)[method]
        if is_appended:
            getattr(log, method)(*args, **kwargs)
        failures.append(InjectedWriteError(f"{'after' if is_appended else 'before'} the append"))
        raise failures[-1]

    vars(log)[method] = failing


_LOGS: Final[tuple[tuple[Callable[[Services], Any], str], ...]] = (
    (lambda services: services.quorum._log, "append"),
    (lambda services: services.quorum._log, "append"),
    (lambda services: services.groups.service.topic.led._log, "put"),
    (lambda services: services.transactions.service.topic.led._log, "put"),
    (lambda services: services.shares.state.topic.led._log, "put"),
    (lambda services: services.registry.service._log, "put"),
)
