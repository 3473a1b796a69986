"""Each offline partition gets a known cause from the doctor, and the safest step that helps."""

from __future__ import annotations

import random
from collections import Counter
from dataclasses import replace
from uuid import UUID

import pytest
from click.testing import CliRunner

from sprawl.admin import cli
from sprawl.admin.commands.partition import _partition_indexes
from sprawl.base.contract.diagnosis import Finding
from sprawl.base.contract.replica_loss import ReplicaLoss
from sprawl.base.contract.replica_status import ReplicaReport, ReplicaStatus, ReportOutcome
from sprawl.cluster.controller import brokers
from sprawl.cluster.controller.brokers import BrokerRegistration
from sprawl.cluster.controller.elections import Reassignment, elect, reassign
from sprawl.cluster.controller.isr_changes import alter_partition, assign_directory
from sprawl.cluster.controller.leadership import LeadershipRules, is_active
from sprawl.cluster.controller.unclean_choice import ReplicaSurvey
from sprawl.cluster.metadata.image import LOST, OFFLINE
from sprawl.operations.disks import Disk, Held
from sprawl.operations.doctor.facts import Facts
from sprawl.operations.doctor.offline import check_leaders
from sprawl.operations.doctor.offline_causes import OfflineCause
from sprawl.operations.errors import USAGE
from sprawl.operations.layout import Placed
from tests.admin.healthy_cluster import WELL
from tests.cluster.controller.placed import (
    TOPIC,
    at,
    directory,
    first,
    isr_change,
    placed,
    report,
    then,
    unclean_request,
)

ACCEPT_LOSS = "sprawl accept-loss --data-dir /data"
DISKS = {broker: (Disk("/data", 100, 50, False, (Held("t", 0, 1, 0),)),) for broker in range(1, 7)}
STARTS = {broker: f"sprawl start --data-dir /data/{broker}" for broker in range(1, 7)}
LOSS = ReplicaLoss(((10, 20),))


class ControlledPartition:
    """One partition whose metadata only the controller's own functions change, and the state of its brokers."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        replicas = list(range(1, rng.randint(1, 3) + 1))
        self.is_diskless = rng.random() < 0.1
        self.min_isr = rng.randint(1, 2)
        self.image = placed(at(replicas, 1, replicas))
        self.disks = {broker: directory(broker) for broker in self.image.brokers}
        self.ends = Counter(dict.fromkeys(replicas, 10))
        self.hung: set[int] = set()
        self.unopenable: set[int] = set()
        self.damaged: set[int] = set()
        self.diskless_hosts = tuple(replicas)

    @property
    def state(self):
        return first(self.image)

    def rules(self, _):
        hosts = tuple(broker for broker in self.diskless_hosts if broker in self.image.brokers)
        return LeadershipRules(self.min_isr, False, hosts if self.is_diskless else None)

    def commit(self, records) -> None:
        self.image = then(self.image, records)

    def stop(self, broker):
        self.hung.discard(broker)
        self.commit(brokers.fence(self.image, broker, self.rules))

    def hang(self, broker):
        if is_active(self.image)(broker):
            self.stop(broker)
            self.hung.add(broker)

    def begin_shutdown(self, broker):
        if broker in self.image.brokers:
            self.commit(brokers.begin_shutdown(self.image, broker, self.image.brokers[broker].epoch, self.rules))

    def start(self, broker):
        self.stop(broker)
        incarnation = UUID(int=1000 + self.image.offset)
        registration = BrokerRegistration(broker, "cluster", incarnation, (), (self.disks[broker],))
        self.commit(brokers.register(self.image, registration, self.rules))
        self.commit(brokers.unfence(self.image, broker, self.image.brokers[broker].epoch, self.rules))
        self.report_directory(broker)

    def replace_disk(self, broker):
        self.disks[broker] = UUID(int=5000 + self.image.offset)
        self.ends[broker] = 0
        self.damaged.discard(broker)
        self.unopenable.discard(broker)
        self.start(broker)

    def unregister(self, broker):
        if broker in self.image.brokers:
            self.stop(broker)
            self.commit(brokers.unregister(self.image, broker, self.rules))

    def damage(self, broker):
        self.damaged.add(broker)
        self.report_directory(broker)

    def fail_to_open(self, broker):
        self.unopenable.add(broker)
        self.start(broker)

    def catch_up(self, broker):
        leader = self.state.leader
        if leader >= 0 and is_active(self.image)(broker) and broker not in self.unopenable and not self.is_diskless:
            self.damaged.discard(broker)
            isr = sorted({*self.state.isr, broker})
            self.commit(alter_partition(self.image, leader, isr_change(self.image, isr), self.rules))
            self.ends.update(isr)

    def report_directory(self, broker):
        """Reports like `DirectoryReports`."""
        state = self.state
        if self.is_diskless or broker not in state.replicas or len(state.replicas) == 1:
            self.damaged.discard(broker)
            self.unopenable.discard(broker)
        elif is_active(self.image)(broker):
            home = OFFLINE if broker in self.unopenable else LOST if broker in self.damaged else self.disks[broker]
            if home in (LOST, OFFLINE) or broker in state.offline or state.awaits(broker):
                self.commit(assign_directory(self.image, broker, home, TOPIC, 0, self.rules))

    def reports(self) -> list[ReplicaReport]:
        reports = []
        for broker in (broker for broker in self.image.brokers.values() if not broker.fenced):
            if broker.shutting_down:
                reports.append(ReplicaReport(broker.id, ReportOutcome.SHUTTING_DOWN))
            elif broker.id in self.unopenable:
                status = ReplicaStatus(topic_id=TOPIC, partition=0, open_error="no space left")
                reports.append(ReplicaReport(broker.id, ReportOutcome.REPORTED, (status,)))
            else:
                loss = loss_without(self.unavailable) if self.state.awaits(broker.id) else None
                fields = {"leader_epoch": self.state.leader_epoch, "is_damaged": broker.id in self.damaged}
                reports.append(report(broker.id, self.ends[broker.id], loss=loss, **fields))
        return reports

    @property
    def unavailable(self) -> list[int]:
        registered = (broker for broker in self.state.replicas if broker in self.image.brokers)
        return [broker for broker in registered if not is_active(self.image)(broker) or broker in self.unopenable]

    def finding(self) -> Finding:
        state = self.state
        fenced = tuple(broker.id for broker in self.image.brokers.values() if broker.fenced)
        place = Placed(
            *("t", TOPIC, 0, state.leader, state.leader_epoch, state.replicas, state.isr),
            unusable=(*state.lost, *state.offline, *fenced),
            last_known_elr=state.last_known_elr,
            eligible=state.eligible_leader_replicas,
        )
        facts = replace(
            WELL,
            active=tuple(broker for broker in self.image.brokers if broker not in fenced),
            fenced=fenced,
            hung=tuple(self.hung),
            starts=STARTS,
            disks=DISKS,
            placed=(place,),
            settings={"t": {"diskless.enable": str(self.is_diskless).lower()}},
            replicas=ReplicaSurvey(self.reports()),
        )
        (finding,) = check_leaders(facts)
        return finding

    def follow(self, finding: Finding) -> None:
        """Runs the command or, without one, restores the brokers that the finding names."""
        match (finding.command or "").split():
            case ["sprawl", "start", "--data-dir", path]:
                self.start(int(path.rpartition("/")[2]))
            case ["sprawl-admin", "partition", "elect", "t", "0", "--unclean"]:
                self.check_nothing_is_safer()
                assert not any(map(self.state.awaits, self.image.brokers))
                self.commit(elect(self.image, unclean_request(self.image, self.reports()), self.rules))
                registered = (broker for broker in self.state.replicas if broker in self.image.brokers)
                assert self.ends[self.state.leader] == max(self.ends[broker] for broker in registered)
                self.report_directory(self.state.leader)
            case ["sprawl-admin", "partition", "move", "t", "0", "--to", targets, "--yes"]:
                self.commit(reassign(self.image, Reassignment("t", 0, list(map(int, targets.split(",")))), self.rules))
            case ["sprawl", "accept-loss", "--data-dir", "/data"]:
                self.check_nothing_is_safer()
                (awaited,) = self.state.last_known_elr
                assert f"stop broker {awaited}" in finding.step
                self.damaged.remove(awaited)
                self.start(awaited)
            case [] if "diskless.storage.system.enable" in finding.step:
                self.diskless_hosts = (6,)
                self.start(6)
            case []:
                text = finding.cause if finding.reason == OfflineCause.CANNOT_OPEN else finding.step
                broker = next(broker for broker in self.unavailable if str(broker) in text)
                self.unopenable.discard(broker)
                self.start(broker)
            case _:
                pytest.fail(f"unknown command: {finding.command}")

    def check_nothing_is_safer(self) -> None:
        assert not self.unavailable
        assert not self.image.brokers.keys() & {*self.state.isr, *self.state.eligible_leader_replicas}


def loss_without(unasked) -> ReplicaLoss:
    return ReplicaLoss(LOSS.lost, unasked=tuple(unasked))


EVENTS = ["stop", "hang", "begin_shutdown", "start", "replace_disk", "unregister", "damage", "fail_to_open", "catch_up"]


def test_every_offline_state_of_the_controller_has_a_cause_whose_advice_restores_a_leader():
    seen = set()
    for seed in range(600):
        world = ControlledPartition(random.Random(seed))
        for _ in range(world.rng.randint(1, 10)):
            getattr(world, world.rng.choice(EVENTS))(world.rng.choice(world.state.replicas))

        causes = []
        while world.state.leader < 0:
            finding = world.finding()
            causes.append(finding.reason)
            assert (finding.kind, len(causes) < 10) == ("leaderless", True), (seed, causes)
            assert finding.reason != OfflineCause.UNKNOWN, (seed, world.state)
            world.follow(finding)
        seen.update(causes)

    assert set(OfflineCause) - seen == {
        OfflineCause.NO_CONTROLLER,
        OfflineCause.REPAIR_RUNNING,
        OfflineCause.REPAIR_FAILED,
        OfflineCause.REPAIR_UNREPORTED,
        OfflineCause.UNKNOWN,
    }, "the tests below cover these"


def offline(topic="t", index=0, **fields) -> Placed:
    return Placed(topic, TOPIC, index, -1, 4, (1, 2, 3), (), internal=topic.startswith("__"), **fields)


def findings(*places: Placed, reports=(), **fields) -> list[Finding]:
    facts: Facts = replace(WELL, placed=places, disks=DISKS, replicas=ReplicaSurvey(reports), starts=STARTS, **fields)
    return list(check_leaders(facts))


AWAITED = offline(unusable=(1,), last_known_elr=(1,))
WITHOUT_3 = {"active": (1, 2), "fenced": (3,)}


def test_no_controller_explains_any_offline_partition():
    (finding,) = findings(offline(), AWAITED, controller=-1)
    assert (finding.reason, finding.command) == (OfflineCause.NO_CONTROLLER, None)


def test_unexplained_state_is_reported_as_unknown():
    (finding,) = findings(offline(eligible=(2,)), reports=[report(2)])
    assert (finding.kind, finding.reason, finding.command) == ("leaderless", OfflineCause.UNKNOWN, None)


@pytest.mark.parametrize("is_single", [False, True])
@pytest.mark.parametrize(
    ("fields", "cause", "command", "evidence"),
    [
        ({}, OfflineCause.REPAIR_RUNNING, None, "collecting"),
        ({"repair_error": "No space left"}, OfflineCause.REPAIR_FAILED, None, "No space left"),
        ({"loss": loss_without([3])}, OfflineCause.REPAIR_NEEDS_REPLICAS, STARTS[3], ACCEPT_LOSS),
        (
            {"loss": ReplicaLoss(LOSS.lost, is_bucket_unread=True), "repair_error": "the cloud tier"},
            OfflineCause.REPAIR_FAILED,
            None,
            "the cloud tier",
        ),
        ({"loss": LOSS}, OfflineCause.RECORDS_LOST, ACCEPT_LOSS, "10 to 19"),
        ({"loss": ReplicaLoss((), uncertain_from=70)}, OfflineCause.RECORDS_LOST, ACCEPT_LOSS, "offset 70 onward"),
    ],
)
def test_damaged_replica_gets_the_step_for_the_state_of_its_repair(is_single, fields, cause, command, evidence):
    place = Placed("t", TOPIC, 0, 1, 4, (1,), (1,)) if is_single else AWAITED
    reports = [report(1, is_damaged=True, **fields), report(2)]
    (finding,) = findings(place, reports=reports, damaged=(place,) * is_single, **WITHOUT_3)
    assert (finding.kind, finding.reason, finding.command) == ("damaged" if is_single else "leaderless", cause, command)
    assert evidence in finding.cause


def test_unregistered_replica_is_named_beside_the_command_that_gives_it_up():
    reports = [report(1, is_damaged=True, loss=loss_without([3])), report(2)]
    (finding,) = findings(AWAITED, reports=reports, active=(1, 2), fenced=())
    assert (finding.reason, finding.command) == (OfflineCause.RECORDS_LOST, ACCEPT_LOSS)
    assert "broker 3" in finding.cause


def test_loss_is_not_offered_for_a_replica_that_no_longer_reports_damage():
    (finding,) = findings(AWAITED, reports=[ReplicaReport(1, ReportOutcome.REPORTED, ())])
    assert (finding.reason, finding.command) == (OfflineCause.REPAIR_RUNNING, None)


def test_loss_is_not_offered_while_the_same_disk_has_another_unfinished_repair():
    collecting = ReplicaStatus(topic_id=TOPIC, partition=1, is_damaged=True)
    both = ReplicaReport(1, ReportOutcome.REPORTED, (*report(1, is_damaged=True, loss=LOSS).replicas, collecting))
    lost, running = findings(AWAITED, replace(AWAITED, partition=1), reports=[both])
    assert (lost.reason, lost.command, running.command) == (OfflineCause.RECORDS_LOST, None, None)


def test_failed_repair_does_not_withhold_the_loss_that_it_may_be_waiting_for():
    failed = ReplicaStatus(topic_id=TOPIC, partition=1, is_damaged=True, repair_error="no catalog")
    both = ReplicaReport(1, ReportOutcome.REPORTED, (*report(1, is_damaged=True, loss=LOSS).replicas, failed))
    lost, _ = findings(AWAITED, replace(AWAITED, partition=1), reports=[both])
    assert lost.command == ACCEPT_LOSS


@pytest.mark.parametrize(("fields", "command"), [({}, ACCEPT_LOSS), (WITHOUT_3, STARTS[3])])
def test_repair_without_a_report_leads_to_the_preview_once_all_replicas_run(fields, command):
    (finding,) = findings(AWAITED, **fields)
    assert (finding.reason, finding.command) == (OfflineCause.REPAIR_UNREPORTED, command)


def test_replica_that_does_not_open_is_reported_with_its_error():
    status = ReplicaStatus(topic_id=TOPIC, partition=0, open_error="Permission denied")
    reports = [ReplicaReport(2, ReportOutcome.REPORTED, (status,))]
    (finding,) = findings(offline(eligible=(2,), unusable=(2,)), reports=reports)
    assert (finding.reason, finding.command) == (OfflineCause.CANNOT_OPEN, None)
    assert "Permission denied" in finding.cause


def test_election_covers_only_the_partitions_without_a_safer_way_out():
    places = [offline("__consumer_offsets", index) for index in range(50)]
    places[7] = replace(places[7], replicas=(1, 2, 4), eligible=(4,))
    election, start = findings(*places, fenced=(4,))
    assert election.command == "sprawl-admin partition elect __consumer_offsets 0-6,8-49 --unclean"
    assert _partition_indexes(election.command.split()[4]) == [index for index in range(50) if index != 7]
    assert start.command == STARTS[4]


@pytest.mark.parametrize(("others", "command"), [((), "sprawl-admin partition elect --unclean"), ((AWAITED,), None)])
def test_many_topics_share_a_finding_whose_command_spares_other_partitions(others, command):
    results = findings(*(offline(f"topic-{number}") for number in range(100)), *others)
    assert len(results) == (7 if others else 1)
    assert results[5 if others else 0].command == command


@pytest.mark.parametrize(("is_tiered", "loss"), [("true", "keeps the records in the cloud"), ("false", "all records")])
def test_wording_of_a_lost_single_replica_depends_on_the_tier(is_tiered, loss):
    (finding,) = findings(replace(offline(), replicas=(1,)), settings={"t": {"remote.storage.enable": is_tiered}})
    assert finding.reason == OfflineCause.ALL_DISKS_LOST
    assert loss in finding.step


def test_catalog_of_the_tier_is_never_replaced_by_an_empty_replica():
    places = [offline(topic) for topic in ("__sprawl_tier", *"abcdefg")]
    catalog, *others, rest = findings(*places, reports=[report(broker, 0) for broker in (1, 2, 3)])
    assert (catalog.reason, catalog.command, rest.command) == (OfflineCause.ALL_DISKS_LOST, None, None)
    assert all(finding.command for finding in others)


@pytest.mark.parametrize("text", ["", "3-1", "1,", "a", "0-9999999999", "\N{SUPERSCRIPT TWO}"])
def test_elect_rejects_an_invalid_list_of_partitions(text):
    assert CliRunner().invoke(cli.app, ["partition", "elect", "t", text, "-b", "127.0.0.1:1"]).exit_code == USAGE
