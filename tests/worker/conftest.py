from __future__ import annotations

from collections.abc import Iterator
from uuid import uuid4

import pytest

from sprawl.testing import Cluster
from sprawl_worker import Queue


@pytest.fixture(scope="package")
def cluster() -> Iterator[Cluster]:
    with Cluster(in_memory=True, console=True, timeout=120) as running:
        yield running


@pytest.fixture
def queue(cluster: Cluster) -> Iterator[Queue]:
    name = f"jobs-{uuid4().hex}"
    cluster.create_queue(name, lock_seconds=600, config={"share.release.backoff.ms": 1})
    with Queue(cluster.worker_url, name, timeout=120) as created:
        yield created
