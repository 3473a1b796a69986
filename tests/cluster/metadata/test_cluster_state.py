"""The list of a cluster's state is complete."""

from __future__ import annotations

import re
from collections import Counter
from pathlib import Path

import sprawl
from sprawl.cluster.metadata.cluster_state import CLUSTER_STATE, STATE_TOPICS, AfterRestore
from sprawl.cluster.metadata.image import INTERNAL_TOPICS, METADATA_TOPIC, ConfigKind
from sprawl.cluster.metadata.records import RECORDS
from sprawl.cluster.metadata.recoveries import schema_id_after_recovery

NAMED_TOPIC = re.compile(r'TOPIC(?:: Final)? = "(_[\w.-]+)"|(?:CommonTopic|KeyedLog)\("([^"]+)"')


def test_each_metadata_record_belongs_to_one_item() -> None:
    assert Counter(kind for item in CLUSTER_STATE for kind in item.records) == Counter(RECORDS.values())


def test_each_kind_of_settings_belongs_to_one_item() -> None:
    assert Counter(kind for item in CLUSTER_STATE for kind in item.settings) == Counter(ConfigKind)


def test_each_topic_that_nodes_write_belongs_to_an_item() -> None:
    sources = (path.read_text() for path in Path(sprawl.__file__).parent.rglob("*.py"))
    named = {"".join(groups) for source in sources for groups in NAMED_TOPIC.findall(source)}
    assert (named | INTERNAL_TOPICS) - {METADATA_TOPIC} == STATE_TOPICS.keys()


def test_each_item_that_a_restore_may_lack_has_advice() -> None:
    for item in CLUSTER_STATE:
        if item.verbatim or item.after_restore is AfterRestore.LOST:
            assert item.advice, item.key


def test_schema_id_floor_after_a_restore_stays_below_the_maximum_id() -> None:
    assert 2**31 - 1000 < schema_id_after_recovery(2**31 - 1000) < 2**31 - 100
