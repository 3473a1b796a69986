"""Metrics that clients push, as Prometheus sees them."""

from __future__ import annotations

from sprawl.base.reporting.metrics import Registry
from sprawl.node.collectors.client_metrics import ClientMetrics, count_left_out
from tests.broker.client_metrics.payloads import LAG, RECORDS, gauge, total
from tests.node.collectors.pushed_metrics import pushed

LAG_SHOWN = "org_apache_kafka_consumer_fetch_manager_records_lag_max"
RECORDS_SHOWN = "org_apache_kafka_consumer_fetch_manager_records_consumed_total"


class World:
    def __init__(self, max_series: int = 100) -> None:
        self.now = 0.0
        self.registry = Registry()
        left_out = count_left_out(self.registry)
        self.metrics = ClientMetrics(self.registry, lambda: self.now, max_series, left_out)

    def values(self) -> dict[str, float]:
        lines = [line.rsplit(" ", 1) for line in self.registry.render().splitlines() if not line.startswith("#")]
        return {name: float(value) for name, value in lines}

    def left_out(self) -> dict[str, float]:
        begin = 'sprawl_client_metrics_left_out_total{reason="'
        return {
            name.removeprefix(begin).removesuffix('"}'): value
            for name, value in self.values().items()
            if name.startswith(begin)
        }


def test_deltas_are_summed_and_gauges_replaced() -> None:
    world = World()
    for count, lag in ((5, 9.0), (7, 3.5)):
        world.metrics.receive(pushed(total(RECORDS, count, topic="orders"), gauge(LAG, lag), group_id="billing"))
    found, client = world.values(), 'client_instance_id="instance1",client_id="app"'
    assert found[f'{RECORDS_SHOWN}{{{client},topic="orders"}}'] == 12
    assert found[f"{LAG_SHOWN}{{{client}}}"] == 3.5
    assert f"# TYPE {RECORDS_SHOWN} counter" in world.registry.render()
    (info,) = [name for name in found if name.startswith("sprawl_client_info")]
    assert 'client_software_version="4.4.0"' in info
    assert 'group_id="billing"' in info
    assert not world.left_out()


def test_series_clients_and_labels_are_limited() -> None:
    world = World(max_series=2)
    world.metrics.receive(pushed(*(gauge(LAG, 1, topic=str(number)) for number in range(5))))
    world.metrics.receive(pushed(gauge(LAG, 2, topic="1"), client=1))
    world.metrics.receive(pushed(gauge(LAG, 1, topic="x" * 300), client=2))
    assert len([name for name in world.values() if name.startswith(LAG_SHOWN)]) == 2
    assert world.left_out() == {"series": 3, "labels": 1}


def test_clients_cannot_take_the_names_of_the_brokers_metrics() -> None:
    world = World()
    world.metrics.receive(pushed(gauge("kafka_brokers", 1), gauge("org.apache.kafka.bad\nname", 1)))
    world.metrics.receive(pushed(gauge(LAG, 1, __name__="kafka_brokers", client_id="other"), name='a"b'))
    world.metrics.receive(pushed(total(LAG, 1)))
    found = world.values()
    assert "kafka_brokers" not in "".join(name.split("{")[0] for name in found)
    assert f'{LAG_SHOWN}{{client_instance_id="instance1",client_id="a\\"b",name__="kafka_brokers"}}' in found
    assert world.left_out() == {"name": 2, "kind": 1}


def test_series_of_silent_clients_disappear() -> None:
    world = World(max_series=1)
    world.metrics.receive(pushed(gauge(LAG, 1)))
    world.now = 299
    assert any(name.startswith(LAG_SHOWN) for name in world.values())
    world.now = 301
    assert not any(name.startswith((LAG_SHOWN, "sprawl_client_info")) for name in world.values())
    world.metrics.receive(pushed(gauge(LAG, float("nan")), client=2))
    assert "} NaN" in world.registry.render()
    assert not world.left_out()
