"""A requested unclean election takes the most complete replica, and no election trusts a new disk."""

from __future__ import annotations

from dataclasses import replace
from uuid import UUID

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.contract.replica_status import ReplicaReport, ReplicaStatus, ReportOutcome
from sprawl.cluster.controller import brokers
from sprawl.cluster.controller.brokers import BrokerRegistration
from sprawl.cluster.controller.elections import Election, ElectionType, elect, leadership_rules
from sprawl.cluster.controller.isr_changes import alter_partition, assign_directory
from sprawl.cluster.controller.leadership import reconcile_partitions
from sprawl.cluster.metadata.image import LOST, OFFLINE
from sprawl.cluster.metadata.records import PartitionChangeRecord
from sprawl.cluster.metadata.settings import ClusterSettings
from sprawl_protocol.errors import ErrorCode
from tests.api_errors import raises_code
from tests.cluster.controller.placed import (
    TOPIC,
    at,
    directory,
    first,
    isr_change,
    placed,
    report,
    rules,
    then,
    unclean_request,
)

NEW_DISK = UUID(int=999)
NOT_AVAILABLE = ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE


def clean(_):
    return rules()


def offline(**kwargs):
    return placed(at([1, 2, 3], -1, []), **kwargs)


def assigned(image, broker, state):
    return then(image, assign_directory(image, broker, state, TOPIC, 0, clean))


def elected(image, *reports):
    return then(image, elect(image, unclean_request(image, reports), clean))


def not_open(broker, error=""):
    return ReplicaReport(
        broker, ReportOutcome.REPORTED, (ReplicaStatus(topic_id=TOPIC, partition=0, open_error=error),)
    )


def rejoined(image, broker, disk):
    registration = BrokerRegistration(broker, image.cluster_id, UUID(int=image.offset), (), (disk,))
    image = then(image, brokers.register(image, registration, clean))
    return then(image, brokers.unfence(image, broker, image.brokers[broker].epoch, clean))


@pytest.mark.parametrize(
    ("reports", "leader"),
    [
        pytest.param([report(1, 0), report(2, 40), report(3, 80)], 3, id="longest log"),
        pytest.param([report(1, 90, 1), report(2, 50, 2), report(3, 40, 2)], 2, id="epoch before length"),
        pytest.param([report(1, 0), report(2, 40), report(3, 40)], 2, id="assignment among equals"),
        pytest.param([report(1, 50, 2), report(2, 90, -1, start=90), report(3, 0)], 2, id="emptied by retention"),
        pytest.param([not_open(1, "too many open files"), report(2, 5), report(3, 0)], 2, id="does not open"),
    ],
)
def test_most_complete_replica_is_elected(reports, leader):
    after = first(elected(offline(), *reports))
    assert (after.leader, after.isr, after.recovering) == (leader, (leader,), True)
    assert after.unclean_epoch == after.leader_epoch


@pytest.mark.parametrize(
    "missing", [ReplicaReport(2, ReportOutcome.SILENT), not_open(2), report(2, leader_epoch=3)], ids=str
)
def test_active_replica_without_a_current_report_blocks_the_election(missing):
    assert NOT_AVAILABLE.retriable
    with raises_code(NOT_AVAILABLE, "broker 2"):
        elected(offline(), report(1), missing, report(3))
    assert first(elected(offline(fenced=[2]), report(1), missing, report(3))).leader == 1


def test_replica_that_has_just_opened_is_not_skipped():
    with raises_code(NOT_AVAILABLE, "broker 2"):
        elected(assigned(offline(), 2, OFFLINE), report(1), report(2, 99), report(3))


def test_election_without_reports_is_rejected():
    with raises_code(NOT_AVAILABLE):
        elect(offline(), Election("t", 0, ElectionType.UNCLEAN), clean)


def test_choice_expires_when_a_broker_starts_or_the_partition_had_a_leader():
    image = offline(fenced=[3])
    request = unclean_request(image)
    assert elect(image, request, clean)

    started = then(image, brokers.unfence(image, 3, 3, clean))
    led = then(image, [PartitionChangeRecord(topic_id=TOPIC, partition_id=0, leader=leader) for leader in (2, -1)])
    for changed in (started, led):
        with raises_code(NOT_AVAILABLE):
            elect(changed, request, clean)


@pytest.mark.parametrize(("damaged_end", "leader"), [(41, 3), (40, 2)])
def test_damaged_replica_is_elected_only_if_it_reaches_further(damaged_end, leader):
    image = elected(assigned(offline(), 3, LOST), report(1, 0), report(2, 40), report(3, damaged_end, is_damaged=True))
    assert first(image).leader == leader
    assert first(assigned(image, 3, LOST)).awaits(3) == (leader == 3)


def test_replica_whose_repair_was_interrupted_counts_as_intact():
    assert first(elected(assigned(offline(), 3, LOST), report(1, 0), report(2, 90), report(3, 40, 2))).leader == 3


def test_operator_can_replace_an_awaited_replica_with_an_intact_one():
    image = assigned(placed(at([1, 2, 3], 1, [1])), 1, LOST)
    reports = [report(1, 90, leader_epoch=5, is_damaged=True), report(2, 5, leader_epoch=5), report(3, leader_epoch=5)]
    assert first(image).awaits(1)
    assert first(elected(image, *reports)).leader == 3


def test_repeated_election_does_not_replace_an_awaited_replica_with_an_empty_one():
    image = assigned(placed(at([1, 2, 3], 1, [1])), 1, LOST)
    reports = [report(1, 90, leader_epoch=5, is_damaged=True), *(report(n, 0, leader_epoch=5) for n in (2, 3))]
    with raises_code(ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE, "broker 1 collects"):
        elected(image, *reports)


def test_automatic_election_avoids_a_new_disk_until_it_was_in_sync():
    image = rejoined(offline(fenced=[1]), 1, NEW_DISK)
    settings = ClusterSettings(BrokerConfig.of({"unclean.leader.election.enable": "true"}), 1)
    image = then(image, reconcile_partitions(image, image.topics.values(), leadership_rules(settings, image)))
    assert (first(image).leader, image.has_new_disk(first(image), 1)) == (2, True)

    image = then(image, alter_partition(image, 2, isr_change(image, [2, 1]), clean))
    assert not image.has_new_disk(first(image), 1)


@pytest.mark.parametrize(("disk", "leader"), [(directory(1), 1), (NEW_DISK, -1)])
def test_unregistered_broker_leads_again_only_with_its_former_disk(disk, leader):
    image = placed(at([1, 2, 3], 1, [1]))
    image = then(image, brokers.unregister(image, 1, clean))
    assert first(rejoined(image, 1, disk)).leader == leader


def test_new_disk_of_an_unregistered_broker_does_not_count_as_a_repair():
    image = assigned(placed(at([1, 2, 3], 1, [1])), 1, LOST)
    image = rejoined(then(image, brokers.unregister(image, 1, clean)), 1, NEW_DISK)
    assert first(assigned(image, 1, NEW_DISK)).leader == -1


def test_diskless_partition_without_an_able_broker_names_the_setting():
    image = offline()
    with raises_code(NOT_AVAILABLE, "diskless.storage.system.enable"):
        elect(image, unclean_request(image), lambda _: replace(rules(), diskless_hosts=()))
