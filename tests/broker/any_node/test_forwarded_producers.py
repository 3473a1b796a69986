"""A former leader disconnects a producer only if its next batches cannot overtake those that are being forwarded."""

from types import SimpleNamespace

import pytest

from sprawl.base.wire.pacing import JAVA_SOFTWARE
from sprawl.broker.any_node.forwarded_producers import ForwardedProducers


def seconds_until_disconnect(software, *, has_backlog):
    """The producer sends with acks=0 ten times per second, from the move on."""
    context = SimpleNamespace(
        software_name=software,
        client_id="orders",
        client_host="10.0.0.1",
        connection_id=1,
        connection=SimpleNamespace(handshake_version=3),
        api_version=9,
        when_closed=lambda _: None,
    )
    producers = ForwardedProducers()
    for now in (step / 10 for step in range(600)):
        producers.record_request(1, now)
        if producers.record_forwarding(context, 0, 1, 0.0, now, has_backlog=has_backlog):
            return now
    return None


@pytest.mark.parametrize(
    ("software", "without_backlog", "limit"), [("librdkafka", 0.5, 7), (JAVA_SOFTWARE, 1, 7), ("", 7, 14)]
)
def test_half_close_waits_for_unanswered_batches_for_a_limited_time(software, without_backlog, limit):
    assert seconds_until_disconnect(software, has_backlog=False) == without_backlog
    assert seconds_until_disconnect(software, has_backlog=True) == limit
