"""The object store's contract and the probe's description, on a real MinIO, SeaweedFS and Ceph."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from sprawl.base.contract.stores import StoreDescription
from sprawl.base.runtime import Runtime
from sprawl.tiers.objects.errors import Unsupported
from sprawl.tiers.objects.opening import open_store
from sprawl.tiers.objects.probe import check_conditions
from sprawl.tiers.objects.store import ObjectStore, Policy
from tests.base.runtime.conftest import RealPlace
from tests.tiers.objects.contract import PART, a_multipart_upload_if_absent_replaces_nothing, judge, judge_versions
from tools.minio import make_bucket

PLAIN = StoreDescription(
    versioning=False,
    soft_delete=False,
    object_lock=False,
    bare_etags=False,
    conditional_writes=True,
    listing_order="bytes",
)
DESCRIPTIONS = {
    "minio": PLAIN,
    "seaweedfs": replace(PLAIN, listing_order="directories"),
    "ceph": replace(PLAIN, bare_etags=True),
}
VERSIONING_DEFECTS = {
    "seaweedfs": "not list its objects in order.*never had versioning",
    "ceph": "If-None-Match.*without versioning",
}
"""The probe rejects a versioned bucket on these stores."""


@pytest.mark.timeout(400)
def test_the_probe_describes_the_store_and_the_contract_holds(real: RealPlace, s3_server: str, bucket: str) -> None:
    async def run(runtime: Runtime) -> None:
        @asynccontextmanager
        async def new_store(name: str, **settings: bool) -> AsyncIterator[ObjectStore]:
            await make_bucket(name, **settings)
            store = await open_store(f"s3://{name}/some/prefix", runtime, Policy(part_bytes=PART))
            try:
                yield store
            finally:
                await store.close()

        async with new_store(bucket) as store:
            await check_conditions(store, "trial")
            assert store.description == DESCRIPTIONS[s3_server]
            # Ceph 16 ignores this condition. Only segments are uploaded in parts, and their names are never reused.
            await judge(store, without=a_multipart_upload_if_absent_replaces_nothing if s3_server == "ceph" else None)
        async with new_store(f"{bucket}-versioned", versioning=True) as store:
            if s3_server in VERSIONING_DEFECTS:
                with pytest.raises(Unsupported, match=VERSIONING_DEFECTS[s3_server]):
                    await check_conditions(store, "trial")
                return
            await check_conditions(store, "trial")
            assert store.description == replace(DESCRIPTIONS[s3_server], versioning=True)
            await judge_versions(store)
        async with new_store(f"{bucket}-locked", object_lock=True) as store:
            assert (await store.describe()).object_lock is True

    real.run(run, seconds=300)
