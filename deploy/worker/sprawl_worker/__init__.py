"""Sends and runs the jobs of Sprawl's queues over HTTP, with Python's standard library only.

Start with `job_queue.py`. Its worker loop and `celery_transport.py` share the consumer in `consumer.py`.
"""

from sprawl_worker.brokers import BrokersUnavailable, SprawlError
from sprawl_worker.consumer import Job
from sprawl_worker.job_queue import Queue
from sprawl_worker.worker_loop import Reject, Retry

__all__ = ["BrokersUnavailable", "Job", "Queue", "Reject", "Retry", "SprawlError"]
