"""Reports, resets and reclaims the cluster's buckets over HTTP."""

from __future__ import annotations

from sprawl.base.contract.buckets import (
    BUCKET_STATUS,
    BucketChange,
    BucketOrder,
    BucketStatus,
    BucketStatusQuery,
    Region,
)
from sprawl.operations.http.declarations import ApiCall, HttpRoutes, route


class BucketRoutes(HttpRoutes):
    @route("GET", "/v1/bucket")
    async def list_bucket_status(self, call: ApiCall) -> list[BucketStatus]:
        """Whether each broker has the cluster's bucket, in each region. Empty without a cloud tier."""
        services = self._cluster.services
        answers = await self._cluster.calls.ask(BUCKET_STATUS, BucketStatusQuery(probe=True), call.caller)
        call.silent.update(answers.silent)
        rows = answers.rows()
        if rows or services.tiers.service is not None:
            for broker in services.image().brokers.keys() - {row.broker for row in rows}:
                if broker in answers.by_node:
                    rows.append(
                        BucketStatus(broker, Region.FIRST, False, problem="it is starting, or has no cloud tier")
                    )
                else:
                    rows.append(BucketStatus(broker, Region.FIRST, None, problem="it is offline, or does not respond"))
        return sorted(rows, key=lambda row: (row.region, row.broker))

    @route("POST", "/v1/bucket/reset", problems=(501,))
    async def reset_bucket(self, call: ApiCall, body: BucketOrder) -> BucketChange:
        """Abandon a lost bucket, and start over with the empty store that the brokers have now."""
        return await self._cluster.services.tiers.reset_bucket(call.caller, body)

    @route("POST", "/v1/bucket/reclaim")
    async def reclaim_bucket(self, call: ApiCall, body: BucketOrder) -> BucketChange:
        """Take the bucket back from a restored cluster that was never started."""
        return await self._cluster.services.tiers.reclaim_bucket(call.caller, body)
