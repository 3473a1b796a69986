"""Admin commands and links work against a source cluster with Redpanda's API versions."""

from __future__ import annotations

import json

import pytest

from compat_tests.admin.copied_topics import WAIT_LIMIT_SECONDS
from compat_tests.admin.redpanda_relay import WITH_TOPIC_IDS, WITHOUT_TOPIC_IDS, redpanda_relay
from compat_tests.admin.sessions import admin
from compat_tests.brokers import is_kafka
from compat_tests.conftest import StartBroker
from tools.harness.waiting import until

pytestmark = [pytest.mark.long, pytest.mark.skipif(is_kafka(), reason="Apache Kafka has no links")]


def test_a_move_from_redpanda_is_verified_before_each_step(start_broker: StartBroker) -> None:
    with redpanda_relay() as relay:
        relay.broker = start_broker({"advertised.listeners": f"PLAINTEXT://{relay.address}"}).bootstrap
        source = relay.address
        here = start_broker({}).bootstrap
        relay.versions = WITHOUT_TOPIC_IDS
        admin(source, "topic create orders --partitions 1")
        for value in "abc":
            admin(source, f"topic produce orders --value {value}")
        admin(source, "group seek billing --topic orders --to-offset 2 --yes")
        assert json.loads(admin(source, "group describe billing").stdout)["partitions"][0]["lag"] == 1
        assert "billing" in admin(source, "group list").output
        assert "the source has no topic IDs" in admin(here, f"link create old --from {source} --yes", 1).output

        relay.versions = WITH_TOPIC_IDS
        admin(here, f"link create old --from {source} --set writes=forward --yes")
        until(
            "equal records", lambda: admin(here, "link verify old", None).exit_code == 0, WAIT_LIMIT_SECONDS, pause=0.2
        )
        verified = json.loads(admin(here, "link verify old").stdout)
        assert (verified["topics"], verified["groups"], verified["equal_records"]) == (1, 1, 3)
        quick = admin(here, "link verify old --quick -o table").output
        assert "records: unknown" in quick
        assert "Before you move consumers, run this command without --quick" in quick
        admin(here, "topic produce orders --value forwarded")

        admin(here, "link pause old")
        assert "MATTERS  link old: is paused" in admin(here, "link verify old -o table", 7).output
        assert "Nothing was promoted. link old: is paused" in admin(here, "link promote old --all --yes", 1).output
        admin(here, "link resume old")
        until(
            "the promotion",
            lambda: admin(here, "link promote old --all --quiet 0 --yes", None).exit_code == 0,
            WAIT_LIMIT_SECONDS,
            pause=0.2,
        )
        admin(here, "topic produce orders --value promoted")
        until(
            "equal records",
            lambda: json.loads(admin(here, "link verify old", None).stdout)["equal_records"] == 5,
            WAIT_LIMIT_SECONDS,
            pause=0.2,
        )

        admin(source, "topic alter orders --partitions 2")
        assert "has 2 partitions at the source" in admin(here, "link delete old --yes", 1).output
        assert "link verify old" in admin(here, "link describe old -o table").output
        admin(here, "link delete old --yes --force")
