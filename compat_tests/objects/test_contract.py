"""The contract of the object store, on a real MinIO."""

from __future__ import annotations

import pytest

from sprawl.objects.opening import open_store
from sprawl.objects.store import Policy
from sprawl.runtime import Runtime
from tests.objects.contract import PART, judge
from tests.runtime.conftest import RealPlace
from tools.minio import make_bucket

pytestmark = pytest.mark.needs("minio")


def test_s3(real: RealPlace, endpoint: str, bucket: str) -> None:
    async def run(runtime: Runtime) -> None:
        await make_bucket(bucket)
        store = await open_store(f"s3://{bucket}/some/prefix", runtime, Policy(part_bytes=PART, deadline=10.0))
        try:
            await judge(store)
        finally:
            await store.close()

    real.run(run, seconds=100)
