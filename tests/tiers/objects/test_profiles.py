"""Two stores at once: each where its own AWS profile says, whatever the environment says of the other."""

from __future__ import annotations

from pathlib import Path

import pytest

from sprawl.base.runtime import Runtime
from sprawl.tiers.objects.errors import WrongCredentials
from sprawl.tiers.objects.opening import open_store
from sprawl.tiers.objects.urls import BadUrl, BucketAt, parse_url
from tests.base.runtime.conftest import RealPlace
from tests.tiers.objects.conftest import aws_environment, new_bucket
from tools.minio import make_bucket


def test_a_url_may_name_a_profile_and_nothing_else() -> None:
    assert parse_url("s3://orders/a/b?profile=east-1") == BucketAt("orders", "a/b/", "east-1")
    for wrong in ("s3://orders/a?profile=", "s3://orders?secret=x", "s3://orders?profile=a&x=y", "file:///a?profile=b"):
        with pytest.raises(BadUrl, match="profile=NAME"):
            parse_url(wrong)


@pytest.mark.long
def test_a_profile_counts_alone(
    real: RealPlace, moto_endpoint: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    aws_environment(monkeypatch, moto_endpoint)
    bucket = new_bucket()
    config = tmp_path / "config"
    config.write_text(
        f"[profile east]\nregion = us-east-1\nendpoint_url = {moto_endpoint}\n"
        "aws_access_key_id = other\naws_secret_access_key = other-secret\n"
    )

    async def scenario(runtime: Runtime) -> None:
        await make_bucket(bucket)
        monkeypatch.setenv("AWS_CONFIG_FILE", str(config))
        monkeypatch.setenv("AWS_ENDPOINT_URL_S3", "http://127.0.0.1:9")
        store = await open_store(f"s3://{bucket}/second?profile=east", runtime)
        try:
            await store.put("a", b"there")
            assert await store.get("a") == b"there"
            assert "profile=east" in store.url
        finally:
            await store.close()
        with pytest.raises(WrongCredentials, match="west"):
            await open_store(f"s3://{bucket}/second?profile=west", runtime)

    real.run(scenario)
