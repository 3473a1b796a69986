"""Creates and purges job queues."""

from __future__ import annotations

from sprawl.base.contract.job_queues import JobQueue, NewQueue, PurgedQueue
from sprawl.operations.http.declarations import ApiCall, HttpRoutes, route
from sprawl.operations.job_queues import create_queue, purge_queue


class JobQueueRoutes(HttpRoutes):
    @route("POST", "/v1/queues", problems=(404, 409, 422))
    async def create_queue(self, call: ApiCall, body: NewQueue) -> JobQueue:
        """Create a job queue with its delay topic and dead-letter topic, or the parts of it that are missing."""
        return await create_queue(self._cluster.of(call.caller), body)

    @route("DELETE", "/v1/queues/{queue}/jobs", problems=(404, 422))
    async def purge_queue(self, call: ApiCall, queue: str) -> PurgedQueue:
        """Delete all jobs of a queue permanently, including delayed ones. Its dead letters stay."""
        return await purge_queue(self._cluster.of(call.caller), queue, execute=True)
