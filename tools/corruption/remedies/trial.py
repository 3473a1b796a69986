"""Runs one case: writes more records, damages the cluster, lets the operator repair it, and checks the outcome."""

from __future__ import annotations

import asyncio
import logging
import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from sprawl.broker.transactions.coordinator import TOPIC as TRANSACTIONS_TOPIC
from sprawl.cluster.metadata.image import EVENTS_TOPIC, TIER_TOPIC
from sprawl.storage.manager import INDEX_DIRECTORY
from tools.corruption.cases import ROOT, DamageMoment, Listing
from tools.corruption.client import NotHealedError, WrongDataError, retried, split_name
from tools.corruption.damage import FileDamage, damaged
from tools.corruption.ledger import segments_in
from tools.corruption.remedies.audit import SurvivorAudit
from tools.corruption.remedies.cases import (
    PlannedDamage,
    RemedyCase,
    RemedyStory,
    disjoint_damage,
    mixed_damage,
    same_removal,
)
from tools.corruption.remedies.crashes import RemedyCrashes
from tools.corruption.remedies.operator import RemedyAction, RemedyOperator
from tools.corruption.simulated_site import FileCopies, SimulatedSite
from tools.corruption.site import VICTIM
from tools.corruption.trial import DamageTrial, check_no_damage_events, first_message
from tools.corruption.workload import TIERED, TRIMMED

log: Final = logging.getLogger(__name__)

_SETTLE_SECONDS: Final = 6.0
"""After this time, all records are in segments, and the log bounds have their end."""


@dataclass(frozen=True, slots=True)
class RemedyResult:
    case: RemedyCase
    wrong: tuple[str, ...] = ()
    """The data that was lost, changed or exposed."""
    unhealed: str = ""
    actions: tuple[RemedyAction, ...] = ()
    crashes: int = 0
    lost_records: int = 0

    @property
    def failures(self) -> tuple[str, ...]:
        return (*self.wrong, self.unhealed) if self.unhealed else self.wrong


async def prepare_for_remedies(trial: DamageTrial) -> None:
    """Continues `DamageTrial.prepare`, so that all topics exist and no transaction is open."""
    await trial.workload.end_transactions()
    await trial.workload.undelete_topic()
    await trial.workload.force_offsets_snapshot()
    await trial.workload.write_everywhere()
    await retried(trial.client.elect_victim)


class RemedyTrial:
    """Consumes a prepared cluster."""

    def __init__(self, prepared: DamageTrial, site: SimulatedSite, case: RemedyCase) -> None:
        self._site = site
        self._case = case
        self._client = prepared.client
        self._workload = prepared.workload
        self._brokers = site.shape.brokers
        self._rng = random.Random(f"{prepared.seed} {case}")

        self._audit = SurvivorAudit(site, self._client, self._workload)
        if len(site.shape.brokers) > 1:
            self._audit.ignore(EVENTS_TOPIC)  # it elects a lagging replica by itself, to keep recording events
        self._crashes = RemedyCrashes(site, self._rng, budget=self._rng.choice((0, 0, 2, 4)))
        self._operator = RemedyOperator(site, self._client, self._audit, self._crashes)

        self._stop_order = self._rng.sample(self._brokers, len(self._brokers))
        may_lag = len(self._brokers) > 1 and case.story is not RemedyStory.TWO_PASS_COPY
        candidates = [broker for broker in self._stop_order[:-1] if (broker,) != site.shape.replicas]
        self._lagging = candidates[0] if may_lag and self._rng.random() < 0.4 else None
        """A broker that stops before the last writes."""
        self._has_open_transactions = self._lagging is None and self._rng.random() < 0.4
        self._earlier: dict[int, Listing] = {}
        self._first_pass: FileCopies = {}

    async def run(self) -> RemedyResult:
        wrong = self._audit.faults
        unhealed = ""
        try:
            await self._write_history()
            await self._interrupt()
            self._audit.begin()
            self._damage()
            self._resume()
            await self._operator.follow_doctor()
            await self._check()
        except* WrongDataError as errors:
            wrong = wrong or [first_message(errors)]
        except* NotHealedError as errors:
            unhealed = first_message(errors)

        return RemedyResult(
            self._case,
            wrong=tuple(wrong),
            unhealed=unhealed,
            actions=tuple(self._operator.actions),
            crashes=self._crashes.count,
            lost_records=self._audit.lost_records,
        )

    # Before the damage

    async def _write_history(self) -> None:
        workload = self._workload
        await self._operator.learn_usual_problems()
        self._earlier = {broker: self._site.listing(broker) for broker in self._brokers}
        if self._case.story is RemedyStory.TWO_PASS_COPY:
            await self._copy_first_pass()
        if self._lagging is not None:
            log.info("broker %d stops early", self._lagging)
            await self._site.stop(self._lagging)

        for _ in range(self._rng.randint(1, 3)):
            await workload.begin_transactions(self._rng.choice((0, 450)))
            await workload.write_everywhere()
            await workload.end_transactions()
        for topic in (TRIMMED, TIERED):
            if self._rng.random() < 0.5:
                ledger = workload.ledgers[topic]
                await workload.trim(self._rng.randint(ledger.retained_from, max(ledger.committed)), topic)
        if self._has_open_transactions:
            await workload.begin_transactions()
            await workload.write_everywhere()

        await asyncio.sleep(2)  # for the last uploads
        await self._audit.read_ledgers()
        await asyncio.sleep(_SETTLE_SECONDS)

    async def _copy_first_pass(self) -> None:
        """Copies the victim's directory, and then makes many of the copied files obsolete."""
        workload = self._workload
        await workload.write_undeleted()
        for _ in range(self._rng.randint(2, 12)):  # the first batches of a segment bypass the write-ahead log
            await workload.write_everywhere()
        if is_stopped := self._rng.random() < 0.3:
            await self._site.stop(VICTIM)
        log.info("copying the directory of the %s broker %d", "stopped" if is_stopped else "running", VICTIM)
        self._first_pass = self._site.copy_files(VICTIM)
        if is_stopped:
            self._site.start(VICTIM)
            await retried(self._client.elect_victim)

        if self._rng.random() < 0.5 and self._case.moment is DamageMoment.REBOOTED:  # see `docs/storage.md`
            await workload.recreate_topic()
        if self._rng.random() < 0.5:
            await workload.force_offsets_snapshot()
        await workload.deliver()
        await workload.expire()

    async def _interrupt(self) -> None:
        log.info("%s, in the order %s", self._case.moment, self._stop_order)
        for broker in self._stop_order:
            if self._case.moment is DamageMoment.KILLED:
                self._site.kill(broker)
            elif self._case.moment is DamageMoment.REBOOTED:
                await self._site.stop(broker)
                self._site.reboot(broker)

    # The damage

    def _damage(self) -> None:
        story = self._case.story
        if story is RemedyStory.TWO_PASS_COPY:
            self._audit.scan()
            second_pass = self._site.copy_files(VICTIM)
            self._site.delete(ROOT)
            self._site.put_files(VICTIM, {**self._first_pass, **second_pass})
            return

        listings = {broker: self._site.listing(broker) for broker in self._brokers}
        is_damaged = story in (RemedyStory.DAMAGE, RemedyStory.PUT_BACK)
        if is_damaged or (story is RemedyStory.REPLACED_DISK and self._rng.random() < 0.3):
            plan = list(self._plan(listings))
            self._crashes.folders = sorted({planned.path.partition("/")[0] for planned in plan})
            for planned in plan:
                self._apply(planned, listings[planned.broker])
            self._delete_indexes()
        if story is RemedyStory.REPLACED_DISK:
            self._replace_disk()
        self._audit.scan()

    def _plan(self, listings: dict[int, Listing]) -> Iterator[PlannedDamage]:
        share = self._rng.choice((0.15, 0.4, 0.8))
        for name, ledger in self._workload.ledgers_by_partition.items():
            replicas = {broker: paths for broker in self._brokers if (paths := segments_in(listings[broker], name))}
            if not ledger.committed or self._rng.random() >= share:
                continue
            if self._case.story is RemedyStory.PUT_BACK:
                yield from same_removal(name, replicas, self._rng)
            elif not self._is_indispensable(name):
                yield from mixed_damage(name, replicas, self._rng)
            elif self._lagging is None and self._case.story is RemedyStory.DAMAGE:
                yield from disjoint_damage(replicas, self._rng)

    def _is_indispensable(self, name: str) -> bool:
        """Returns True if the remedy for lost records would be a restore of the cluster, or a manual abort."""
        topic, _ = split_name(name)
        return topic == TIER_TOPIC or (topic == TRANSACTIONS_TOPIC and self._has_open_transactions)

    def _apply(self, planned: PlannedDamage, listing: Listing) -> None:
        broker = planned.broker
        path = planned.path
        data = listing[path]
        log.info("damaging %s of broker %d, which has %d bytes: %s", path, broker, len(data), planned.damage.value)
        if self._case.story is RemedyStory.PUT_BACK:
            backups = self._operator.backups
            backups[broker] = {**backups.get(broker, {}), **self._site.copy_files(broker, path)}

        if planned.damage is FileDamage.UNREADABLE:
            if data:
                self._site.make_unreadable(path, self._rng.randrange(len(data)), broker)
            return
        contents = damaged(planned.damage, data, self._earlier[broker].get(path, data), self._rng)
        if contents is None:
            self._site.delete(path, broker)
        elif contents != data:
            self._site.overwrite(path, contents, broker)

    def _delete_indexes(self) -> None:
        for broker in self._stopped():
            if self._rng.random() < 0.25:
                log.info("deleting the index of broker %d", broker)
                self._site.delete(f"{INDEX_DIRECTORY}/", broker)

    def _replace_disk(self) -> None:
        broker = self._rng.choice((self._stop_order[-1], self._stop_order[-1], VICTIM))
        log.info("replacing the disk of broker %d", broker)
        self._site.reboot(broker)
        self._site.delete(ROOT, broker)
        self._site.format(broker)

    def _stopped(self) -> Sequence[int]:
        return [broker for broker in self._stop_order if self._site.exit_message(broker) is not None]

    def _resume(self) -> None:
        stopped = self._stopped()
        keeps_quorum = len(self._brokers) > 1 and self._case.story in (RemedyStory.DAMAGE, RemedyStory.CONTROL)
        if stopped and keeps_quorum and self._rng.random() < 0.3:
            self._operator.offline.add(self._rng.choice(stopped))
            log.info("broker %s stays offline", *self._operator.offline)
        for broker in stopped:
            if broker in self._operator.offline:
                self._site.power_on(broker)
            else:
                self._operator.start(broker)

    # After the remedy

    async def _check(self) -> None:
        workload = self._workload
        await retried(self._client.in_sync_partitions)
        if self._case.story is RemedyStory.TWO_PASS_COPY:
            await retried(self._client.elect_victim)
        if self._has_open_transactions:
            await workload.end_transactions()
        await self._audit.check_consumers()
        await workload.check_offsets()
        await workload.check_schemas()
        self._check_actions()

        await workload.start_producers()
        await workload.begin_transactions()
        await workload.write_everywhere()
        await workload.write_undeleted()
        await workload.end_transactions()
        if not self._audit.lost_records:
            await workload.deliver()
        await self._check_after_restart()

    def _check_actions(self) -> None:
        story = self._case.story
        actions = {*self._operator.actions} - {RemedyAction.START}
        if story in (RemedyStory.CONTROL, RemedyStory.TWO_PASS_COPY) and actions:
            raise NotHealedError(f"intact brokers need an operator: {', '.join(sorted(actions))}")
        if story in (RemedyStory.CONTROL, RemedyStory.TWO_PASS_COPY, RemedyStory.PUT_BACK) and self._audit.lost_records:
            raise WrongDataError(f"{self._audit.lost_records} records are lost, although all files are available")

    async def _check_after_restart(self) -> None:
        """Checks that the repair is durable and needs no further action, with other leaders where possible."""
        actions = len(self._operator.actions)
        log.info("restarting all brokers")
        for broker in self._brokers:
            self._site.reboot(broker)
            self._operator.start(broker)
        await self._operator.follow_doctor()
        if further := self._operator.actions[actions:]:
            raise NotHealedError(f"the repaired cluster needs an operator after a restart: {', '.join(further)}")

        await retried(self._client.elect_victim)
        await self._workload.check_served()
        if self._case.story is RemedyStory.CONTROL:
            await check_no_damage_events(self._client)
