"""Selects the metrics that a client is asked to push."""

from __future__ import annotations

from uuid import UUID

from sprawl.broker.client_metrics.client_instance import RequestedMetrics, read_subscriptions, requested_metrics

CLIENT = {
    "client_instance_id": "x",
    "client_id": "billing-1",
    "client_software_name": "apache-kafka-java",
    "client_software_version": "4.4.0",
    "client_source_address": "10.0.0.7",
    "client_source_port": "40000",
}


def asked(configs: dict[str, dict[str, str]], instance_id: int = 7) -> RequestedMetrics:
    return requested_metrics(read_subscriptions(configs), UUID(int=instance_id), CLIENT)


def test_without_a_subscription_clients_push_nothing() -> None:
    found = asked({})
    assert (found.prefixes, found.interval_ms) == ((), 300_000)


def test_subscriptions_that_match_are_united() -> None:
    found = asked(
        {
            "a": {"metrics": "one.,two.", "interval.ms": "60000"},
            "b": {
                "metrics": "two.,three.",
                "interval.ms": "1000",
                "match": "client_id=billing-.*,client_source_port=4.*",
            },
            "c": {"metrics": "*", "interval.ms": "100", "match": "client_id=billing"},
            "d": {"metrics": "*", "interval.ms": "100", "match": "client_id=.*,client_software_version=3.*"},
        }
    )
    assert (found.prefixes, found.interval_ms) == (("one.", "three.", "two."), 1000)


def test_all_metrics_include_each_prefix() -> None:
    assert asked({"a": {"metrics": "one."}, "b": {"metrics": "*", "interval.ms": "3600000"}}).prefixes == ("*",)


def test_the_id_depends_on_client_metrics_and_interval_alone() -> None:
    first = asked({"a": {"metrics": "one.", "match": "client_id=.*"}})
    assert first == asked({"b": {"metrics": "one."}})
    others = [
        asked({"a": {"metrics": "one."}}, instance_id=8),
        asked({"a": {"metrics": "two."}}),
        asked({"a": {"metrics": "one.", "interval.ms": "1000"}}),
    ]
    assert len({first.subscription_id, *(each.subscription_id for each in others)}) == 4


def test_an_invalid_subscription_does_not_harm_the_others() -> None:
    assert asked({"a": {"match": "colour=red", "metrics": "*"}, "b": {"metrics": "one."}}).prefixes == ("one.",)
