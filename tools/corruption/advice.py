"""Acts as the victim's service manager, and as an operator who does only what its log and the doctor advise."""

from __future__ import annotations

import asyncio
import logging
import re
from contextlib import closing
from dataclasses import dataclass
from enum import StrEnum
from functools import partial
from typing import Final

from sprawl.base.config.identity import SECRET_FILE
from sprawl_protocol.messages import ElectLeadersRequest, TopicPartition
from tools.corruption.cases import ROOT
from tools.corruption.client import WITNESS, MatrixClient, NotHealedError, retried, split_name
from tools.corruption.site import BROKERS, VICTIM, DamageSite

log: Final = logging.getLogger(__name__)


class OperatorAction(StrEnum):
    RESTART = "restart"
    """The victim has exited without advice."""
    COPY_SECRET = "copy the secret"
    FORMAT = "format"
    REPLACE_DIRECTORY = "replace the data directory"
    UNCLEAN_ELECTION = "unclean election"


_ADVICE: Final = {
    OperatorAction.REPLACE_DIRECTORY: re.compile("move the directory away, and join with an empty one"),
    OperatorAction.FORMAT: re.compile("sprawl format"),
    OperatorAction.COPY_SECRET: re.compile(
        f"[Cc]opy {SECRET_FILE} from|the {SECRET_FILE} of another broker|{SECRET_FILE}.* a copy from another broker"
    ),
}
_ELECTION_COMMAND: Final = re.compile(r"sprawl-admin partition elect(?: (\w\S*)(?: ([0-9,-]+))?)? --unclean(?: --yes)?")
_UNCLEAN: Final = 1
_DOCTOR_SECONDS: Final = 20.0
"""The time that the cluster gets to heal before each run of the doctor."""
_MAX_RESTARTS: Final = 3


@dataclass(frozen=True, slots=True)
class UncleanElection:
    topic: str | None
    """None for all topics."""
    partitions: tuple[range, ...]
    """Empty for all partitions."""

    @classmethod
    def parse(cls, command: str | None) -> UncleanElection | None:
        """Returns None for any other command than `sprawl-admin partition elect --unclean`."""
        match = _ELECTION_COMMAND.fullmatch(command or "")
        if match is None:
            return None
        spans = (span.split("-") for span in (match[2].split(",") if match[2] else ()))
        return cls(match[1], tuple(range(int(span[0]), int(span[-1]) + 1) for span in spans))

    def covers(self, name: str) -> bool:
        topic, index = split_name(name)
        return self.topic in (None, topic) and (not self.partitions or any(index in span for span in self.partitions))

    async def run(self, client: MatrixClient) -> None:
        requested = None
        if self.topic is not None:
            indexes = [split_name(name)[1] for name in await client.partitions() if self.covers(name)]
            requested = [TopicPartition(topic=self.topic, partitions=indexes)]
        request = ElectLeadersRequest(election_type=_UNCLEAN, topic_partitions=requested, timeout_ms=5000)
        await client.send(client.witness, request)


class LiteralOperator:
    def __init__(self, site: DamageSite) -> None:
        self._site = site
        self._restarts = 0
        self.actions: list[OperatorAction] = []

    async def watch(self) -> None:
        """Runs until an undamaged broker exits, or the actions do not help. Raises `NotHealedError`."""
        with closing(MatrixClient(self._site)) as client:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._follow_doctor(client))
                await self._follow_log()

    async def _follow_doctor(self, client: MatrixClient) -> None:
        while True:
            await asyncio.sleep(_DOCTOR_SECONDS)
            for result in await client.http("GET", "/v1/doctor"):
                if result["level"] != "ok":
                    log.info("doctor: %s: %s; %s", result["subject"], result["message"], result["remedy"])
                if election := UncleanElection.parse(result["command"]):
                    self.actions.append(OperatorAction.UNCLEAN_ELECTION)
                    await retried(partial(election.run, client))

    async def _follow_log(self) -> None:
        while True:
            await asyncio.sleep(0.5)
            for broker in BROKERS:
                if broker != VICTIM and (message := self._site.exit_message(broker)) is not None:
                    raise NotHealedError(f"the undamaged broker {broker} exits: {message}")

            exit_message = self._site.exit_message(VICTIM)
            text = self._site.output() if exit_message is None else exit_message
            advised = next((action for action, advice in _ADVICE.items() if advice.search(text)), None)
            if advised is None and exit_message is None:
                continue
            if self._restarts == _MAX_RESTARTS:
                raise NotHealedError(f"broker {VICTIM} still fails after {', '.join(self.actions)}: {text[-600:]}")
            log.info("acting on: %s", text[-600:])
            self._act(advised or OperatorAction.RESTART)

    def _act(self, action: OperatorAction) -> None:
        self.actions.append(action)
        self._restarts += 1
        self._site.kill()
        match action:
            case OperatorAction.COPY_SECRET:
                self._site.overwrite(SECRET_FILE, self._site.listing(WITNESS)[SECRET_FILE])
            case OperatorAction.FORMAT:
                self._site.format()
            case OperatorAction.REPLACE_DIRECTORY:
                self._site.delete(ROOT)
                self._site.format()
        self._site.start(VICTIM)
