"""The contract, on every store that can be had without leaving this process."""

from __future__ import annotations

import pytest

from sprawl.base.runtime import Runtime
from sprawl.tiers.objects.directory import Directory
from sprawl.tiers.objects.opening import open_store
from sprawl.tiers.objects.store import ObjectStore, Policy
from tests.base.runtime.conftest import Place, RealPlace
from tests.tiers.objects.conftest import aws_environment, new_bucket
from tests.tiers.objects.contract import PART, SCENARIOS, Scenario, judge
from tools.minio import make_bucket

POLICY = Policy(part_bytes=PART, deadline=10.0)
every_scenario = pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: scenario.__name__)


@every_scenario
def test_directory(place: Place, scenario: Scenario) -> None:
    async def run(runtime: Runtime) -> None:
        await scenario(ObjectStore(Directory(f"{place.directory}/bucket", runtime), runtime, POLICY))

    place.run(run)


@pytest.mark.long
def test_s3(real: RealPlace, moto_endpoint: str, monkeypatch: pytest.MonkeyPatch) -> None:
    aws_environment(monkeypatch, moto_endpoint)
    bucket = new_bucket()

    async def run(runtime: Runtime) -> None:
        await make_bucket(bucket)
        store = await open_store(f"s3://{bucket}/some/prefix", runtime, POLICY)
        try:
            await judge(store)
        finally:
            await store.close()

    real.run(run, seconds=60)
