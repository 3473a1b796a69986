"""Runs one round: damages files, waits for the repair, makes the victim the leader, and checks the data."""

from __future__ import annotations

import asyncio
import logging
import random
from dataclasses import dataclass
from typing import Final

from tools.corruption.advice import LiteralOperator, OperatorAction
from tools.corruption.cases import DamageCase, DamageMoment, DamageRound, Listing, largest_partitions
from tools.corruption.client import MatrixClient, NotHealedError, WrongDataError, retried
from tools.corruption.damage import FileDamage, damaged
from tools.corruption.site import BROKERS, SETTINGS, VICTIM, DamageSite
from tools.corruption.workload import TIERED, MatrixWorkload

log: Final = logging.getLogger(__name__)

SCRUB_SECONDS: Final = int(SETTINGS["sprawl.scrub.interval.ms"]) / 1000
_HEAD_START_SECONDS: Final = 3.0


@dataclass(frozen=True, slots=True)
class RoundResult:
    applied: tuple[DamageCase, ...]
    """The cases that changed a file."""
    wrong: str = ""
    """The data that was lost, changed or exposed."""
    unhealed: str = ""
    actions: tuple[OperatorAction, ...] = ()
    """The restarts and the advice that the repair needed."""

    @property
    def failure(self) -> str:
        return self.wrong or self.unhealed


class DamageTrial:
    """Call `populate` once. Then each round is `prepare` and `run`, and leaves the victim stopped."""

    def __init__(self, site: DamageSite, seed: int) -> None:
        self.site = site
        self.seed = seed
        self.client = MatrixClient(site)
        self.workload = MatrixWorkload(site, self.client)
        self.earlier: Listing = {}
        """The stale versions of the victim's files."""

    async def populate(self) -> None:
        for broker in self.site.shape.brokers:
            self.site.start(broker)
        await self.workload.create()
        await self.workload.trim(1)
        await self.workload.write_everywhere()
        await self.workload.deliver()
        await asyncio.sleep(2)
        self.earlier = self.site.listing(VICTIM)

        await self.workload.expire()
        await self.workload.write_everywhere()
        await self.site.stop(VICTIM)

    async def prepare(self) -> None:
        """Makes the victim the leader, with a filled tier cache, a deleted topic, and open transactions."""
        self.site.start(VICTIM)
        await retried(self.client.elect_victim)
        await self.workload.trim(7)
        await self.workload.check_served()
        await self.workload.delete_topic()
        await asyncio.sleep(1)
        await self.workload.begin_transactions()
        await self.workload.write_everywhere()

    async def interrupt(self, moment: DamageMoment) -> None:
        if moment is DamageMoment.KILLED:
            self.site.kill()
        elif moment is DamageMoment.REBOOTED:
            for broker in reversed(BROKERS):  # the victim stops last, so that it remains the leader
                await self.site.stop(broker)
                self.site.reboot(broker)

    async def run(self, round_: DamageRound) -> RoundResult:
        await self.interrupt(round_.moment)
        vote = self.site.vote()
        listing = largest_partitions(self.site.listing(VICTIM))
        folders_last = sorted(round_.cases, key=lambda case: case.kind.endswith("/"))
        applied = tuple(case for case in folders_last if self._damage(case, listing))
        self.earlier = listing
        await self._resume(round_.moment)

        operator = LiteralOperator(self.site)
        wrong = unhealed = ""
        try:
            async with asyncio.TaskGroup() as tasks:
                watching = tasks.create_task(operator.watch())
                await self._check_recovery(round_, operator)
                watching.cancel()
            await self.site.stop(VICTIM)
            self.workload.check_disk()
            if not {OperatorAction.FORMAT, OperatorAction.REPLACE_DIRECTORY}.intersection(operator.actions):
                self._check_vote(*vote)
        except* WrongDataError as errors:
            wrong = first_message(errors)
        except* NotHealedError as errors:
            unhealed = first_message(errors)
        return RoundResult(applied, wrong=wrong, unhealed=unhealed, actions=tuple(operator.actions))

    def _damage(self, case: DamageCase, listing: Listing) -> bool:
        """Returns False if the case changes nothing. Its position is independent of the round's other cases."""
        path = case.path_in(listing)
        if path is None:
            return False
        rng = random.Random(f"{self.seed} {case}")
        data = listing[path]
        used = data.rstrip(b"\0") or data  # damage in preallocated space would test nothing
        log.info("damaging %s, which has %d bytes: %s", path, len(data), case.damage.value)

        if case.damage is FileDamage.UNREADABLE:
            self.site.make_unreadable(path, rng.randrange(len(used)))
            return True
        contents = damaged(case.damage, used, self.earlier.get(path, data), rng)
        if contents is None:
            self.site.delete(path)
            return True
        if len(contents) == len(used):
            contents += data[len(used) :]
        if contents != data:
            self.site.overwrite(path, contents)
        return contents != data

    async def _resume(self, moment: DamageMoment) -> None:
        if moment is not DamageMoment.RUNNING:
            self.site.start(VICTIM)
        if moment is DamageMoment.REBOOTED:
            for broker in sorted({*BROKERS} - {VICTIM}, reverse=True):
                await asyncio.sleep(_HEAD_START_SECONDS)
                self.site.start(broker)

    async def _check_recovery(self, round_: DamageRound, operator: LiteralOperator) -> None:
        await self.workload.write_everywhere()
        await self.workload.end_transactions()
        if round_.moment is DamageMoment.RUNNING:
            await self.workload.undelete_topic()
            await asyncio.sleep(SCRUB_SECONDS)
            await self._check_as_leader()
            # Open files and caches can hide damage until the next start.
            log.info("restarting broker %d", VICTIM)
            self.site.kill()
            self.site.start(VICTIM)
        else:
            await retried(self.client.elect_victim)
            await self.workload.undelete_topic()

        await retried(self.client.elect_victim)
        tiered_end = await self.client.end_offset(TIERED)
        await self.workload.deliver()
        await self.workload.expire()
        await self._check_as_leader()
        await retried(lambda: self.workload.check_bucket(tiered_end))
        await retried(self._check_doctor)
        if not round_.cases:
            await self._check_no_damage_reported(operator)

    async def _check_as_leader(self) -> None:
        """Reads everything from the victim. A read that finds damage moves the leadership, and is repeated."""

        async def leader_epochs() -> dict[str, int]:
            return {name: partition.leader_epoch for name, partition in (await self.client.partitions()).items()}

        async def attempt() -> None:
            before = await leader_epochs()
            await self.client.elect_victim()
            if before == await leader_epochs():
                await self.workload.check_served()
            for name, _ in sorted((await leader_epochs()).items() - before.items()):
                raise NotHealedError(f"{name} keeps changing its leader")

        await retried(attempt)

    async def _check_doctor(self) -> None:
        for result in await self.client.http("GET", "/v1/doctor"):
            if result["check"] in ("damage", "offline", "under-replicated") and result["level"] != "ok":
                raise NotHealedError(f"the doctor reports: {result['subject']}: {result['message']}")

    async def _check_no_damage_reported(self, operator: LiteralOperator) -> None:
        if operator.actions:
            raise NotHealedError(f"broker {VICTIM} has exited without damage")
        await check_no_damage_events(self.client)

    def _check_vote(self, epoch: int, candidate: int) -> None:
        try:
            stored_epoch, stored_candidate = self.site.vote()
        except (OSError, KeyError, ValueError) as error:
            raise NotHealedError(f"the state file of broker {VICTIM} is still damaged: {error!r}") from error
        if stored_epoch < epoch or (stored_epoch == epoch and candidate not in (-1, stored_candidate)):
            raise WrongDataError(f"broker {VICTIM} has lost its vote in epoch {epoch}")


async def check_no_damage_events(client: MatrixClient) -> None:
    for event in await client.http("GET", "/v1/events?limit=1000"):
        if any(word in f"{event['kind']} {event.get('alert')}".lower() for word in ("damage", "repair")):
            raise NotHealedError(f"damage is reported where there is none: {event}")


def first_message(error: BaseException) -> str:
    return first_message(error.exceptions[0]) if isinstance(error, BaseExceptionGroup) else str(error)
