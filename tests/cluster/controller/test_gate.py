"""Topic validation under random sequences of all operations on all topic types, and the configs that it adjusts."""

from collections import Counter
from random import Random
from uuid import UUID

import pytest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.definitions import BOOLEAN, INT, LIST, LONG
from sprawl.base.config.topics import TOPIC_DEFINITIONS
from sprawl.base.contract.deleted_topics import KeptLog
from sprawl.cluster.controller.config_changes import ConfigChange, ConfigOperation, ConfigTarget, alter, replace_all
from sprawl.cluster.controller.topic_changes import (
    DecisionContext,
    NewPartitions,
    WantedTopic,
    create_partitions,
    create_topic,
    delete_topic,
)
from sprawl.cluster.controller.topic_rules.gate import admit_restored, violations
from sprawl.cluster.controller.undeletion import Undeletion, admit_undeleted, undelete
from sprawl.cluster.metadata.cluster_state import STATE_TOPICS
from sprawl.cluster.metadata.deleted_topics import deleted_topics, find_deleted, mark_deletion
from sprawl.cluster.metadata.features import DISKLESS, REGISTERED
from sprawl.cluster.metadata.image import INTERNAL_TOPICS, BrokerImage, ConfigKind, MetadataImage
from sprawl.cluster.metadata.link_settings import link_settings, stored_link
from sprawl.cluster.metadata.own_settings import setting_records, topic_settings
from sprawl.cluster.metadata.settings import ClusterSettings
from sprawl.features.links import changes as links
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.api_errors import raises_code
from tests.cluster.controller.placed import then
from tests.cluster.controller.world import Spread

DAY = 86_400_000
STATIC = BrokerConfig.of(
    {
        "remote.log.storage.system.enable": "true",
        "diskless.storage.system.enable": "true",
        "sprawl.tier.url": "file:///bucket",
    }
)
NAMES = ("orders", "bills", "a.b-c", "later", "_schemas", "__consumer_offsets")
VALUES = {
    "diskless.enable": ("true", "false"),
    "remote.storage.enable": ("true", "true", "false"),
    "remote.log.delete.on.disable": ("true",),
    "cleanup.policy": ("compact", "delete", "compact,delete"),
    "retention.ms": ("-1", str(DAY), str(90 * DAY)),
    "local.retention.ms": ("-2", str(3 * DAY), str(30 * DAY)),
    "min.compaction.lag.ms": ("0", str(2 * DAY)),
    "sprawl.delete.protection": ("true", "false"),
    "sprawl.table.mode": ("auto", "off"),
    "sprawl.table.erase.lag.ms": ("60000",),
    "sprawl.deliver.to": ("orders", "bills"),
    "confluent.value.schema.validation": ("true", "false"),
}
DEFAULTS = {
    "log.retention.ms": (str(DAY), str(60 * DAY)),
    "log.cleanup.policy": ("compact", "delete"),
    "log.local.retention.ms": ("-2", str(2 * DAY)),
    "log.cleaner.max.compaction.lag.ms": (str(DAY), str(9 * DAY)),
}


def oddly(name, text):
    kind = TOPIC_DEFINITIONS[name].type
    number = text.replace("-", "-0") if "-" in text else f"+0{text}"
    return (
        " " + {BOOLEAN: text.title(), INT: number, LONG: number, LIST: text.replace(",", " , ")}.get(kind, text) + " "
    )


class Topics:
    """One broker with the link `old`. Each operation decides as the controller does."""

    def __init__(self, spell=lambda name, text: text):
        self._spell = spell
        self._settings = ClusterSettings(STATIC, 1)
        features = {**REGISTERED, DISKLESS: (0, 1)}
        self.image = MetadataImage("c", offset=9, brokers={1: BrokerImage(1, (), None, 1, False, None, (), features)})
        self.take(links.create_link(self.image, "old", {"bootstrap.servers": "kafka:9092"}))

    @property
    def context(self):
        return DecisionContext(self.image, self._settings.broker(self.image), Spread())

    def take(self, records):
        self.image = then(self.image, records)

    def spelled(self, settings):
        return {name: self._spell(name, text) for name, text in settings.items()}

    def violations(self):
        return {(name, broken.key) for name in self.image.topics for broken in violations(self.context.topic(name))}

    def create(self, name, settings):
        self.take(
            create_topic(self.context, WantedTopic(name, configs=self.spelled(settings)), UUID(int=self.image.offset))
        )

    def alter(self, name, settings):
        changes = [ConfigChange(key, ConfigOperation.SET, text) for key, text in self.spelled(settings).items()]
        self.take(alter(self.image, self.context.broker, ConfigTarget(ConfigKind.TOPIC, name), changes))

    def reset(self, name, settings):
        self.take(
            replace_all(self.image, self.context.broker, ConfigTarget(ConfigKind.TOPIC, name), self.spelled(settings))
        )

    def default(self, key, text):
        change = ConfigChange(key, ConfigOperation.SET, text)
        self.take(alter(self.image, STATIC, ConfigTarget(ConfigKind.BROKER, ""), [change]))

    def grow(self, name):
        self.take(create_partitions(self.context, NewPartitions(name, len(self.zeros(name)) + 1)))

    def delete(self, name):
        topic = self.image.topics[name]
        self.take(
            delete_topic(self.context, topic.id) + ([] if topic.internal else mark_deletion(self.image, topic, 0))
        )

    def undelete(self, topic_id, name):
        deleted = find_deleted(self.image, topic_id)
        report = admit_undeleted(self.context, deleted, name).report
        logs = {index: KeptLog(topic_id, index, 0, 0, 0) for index in range(deleted.partition_count)}
        self.take(undelete(self.context, deleted, Undeletion(name), {1: logs}, 0))
        return report

    def follow(self, name, settings):
        topic_id = self.image.topics[name].id if name in self.image.topics else UUID(int=self.image.offset)
        self.take(
            links.follow_topic(self.context, "old", links.SourceTopic(name, topic_id, (0,), self.spelled(settings)))
        )

    def promote(self, name, retention_ms, lost=False):
        retention = self.spelled({"retention.ms": retention_ms})
        admission = links.promote_topic(self.context, name, self.zeros(name), retention, lost=lost)
        self.take(admission.records)
        return admission.report

    def fail_over(self, name, retention_ms):
        return self.promote(name, retention_ms, lost=True)

    def go_back(self, name):
        self.take(links.return_topic(self.context, name, "old", self.zeros(name)))

    def restore(self):
        admission = admit_restored(self.image, self.image.configs.get(ConfigKind.TOPIC, {}))
        self.take(admission.records)
        return admission.report

    def zeros(self, name):
        return [0] * len(self.image.topics[name].partitions)

    def attempt(self, operation, *arguments):
        """Returns the error code, and the report of a repair."""
        try:
            return ErrorCode.NONE, getattr(self, operation)(*arguments)
        except ApiError as refusal:
            return refusal.code, None


def random_step(rng, image):
    name, key = rng.choice(NAMES), rng.choice(list(DEFAULTS))
    settings = {key: rng.choice(VALUES[key]) for key in rng.sample(list(VALUES), rng.randrange(4))}
    steps = [("default", key, rng.choice(DEFAULTS[key])), ("restore",)]
    if name in image.topics:
        steps += [*[("alter", name, settings)] * 4, ("reset", name, settings), ("grow", name), ("delete", name)]
        linked, retention_ms = links.linked_topic(image, name), rng.choice(VALUES["retention.ms"])
        if linked.is_mirror:
            steps += [("promote", name, retention_ms), ("fail_over", name, retention_ms), ("follow", name, settings)]
        steps += [("go_back", name)] * linked.is_promoted
    else:
        steps += [("create", name, settings)] * 3 + [("follow", name, settings)] * (name not in INTERNAL_TOPICS)
        kept = [topic for topic in deleted_topics(image) if not topic.obstacle]
        steps += [("undelete", topic.id, name) for topic in kept if name == topic.name or name not in STATE_TOPICS][:2]
    return rng.choice(steps)


@pytest.mark.long
def test_random_operations_keep_topics_alterable_however_config_values_are_spelled():
    accepted, refused = Counter(), Counter()
    for seed in range(25):
        rng, plain, odd = Random(seed), Topics(), Topics(oddly)
        for number in range(80):
            step = operation, *_ = random_step(rng, plain.image)
            before = plain.violations()
            outcome = code, report = plain.attempt(*step)
            assert (odd.attempt(*step), odd.image.configs) == (outcome, plain.image.configs), (seed, step)
            (refused if code else accepted)[operation] += 1
            if operation not in ("default", "delete", "restore") and not report:
                assert not {new for new in plain.violations() - before if new[0] in step}, (seed, step)
            for name in plain.image.topics:
                for topics in (plain, odd):
                    topics.alter(name, {"flush.messages": str(number + 1)})
    assert len(accepted) == 12, "each operation has run"
    assert refused.keys() >= {"create", "alter", "reset", "grow", "delete"}
    assert refused.keys().isdisjoint({"fail_over", "undelete", "restore"})


LONG_ON_DISK = {"remote.storage.enable": "true", "local.retention.ms": str(30 * DAY)}


def test_topic_invalidated_by_a_default_rejects_only_new_violations():
    topics = Topics()
    topics.default("log.retention.ms", str(60 * DAY))
    topics.create("orders", LONG_ON_DISK)
    topics.default("log.retention.ms", str(DAY))
    topics.alter("orders", {"segment.ms": "5000"})
    assert topics.attempt("alter", "orders", {"local.retention.ms": str(40 * DAY)})[0] is ErrorCode.INVALID_CONFIG
    topic_id = topics.image.topics["orders"].id
    topics.delete("orders")
    [line] = topics.undelete(topic_id, "orders")
    assert line.endswith("local.retention.ms is -2.")
    assert not topics.violations()


def test_conflicting_retention_fails_promotion_but_is_adjusted_by_failover():
    topics = Topics()
    topics.follow("orders", {})
    topics.alter("orders", LONG_ON_DISK)
    assert topics.attempt("promote", "orders", str(DAY))[0] is ErrorCode.INVALID_CONFIG
    assert topics.fail_over("orders", str(DAY))
    assert topics.context.topic("orders").config.local_retention_ms == -2


def test_mirror_adds_partitions_although_a_source_config_is_rejected():
    topics = Topics()
    topics.follow("orders", {"cleanup.policy": "compact"})
    topics.alter("orders", {"sprawl.table.erase.lag.ms": "60000"})
    source = links.SourceTopic("orders", topics.image.topics["orders"].id, (0, 0), {})
    topics.take(links.follow_topic(topics.context, "old", source))
    assert topics.context.topic("orders").partitions == 2
    with raises_code(ErrorCode.INVALID_CONFIG, "cleanup.policy=compact"):
        links.follow_topic(topics.context, "old", source)


def test_config_value_from_an_older_release_is_parsed_and_normalized():
    topics = Topics()
    topics.create("orders", {"diskless.enable": "true"})
    topics.take(setting_records(ConfigKind.TOPIC, "orders", {"diskless.enable": "True", "of.a.later.version": "x"}))
    assert topic_settings(topics.image, "orders").is_diskless
    topics.alter("orders", {"segment.ms": "5000"})
    stored = topics.image.config(ConfigKind.TOPIC, "orders")
    assert (stored["diskless.enable"], stored["of.a.later.version"]) == ("true", "x")


def test_only_changed_settings_are_parsed_again():
    topics = Topics()
    for name in ("orders", "bills"):
        topics.create(name, {"segment.ms": "5000"})
    parsed = topic_settings(topics.image, "orders")
    topics.alter("bills", {"segment.ms": "6000"})
    assert topic_settings(topics.image, "orders") is parsed


def test_link_paused_value_is_normalized():
    topics = Topics()
    topics.take(links.alter_link(topics.image, "old", {"paused": " True"}))
    assert link_settings(topics.image, "old").paused
    assert stored_link(topics.image, "old")["paused"] == "true"
