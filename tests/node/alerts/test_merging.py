import msgspec

from sprawl.base.contract.alerts import Alert, merge_identical
from sprawl.base.contract.diagnosis import THIS_NODE, Level, Subject
from sprawl.base.contract.fields import with_fields
from sprawl.base.reporting.alerts import ActiveCondition
from sprawl.node.alerts.rule import AlertKind

DISK = AlertKind("SprawlDisk", Level.CRITICAL, headline="Disk is full")
LAG = AlertKind("SprawlLag", Level.WARNING, headline="Group {name} is lagging on {part}")


def disk_alert(broker, cause="writes are rejected"):
    return DISK.alert(broker, ActiveCondition(THIS_NODE, 1, cause, "enlarge the disk"))


def test_alert_about_a_broker_names_it():
    assert disk_alert(2).headline == "Disk is full on broker 2"


def test_identical_alerts_merge_and_list_their_brokers():
    (merged,) = merge_identical([disk_alert(3), with_fields(disk_alert(1), for_seconds=60.0)])
    assert (merged.headline, merged.cause) == ("Disk is full on brokers 1, 3", "writes are rejected")
    assert (merged.brokers, merged.for_seconds) == ((1, 3), 60.0)


def test_differing_evidence_is_listed_per_broker_up_to_a_limit():
    (merged,) = merge_identical([disk_alert(broker, f"{max(broker, 2)} MB free") for broker in range(1, 7)])
    assert merged.cause == "brokers 1, 2: 2 MB free; broker 3: 3 MB free; broker 4: 4 MB free; and 2 more"


def test_other_subjects_and_silenced_alerts_stay_separate():
    lagging = [LAG.alert(1, ActiveCondition(Subject.group(name, "orders"), 1, "lag")) for name in ("a", "{b}")]
    alerts = [*lagging, disk_alert(1), with_fields(disk_alert(2), silenced_until=5)]
    assert [alert.headline for alert in merge_identical(alerts)] == [
        "Group a is lagging on orders",
        "Group {b} is lagging on orders",
        "Disk is full on broker 1",
        "Disk is full on broker 2",
    ]


def test_alert_of_an_older_broker_merges_with_a_current_one():
    sent = {"name": "SprawlDisk", "severity": "critical", "node": 1, "subject": "node", "value": 1, "text": "full"}
    older = msgspec.convert(sent, Alert)
    assert older.title_line == "full"
    (merged,) = merge_identical([older, disk_alert(2)])
    assert (merged.headline, merged.step) == ("Disk is full on brokers 1, 2", "enlarge the disk")
