"""The fetch quota of a member of a share group, whose records are locked as soon as a leader gives them."""

from __future__ import annotations

import random
from typing import Any, cast

from sprawl.base.contract.client_facts import ClientFactKind
from sprawl.base.reporting.client_counters import ClientCounters
from sprawl.base.security.access import Principal
from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.partitions.fetch_sessions import FetchSessions
from sprawl.broker.quotas.client_quotas import ClientQuotas
from sprawl.broker.quotas.rates import Windows
from sprawl.broker.quotas.request_throttle import RequestThrottle
from sprawl.cluster.controller.security_changes import QuotaKey
from sprawl_protocol.messages import ShareFetchRequest, ShareFetchResponse
from sprawl_protocol.messages.share_groups import ShareFetchableTopicResponse, ShareFetchResponsePartitionData


class Clock:
    now = 0.0

    def monotonic(self) -> float:
        return self.now


def test_a_member_over_its_quota_keeps_its_records_and_gets_no_others() -> None:
    clock, quotas = Clock(), ClientQuotas(Windows(), Windows())
    quotas.update({frozenset({("user", "alice")}): {QuotaKey.FETCHED_BYTES: 100.0}})
    counters = ClientCounters(clock.monotonic)
    throttle = RequestThrottle(quotas, FetchSessions(1, 60.0, random.Random(1)), cast(Any, clock), counters)
    context = RequestContext(2, "app", "", Principal("User", "alice"), "PLAINTEXT", 1)

    def fetch() -> ShareFetchResponse:
        """Returns as many records as the request allows."""

        def handler(_: RequestContext, request: ShareFetchRequest) -> ShareFetchResponse:
            data = ShareFetchResponsePartitionData(records=bytes(min(request.max_bytes, 1_000_000)))
            return ShareFetchResponse(responses=[ShareFetchableTopicResponse(partitions=[data])])

        found = throttle.handle(handler, context, ShareFetchRequest(max_bytes=1 << 30), 100)
        assert isinstance(found, ShareFetchResponse)
        return found

    def size(response: ShareFetchResponse) -> int:
        return len(response.responses[0].partitions[0].records or b"")

    assert size(fetch()) == 1000, "no more than the windows of the quota allow"
    over = fetch()
    assert (size(over), over.throttle_time_ms > 0, context.connection.mute_seconds > 0) == (1000, True, True)
    assert size(fetch()) == 0
    assert [(entry.fact.kind, entry.count) for entry in counters.facts()] == [(ClientFactKind.THROTTLED, 2)]
    clock.now = 30.0
    assert size(fetch()) == 1000
