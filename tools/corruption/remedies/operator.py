"""Acts as an operator who runs the commands that the doctor prints, until it reports no problem."""

from __future__ import annotations

import asyncio
import logging
import re
import shlex
from collections.abc import Collection, Sequence
from contextlib import suppress
from enum import StrEnum
from typing import Final, Protocol

from sprawl.base.contract.diagnosis import Finding
from sprawl.base.wire.client import ClientError
from sprawl.storage.salvage import LogLoss
from tools.corruption.advice import UncleanElection
from tools.corruption.client import MatrixClient, NotHealedError, retried
from tools.corruption.remedies.crashes import RemedyCrashes
from tools.corruption.remedies.doctor import doctor_problems
from tools.corruption.simulated_site import FileCopies, SimulatedSite, start_command
from tools.corruption.trial import SCRUB_SECONDS
from tools.simulate.cluster import DIRECTORY
from tools.simulated_runtime import NodeDownError

log: Final = logging.getLogger(__name__)

_POLL_SECONDS: Final = 2.0
_HEALTHY_SECONDS: Final = 2 * SCRUB_SECONDS
"""The doctor and the scrubbers must stay silent for this long, because some damage is found only by a scrubber, which
finds one segment of a log in each pass."""
_PATIENCE_SECONDS: Final = 90.0
"""The time that the cluster gets after each action, until it must be healthy or the doctor must print a command."""
_MAX_ACTIONS: Final = 60
_NOTICE_OF_LOSS: Final = "SprawlShareGroupStateLost"
"""It lasts for a day after a loss, which the audit checks."""
_BROKER_TO_STOP: Final = re.compile(r"[Ss]top broker ([0-9]+)")


class RemedyAction(StrEnum):
    START = "start"
    PUT_BACK = "put back"
    PREVIEW = "preview"
    """`sprawl accept-loss` without `--yes`."""
    ACCEPT_LOSS = "accept-loss"
    UNCLEAN_ELECTION = "unclean election"


class RemedyAudit(Protocol):
    def scan(self) -> None:
        """Records the surviving records, before a command can change them."""

    def check_preview(self, previews: Sequence[LogLoss]) -> None: ...

    def accept(self, name: str, preview: LogLoss | None) -> None: ...


def partition_of(loss: LogLoss) -> str:
    return f"{loss.directory.topic}-{loss.directory.partition}"


class RemedyOperator:
    """Starts offline brokers before it accepts any loss, and prefers its copies of files, as the runbook says."""

    def __init__(self, site: SimulatedSite, client: MatrixClient, audit: RemedyAudit, crashes: RemedyCrashes) -> None:
        self._site = site
        self._client = client
        self._audit = audit
        self._crashes = crashes
        self._usual_kinds: Collection[str] = ()
        """The doctor's problems before the damage, such as a lack of fault tolerance."""
        self.backups: dict[int, FileCopies] = {}
        self.offline: set[int] = set()
        """Brokers that stay down until the doctor prints their start command."""
        self.actions: list[RemedyAction] = []

    def start(self, broker: int) -> None:
        self.offline.discard(broker)
        self._site.start(broker, self._crashes.wire(broker))

    async def learn_usual_problems(self) -> None:
        self._usual_kinds = {problem.kind for problem in await self._problems()}

    async def _problems(self) -> list[Finding]:
        async def attempt() -> list[Finding]:
            self._check_no_exit()
            return await doctor_problems(self._site, self._client)

        ignored = {*self._usual_kinds, _NOTICE_OF_LOSS}
        return [problem for problem in await retried(attempt) if problem.kind not in ignored]

    async def follow_doctor(self) -> None:
        """Returns once the cluster is healthy. Raises `NotHealedError`."""
        async with asyncio.TaskGroup() as tasks:
            supervising = tasks.create_task(self._restart_after_crashes())
            await self._until_healthy()
            self._crashes.end()
            supervising.cancel()

    async def _restart_after_crashes(self) -> None:
        while True:
            await asyncio.sleep(0.5)
            for broker in sorted(self._crashes.crashed - self.offline):
                self.start(broker)

    async def _until_healthy(self) -> None:
        clock = asyncio.get_running_loop().time
        acted_at = unhealthy_at = clock()
        setbacks = self._setbacks()
        while clock() - unhealthy_at < _HEALTHY_SECONDS or self._crashes.crashed:
            await asyncio.sleep(_POLL_SECONDS)
            problems = await self._problems()
            if setbacks != self._setbacks():
                setbacks = self._setbacks()
                unhealthy_at = clock()
            texts = [f"{problem.subject}: {problem.cause}; {problem.remedy}" for problem in problems]
            log.info("doctor: %s", "\n    ".join(texts) or "no problems")
            if not problems and all(map(self._site.is_ready, self._site.shape.brokers)):
                continue

            if await self._act(problems):
                acted_at = clock()
            unhealthy_at = clock()
            if clock() - acted_at > _PATIENCE_SECONDS:
                raise NotHealedError(f"the doctor prints no command that helps: {' | '.join(texts)}")
            if len(self.actions) > _MAX_ACTIONS:
                raise NotHealedError(f"the doctor's commands do not help: {' | '.join(texts)}")

    def _setbacks(self) -> tuple[int, int]:
        """Counts what delays the end of a scrub: damage that was found, and crashes, after which it starts again."""
        return self._site.scrubber_findings(), self._crashes.count

    def _check_no_exit(self) -> None:
        for broker in {*self._site.shape.brokers} - self.offline - self._crashes.crashed:
            if (message := self._site.exit_message(broker)) is not None:
                raise NotHealedError(f"broker {broker} exits: {message}")

    async def _act(self, problems: Sequence[Finding]) -> bool:
        """Runs the first command that applies, or all elections. Returns False if there is none."""
        commands = [problem.command for problem in problems]
        accept_loss = ["sprawl", "accept-loss", "--data-dir", DIRECTORY]
        to_salvage = [problem for problem in problems if shlex.split(problem.command or "") == accept_loss]

        if self.offline:
            if to_salvage and RemedyAction.PREVIEW not in self.actions:
                await self._salvage(to_salvage[0], may_confirm=False)
                return True
            to_start = [broker for broker in sorted(self.offline) if start_command(broker) in commands]
            for broker in to_start:
                self._record(RemedyAction.START, broker)
                self.start(broker)
            return bool(to_start)

        for problem in problems:
            if problem in to_salvage:
                await self._salvage(problem, may_confirm=True)
                return True
            if UncleanElection.parse(problem.command):
                await self._elect([election for command in commands if (election := UncleanElection.parse(command))])
                return True
        return False

    async def _elect(self, elections: Sequence[UncleanElection]) -> None:
        self._record(RemedyAction.UNCLEAN_ELECTION, elections)
        self._audit.scan()
        with suppress(ClientError, OSError):  # the doctor prints the command again
            offline = [name for name, partition in (await self._client.partitions()).items() if partition.leader_id < 0]
            for election in elections:
                for name in filter(election.covers, offline):
                    self._audit.accept(name, None)
                await election.run(self._client)

    async def _salvage(self, problem: Finding, *, may_confirm: bool) -> None:
        named = _BROKER_TO_STOP.search(problem.step or "")
        if named is None:
            raise NotHealedError(f"the doctor names no broker to stop: {problem.remedy}")
        broker = int(named[1])
        if broker in self.offline:
            raise NotHealedError(f"the doctor advises accept-loss on the offline broker {broker}")

        self.offline.add(broker)
        await self._site.stop(broker)
        self._audit.scan()
        try:
            previews = await self._site.accept_loss(broker, dry_run=True)
            self._record(RemedyAction.PREVIEW, broker)
            for preview in previews:
                log.info("%s: %s", partition_of(preview), preview)
            self._audit.check_preview(previews)
            is_certain = any(not preview.unasked and not preview.is_bucket_unread for preview in previews)
            if may_confirm and not self._put_back(broker, previews) and is_certain:
                await self._confirm(broker, previews)
        except OSError as error:
            raise NotHealedError(f"accept-loss fails on broker {broker}: {error}") from error
        self.start(broker)

    def _put_back(self, broker: int, previews: Sequence[LogLoss]) -> bool:
        """Restores the files of the partitions that would lose records. Returns False if there are no such copies."""
        folders = tuple(f"{partition_of(preview)}/" for preview in previews)
        backup = self.backups.get(broker, {})
        copies = {path: inode for path, inode in backup.items() if path.startswith(folders)}
        if copies:
            self._record(RemedyAction.PUT_BACK, f"broker {broker}: {', '.join(copies)}")
            self.backups[broker] = {path: inode for path, inode in backup.items() if path not in copies}
            self._site.put_files(broker, copies)
            self._audit.scan()
        return bool(copies)

    async def _confirm(self, broker: int, previews: Sequence[LogLoss]) -> None:
        self._record(RemedyAction.ACCEPT_LOSS, broker)
        for preview in previews:
            if not preview.is_skipped:
                self._audit.accept(partition_of(preview), preview)
        with suppress(NodeDownError):  # the doctor repeats its advice after the start
            await self._site.accept_loss(broker, dry_run=False, wire=self._crashes.wire(broker))

    def _record(self, action: RemedyAction, details: object) -> None:
        log.info("operator: %s: %s", action, details)
        self.actions.append(action)
