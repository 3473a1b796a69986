"""The contract of the object store, on a real MinIO."""

from __future__ import annotations

import pytest

from sprawl.base.objects.opening import open_store
from sprawl.base.objects.store import Policy
from sprawl.base.runtime import Runtime
from tests.base.objects.contract import PART, judge
from tests.base.runtime.conftest import RealPlace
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
