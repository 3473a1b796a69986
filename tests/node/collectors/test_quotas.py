"""Metrics of clients with quotas, under Sprawl's names and under those of Kafka's dashboards."""

from __future__ import annotations

from sprawl.base.reporting.metrics import Registry
from sprawl.broker.quotas.client_quotas import ClientQuotas
from sprawl.broker.quotas.rates import Windows
from sprawl.cluster.controller.security_changes import QuotaKey
from sprawl.node.collectors.traffic import QuotaMetrics

ANN = frozenset({"user": "ann", "client-id": "shop"}.items())


async def test_a_throttled_client_shows_under_both_names() -> None:
    quotas, registry, now = ClientQuotas(Windows(), Windows()), Registry(max_series=100), 100.0
    quotas.update({ANN: {QuotaKey.PRODUCED_BYTES: 100.0, QuotaKey.FETCHED_BYTES: 100.0}})
    metrics = QuotaMetrics(registry, quotas, lambda: now)
    quotas.charge(QuotaKey.PRODUCED_BYTES, "ann", "shop", 2000, now)
    quotas.charge(QuotaKey.FETCHED_BYTES, "ann", "shop", 500, now)
    await metrics.measure()
    lines = set(registry.render().splitlines())
    assert lines >= {
        'sprawl_quota_used_ratio{quota="producer_byte_rate",user="ann",client_id="shop"} 2',
        'kafka_server_produce_byte_rate{user="ann",client_id="shop"} 200',
        'kafka_server_produce_throttle_time{user="ann",client_id="shop"} 10000',
        'kafka_server_fetch_byte_rate{user="ann",client_id="shop"} 50',
        'kafka_server_fetch_throttle_time{user="ann",client_id="shop"} 0',
    }
    assert list(metrics.throttled) == ["client 'shop' of user 'ann': quota producer_byte_rate=100"]
